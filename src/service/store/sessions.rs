//! Client sessions. A client that numbers its writes within a session may resend a write to any
//! node, and the write is carried out only once.

use super::calls::Store;
use crate::service::request::{Context, Error, SessionName};
use paxos_consensus::replica::message::{Act, Done};
use paxos_store::Required;

impl Store {
    /// Opens a session. While permissions are enforced, only the caller can use it. If an existing
    /// user opens a session before enforcement begins, the session stays valid afterwards.
    pub(crate) async fn open_session(&self, context: &Context<'_>) -> Result<SessionName, Error> {
        let users = self.auth.authorize_by_quorum(context, &Required::WriteAny).await?;
        let caller = context.caller.to_store_caller();
        let cluster_id = self.node.cluster_id();
        match self.node.submit_action(context.deadline, None, Act::OpenSession).await? {
            Done::Opened(id) => Ok(SessionName::new(id, cluster_id, &users, &caller)),
            other => Err(Error::unexpected_reply(&other)),
        }
    }

    /// Ends a session of the caller.
    pub(crate) async fn end_session(&self, context: &Context<'_>, session: &SessionName) -> Result<(), Error> {
        let users = self.auth.authorize_by_quorum(context, &Required::WriteAny).await?;
        if let Some(identity) = context.caller.identify(&users)? {
            identity.check_session_owner(Some(session))?;
        }
        // Do nothing if this cluster did not issue the session, for example because it predates a
        // restore. Such a session no longer exists, and its ID may now belong to another client.
        if !self.has_issued_session(context, session).await? {
            return Ok(());
        }
        match self.node.submit_action(context.deadline, None, Act::ExpireSession(session.id)).await? {
            Done::Expired => Ok(()),
            other => Err(Error::unexpected_reply(&other)),
        }
    }
}
