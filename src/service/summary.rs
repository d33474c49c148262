//! What a client's library asks about a node and its cluster: any user may know it.

use super::at_revision::AtRevision;
use super::context::{Consistency, Context};
use super::error::Error;
use super::members::ListedMember;
use super::state::Service;
use super::status::bytes_on_disk;
use paxos_model::mvcc::{Caller, Mvcc, Required, Revision, Users};
use paxos_model::replica::executor::Executor;
use paxos_runtime::machine::users::hash;
use paxos_runtime::node::{Common, Status};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause between two looks at the status, which a busy node changes thousands of times a second.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Summary {
    pub(crate) replica: Status,
    pub(crate) revision: Revision,
    /// The size of the data directory; `None` if the disk does not tell in time.
    pub(crate) store_bytes: Option<u64>,
    pub(crate) users: Arc<Users>,
}

impl Service {
    /// This node's number.
    pub(crate) fn number(&self) -> u64 {
        self.about.node
    }

    /// Whether this node serves nobody until an operator acts: it was removed, or is fenced.
    pub(crate) fn is_excluded(&self) -> bool {
        self.is_removed() || self.node.fenced().is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.status.borrow().full
    }

    pub(crate) fn knows_leader(&self) -> bool {
        self.status.borrow().leader.is_some()
    }

    /// Whether this node has known a leader since its start.
    pub(crate) fn has_known_leader(&self) -> bool {
        self.term.load(Relaxed) > 0
    }

    /// Resolves once this node knows a leader.
    pub(crate) async fn led(&self) {
        let _ = self.is_led.subscribe().wait_for(|is_led| *is_led).await;
    }

    /// Resolves once this node has known no leader for `time`.
    pub(crate) async fn leaderless_for(&self, time: Duration) {
        let mut is_led = self.is_led.subscribe();
        while is_led.wait_for(|is_led| !is_led).await.is_ok() {
            if timeout(time, is_led.wait_for(|is_led| *is_led)).await.is_err() {
                return;
            }
        }
    }

    /// Keeps `is_led` up to date, so that no stream wakes at each step of the node. Never returns.
    pub(super) async fn follow_leader(self) {
        let mut status = self.node.status();
        status.mark_changed();
        while status.changed().await.is_ok() {
            let led = Some(status.borrow_and_update()).filter(|it| it.leader.is_some()).map(|it| it.ballot.round);
            self.term.fetch_max(led.map_or(0, |round| round.max(1)), Relaxed);
            let is_led = led.is_some();
            self.is_led.send_if_modified(|known| std::mem::replace(known, is_led) != is_led);
            sleep(LOOK_PAUSE).await;
        }
        self.is_led.send_replace(false);
        std::future::pending().await
    }

    /// The round of the last leader that this node has followed. That of a candidate does not
    /// count: a client that had seen it would take every other node for outdated.
    pub(crate) fn term(&self) -> u64 {
        let status = self.status.borrow();
        let led = if status.leader.is_some() { status.ballot.round } else { 0 };
        self.term.fetch_max(led, Relaxed).max(led).max(1)
    }

    async fn state_for_users(&self, context: &Context<'_>, consistency: Consistency) -> Result<Executor<Mvcc>, Error> {
        self.authorize(context, &Required::User, consistency).await?;
        self.authorized_state(context, &Required::User, consistency).await
    }

    /// The revision that this node has applied.
    pub(crate) async fn revision(&self, context: &Context<'_>) -> Result<Revision, Error> {
        Ok(self.state_for_users(context, Consistency::Local).await?.machine.revision())
    }

    pub(crate) async fn summary(&self, context: &Context<'_>) -> Result<Summary, Error> {
        self.authorize(context, &Required::User, Consistency::Local).await?;
        let store_bytes = bytes_on_disk(&self.about.data).await;
        let store = self.state_for_users(context, Consistency::Local).await?.machine;
        let (replica, users) = (self.status.borrow().clone(), self.users_of(&store.permissions()));
        Ok(Summary { replica, revision: store.revision(), store_bytes, users })
    }

    /// The members, for clients that look for other nodes to ask.
    pub(crate) async fn members_for_clients(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<Vec<ListedMember>, Error> {
        Ok(self.listed_members(&Common::of(&self.state_for_users(context, consistency).await?)))
    }

    pub(crate) async fn check_administrator(&self, context: &Context<'_>) -> Result<(), Error> {
        self.authorize(context, &Required::Admin, Consistency::Linearizable).await.map(drop)
    }

    /// Whether `token` is one of the user `name`. `None` if it isn't and none is needed. The caller
    /// of `context` does not count.
    pub(crate) async fn is_token_of(
        &self,
        context: &Context<'_>,
        name: &str,
        token: &str,
    ) -> Result<AtRevision<Option<bool>>, Error> {
        let store = self.confirmed_state(context, Consistency::Linearizable).await?.machine;
        let users = self.users_of(&store.permissions());
        let is_own = users.user_of(&Caller::Token(hash(token).into())).is_some_and(|user| *user.name == *name);
        let value = (is_own || users.are_enforced()).then_some(is_own);
        Ok(AtRevision { revision: store.revision(), repeated: false, value })
    }
}
