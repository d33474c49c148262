//! Client sessions. A client that numbers its writes within a session may resend a write to any
//! node, and the write is carried out only once.

use super::calls::Store;
use crate::service::request::{Context, Error, SessionName, mark_of};
use paxos_model::mvcc::Required;
use paxos_model::replica::message::{Act, Done};

impl Store {
    /// Opens a session. While permissions are enforced, nobody but the caller can use it. The
    /// session of a prepared user stays valid when enforcement begins.
    pub(crate) async fn open_session(&self, context: &Context<'_>) -> Result<SessionName, Error> {
        let (users, caller) =
            (self.auth.authorize_by_quorum(context, &Required::WriteAny).await?, context.caller.for_store());
        match self.node.act(context.deadline, None, Act::OpenSession).await? {
            Done::Opened(id) => Ok(SessionName { id, mark: mark_of(&users, &caller, id) }),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Ends a session of the caller.
    pub(crate) async fn end_session(&self, context: &Context<'_>, session: &SessionName) -> Result<(), Error> {
        let users = self.auth.authorize_by_quorum(context, &Required::WriteAny).await?;
        if let Some(identity) = context.caller.identify(&users)? {
            identity.check_session(Some(session))?;
        }
        match self.node.act(context.deadline, None, Act::ExpireSession(session.id)).await? {
            Done::Expired => Ok(()),
            other => Err(Error::unexpected(&other)),
        }
    }
}
