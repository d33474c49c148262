//! Snapshots of a small machine as one item, through serde.

use paxos_consensus::encoding::Digest;
use serde::{Deserialize, Serialize, Serializer};
use std::cmp::Ordering;

/// Defines `Place`, `Item`, `items` and `put` within an `impl StateMachine`, for a machine that
/// implements `Serialize` and `Deserialize`. A snapshot is then the whole state, in one piece.
///
/// The encoded state may take up to [`ITEM_MAX`](crate::ITEM_MAX), 64 MiB. Beyond that, the node
/// reports [`Warning::NoSnapshot`](crate::Warning::NoSnapshot). Each snapshot writes all of it, and
/// a member that joins gets it in one message, so this suits states of up to a few MiB.
///
/// The [crate's documentation](crate) has an example.
#[macro_export]
macro_rules! snapshot_whole_state {
    () => {
        type Place = ();
        type Item = $crate::WholeState<Self>;

        fn items(&self, after: ::core::option::Option<&()>) -> impl ::core::iter::Iterator<Item = ((), Self::Item)> {
            after.is_none().then(|| ((), $crate::WholeState(::core::clone::Clone::clone(self)))).into_iter()
        }

        fn put(&mut self, (): (), state: Self::Item) {
            *self = state.0;
        }
    };
}

/// The one item in a snapshot of a machine that uses [`snapshot_whole_state!`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
pub struct WholeState<M>(pub M);

/// Nodes compare their states by digests, and the state may have a `HashMap`.
impl<M: Serialize> Serialize for WholeState<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(Digest::UNORDERED, &self.0)
    }
}

/// Items must have an order, for the model check, but a machine need not have one.
impl<M: Eq + Serialize> Ord for WholeState<M> {
    fn cmp(&self, other: &Self) -> Ordering {
        let encoded = |state: &Self| postcard::to_vec(state).ok();
        if self == other { Ordering::Equal } else { encoded(self).cmp(&encoded(other)) }
    }
}

impl<M: Eq + Serialize> PartialOrd for WholeState<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
