//! Client sessions. A client that numbers its writes within a session may resend a write to any
//! node, and the write is carried out only once.

use super::caller::mark_of;
use super::context::Context;
use super::error::Error;
use super::session_name::SessionName;
use super::state::Service;
use paxos_model::mvcc::Required;
use paxos_model::replica::message::{Act, Done};

impl Service {
    /// Opens a session. While permissions are enforced, nobody but the caller can use it. That of
    /// a prepared user goes on when they come to be enforced.
    pub(crate) async fn open_session(&self, context: &Context<'_>) -> Result<SessionName, Error> {
        let (users, caller) = (self.authorize_by_quorum(context, &Required::WriteAny).await?, self.caller(context));
        match self.act(context.deadline, None, Act::OpenSession).await? {
            Done::Opened(id) => Ok(SessionName { id, mark: mark_of(&users, &caller, id) }),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Ends a session of the caller.
    pub(crate) async fn end_session(&self, context: &Context<'_>, session: &SessionName) -> Result<(), Error> {
        let users = self.authorize_by_quorum(context, &Required::WriteAny).await?;
        if let Some(identity) = context.caller.identify(&users)? {
            identity.check_session(Some(session))?;
        }
        match self.act(context.deadline, None, Act::ExpireSession(session.id)).await? {
            Done::Expired => Ok(()),
            other => Err(Error::unexpected(&other)),
        }
    }
}
