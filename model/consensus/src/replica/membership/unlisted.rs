//! What a replica does about a node that its applied log does not list as a member.
//!
//! Such a node may be a stranger. So it gets no entry, vote, snapshot, digest or read index, and
//! none of its operations is accepted. But it may also be a member that was added by an entry which
//! this replica lacks, and it may even lead. So the replica asks it for the log, and takes the
//! decided entries and snapshots that it sends. Once these list the node, the replica answers it.
//!
//! Nobody waits for ever, because every request is repeated, and a node leads or campaigns only
//! after it has applied the entry that lists it. A removed node stays listed until the next
//! membership change, so it can still learn of its removal.
//!
//! This is no authentication: only TLS keeps a stranger from posing as a member.

use super::joining;
use crate::machine::StateMachine;
use crate::replica::message::{Message, MessageOf};
use crate::replica::{Handler, Replica, State};
use stateright::actor::Id;

impl<S: StateMachine> Replica<S> {
    /// Whether this replica, in `state`, treats `node` as a member. At feature level 0 its
    /// configuration file decides. A replica that joins knows no members at first, and has no data
    /// to protect, so it trusts every node.
    pub(crate) fn lists(&self, state: &State<S>, node: Id) -> bool {
        let configurations = state.executor.configurations(&self.configurations);
        configurations.lists(node) || configurations.at(0).members.is_empty()
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Whether `node` is this node, or one that it treats as a member.
    pub(crate) fn is_listed(&self, node: Id) -> bool {
        node == self.id || self.replica.lists(self.state, node)
    }

    /// Whether `message`, from an unlisted node, may bring the entry that lists the sender.
    pub(crate) fn may_list_sender(&self, message: &MessageOf<S>) -> bool {
        if self.state.executor.level() == 0 {
            joining::may_carry_cluster_settings::<S>(message)
        } else {
            matches!(message, Message::Decided { .. } | Message::Part { .. })
        }
    }

    /// Asks `src`, a leader or candidate, for the log. Does so only if this replica has no leader,
    /// and `src` may have become a voter through an entry that this replica lacks.
    ///
    /// A busy leader sends thousands of heartbeats a second, so those cause one fetch for each
    /// resend tick. A candidate's fetch is not recorded in `fetching`, so that a node which never
    /// answers cannot block fetches from other nodes.
    pub(crate) fn fetch_log_from_unlisted_voter(&mut self, src: Id, message: &MessageOf<S>) {
        let was_removed = self.state.executor.settings.as_ref().is_some_and(|settings| settings.has_had(src));
        if self.may_be_voter(src) || was_removed || self.state.following.is_some() {
            return;
        }
        match message {
            Message::PreVote { .. } | Message::Prepare { .. } => self.send_fetch(src),
            Message::Heartbeat { .. } if !self.state.fetching => self.fetch_missing_entries(src),
            _ => {}
        }
    }

    /// Stops following a leader that the applied log does not list, so that no request is passed on
    /// to it. That happens when a joining node installs a snapshot that is older than its leader's
    /// membership.
    pub(crate) fn stop_following_unlisted_leader(&mut self) {
        if self.state.following.is_some_and(|leader| !self.is_listed(leader.node)) {
            self.become_leaderless_follower();
        }
    }
}
