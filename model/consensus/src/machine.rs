//! The interface between the replicated log and the state machine that it drives.
//!
//! The log knows commands, queries and snapshots only through [`StateMachine`]. The key-value store
//! in [`crate::kv`] is one implementation; `model/consensus/examples/counter.rs` shows another.

use crate::encoding::{COMMAND_MAX, EncodingFormat, ITEM_MAX, encoded_bytes};
use crate::replica::executor::Executor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::hash::Hash;

/// A type whose values can be sent in messages, saved to disk, and included in the states that the
/// model checker explores.
pub trait Value: Clone + Debug + Eq + Ord + Hash + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Debug + Eq + Ord + Hash + Serialize + DeserializeOwned + Send + Sync + 'static> Value for T {}

/// A deterministic state machine. Replicas that apply the same log reach equal states and give
/// equal replies.
///
/// The model checker clones the state at every step, and a node that embeds the machine clones it
/// once for each snapshot. A persistent map such as `imbl::OrdMap` makes those clones cheap, but a
/// plain `BTreeMap` works too.
pub trait StateMachine: Clone + Debug + Default + Eq + Hash + Send + Sync + 'static {
    /// A change that a client asks for. It is written to the log before it is applied.
    type Command: Value;
    /// The result of a command. The client's session keeps it until the client has acknowledged it,
    /// so that a repeated command gets the same reply.
    type Reply: Value;
    /// A read-only request of a client. It is not written to the log.
    type Query: Value;
    /// The result of a query.
    type Answer: Value;
    /// The key of a snapshot item (a snapshot is a list of key-value pairs). Snapshots are stored
    /// and sent in the order of these keys.
    ///
    /// The name `Place` is kept because it is part of the released API.
    type Place: Value;
    /// The value of an item in a snapshot: a part of the state that is small enough to be sent in
    /// one message.
    type Item: Value;

    /// How the machine's values are encoded for digests and traces.
    const ENCODING_FORMAT: EncodingFormat = EncodingFormat::Json;

    /// Applies `command` and returns its reply. This method must not panic on any command. An
    /// invalid command must change nothing, and get a reply that reports the error.
    fn apply(&mut self, command: &Self::Command) -> Self::Reply;

    /// The approximate size of `command` in the log and in messages, in bytes. Limits on entries
    /// and messages are computed from it. By default, this and the other size functions return the
    /// encoded length.
    fn size(command: &Self::Command) -> usize {
        encoded_bytes(command)
    }

    /// Answers `query` from the present state.
    fn query(&self, query: &Self::Query) -> Self::Answer;

    /// Returns the state as the key-value pairs (items) of a snapshot, in key order, beginning with
    /// the first key above `after`.
    ///
    /// Implementations should seek to that key instead of scanning up to it, because this method is
    /// called once for each chunk of a snapshot.
    fn items(&self, after: Option<&Self::Place>) -> impl Iterator<Item = (Self::Place, Self::Item)>;

    /// Inserts one key-value pair of a snapshot, as returned by [`StateMachine::items`]. Inserting
    /// all pairs of a machine into a default machine must produce an equal copy.
    fn put(&mut self, place: Self::Place, item: Self::Item);

    /// The approximate size of a reply in a message, in bytes.
    fn reply_size(reply: &Self::Reply) -> usize {
        encoded_bytes(reply)
    }

    /// Returns the approximate size in bytes that one key-value pair of a snapshot takes in a
    /// message.
    fn item_size(place: &Self::Place, item: &Self::Item) -> usize {
        encoded_bytes(&(place, item))
    }

    /// Whether this state is small enough that a snapshot every `slots` log slots is not too
    /// expensive. The result must depend only on the state and `slots`, so that all replicas take
    /// the same snapshots.
    fn affords_snapshot(&self, _slots: u64) -> bool {
        true
    }

    /// Fails if a snapshot of `state` could not be decoded again, from disk or by a peer. The
    /// replica then takes no snapshot, and keeps its log. `before` is an earlier state that has
    /// passed this check.
    fn check_snapshot(_state: &Executor<Self>, _before: &Executor<Self>) -> Result<(), String> {
        Ok(())
    }

    /// Whether `command` may make the state larger. A leader proposes such a command only while a
    /// quorum of nodes has enough free disk space.
    fn adds_data(_command: &Self::Command) -> bool {
        false
    }

    /// Whether a client may submit `command`. Commands forwarded by peers are checked too.
    fn is_allowed(command: &Self::Command) -> bool {
        Self::size(command) <= COMMAND_MAX
    }

    /// Whether a snapshot from another node may contain the entry `item` under the key `place`. If
    /// `item` is `None`, only the key is checked: a peer sends a key alone to say where a snapshot
    /// transfer should resume.
    fn is_allowed_at(place: &Self::Place, item: Option<&Self::Item>) -> bool {
        item.is_none_or(|item| Self::item_size(place, item) <= ITEM_MAX)
    }

    /// The highest [feature level](crate::replica::settings) that replicas of this machine support.
    fn highest_level() -> u32 {
        crate::replica::settings::LEVEL
    }

    /// The lowest feature level at which nodes of this machine serve. A node admits no peer that
    /// lacks this level, so a quorum raises an older cluster to it without asking the other
    /// members.
    fn lowest_level() -> u32 {
        crate::replica::settings::LEVEL
    }

    /// Returns the feature level (the cluster's replicated version number) that introduced
    /// `command`. A leader does not propose the command while the cluster is at a lower level.
    fn command_level(_command: &Self::Command) -> u32 {
        0
    }

    /// Returns the feature level (the cluster's replicated version number) that a node must support
    /// to read a snapshot of this state.
    ///
    /// While a state is rebuilt from a snapshot, the result rises as soon as [`StateMachine::put`]
    /// inserts data that needs a higher level.
    fn level(&self) -> u32 {
        0
    }

    /// Tells the machine that the cluster's feature level is `level` from the next command on.
    fn raise_level(&mut self, _level: u32) {}

    /// Gives the machine the cluster's random ID. The replica calls this each time that the feature
    /// level is raised to 2 or higher.
    fn set_cluster_id(&mut self, _cluster_id: u64) {}

    /// A number that changes whenever the machine's users or their permissions do.
    fn permissions_version(&self) -> u64 {
        0
    }

    /// Whether `reply` is the final result of its operation, so that the client's session caches
    /// it. After a non-final reply, the client may retry the operation with a different command.
    ///
    /// Implementations must ensure that a command with a non-final reply changes nothing, and gets
    /// the same reply whenever it is applied again.
    fn is_final(_reply: &Self::Reply) -> bool {
        true
    }
}
