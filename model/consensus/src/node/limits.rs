//! Checks that a message from another node holds only what a client could have written.
//!
//! Keys and values forwarded by a peer are untrusted. If an entry with an unstorable key entered
//! the log, every node would stop when applying it, and again after each restart.
//!
//! The state machine checks its own commands and items: see [`StateMachine::is_allowed`].

use crate::machine::StateMachine;
use crate::replica::message::{Act, MessageOf, Operation, Payload, Properties};
use crate::replica::registration::Registration;
use crate::replica::settings::Settings;
use crate::replica::snapshot_items::{SnapshotItem, SnapshotItemOf, SnapshotKey, SnapshotKeyOf};

/// The maximum number of members in a cluster.
pub const CLUSTER_MEMBERS_MAX: usize = 64;

/// Whether a cluster with `present` members may change to `wanted` members. One that an earlier
/// release has let grow beyond the limit may still change roles, and shrink.
pub fn allows_member_count(present: usize, wanted: usize) -> bool {
    wanted <= present.max(CLUSTER_MEMBERS_MAX)
}

/// Whether `message` is acceptable from another node. It must be of a kind that nodes send to each
/// other, and each key and value in it must be within the limits that apply to clients.
pub fn is_allowed_from_peer<S: StateMachine>(message: &MessageOf<S>) -> bool {
    let Properties { between_nodes, payload, .. } = message.properties();
    between_nodes
        && match payload {
            Payload::Numbers => true,
            Payload::Operations(operations) => operations.iter().all(is_operation_allowed::<S>),
            Payload::Entries(entries) => {
                entries.iter().flat_map(|entry| entry.operations()).all(is_operation_allowed::<S>)
            }
            Payload::Votes(votes) => {
                votes.iter().flat_map(|vote| vote.entry.operations()).all(is_operation_allowed::<S>)
            }
            Payload::Key(key) => key.is_none_or(is_snapshot_key_allowed::<S>),
            Payload::Chunk(after, pieces) => {
                after.is_none_or(is_snapshot_key_allowed::<S>)
                    && pieces.iter().all(|(key, item)| {
                        is_snapshot_key_allowed::<S>(key) && is_snapshot_item_allowed::<S>(key, item)
                    })
            }
            Payload::Request(_) | Payload::Outcome => false,
        }
}

/// The maximum number of settings that one operation changes.
const SETTINGS_PER_OPERATION_MAX: usize = 16;

/// The maximum number of members in a message. Releases up to 0.6.0 could propose more members than
/// a cluster may have. Such a vote is on disk, and no leader is elected until its peers accept it.
const MEMBERS_IN_MESSAGE_MAX: usize = 2 * CLUSTER_MEMBERS_MAX;

fn is_membership_within_limits(settings: &Settings) -> bool {
    let is_short = |(_, registration): &(_, Registration)| registration.is_short();
    settings.configurations.iter().all(|(_, configuration)| configuration.members.len() <= MEMBERS_IN_MESSAGE_MAX)
        && settings.registered.len() <= 2 * MEMBERS_IN_MESSAGE_MAX
        && settings.registered.iter().all(is_short)
}

fn is_operation_allowed<S: StateMachine>(operation: &Operation<S::Command>) -> bool {
    match operation {
        Operation::Open { .. } => true,
        Operation::InSession { act, .. } => is_action_allowed::<S>(act),
    }
}

/// Whether peers accept an operation with `act`. A node must not submit any other: the leader would
/// vote for an entry that it can never replicate, and no later entry could be applied.
pub(super) fn is_action_allowed<S: StateMachine>(act: &Act<S::Command>) -> bool {
    match act {
        Act::OpenSession | Act::ExpireSession(_) | Act::ExpireUnused(_) => true,
        // The replica validates the contents of these operations when it applies them. Only their
        // size is checked here.
        Act::RaiseLevel(settings) => is_membership_within_limits(settings),
        Act::ChangeSettings(changes) => changes.len() <= SETTINGS_PER_OPERATION_MAX,
        Act::ChangeMembers { members, .. } => members.len() <= MEMBERS_IN_MESSAGE_MAX,
        Act::Register { registration, .. } => registration.is_short(),
        Act::Apply(command) => S::is_allowed(command),
    }
}

fn is_snapshot_key_allowed<S: StateMachine>(place: &SnapshotKeyOf<S>) -> bool {
    match place {
        SnapshotKey::Item(place) => S::is_allowed_at(place, None),
        SnapshotKey::Session(_) | SnapshotKey::Done(_) | SnapshotKey::Settings => true,
    }
}

fn is_snapshot_item_allowed<S: StateMachine>(place: &SnapshotKeyOf<S>, item: &SnapshotItemOf<S>) -> bool {
    match item {
        SnapshotItem::Item(item) => matches!(place, SnapshotKey::Item(place) if S::is_allowed_at(place, Some(item))),
        SnapshotItem::Settings(settings) => is_membership_within_limits(settings),
        // These items need no check. A cached reply is stored on disk under the ID of its
        // operation, so the keys inside the reply never become disk keys.
        SnapshotItem::Session { .. } | SnapshotItem::Done(_) => true,
    }
}
