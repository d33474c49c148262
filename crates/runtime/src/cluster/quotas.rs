//! Keeps the store of feature level 3 within the memory of this node.
//!
//! The node declares its limits in the log, and proposes the trims that [`Retention`] finds due.
//! As the leader it hands over when it runs out of memory that others have.

use super::maintenance::submit;
use crate::config::OwnLimits;
use crate::machine::Hosted;
use crate::memory::headroom::{self, Headroom};
use crate::memory::{self, Pressure};
use crate::node::NodeHandle;
use crate::telemetry::log_throttle;
use paxos_model::mvcc::{AutoCompaction, BY_AGE, Declaration, Kept, LEVEL_3, Maintenance, Mvcc, Retention};
use paxos_model::replica::message::Act;
use stateright::actor::Id;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The time between two samples of the revision.
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two entries of a node that is out of memory and has no history to trim.
const STUCK_PAUSE: Duration = Duration::from_secs(1);
/// The time between two counts of the keys of leases.
const COUNT_PAUSE: Duration = Duration::from_secs(1);
/// The first and the longest time between two hand-overs. Voters that have declared no quota may be
/// just as full, so it doubles.
const HAND_OVER_PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));

/// Keeps memory free for the end of the largest lease, in a store that has no headroom.
fn reserve_for_leases(store: &Mvcc) {
    // The deletion of long keys takes several times as much memory as they do.
    let may_matter = memory::used().is_some_and(|used| used > memory::limit() / 8);
    let of_lease = |(id, _)| store.keys_of(id).iter().map(|key| memory::deletion_bytes(key)).sum::<u64>();
    memory::reserve(store.leases().take_while(|_| may_matter).map(of_lease).max().unwrap_or(0));
}

/// Runs for the node with this `number` until the task is aborted.
pub async fn run(node: NodeHandle<Mvcc>, number: u64, own: OwnLimits, kept: Option<Kept>) {
    tokio::join!(declare_and_trim(&node, number, own, kept), hand_over(&node, number));
}

/// A leader that is out of memory proposes no values, whichever node they come from.
async fn hand_over(node: &NodeHandle<Mvcc>, own: u64) {
    let (mut pause, mut attempts) = (HAND_OVER_PAUSE.0, 0);
    loop {
        sleep(PAUSE).await;
        memory::until(|pressure| pressure == Pressure::Exhausted).await;
        if node.status().borrow().role != "leader" {
            continue;
        }
        let Ok(state) = node.applied_states().next().await else { continue };
        // The system may grant less than the quota.
        let granted = memory::used().filter(|_| headroom::now() == Headroom::Spent);
        let (quota, is_outgrown) = (memory::quota().min(granted.unwrap_or(u64::MAX)), Mvcc::has_outgrown(&state, own));
        let (mut larger, peers) = (Mvcc::larger_voters(&state, own, quota), node.vitals().read().peers);
        drop(state);
        larger.retain(|voter| peers.iter().any(|peer| !peer.silent && peer.node == *voter));
        // A voter that lags ignores the request, so they take turns.
        let Some(&successor) = larger.get(attempts % larger.len().max(1)) else { continue };
        tracing::warn!(successor, "handing over: this node is out of memory");
        node.hand_over(Some(Id::from(successor as usize)));
        sleep(if is_outgrown { HAND_OVER_PAUSE.0 } else { pause }).await;
        (pause, attempts) = (HAND_OVER_PAUSE.1.min(2 * pause), attempts + 1);
    }
}

async fn declare_and_trim(node: &NodeHandle<Mvcc>, number: u64, own: OwnLimits, kept: Option<Kept>) {
    let mut common = node.common();
    if common.wait_for(|it| it.settings.as_ref().is_some_and(|it| it.level >= LEVEL_3)).await.is_err() {
        return;
    }
    let (begin, mut compaction) = (Instant::now(), kept.map(AutoCompaction::new));
    let mut retention = if kept.is_some() { Retention::by_size_only() } else { Retention::default() };
    let (mut last_entry, mut last_count) = (begin, begin);
    loop {
        if let Ok(state) = node.applied_states().next().await
            && state.machine.ceiling().is_some()
        {
            let now_ms = begin.elapsed().as_millis() as u64;
            retention.observe(now_ms, state.machine.revision());
            let memory_bytes = memory::enforce(!state.machine.is_upgraded());
            let declaration = Declaration { memory_bytes, request_bytes: own.bytes };
            if !Mvcc::intake(&state).lacks_headroom {
                memory::reserve(0);
            } else if last_count.elapsed() >= COUNT_PAUSE {
                let state = state.clone();
                let _ = spawn_blocking(move || reserve_for_leases(&state.machine)).await;
                last_count = Instant::now();
            }
            let is_short = memory::pressure() >= Pressure::Short;
            if is_short || Mvcc::lacks_memory(&state) {
                let detail = "its quota is nearly used: it refuses values if need be, and serves reads and deletes";
                log_throttle::warn("the node or its cluster is short of memory", "memory", detail);
            }
            // No trim brings an outgrown node back within its quota. It would keep the history of
            // all nodes empty, so it trims only in order not to drop out.
            let is_outgrown = Mvcc::has_outgrown(&state, number);
            let is_short = is_short && (!is_outgrown || headroom::now() != Headroom::Enough);
            let quota = Mvcc::memory_quota(&state).filter(|_| !is_short).unwrap_or(memory::quota());
            let leads = node.status().borrow().role == "leader";
            let asked_for = compaction.as_mut().and_then(|it| it.due(now_ms, &state.machine)).filter(|_| leads);
            let has_history_mib = state.machine.history_bytes_max() != BY_AGE;
            let oldest_wanted = compaction.as_ref().map(|it| it.oldest_wanted(now_ms, &state.machine));
            node.vitals().set_retention(oldest_wanted.or(has_history_mib.then_some(0)));
            let is_forced = asked_for.is_none() && (is_short || !has_history_mib);
            let due = if state.machine.declaration(number) != declaration {
                drop(state);
                Some(Maintenance::Declare(number, declaration))
            } else if asked_for.is_some() {
                drop(state);
                asked_for
            } else if (leads || is_short) && state.machine.history_bytes() > 0 {
                let retention = retention.clone();
                spawn_blocking(move || retention.due(now_ms, &state.machine, quota, is_short)).await.ok().flatten()
            } else {
                None
            };
            // The log that was kept for a silent member goes only with a snapshot of a later slot.
            let is_stuck = is_short && memory::pressure() == Pressure::Exhausted && last_entry.elapsed() >= STUCK_PAUSE;
            if let Some(due) = due.or(is_stuck.then_some(Maintenance::Sweep)) {
                last_entry = Instant::now();
                let is_applied = submit(node, Act::Apply(due.clone().into())).await.is_some();
                if let Maintenance::Trim(revision) = due
                    && is_forced
                    && is_applied
                {
                    node.vitals().note_forced_trim(revision, true);
                }
            }
        }
        sleep(PAUSE).await;
    }
}
