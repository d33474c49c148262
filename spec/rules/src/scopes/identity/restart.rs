//! The property that a restart keeps what a node knows about its own disk and its peers' disks.
//!
//! The check restarts a copy of the identity, so a scope needs no restart among its steps.

use crate::properties::audit::Audit;
use paxos_consensus::identity::{Fence, Identity, Opened, Participation, Record, View};
use paxos_consensus::replica::durable::Durable;
use stateright::actor::Id;

pub(crate) const RESTART_KEEPS: &str = "restart-keeps-identity";

/// Describes what `node` would lose if it restarted from the `saved` record. The only allowed
/// change is a new incarnation.
pub fn lost_in_restart(node: Id, saved: &Record, view: &View) -> Option<String> {
    let mut opened = saved.clone();
    opened.adopt(saved.store, Opened::of(&Durable::<Audit>::default(), view.file == 0), u64::MAX);
    // A node with a full disk starts without a new incarnation.
    let without_run = Identity::start(node, opened.clone(), None);
    let mut with_run = Identity::start(node, opened, Some(u64::MAX));
    let mut restarted = with_run.record().clone();
    let run = std::mem::replace(&mut restarted.runs, saved.runs.clone()).latest();
    if let Some(other) = [without_run.record(), &restarted].into_iter().find(|record| *record != saved) {
        return Some(format!("{node:?} has saved {saved:?}, and would restart with {other:?}"));
    }
    if run != Some(u64::MAX) || with_run.participation(view) != without_run.participation(view) {
        return Some(format!("{node:?} would restart in run {run:?} as {:?}", with_run.participation(view)));
    }
    // Only a single-node cluster lifts a fence after a pause. Every other fence must survive
    // anything that the node does by itself.
    let is_alone = view.settings.as_ref().map_or(view.file, |settings| settings.next_number) == 1;
    let fence = saved.fence.filter(|fence| !(is_alone && matches!(fence, Fence::SecondCluster { .. })))?;
    with_run.handle_address_change(view);
    with_run.observe(view);
    with_run.listened();
    (0..2).for_each(|_| with_run.end_pause_unless_renewed(view));
    let stays_fenced = with_run.record().fence.is_some() && with_run.participation(view) == Participation::Excluded;
    (!stays_fenced).then(|| format!("{node:?} has saved the fence {fence:?}, and would take part after a restart"))
}
