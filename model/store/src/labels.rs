//! The names and URLs by which clients of etcd's API know the members, from feature level 3 on.
//!
//! They are in the log so that every node lists the same, also of a member that is down. Nothing
//! depends on them: nodes find each other by their registrations.

use super::Mvcc;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most labels that are kept. The oldest go first, and a member that runs sets its own again.
const LABELS_MAX: usize = 256;
/// The longest text of a label, in bytes. A longer one is not kept.
pub const LABEL_BYTES_MAX: usize = 2048;

/// What a label says of its member. URLs are separated by commas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LabelKind {
    /// Its name.
    Name,
    /// Where peers reach it.
    PeerUrls,
    /// Where clients reach it.
    ClientUrls,
}

/// One text about one member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Label {
    /// The member's number.
    pub node: u64,
    /// What the text is.
    pub kind: LabelKind,
    /// The text.
    pub text: Arc<str>,
}

/// The most that `labels` take in a message, in bytes.
pub(super) fn size(labels: &[Label]) -> usize {
    labels.iter().map(|label| label.text.len() + 16).sum::<usize>() + 8
}

impl Mvcc {
    /// The text of this kind about `node`.
    #[doc(hidden)]
    pub fn label(&self, node: u64, kind: LabelKind) -> Option<&Arc<str>> {
        self.labels.iter().find(|label| (label.node, label.kind) == (node, kind)).map(|label| &label.text)
    }

    pub(super) fn set_labels(&mut self, labels: &[Label]) {
        let kept = Arc::make_mut(&mut self.labels);
        for label in labels.iter().filter(|label| label.text.len() <= LABEL_BYTES_MAX) {
            kept.retain(|old| (old.node, old.kind) != (label.node, label.kind));
            kept.push(label.clone());
        }
        kept.drain(..kept.len().saturating_sub(LABELS_MAX));
    }
}
