//! Passes each applied state to the watchers of key ranges, and ends their watches if the node
//! cannot serve them. A watch of the HTTP API ends when the node loses its quorum or lags far
//! behind. A watch of etcd's API stays open in those cases, because few etcd clients resume a watch
//! that has ended.

use super::streams::RangeWatchers;
use crate::service::node::{AppliedState, Node};
use crate::service::request::{Error, UnavailableReason};
use futures_util::StreamExt;
use paxos_runtime::host;
use paxos_runtime::memory::MemoryPressure;
use paxos_runtime::node::Consistency;
use paxos_store::dispatcher::skipped_states;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often a node with watchers confirms, by a read barrier, that it is up to date.
const READ_BARRIER_INTERVAL: Duration = Duration::from_secs(1);
/// Watches of the HTTP API end if no read barrier succeeds within this time. The timeout is
/// extended if electing a new leader may take longer.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause before a failed read barrier is retried.
const READ_BARRIER_RETRY_PAUSE: Duration = Duration::from_millis(10);
/// How long a watch has to read the events that a compaction has removed. The time is extended on
/// slow links, where a new watch waits long for its barrier.
const COMPACTED_EVENTS_TIME: Duration = Duration::from_secs(1);
/// The part of that time that a node grants even if it is short of memory.
const COMPACTED_EVENTS_TIME_MIN: Duration = Duration::from_millis(100);

/// Passes each new state of the store to the watchers in `streams`, and ends their watches if the
/// node cannot serve them. Does no work while there are no watchers. Never returns.
pub(super) async fn dispatch_states_to_watchers(node: Arc<Node>, streams: Arc<RangeWatchers>) {
    let mut has_watchers = streams.has_watchers.subscribe();
    loop {
        if *has_watchers.borrow_and_update() {
            tokio::select! {
                _ = has_watchers.changed() => {}
                () = forward_applied_states(&node, &streams) => {}
                () = forget_earlier_states(&node, &streams) => {}
                why = wait_until_quorum_contact_lost(&node, &streams) => streams.end_all_watches(&why, node.check_may_serve_clients().is_err()),
            }
        } else {
            let _ = has_watchers.changed().await;
        }
    }
}

/// Passes each new state of the store to the watchers in `streams`, as log entries are applied.
/// Never returns.
async fn forward_applied_states(node: &Node, streams: &RangeWatchers) {
    let mut states = node.applied_state_stream();
    while let Some(state) = states.next().await {
        advance(node, streams, &state).await;
    }
    // The node loop has ended. Do not return: `wait_until_quorum_contact_lost` runs concurrently,
    // notices the end of the loop, and supplies the error that ends the watches.
    pending().await
}

/// Passes `state` to the watchers. If it has compacted events that they have not been given, first
/// rebuilds the states with those events from the log.
pub(super) async fn advance(node: &Node, streams: &RangeWatchers, state: &AppliedState) {
    let before_gap = || streams.with_dispatcher(|dispatcher| dispatcher.last_state_before_gap(state).cloned());
    let _turn = if before_gap().is_some() { Some(streams.rebuilding.lock().await) } else { None };
    if let Some(from) = before_gap()
        && let Some(durable) = node.durable_state().await
    {
        let to = state.clone();
        let skipped = host::spawn_blocking(move || skipped_states(&from, &to, &durable)).await;
        skipped.iter().flatten().for_each(|state| streams.notify_of_applied_state(state));
    }
    streams.notify_of_applied_state(state);
}

/// Frees the states from before each compaction, once a watch that keeps up has read them. Never
/// returns.
async fn forget_earlier_states(node: &Node, streams: &RangeWatchers) {
    loop {
        while let Some(slot) = streams.with_dispatcher(|dispatcher| dispatcher.last_earlier_slot()) {
            sleep(COMPACTED_EVENTS_TIME_MIN).await;
            let time = node.timeouts().add_request_latency(COMPACTED_EVENTS_TIME) - COMPACTED_EVENTS_TIME_MIN;
            let shortage = node.memory_gauge().wait_for_pressure(|pressure| pressure >= MemoryPressure::Short);
            let _ = timeout(time, shortage).await;
            let states = streams.with_dispatcher(|dispatcher| dispatcher.forget_earlier_states(slot));
            // They may be the last owners of a large history.
            let _ = host::spawn_blocking(move || drop(states)).await;
        }
        streams.keeps_earlier_states.notified().await;
    }
}

/// Periodically confirms with a read barrier that this node is up to date. Returns an error once
/// the node is barred from serving, removed, cut off from the quorum or far behind. Without this
/// check, a watching client could not tell such a node from a store in which nothing changes.
async fn wait_until_quorum_contact_lost(node: &Node, streams: &RangeWatchers) -> Error {
    loop {
        sleep(READ_BARRIER_INTERVAL).await;
        if let Err(error) = node.check_may_serve_clients() {
            return error;
        }
        let since = Instant::now();
        // Recompute the deadline for each attempt, because the node's timeouts may grow during an
        // election.
        let deadline = || since + node.timeouts().failover_timeout(READ_BARRIER_TIMEOUT);
        while streams.has_ungrouped_watchers()
            && let Err(error) = node.run_read_barrier(deadline(), Consistency::Linearizable).await
        {
            if matches!(error, Error::Unavailable(UnavailableReason::Removed | UnavailableReason::NotReady, _)) {
                return error;
            }
            sleep(READ_BARRIER_RETRY_PAUSE).await;
            if Instant::now() >= deadline() {
                let seconds = since.elapsed().as_secs();
                return UnavailableReason::NoLeader.into_error(format!(
                    "the node has not caught up with a leader for {seconds} s; resume the watch on another node"
                ));
            }
        }
    }
}
