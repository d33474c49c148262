//! Decides when a voter must save decided entries that are not among the votes on its disk.
//!
//! Disaster recovery uses only one disk, and treats the votes on it as decided. So an entry that
//! the node has voted for needs no second save. A fetched entry must be saved, and so must a
//! decided entry that differs from the node's vote. Otherwise a recovery would lose writes that the
//! node has served.
//!
//! Such an entry is usually saved together with the node's next vote. If there is no further vote,
//! the entry is saved at the second firing of the resend timer, or just before a clean shutdown.

use super::durable::Durable;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::Timer;
use crate::replica::ballot::Slot;

/// Tracks whether there are decided entries that the disk lacks, from one firing of the resend
/// timer to the next. It is reset whenever the replica starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct UnsavedDecisions {
    /// All decided entries below this slot are known to be on disk, so later checks skip them.
    stored_below: Slot,
    /// The first undecided slot when the resend timer last fired. The entries below it should be on
    /// disk by now.
    due: Slot,
}

impl UnsavedDecisions {
    /// Returns whether the node must save now, because an entry that was already decided at the
    /// previous call is still not on disk. Call this each time the resend timer fires. `stored` is
    /// the state on disk, and `durable` is the state in memory. The result goes into
    /// [`Measurements::saves_decisions`](crate::replica::inputs::RuntimeMeasurements).
    pub fn must_save_on_tick<S: StateMachine>(&mut self, stored: &Durable<S>, durable: &Durable<S>) -> bool {
        let due = std::mem::replace(&mut self.due, durable.decided);
        let is_implied = |slot| stored.log.get(&slot).is_some_and(|voted| durable.log.get(&slot) == Some(voted));
        self.stored_below = (self.stored_below.max(stored.decided)..due).find(|slot| !is_implied(*slot)).unwrap_or(due);
        let saves = self.stored_below < due;
        CoveragePoint::LearnedSaved.hit_if(saves);
        saves
    }

    /// Returns the timer that a node must fire once more before it shuts down, so that the replica
    /// saves the decided entries that are not on disk. Returns `None` if there are no such entries,
    /// or if the disk is full (`is_full`), so that the save would fail.
    pub fn timer_before_stop<S: StateMachine>(
        &mut self,
        stored: &Durable<S>,
        durable: &Durable<S>,
        is_full: bool,
    ) -> Option<Timer> {
        (self.must_save_before_stop(stored, durable) && !is_full).then_some(Timer::Resend)
    }

    /// Returns whether a node that is shutting down has decided entries that are not on disk.
    fn must_save_before_stop<S: StateMachine>(&mut self, stored: &Durable<S>, durable: &Durable<S>) -> bool {
        self.due = durable.decided;
        self.must_save_on_tick(stored, durable)
    }
}
