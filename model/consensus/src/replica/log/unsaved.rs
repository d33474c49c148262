//! Decides when a voter saves decisions that its stored votes do not imply.
//!
//! Disaster recovery uses only one disk, and treats the votes on it as decided. So an entry that
//! the node has voted for needs no second save. A fetched entry must be saved, and so must a
//! decided entry that differs from the node's vote. Otherwise a recovery would lose writes that the
//! node has served.
//!
//! The next vote usually saves such an entry. If none comes, the second resend tick does, or the
//! last tick before a clean stop.

use super::durable::Durable;
use crate::coverage::LaterPoint;
use crate::machine::StateMachine;
use crate::replica::Mode;
use crate::replica::ballot::Slot;

/// Tracks unsaved decisions between resend ticks. It is reset at each start of the replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Unsaved {
    /// The decided entries below this slot match the stored log, so they are not compared again.
    implied: Slot,
    /// The slots below this one were decided at the previous tick.
    due: Slot,
}

impl Unsaved {
    /// Whether this tick must save `durable`, at a node whose disk has `stored`. The result goes
    /// into [`Measurements::saves_decisions`](crate::replica::inputs::Measurements).
    pub fn tick<S: StateMachine>(&mut self, mode: Mode, stored: &Durable<S>, durable: &Durable<S>) -> bool {
        let due = std::mem::replace(&mut self.due, durable.decided);
        let is_implied = |slot| stored.log.get(&slot).is_some_and(|voted| durable.log.get(&slot) == Some(voted));
        self.implied = (self.implied.max(stored.decided)..due).find(|slot| !is_implied(*slot)).unwrap_or(due);
        let saves = mode.saves_learned && self.implied < due;
        LaterPoint::LearnedSaved.hit_if(saves);
        saves
    }

    /// Whether a node that is shutting down needs one more resend tick to save its decisions.
    pub fn stop<S: StateMachine>(&mut self, mode: Mode, stored: &Durable<S>, durable: &Durable<S>) -> bool {
        self.due = durable.decided;
        self.tick(mode, stored, durable)
    }
}
