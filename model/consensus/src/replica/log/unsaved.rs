//! Decides when a voter saves decisions that its stored votes do not imply.
//!
//! A recovery has only one disk, and takes the votes on it for decided. So an entry that the node
//! has voted for needs no second save. One that it has fetched does, and so does one that has
//! overruled its vote: otherwise a recovery would lose what the node has served.
//!
//! The next vote usually saves such an entry. If none comes, the second resend tick does, or the
//! last tick before a clean stop.

use super::durable::Durable;
use crate::coverage::LaterPoint;
use crate::machine::StateMachine;
use crate::replica::Mode;
use crate::replica::ballot::Slot;

/// What a node remembers between two resend ticks. It begins again with each start of the replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Unsaved {
    /// The slots below this one follow from what is stored, so their entries are not compared
    /// again.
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

    /// Whether a node that stops needs one more tick, which then saves.
    pub fn stop<S: StateMachine>(&mut self, mode: Mode, stored: &Durable<S>, durable: &Durable<S>) -> bool {
        self.due = durable.decided;
        self.tick(mode, stored, durable)
    }
}
