//! The contents of the log: each slot holds an [`Entry`], an entry holds [`Operation`]s, and each
//! operation has a key by which its duplicates are recognised.
//!
//! Limits in bytes are computed from the approximate sizes of entries and operations, which are
//! defined here too.

use crate::machine::{StateMachine, Value};
use crate::replica::ballot::Slot;
use crate::replica::configuration::Role;
use crate::replica::registration::Registration;
use crate::replica::settings::{Change, Settings};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::fmt;
use std::sync::Arc;

/// The content of one slot of the log.
#[derive(Clone, Debug, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "the manual `eq` gives the same result as a derived one")]
#[serde(bound = "C: Value")]
pub enum Entry<C: Value> {
    /// No operation. A new leader proposes it in each hole: a slot for which phase 1 reported no
    /// vote, although it reported one for a later slot. An idle leader also proposes it after a
    /// membership change, because the change is complete only once enough further slots are
    /// decided.
    Noop,
    /// Operations, which are applied in order.
    Batch(Arc<[Operation<C>]>),
}

/// The ID of a session: the position in the log of the operation that opened it. So no ID is ever
/// used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId {
    /// The slot of the entry that opened the session.
    pub slot: Slot,
    /// The index of the opening operation in that entry.
    pub position: u32,
}

/// The ID of an operation in a session. It stays the same however often the operation is sent,
/// forwarded or proposed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    /// The session that the operation belongs to.
    pub session: SessionId,
    /// The number of the operation in its session, from 1.
    pub sequence: u64,
}

/// Identifies an operation. Two operations with equal keys are the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum OperationKey {
    /// A node opens its own session.
    Open {
        /// The node that opens the session.
        node: Id,
        /// The incarnation number of the node that opens the session; see
        /// [`super::durable::Durable::incarnation`].
        incarnation: u64,
    },
    /// An operation in a session. The flag tells whether a node sent it in its own session;
    /// otherwise it came from a client.
    InSession(OperationId, bool),
}

/// One operation of a batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub enum Operation<C: Value> {
    /// Opens the session of a node. A session that the node opened in an earlier incarnation ends.
    Open {
        /// The node that opens the session.
        node: Id,
        /// The node's incarnation number, which rises when the node restarts; see
        /// [`super::durable::Durable::incarnation`].
        incarnation: u64,
    },
    /// Performs an action in a session, at most once.
    InSession {
        /// The session and the sequence number, by which a duplicate of this operation is
        /// recognised.
        id: OperationId,
        /// True if a node sends the operation in the node's own session; false if it belongs to a
        /// client's session. The operation is not applied if the session is of the other kind, so a
        /// client cannot use a node's session.
        by_node: bool,
        /// The sender has received the results of this session's operations with lower sequence
        /// numbers than this, and will not ask for them again.
        acknowledged_below: u64,
        /// What the operation does, such as applying a command or changing the members.
        act: Act<C>,
    },
}

/// An action that can be performed in a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub enum Act<C: Value> {
    /// Opens a session for a client that numbers its operations itself.
    OpenSession,
    /// Ends a client's session, so that no further operation in it is applied. A node's own session
    /// is left open. The result is always `Done::Expired`, even if the session is a node's or does
    /// not exist.
    ExpireSession(SessionId),
    /// Ends each client session whose last use was in a slot before the given one.
    ExpireUnused(Slot),
    /// Applies a command to the state machine.
    Apply(C),
    /// Raises the cluster's feature level (protocol version) by one, and installs the given
    /// replicated settings; see [`crate::replica::settings`].
    RaiseLevel(Arc<Settings>),
    /// Changes the listed settings atomically, with effect from the next slot. If one change is
    /// invalid, none is made.
    ChangeSettings(Vec<Change>),
    /// Changes the membership, with effect from a later slot; see [`crate::replica::members`].
    ChangeMembers {
        /// Identifies the settings that this change is based on, by the slot at which those
        /// settings took effect. If the settings have changed since, this change is refused.
        based_on: Slot,
        /// The complete new membership: each member with its role.
        members: Vec<(Id, Role)>,
    },
    /// Records a member's addresses, its disk ID, and whether it is to be promoted; see
    /// [`crate::replica::registration`].
    Register {
        /// Identifies the settings that this registration is based on, by the slot at which those
        /// settings took effect. If the settings have changed since, the registration is refused.
        based_on: Slot,
        /// The member whose addresses and disk ID are recorded.
        node: Id,
        /// The member's addresses, disk ID and promotion flag. They are behind a pointer to keep
        /// operations small, because a batch holds many operations.
        registration: Arc<Registration>,
    },
}

/// The result of an [`Act`]. The session keeps it until the client has acknowledged it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "R: Value")]
pub enum Done<R: Value> {
    /// The session was opened, and has this ID.
    Opened(SessionId),
    /// The result of [`Act::ExpireSession`] and [`Act::ExpireUnused`]: the sessions have ended.
    Expired,
    /// The command was applied, and this is its reply.
    Applied(R),
    /// The feature level was raised, or settings were changed.
    Set {
        /// Whether the change was allowed. If not, nothing has changed.
        allowed: bool,
        /// The replicated settings after this operation. `None` at feature level 0, where the log
        /// holds no settings.
        settings: Option<Arc<Settings>>,
    },
}

