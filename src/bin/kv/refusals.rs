//! Recognises a node's refusals by their text.
//!
//! The error codes are too coarse for most of these refusals, and the client's public `Failure`
//! type keeps no code. `kv` must work with every release, so later releases must keep these phrases
//! in their messages.

/// A reason for which a node rejects a request, and which `kv` handles specially.
#[derive(Clone, Copy)]
pub(crate) enum RejectionReason {
    RestoreUnfinished,
    NoToken,
    NotText,
    Compacted,
    TooLarge,
    LevelTooLow,
    UnknownParameter,
    UnknownRoute,
    PermissionsMissing,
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
            RejectionReason::LevelTooLow => "needs feature level",
            RejectionReason::UnknownParameter => "there is no parameter",
            // This phrase comes from the client library, which adds it to the node's error for an
            // unknown route.
            RejectionReason::UnknownRoute => "this node runs another version",
            RejectionReason::PermissionsMissing => "missing field `rights`",
        })
    }
}
