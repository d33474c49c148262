//! What a node makes of a store that has no record: a new one, or one of an earlier release.

use super::{History, Origin, Record, StoreNumber};
use crate::machine::StateMachine;
use crate::replica::durable::Durable;

/// What a node finds when it opens its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    history: History,
    /// Whether the store has the founder's mark, and nothing else.
    is_marked: bool,
    joins: bool,
}

impl Opened {
    /// The store holds `stored`. Once that has decided a slot, its other fields do not matter.
    /// `joins` says whether the node was told to join a cluster.
    pub fn of<S: StateMachine>(stored: &Durable<S>, joins: bool) -> Opened {
        let history = History::of_stored(stored);
        Opened { history, is_marked: history == History::Blank && !stored.accepted.is_empty(), joins }
    }

    /// How far the store has taken part.
    pub fn history(self) -> History {
        self.history
    }
}

impl Record {
    /// Makes this the record of `store`, unless it is. Only the pins are kept: earlier releases
    /// have saved nothing else. `now` is the time, by any clock, and is not 0.
    pub fn adopt(&mut self, store: StoreNumber, opened: Opened, now: u64) {
        if self.store == store {
            return;
        }
        let is_blank = opened.history == History::Blank;
        let origin = if is_blank && !opened.joins { Origin::Implicit } else { Origin::Existing };
        *self = Record {
            pins: std::mem::take(&mut self.pins),
            // Its log may have the store that it has replaced, or was recovered from.
            is_admitted_by_release: !is_blank,
            ..Record::new(store, origin, opened.is_marked, if is_blank { now } else { 0 })
        };
    }
}
