//! Logs a warning if this node's disk is slow. Makes a leader hand over the leadership if its disk
//! stays much slower than the disks of a majority.
//!
//! A peer syncs its disk before it answers, so the round-trip time to a peer is an upper bound on
//! that peer's sync time. This module only chooses when to hand over; the replica makes a handover
//! safe at any time.

use crate::machine::RuntimeMachine;
use crate::node::NodeHandle;
use crate::node::health::health_samples::{ClusterEventKind, Contact, SLOW_SYNC_THRESHOLD, duration_as_ms};
use paxos_consensus::replica::configuration::Configuration;
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const DISK_SPEED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The disk counts as slow after this many consecutive periodic checks have seen a slow sync. A
/// check is skipped if the disk has not synced since the previous check.
const SLOW_SYNCS_UNTIL_DISK_IS_SLOW: u32 = 3;
/// The number of consecutive checks with a fast sync after which the disk counts as fast again.
const FAST_SYNCS_UNTIL_DISK_IS_FAST: u32 = 10;
/// The leader hands the leadership over after this many consecutive periodic checks have found that
/// a majority of the voters have much faster disks.
const DISK_CHECKS_BEFORE_HANDOVER: u32 = 10;
/// A peer's disk counts as much faster than the leader's if the round trip to that peer takes at
/// most this fraction of the leader's sync time.
const FAST_PEER_ROUND_TRIP_RATIO_MAX: f64 = 0.25;
/// The initial minimum time between two leadership handovers by one node. The time doubles after
/// each handover: a disk may be slow only under the extra load of leading, and then changing the
/// leader does not help.
const TIME_BETWEEN_HANDOVERS_MIN: Duration = Duration::from_secs(60);
const TIME_BETWEEN_HANDOVERS_MAX: Duration = Duration::from_secs(3600);

/// Returns the voter that should take over the leadership: the one with the shortest round trip.
/// Returns `None` unless this node's disk is slow, and the much faster peers form a quorum without
/// this node.
fn successor_with_faster_disk(sync_ms: f64, peers: &[Contact], members: &Configuration) -> Option<Id> {
    let responsive = peers.iter().filter(|peer| !peer.silent);
    let timed = responsive.filter_map(|peer| Some((Id::from(peer.node as usize), peer.round_trip_ms?)));
    let faster = timed.filter(|(peer, ms)| members.is_voter(*peer) && *ms <= FAST_PEER_ROUND_TRIP_RATIO_MAX * sync_ms);
    let is_due = sync_ms >= duration_as_ms(SLOW_SYNC_THRESHOLD)
        && members.is_majority(&faster.clone().map(|(peer, _)| peer).collect());
    faster.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(peer, _)| peer).filter(|_| is_due)
}

/// Whether the disk currently counts as slow. The state changes only after several checks agree.
#[derive(Default)]
struct DiskSpeed {
    is_slow: bool,
    contrary_checks: u32,
}

impl DiskSpeed {
    /// Records one sync time, and returns whether `is_slow` has changed.
    fn record_sync_time(&mut self, sync_ms: f64) -> bool {
        let is_contrary = (sync_ms >= duration_as_ms(SLOW_SYNC_THRESHOLD)) != self.is_slow;
        self.contrary_checks = if is_contrary { self.contrary_checks + 1 } else { 0 };
        let changes = self.contrary_checks
            == if self.is_slow { FAST_SYNCS_UNTIL_DISK_IS_FAST } else { SLOW_SYNCS_UNTIL_DISK_IS_SLOW };
        if changes {
            *self = DiskSpeed { is_slow: !self.is_slow, contrary_checks: 0 };
        }
        changes
    }
}

/// Limits how often this node gives up the leadership because of its slow disk, so that the
/// leadership does not flap.
#[derive(Default)]
struct HandoverRateLimiter {
    checks: u32,
    /// The time of the last handover, and the minimum pause after it.
    last: Option<(Instant, Duration)>,
}

