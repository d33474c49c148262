//! Lets two kinds of node work together: a node that joined later and so has no configuration file
//! with the initial members, and a replica at feature level 0, which knows only the members in that
//! file.
//!
//! Feature level 0 has no members and no limits in the log, so each side lacks something:
//!
//! - A node that joins has no configuration file. It cannot apply the entries of level 0, whose
//!   effect depends on the limits in the file, and a recovered cluster has its settings in no entry
//!   at all ([`super::recovery`]). So a node that joins begins with a snapshot that has the
//!   settings.
//! - A replica at level 0 may have missed that the level was raised, or may have forgotten it in a
//!   crash. The only other voters that are left may then be nodes that its file does not list as
//!   voters. The replica asks those nodes for the log (`unlisted.rs`). It accepts from them only
//!   the entries or snapshot that bring it to level 1, and knows the members from then on.

use super::level::raises_level_beyond_supported;
use crate::machine::StateMachine;
use crate::replica::Handler;
use crate::replica::ballot::Slot;
use crate::replica::executor::Executor;
use crate::replica::message::{Message, MessageOf};
use crate::replica::snapshot_items::SnapshotKey;
use stateright::actor::Id;

/// Whether `message` may deliver the cluster-wide settings, which a replica needs to move from
/// feature level 0 to level 1. A snapshot carries the settings at its very end, so every earlier
/// chunk of a snapshot counts too.
pub(crate) fn may_carry_cluster_settings<S: StateMachine>(message: &MessageOf<S>) -> bool {
    match message {
        Message::Decided { entries, .. } => entries.iter().any(|entry| raises_level_beyond_supported(0, entry)),
        Message::Part { pieces, last, .. } => !last || pieces.iter().any(|(key, _)| *key == SnapshotKey::Settings),
        _ => false,
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Whether `node` was added after the cluster was created. Such a node may lack the
    /// configuration file that lists the initial members.
    fn joined_after_bootstrap(&self, node: Id) -> bool {
        self.state.executor.level() > 0 && !self.replica.configurations.at(0).members.contains_key(&node)
    }

    /// Returns the first slot whose log entry can be sent to `dst`. If `dst` needs an earlier slot,
    /// it must be sent a snapshot. A node that joined later cannot replay the log from slot 0, so
    /// it always begins with a snapshot.
    pub(crate) fn first_sendable_slot(&self, dst: Id) -> Slot {
        let durable = &self.state.durable;
        let first = durable.first();
        if first == 0 && durable.decided > 0 && self.joined_after_bootstrap(dst) { 1 } else { first }
    }

    /// Returns the state to send in a new snapshot transfer to `dst`. That is normally the latest
    /// snapshot. But a node that joined later needs the replicated settings, so it is sent the
    /// current applied state if the snapshot does not contain them yet.
    pub(crate) fn snapshot_to_send(&self, dst: Id) -> &Executor<S> {
        let snapshot = &self.state.durable.snapshot;
        let has_settings = snapshot.applied > 0 && snapshot.settings.is_some();
        if !has_settings && self.joined_after_bootstrap(dst) { &self.state.executor } else { snapshot }
    }
}
