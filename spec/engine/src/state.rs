//! The states and actions of the model. To keep them small, they refer to node states, messages and
//! timers by number. A [`Universe`](crate::Universe) stores the values behind the numbers.

use smallvec::SmallVec;
use std::fmt::{self, Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, RwLock, Weak};

/// A cache key for predicates: the numbers of the local states, and the number of the record.
pub(crate) type ComponentKey = (SmallVec<[u32; 8]>, u32);

/// A state of the whole system.
///
/// The `Hash` implementation writes the length of each collection before its items, so different
/// states cannot be hashed as the same sequence. It also writes a salt. Different states may still
/// get the same hash by accident, but a second run with another salt would expose that collision.
#[derive(PartialEq, Eq)]
pub struct State {
    /// The number of the `Universe` that stores the values behind the numbers below.
    pub(crate) universe: u32,
    pub(crate) salt: u64,
    /// For each node, the interned number of its local state.
    pub(crate) locals: SmallVec<[u32; 8]>,
    /// The messages in flight, without duplicates, sorted by [`Universe::order`](crate::Universe).
    pub(crate) network: SmallVec<[u32; 24]>,
    /// The interned number of the recorded history.
    pub(crate) ghost: u32,
    /// For each limit in `Settings::caps`, how many steps have counted against it so far.
    pub(crate) counters: SmallVec<[u8; 8]>,
    /// The number of restarts so far, if the system bounds them.
    pub(crate) restarts: u8,
    /// A bit mask of the rules that the step into this state broke.
    pub(crate) broken: u32,
}

impl State {
    /// A bit mask of the rules that the step into this state broke. One more bit is set if that
    /// step was out of bounds. The search normally does not continue from a state with any bit set.
    /// A search for one particular property does continue past violations of other properties, but
    /// not past a step that was out of bounds.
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

// `Clone` is not derived, because copying a `SmallVec` of integers from a slice is far faster than
// cloning it item by item.
impl Clone for State {
    #[inline]
    fn clone(&self) -> Self {
        State {
            locals: SmallVec::from_slice(&self.locals),
            network: SmallVec::from_slice(&self.network),
            counters: SmallVec::from_slice(&self.counters),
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
        match find(self.universe) {
            Some(universe) => universe.describe(self, f),
            None => write!(f, "State(locals {:?}, network {:?}, record {})", self.locals, self.network, self.ghost),
        }
    }
}

/// A transition of the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// The message with this number is delivered.
    Deliver(u32),
    /// A timer fires. The fields are the node and the number of the timer.
    Timeout(u32, u32),
    /// This node crashes and restarts from what it has stored.
    Restart(u32),
}

/// Lets a `Universe` print states, without exposing its type parameters.
pub(crate) trait Describe: Send + Sync {
    /// Prints a state of this universe.
    fn describe(&self, state: &State, f: &mut Formatter<'_>) -> fmt::Result;
}

/// Every `Universe` of this process, by number. A `State` holds only numbers, so its `Debug`
/// implementation looks up its universe here to print the values behind them.
static UNIVERSES: RwLock<Vec<Weak<dyn Describe>>> = RwLock::new(Vec::new());

/// Registers a universe, and returns its number. Numbers start from 1.
#[inline]
pub(crate) fn register(universe: Weak<dyn Describe>) -> u32 {
    let mut universes = UNIVERSES.write().unwrap_or_else(|e| e.into_inner());
    universes.push(universe);
    crate::arena::number(universes.len())
}

/// Returns the universe with this number, unless it has been dropped.
#[inline]
fn find(number: u32) -> Option<Arc<dyn Describe>> {
    let universes = UNIVERSES.read().unwrap_or_else(|e| e.into_inner());
    universes.get((number as usize).checked_sub(1)?)?.upgrade()
}