impl<C: Value> PartialEq for Entry<C> {
    /// Compares the pointers of two batches first, and their contents only if the pointers differ.
    /// Clones of a batch share one pointer, so most comparisons end there. This matters because
    /// each save compares the log with a clone of the log, and entries can be long.
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Entry::Noop, Entry::Noop) => true,
            (Entry::Batch(own), Entry::Batch(others)) => Arc::ptr_eq(own, others) || own == others,
            (Entry::Noop, Entry::Batch(_)) | (Entry::Batch(_), Entry::Noop) => false,
        }
    }
}

impl<C: Value> Entry<C> {
    /// The operations of the entry, in order; a no-op has none.
    pub fn operations(&self) -> &[Operation<C>] {
        match self {
            Entry::Noop => &[],
            Entry::Batch(operations) => operations,
        }
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}.{}", self.slot, self.position)
    }
}

impl fmt::Debug for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{}", self.session, self.sequence)
    }
}

impl<C: Value> Operation<C> {
    /// Returns the key by which duplicates of this operation are recognised.
    pub fn key(&self) -> OperationKey {
        match self {
            Operation::Open { node, incarnation } => OperationKey::Open { node: *node, incarnation: *incarnation },
            Operation::InSession { id, by_node, .. } => OperationKey::InSession(*id, *by_node),
        }
    }

    /// Returns the feature level (protocol version) that introduced this operation; see
    /// [`Act::level`].
    pub fn level(&self) -> u32 {
        match self {
            Operation::Open { .. } => 0,
            Operation::InSession { act, .. } => act.level(),
        }
    }
}

/// Returns the feature level (protocol version) that a node must support to apply `entry`.
pub fn entry_level<S: StateMachine>(entry: &Entry<S::Command>) -> u32 {
    let level = |operation: &Operation<S::Command>| match operation {
        Operation::InSession { act: Act::RaiseLevel(settings), .. } => settings.level.max(operation.level()),
        Operation::InSession { act: Act::Apply(command), .. } => S::command_level(command),
        Operation::InSession { .. } | Operation::Open { .. } => operation.level(),
    };
    entry.operations().iter().map(level).max().unwrap_or(0)
}

/// The approximate size of an operation without its command, in bytes.
const OPERATION_OVERHEAD_BYTES: usize = 64;
/// An upper bound on the encoded size of one changed setting or one member, in bytes.
const SETTING_OR_MEMBER_BYTES: usize = 16;

/// The approximate size of an operation in the log and in messages, in bytes.
pub fn operation_bytes<S: StateMachine>(operation: &Operation<S::Command>) -> usize {
    match operation {
        Operation::Open { .. } => OPERATION_OVERHEAD_BYTES,
        Operation::InSession { act, .. } => match act {
            Act::Apply(command) => OPERATION_OVERHEAD_BYTES.saturating_add(S::size(command)),
            Act::RaiseLevel(settings) => OPERATION_OVERHEAD_BYTES + settings.encoded_bytes_max(),
            Act::ChangeSettings(changes) => {
                OPERATION_OVERHEAD_BYTES.saturating_add(changes.len().saturating_mul(SETTING_OR_MEMBER_BYTES))
            }
            Act::ChangeMembers { members, .. } => {
                OPERATION_OVERHEAD_BYTES.saturating_add(members.len().saturating_mul(SETTING_OR_MEMBER_BYTES))
            }
            Act::Register { registration, .. } => OPERATION_OVERHEAD_BYTES + registration.encoded_bytes_max(),
            Act::OpenSession | Act::ExpireSession(_) | Act::ExpireUnused(_) => OPERATION_OVERHEAD_BYTES,
        },
    }
}

/// The approximate size of an entry in the log and in messages, in bytes.
pub fn entry_bytes<S: StateMachine>(entry: &Entry<S::Command>) -> usize {
    entry.operations().iter().map(operation_bytes::<S>).fold(0, usize::saturating_add)
}

/// Returns how many items from the start of a list fit into `bytes_max` bytes, given their `sizes`
/// in bytes. The first item is always included, so that an oversized item can be sent alone.
pub(crate) fn count_within_byte_limit(sizes: impl Iterator<Item = usize>, bytes_max: usize) -> usize {
    let mut bytes = 0usize;
    let fits = |(index, size): &(usize, usize)| {
        bytes = bytes.saturating_add(*size);
        *index == 0 || bytes <= bytes_max
    };
    sizes.enumerate().take_while(fits).count()
}

impl<C: Value> Act<C> {
    /// The feature level (protocol version) that introduced this variant of `Act`. A node must
    /// support that level to decode the variant, whether from a message or from its disk.
    pub fn level(&self) -> u32 {
        match self {
            Act::OpenSession | Act::ExpireSession(_) | Act::ExpireUnused(_) | Act::Apply(_) => 0,
            Act::RaiseLevel(_) | Act::ChangeSettings(_) | Act::ChangeMembers { .. } | Act::Register { .. } => 1,
        }
    }
}
