//! Client sessions. A client that numbers its writes within a session may resend a write to any
//! node, and the write is carried out only once.

use super::context::Context;
use super::error::Error;
use super::permission::Required;
use super::session_name::SessionName;
use super::state::Service;
use paxos_model::replica::message::{Act, Done};

impl Service {
    /// Opens a session. If there are users, nobody but the caller can use it.
    pub(crate) async fn open_session(&self, context: &Context<'_>) -> Result<SessionName, Error> {
        let identity = self.authorize_by_quorum(context, &Required::Session).await?;
        match self.act(context.deadline, None, Act::OpenSession).await? {
            Done::Opened(id) => Ok(SessionName { id, mark: identity.map(|identity| identity.mark(id)) }),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Ends a session of the caller.
    pub(crate) async fn end_session(&self, context: &Context<'_>, session: &SessionName) -> Result<(), Error> {
        if let Some(identity) = self.authorize_by_quorum(context, &Required::Session).await? {
            identity.check_session(Some(session))?;
        }
        match self.act(context.deadline, None, Act::ExpireSession(session.id)).await? {
            Done::Expired => Ok(()),
            other => Err(Error::unexpected(&other)),
        }
    }
}
