//! The states and actions of the model. To keep them small, they refer to node states, messages and
//! timers by number. An [`Interner`](crate::Interner) stores the values behind the numbers.

use smallvec::SmallVec;
use std::fmt::{self, Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, RwLock, Weak};

/// The key under which the results of predicates are cached. It consists of the numbers that
/// identify each node's local state, and the number that identifies the recorded history of the
/// run.
pub(crate) type PredicateCacheKey = (SmallVec<u32, 8>, u32);

/// A state of the whole system.
///
/// The model checker identifies states by their hashes, so a collision would hide a state. The
/// `Hash` implementation therefore writes the length of each collection before its elements, so
/// that different states never feed the same bytes to the hasher. It also writes a salt, so that a
/// second run with another salt exposes an accidental collision.
#[derive(PartialEq, Eq)]
pub struct State {
    /// Identifies the interner (`Interner`) that stores the values which the other fields refer to
    /// by number.
    pub(crate) interner: u32,
    pub(crate) salt: u64,
    /// For each node, the interned number of its local state.
    pub(crate) locals: SmallVec<u32, 8>,
    /// The messages in flight, without duplicates, sorted by
    /// [`Interner::compare_messages`](crate::Interner).
    pub(crate) network: SmallVec<u32, 24>,
    /// The number that identifies the history of the run, as recorded by the observer (`Ghost`)
    /// that checks the rules.
    pub(crate) ghost: u32,
    /// Counters that bound a run. For each limit on a kind of step (`Settings::caps`), the number
    /// of such steps so far.
    pub(crate) counters: SmallVec<u8, 8>,
    /// The number of restarts so far, if the system bounds them.
    pub(crate) restarts: u8,
    /// A bit mask of the rules that the step into this state broke.
    pub(crate) broken: u32,
}

impl State {
    /// Returns a bit mask of the rules that the step into this state broke. An extra bit is set if
    /// that step exceeded the limits of the search.
    ///
    /// The search normally stops at a state with any bit set. A search for one particular property
    /// ignores the bits of the other rules, but still stops at the extra bit.
    #[inline]
    pub fn broken(&self) -> u32 {
        self.broken
    }

    /// Returns the number of messages in flight.
    #[inline]
    pub fn messages(&self) -> usize {
        self.network.len()
    }
}

/// Copies `items` at once. `SmallVec::from` and `clone` copy them one by one, which is far slower.
#[inline]
pub(crate) fn copy_of<T: Copy, const N: usize>(items: &[T]) -> SmallVec<T, N> {
    let mut copy = SmallVec::new();
    copy.extend_from_slice_copy(items);
    copy
}

impl Clone for State {
    #[inline]
    fn clone(&self) -> Self {
        State {
            locals: copy_of(&self.locals),
            network: copy_of(&self.network),
            counters: copy_of(&self.counters),
            ..*self
        }
    }
}

impl Hash for State {
    #[inline]
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.salt);
        // Hashing a slice writes its length first.
        self.locals.as_slice().hash(hasher);
        self.network.as_slice().hash(hasher);
        self.counters.as_slice().hash(hasher);
        hasher.write_u64(u64::from(self.ghost) << 32 | u64::from(self.broken));
        hasher.write_u8(self.restarts);
    }
}

impl Debug for State {
    #[inline]
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match find_universe(self.interner) {
            Some(interner) => interner.describe(self, f),
            None => write!(f, "State(locals {:?}, network {:?}, record {})", self.locals, self.network, self.ghost),
        }
    }
}

/// A transition of the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// A message is delivered. The field is the message's interned number.
    Deliver(u32),
    /// A timer fires. The fields are the ID of the node and the interned number of the timer.
    Timeout(u32, u32),
    /// The node with this ID crashes, and restarts from what it has stored.
    Restart(u32),
}

/// Formats a [`State`] for its `Debug` implementation. The interner (`Interner`) implements this
/// trait, so that `State` can call it without knowing its type parameters.
pub(crate) trait DescribeState: Send + Sync {
    /// Writes the nodes, messages and history that `state` refers to by number.
    fn describe(&self, state: &State, f: &mut Formatter<'_>) -> fmt::Result;
}

/// All interners (`Interner`s) of this process. A `State` holds only interned numbers, so its
/// `Debug` implementation looks up its interner here to print the actual values.
static INTERNERS: RwLock<Vec<Weak<dyn DescribeState>>> = RwLock::new(Vec::new());

/// Adds `interner`, a table of interned values, to the process-wide list [`INTERNERS`]. Returns the
/// number that identifies the table. Numbers start from 1.
#[inline]
pub(crate) fn register_universe(interner: Weak<dyn DescribeState>) -> u32 {
    let mut universes = INTERNERS.write().unwrap_or_else(|e| e.into_inner());
    universes.push(interner);
    crate::arena::index_to_u32(universes.len())
}

/// Returns the interner that was registered under `number`, unless it has been dropped.
#[inline]
fn find_universe(number: u32) -> Option<Arc<dyn DescribeState>> {
    let universes = INTERNERS.read().unwrap_or_else(|e| e.into_inner());
    universes.get((number as usize).checked_sub(1)?)?.upgrade()
}
