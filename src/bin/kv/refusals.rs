//! Recognises the refusals of released nodes by their text.
//!
//! Their codes are too coarse for most of these, and the client's released `Failure` keeps no code.
//! `kv` must work with every release, so these words stay in the messages of later nodes.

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
    RightsMissing,
}

impl Refusal {
    pub(crate) fn is(self, why: &str) -> bool {
        why.contains(match self {
            Refusal::RestoreUnfinished => "--resume",
            Refusal::NoToken => "needs a token",
            Refusal::NotText => "?encoding=base64",
            Refusal::Compacted => "the revision is compacted",
            Refusal::TooLarge => "max_request_bytes",
            Refusal::LevelTooLow => "needs feature level",
            Refusal::UnknownParameter => "there is no parameter",
            // The client library adds these words to the answer.
            Refusal::UnknownRoute => "this node runs another version",
            Refusal::RightsMissing => "missing field `rights`",
        })
    }
}
