//! Recognises a node's refusals by their text.
//!
//! The error codes are too coarse for most of these refusals.

/// A reason for which a node rejects a request, and which `kv` handles specially.
#[derive(Clone, Copy)]
pub(crate) enum RejectionReason {
    RestoreUnfinished,
    NoToken,
    NotText,
    Compacted,
    TooLarge,
}

impl RejectionReason {
    /// Returns whether `why`, a node's error message, reports this kind of refusal.
    pub(crate) fn matches_error_message(self, why: &str) -> bool {
        why.contains(match self {
            RejectionReason::RestoreUnfinished => "--resume",
            RejectionReason::NoToken => "needs a token",
            RejectionReason::NotText => "?encoding=base64",
            RejectionReason::Compacted => "the revision is compacted",
            RejectionReason::TooLarge => "max_request_bytes",
        })
    }
}
