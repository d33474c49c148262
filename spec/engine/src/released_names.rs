//! Aliases for public items that have been renamed since the first release.
//!
//! Programs that use the old names still compile. An old name and its new name refer to the same
//! item, so a program may use both.

use crate::{Ghost, Subject, View};

pub use crate::beginning::InitialNode as Seat;
pub use crate::ghost::{TopicFacts as Telling, TopicFactsOf as TellingOf};

impl<'a, A: Subject, G: Ghost<A>> View<'a, A, G> {
    /// The former name of [`View::facts_by_topic`].
    #[deprecated(note = "now `facts_by_topic`")]
    pub fn told(&self) -> Vec<(G::Topic, Vec<&'a G::Facts>)> {
        self.facts_by_topic()
    }
}
