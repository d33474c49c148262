//! The text by which clients name a session.

use paxos_model::replica::message::SessionId;
use paxos_runtime::machine::users::is_mark;
use std::fmt::{self, Debug, Display};
use std::str::FromStr;

/// `slot.position`, and with users `slot.position.mark`.
#[derive(Clone, Debug)]
pub(crate) struct SessionName {
    pub(crate) id: SessionId,
    /// An HMAC that ties the session to the user who opened it.
    pub(crate) mark: Option<String>,
}

impl FromStr for SessionName {
    type Err = String;

    fn from_str(text: &str) -> Result<SessionName, String> {
        let parse = || {
            let mut parts = text.splitn(3, '.');
            let id = SessionId { slot: parts.next()?.parse().ok()?, position: parts.next()?.parse().ok()? };
            let mark = parts.next();
            mark.is_none_or(is_mark).then(|| SessionName { id, mark: mark.map(str::to_owned) })
        };
        parse().ok_or_else(|| format!("{text:?} is not a session: slot.position"))
    }
}

impl Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id.slot, self.id.position)?;
        self.mark.as_ref().map_or(Ok(()), |mark| write!(f, ".{mark}"))
    }
}
