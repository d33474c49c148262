//! The property that a restart keeps what a node knows of its own disk and of those of its peers.
//!
//! A copy of the identity is restarted, so a scope needs no restart among its steps.

use crate::properties::audit::Audit;
use paxos_model::identity::{Fence, Identity, Opened, Participation, Record, View};
use paxos_model::replica::durable::Durable;
use stateright::actor::Id;

pub(crate) const RESTART_KEEPS: &str = "restart-keeps-identity";

/// What `node` would lose if it restarted from the `saved` record. It may only gain a run.
pub fn lost_in_restart(node: Id, saved: &Record, view: &View) -> Option<String> {
    let mut opened = saved.clone();
    opened.adopt(saved.store, Opened::of(&Durable::<Audit>::default(), view.file == 0), u64::MAX);
    // A node with a full disk starts without a new run.
    let [without, mut with] = [None, Some(u64::MAX)].map(|run| Identity::start(node, opened.clone(), run));
    let mut kept = with.record().clone();
    let run = std::mem::replace(&mut kept.runs, saved.runs.clone()).latest();
    if let Some(other) = [without.record(), &kept].into_iter().find(|record| *record != saved) {
        return Some(format!("{node:?} has saved {saved:?}, and would restart with {other:?}"));
    }
    if run != Some(u64::MAX) || with.participation(view) != without.participation(view) {
        return Some(format!("{node:?} would restart in run {run:?} as {:?}", with.participation(view)));
    }
    // Only a cluster of one pauses. Every other fence outlasts what the node does by itself.
    let is_alone = view.settings.as_ref().map_or(view.file, |settings| settings.next_number) == 1;
    let fence = saved.fence.filter(|fence| !(is_alone && matches!(fence, Fence::SecondCluster { .. })))?;
    with.moved(view);
    with.observe(view);
    with.listened();
    (0..2).for_each(|_| with.end_listening_period(view));
    let is_kept = with.record().fence.is_some() && with.participation(view) == Participation::Excluded;
    (!is_kept).then(|| format!("{node:?} has saved the fence {fence:?}, and would take part after a restart"))
}
