//! Recognises a node's refusals by their text.
//!
//! The error codes are too coarse for most of these refusals, and the client's public `Failure`
//! type keeps no code. `kv` must work with every release, so later releases must keep these phrases
//! in their messages.

/// A reason for which a node rejects a request, and which `kv` handles specially.
#[derive(Clone, Copy)]
pub(crate) enum Refusal {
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

impl Refusal {
    /// Returns whether `why`, a node's error message, reports this kind of refusal.
    pub(crate) fn matches(self, why: &str) -> bool {
        why.contains(match self {
            Refusal::RestoreUnfinished => "--resume",
            Refusal::NoToken => "needs a token",
            Refusal::NotText => "?encoding=base64",
            Refusal::Compacted => "the revision is compacted",
            Refusal::TooLarge => "max_request_bytes",
            Refusal::LevelTooLow => "needs feature level",
            Refusal::UnknownParameter => "there is no parameter",
            // This phrase comes from the client library, which adds it to the node's error for an
            // unknown route.
            Refusal::UnknownRoute => "this node runs another version",
            Refusal::PermissionsMissing => "missing field `rights`",
        })
    }
}
