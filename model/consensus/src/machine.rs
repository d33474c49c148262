//! The interface between the replicated log and the state machine that it drives.
//!
//! The log knows commands, queries and snapshots only through [`StateMachine`]. The key-value store
//! in [`crate::kv`] is one implementation; `model/examples/counter.rs` shows another.

use crate::encoding::{EncodingFormat, encoded_bytes};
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
    /// The key of an item in a snapshot. Snapshots are stored and sent in the order of these keys.
    /// The type keeps the name `Place` because renaming it would break existing implementations:
    /// the name is part of the released API, and Rust has no aliases for associated types.
    type Place: Value;
    /// The value of an item in a snapshot: a part of the state that is small enough to be sent in
    /// one message.
    type Item: Value;

    /// How the machine's values are encoded for digests and traces.
    #[doc(hidden)]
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

    /// The items that make up the state, in the order of their keys, beginning with the first key
    /// above `after`. Seek to that key instead of scanning up to it: a snapshot is sent in chunks,
    /// and each chunk calls this once.
    fn items(&self, after: Option<&Self::Place>) -> impl Iterator<Item = (Self::Place, Self::Item)>;

    /// Inserts one of the [`StateMachine::items`] under its key `place`, to rebuild a state from a
    /// snapshot. Putting all items of a machine into a default machine must produce an equal copy.
    fn put(&mut self, place: Self::Place, item: Self::Item);

    /// The approximate size of a reply in a message, in bytes.
    fn reply_size(reply: &Self::Reply) -> usize {
        encoded_bytes(reply)
    }

    /// The approximate size of an item and its key in a message, in bytes.
    fn item_size(place: &Self::Place, item: &Self::Item) -> usize {
        encoded_bytes(&(place, item))
    }

    /// Whether this state is small enough that a snapshot every `slots` log slots is not too
    /// expensive. The result must depend only on the state and `slots`, so that all replicas take
    /// the same snapshots.
    #[doc(hidden)]
    fn affords_snapshot(&self, _slots: u64) -> bool {
        true
    }

    /// Fails if a snapshot of `state` could not be decoded again, from disk or by a peer. The
    /// replica then takes no snapshot, and keeps its log. `before` is an earlier state that has
    /// passed this check.
    #[doc(hidden)]
    fn check_snapshot(_state: &Executor<Self>, _before: &Executor<Self>) -> Result<(), String> {
        Ok(())
    }

    /// Whether `command` may make the state larger. A leader proposes such a command only while a
    /// quorum of nodes has enough free disk space.
    fn adds_data(_command: &Self::Command) -> bool {
        false
    }

    /// The highest [feature level](crate::replica::settings) that replicas of this machine support.
    fn highest_level() -> u32 {
        crate::replica::settings::LEVEL
    }

    /// While the highest feature level is still in development, returns the number of its current
    /// draft; otherwise 0. A node refuses peers and data directories that have a different draft
    /// number.
    #[doc(hidden)]
    fn draft() -> u32 {
        0
    }

    /// The feature level that introduced `command`. No leader proposes the command at a lower
    /// level.
    fn command_level(_command: &Self::Command) -> u32 {
        0
    }

    /// The feature level that a node must support to read this state's snapshot items. While a
    /// state is rebuilt, the result rises as soon as an item of a higher level is
    /// [put](StateMachine::put).
    fn level(&self) -> u32 {
        0
    }

    /// Tells the machine that the cluster's feature level is `level` from the next command on.
    fn raise_level(&mut self, _level: u32) {}

    /// Gives the machine the cluster's random ID. The replica calls this each time that the feature
    /// level is raised to 2 or higher.
    #[doc(hidden)]
    fn set_cluster_id(&mut self, _cluster_id: u64) {}

    /// A number that changes whenever the machine's users or their permissions do.
    #[doc(hidden)]
    fn permissions_version(&self) -> u64 {
        0
    }

    /// Whether `reply` is the final result of its operation, which the session then keeps. After a
    /// reply that is not final, the operation may be retried with another command. A command with
    /// such a reply must have changed nothing, and must get the same reply whenever it is applied
    /// again.
    fn is_final(_reply: &Self::Reply) -> bool {
        true
    }
}