impl HandoverRateLimiter {
    /// Records whether the latest periodic check found a voter with a much faster disk. Returns
    /// whether this node should hand the leadership over now.
    fn record_check_and_decide_handover(&mut self, has_successor: bool, now: Instant) -> bool {
        self.checks = if has_successor { self.checks + 1 } else { 0 };
        if self.checks < DISK_CHECKS_BEFORE_HANDOVER || self.last.is_some_and(|(at, pause)| now < at + pause) {
            return false;
        }
        let recent = self.last.filter(|(at, _)| now < *at + 2 * TIME_BETWEEN_HANDOVERS_MAX);
        let pause = recent.map_or(TIME_BETWEEN_HANDOVERS_MIN, |(_, pause)| TIME_BETWEEN_HANDOVERS_MAX.min(2 * pause));
        *self = HandoverRateLimiter { checks: 0, last: Some((now, pause)) };
        true
    }
}

/// Checks the sync times of this node periodically. Runs until the task is aborted.
pub(crate) async fn run_slow_disk_monitor<M: RuntimeMachine>(node: NodeHandle<M>, this_node: u64) {
    let health_samples = node.health_samples();
    let mut disk_state = DiskSpeed::default();
    let mut damper = HandoverRateLimiter::default();
    let mut previous_sync = None;
    loop {
        sleep(DISK_SPEED_CHECK_INTERVAL).await;
        let reading = health_samples.read();
        let last_sync = health_samples.last_sync_completed_at();
        let is_new = std::mem::replace(&mut previous_sync, last_sync) != last_sync;
        let Some(sync_ms) = reading.sync_ms.filter(|_| is_new) else { continue };
        match (disk_state.record_sync_time(sync_ms), disk_state.is_slow) {
            (true, true) => tracing::warn!(this_node, sync_ms, "the disk is slow: a sync takes {sync_ms:.0} ms"),
            (true, false) => tracing::info!(this_node, sync_ms, "the disk is fast again"),
            (false, _) => {}
        }
        let status = node.status().borrow().clone();
        // At feature level 0 the log has no cluster settings, and a leader cannot hand over.
        let settings = node.common().borrow().settings.clone().filter(|_| status.role == "leader");
        let to = settings.and_then(|settings| successor_with_faster_disk(sync_ms, &reading.peers, settings.latest()));
        if damper.record_check_and_decide_handover(to.is_some(), Instant::now()) {
            let successor = to.map(usize::from);
            tracing::warn!(
                this_node,
                successor,
                sync_ms,
                "handing over the leadership: a majority has much faster disks than this node"
            );
            health_samples.record_event(
                ClusterEventKind::Other,
                format!("node {this_node} gave up ballot {} because of its slow disk", status.ballot),
            );
            node.hand_over(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_much_faster_voters_gets_the_leadership() {
        let peer = |node, ms| Contact { node, round_trip_ms: Some(ms), ..Contact::default() };
        let successor_for =
            |sync_ms, peers: [Contact; 2]| successor_with_faster_disk(sync_ms, &peers, &Configuration::of_voters(3));
        assert_eq!(successor_for(200.0, [peer(1, 50.0), peer(2, 3.0)]), Some(2.into()));
        assert_eq!(successor_for(200.0, [peer(1, 51.0), peer(2, 3.0)]), None);
        assert_eq!(successor_for(49.0, [peer(1, 1.0), peer(2, 1.0)]), None);
        assert_eq!(successor_for(200.0, [peer(1, 1.0), peer(7, 1.0)]), None);
        assert_eq!(successor_for(200.0, [peer(1, 1.0), Contact { silent: true, ..peer(2, 1.0) }]), None);
    }

    #[test]
    fn a_node_that_is_slow_whenever_it_leads_hands_over_ever_more_rarely() {
        let hand_overs = |is_slow: fn(u32) -> bool| {
            let mut damper = HandoverRateLimiter::default();
            let start = Instant::now();
            (1..8000)
                .filter(|check| {
                    damper.record_check_and_decide_handover(is_slow(*check), start + *check * DISK_SPEED_CHECK_INTERVAL)
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(hand_overs(|_| true), [10, 70, 190, 430, 910, 1870, 3790, 7390]);
        assert!(hand_overs(|check| check % 10 != 0).is_empty());
    }

    #[test]
    fn a_disk_near_the_limit_is_logged_once() {
        let mut disk_state = DiskSpeed::default();
        let syncs = [[60.0, 60.0, 60.0, 40.0].repeat(5), vec![1.0; 20]].concat();
        assert_eq!((0..40).filter(|check| disk_state.record_sync_time(syncs[*check])).collect::<Vec<_>>(), [2, 28]);
    }
}
