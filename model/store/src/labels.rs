//! The names and URLs by which clients of etcd's API know the members, from feature level 3 on.
//!
//! Labels are replicated so that every node lists the same ones, even for a member that is down.
//! They are informational: nodes find each other by their registered addresses.

use super::Mvcc;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of labels (members' names and URL lists) that the cluster stores. Beyond this
/// number, the oldest labels are dropped. A running member publishes its dropped labels again.
const MEMBER_LABELS_MAX: usize = 256;
/// The maximum length of a label's text, in bytes. A longer label is ignored.
pub const LABEL_BYTES_MAX: usize = 2048;

/// Which attribute of a member a [`MemberLabel`] holds. A list of URLs is stored as one
/// comma-separated text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberLabelKind {
    /// The member's name.
    Name,
    /// The URLs at which peers reach the member.
    PeerUrls,
    /// The URLs at which clients reach the member.
    ClientUrls,
}

/// One attribute of one member: its name, its peer URLs or its client URLs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberLabel {
    /// The member's number.
    pub node: u64,
    /// Whether the label holds the member's name, peer URLs or client URLs.
    pub kind: MemberLabelKind,
    /// The attribute's value.
    pub text: Arc<str>,
}

/// Returns an upper bound on the encoded size of `labels`, in bytes.
pub(super) fn encoded_labels_size(labels: &[MemberLabel]) -> usize {
    labels.iter().map(|label| label.text.len() + 16).sum::<usize>() + 8
}

impl Mvcc {
    /// Returns the name, the peer URLs or the client URLs of member `node`, as selected by `kind`.
    pub fn label(&self, node: u64, kind: MemberLabelKind) -> Option<&Arc<str>> {
        self.labels.iter().find(|label| (label.node, label.kind) == (node, kind)).map(|label| &label.text)
    }

    pub(super) fn set_member_labels(&mut self, labels: &[MemberLabel]) {
        let stored = Arc::make_mut(&mut self.labels);
        for label in labels.iter().filter(|label| label.text.len() <= LABEL_BYTES_MAX) {
            stored.retain(|old| (old.node, old.kind) != (label.node, label.kind));
            stored.push(label.clone());
        }
        stored.drain(..stored.len().saturating_sub(MEMBER_LABELS_MAX));
    }
}
