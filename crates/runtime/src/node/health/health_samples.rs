//! A node's health samples, for operators: sync times, contact with peers, and recent events. No
//! guarantee depends on them. They can be read even while the node loop or the disk hangs.

#![allow(missing_docs, reason = "`docs/reference/diagnosis.md` describes the fields")]

pub use super::retention::EarlyCompaction;
use super::retention::RetentionMonitor;
use super::timeouts::Timeouts;
use crate::host::now;
use crate::machine::RequestConstraints;
use crate::node::driver::space_credit::SpaceCredit;
use crate::node::kept_log::SnapshotFailure;
use crate::node::requests::waiter::WriteQueues;
use crate::storage::{DataSpace, EtcdQuota, Usage};
use crossbeam_utils::atomic::AtomicCell;
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::free_space::FreeSpace;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, VecDeque};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A disk is slow if its median sync takes this long.
pub const SLOW_SYNC_THRESHOLD: Duration = Duration::from_millis(50);
/// How far a node may fall behind before it counts as lagging. A lagging node has not yet applied
/// the slots that the leader had already decided this long ago.
pub const APPLY_LAG_THRESHOLD: Duration = Duration::from_secs(3);
/// The minimum number of samples for a median. Samples older than [`SAMPLE_AGE_MAX`] do not count.
const SAMPLES_NEEDED_FOR_MEDIAN: usize = 3;
/// How many recent measurements are kept of each duration, such as the disk's sync time or the
/// round trip to one peer.
const DURATION_SAMPLES_MAX: usize = 9;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(30);
/// If a disk probe (test writes that measure the sync time) is still running after this long, the
/// node reports a slow sync without waiting for the probe to end.
const DISK_PROBE_HANG_TIME: Duration = Duration::from_millis(800);
/// A commit that has run for this long is reported as a slow sync before it ends. The limit is
/// higher than for a probe, because a commit may write a whole snapshot.
const COMMIT_HANG_TIME: Duration = Duration::from_secs(5);
/// A disk counts as idle if it has had fewer than [`SAMPLES_NEEDED_FOR_MEDIAN`] syncs within this
/// time. The node then measures the disk's sync time with test writes.
const DISK_PROBE_IDLE_TIME: Duration = Duration::from_secs(2);
/// The highest utilization (from 0 to 1) at which a link's round-trip time is still reported as the
/// network distance to the peer. On a busier link, the round trip mostly shows queueing delay.
const UNCONGESTED_UTILIZATION_MAX: f64 = 0.5;
const RECENT_EVENTS_MAX: usize = 32;

/// The health samples of one node, and other state that its threads publish to each other.
#[derive(Default)]
pub struct HealthSamples {
    measured: Mutex<LockedMeasurements>,
    /// The limits on client requests, according to the state that this node has applied. This field
    /// and `timeouts` are atomic cells instead of being behind the lock, because every request
    /// reads them several times.
    request_constraints: AtomicCell<RequestConstraints>,
    timeouts: AtomicCell<Timeouts>,
    /// When the node last knew a leader.
    pub leader_known_at: AtomicCell<Option<Instant>>,
    /// Notifies one waiting task when the leader or the ballot changes. The task could watch the
    /// node's status channel instead, but that channel changes with every request.
    pub leader_changed: tokio::sync::Notify,
    /// Why the node cannot take a snapshot, if it cannot.
    pub snapshot_failure: watch::Sender<Option<SnapshotFailure>>,
    /// Set if the replicas' states have diverged: the slot at which this node, as the leader, found
    /// that no quorum of nodes has identical state.
    pub disagreement: AtomicCell<Option<Slot>>,
    /// The peers that are silent although this node expects messages from them.
    pub silent_peers: watch::Sender<Vec<Id>>,
    pub write_queues: WriteQueues,
    /// Whether the node has just started, and is about to record its disk ID in the replicated log.
    pub(crate) is_registering: watch::Sender<bool>,
}

/// The measurements that [`HealthSamples`] keeps behind its lock.
#[derive(Default)]
struct LockedMeasurements {
    syncs: DurationSamples,
    committing_since: Option<Instant>,
    /// While a disk probe (test writes that measure the sync time) is running: when the probe
    /// began, and how many syncs it has started.
    probing: Option<(Instant, u32)>,
    failed_probe: Option<(Instant, String)>,
    /// The corruption, if any, that the last scrub (a background read of the node's files) found.
    damage: Option<String>,
    /// Whether the data directory has the subdirectory `damaged`, into which a repair moves corrupt
    /// files.
    has_files_aside: bool,
    retention: RetentionMonitor,
    links: BTreeMap<Id, LinkMeasurements>,
    is_too_full_to_vote: bool,
    full_learners: Vec<Id>,
    space: Option<(Usage, Option<FreeSpace>)>,
    data_space: DataSpace,
    etcd_quota: Option<EtcdQuota>,
    round_trips: BTreeMap<(Id, RoundTripKind), DurationSamples>,
    loop_sample: EventLoopHealthSample,
    /// Samples of the first undecided slot, each with its time, from [`APPLY_LAG_THRESHOLD`] ago up
    /// to now.
    decided: VecDeque<(Instant, Slot)>,
    events: VecDeque<(Instant, ClusterEventKind, String)>,
}

/// What a measured round trip to a peer consists of: a proposal and its vote, or a heartbeat and
/// its reply. Only the vote includes a sync of the peer's disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoundTripKind {
    Vote,
    Heartbeat,
}

/// Health data from the node's event loop, such as when each peer was last heard and how far the
/// log is decided.
#[derive(Default)]
pub(crate) struct EventLoopHealthSample {
    pub(crate) heard: Vec<(Id, Instant)>,
    pub(crate) silent_time: Duration,
    pub(crate) resend: Duration,
    pub(crate) decided: Slot,
    pub(crate) votes: Vec<(Slot, Ballot)>,
}

/// The most recent measurements of one duration, such as a disk sync or a round trip, newest first.
/// Each entry holds the time at which the operation ended, and how long it took.
#[derive(Default)]
struct DurationSamples(VecDeque<(Instant, Duration)>);

impl DurationSamples {
    fn add(&mut self, begin: Instant, end: Instant) {
        self.0.truncate(DURATION_SAMPLES_MAX - 1);
        self.0.push_front((end, end.saturating_duration_since(begin)));
    }

    fn median(&self, age_max: Duration, now: Instant) -> Option<Duration> {
        let mut fresh: Vec<_> = self.0.iter().filter(|(end, _)| *end + age_max > now).map(|(_, time)| *time).collect();
        fresh.sort_unstable();
        (fresh.len() >= SAMPLES_NEEDED_FOR_MEDIAN).then(|| fresh[(fresh.len() - 1) / 2])
    }
}

/// The measurements at one moment. `docs/reference/diagnosis.md` describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthMeasurements {
    pub sync_ms: Option<f64>,
    pub disk_error: Option<String>,
    pub damage: Option<String>,
    pub has_files_aside: bool,
    pub retention_loss: Option<EarlyCompaction>,
    pub resend_ms: f64,
    pub peers: Vec<Contact>,
    /// Each peer's node number, and the round-trip time to that peer in milliseconds. Unlike
    /// `peers`, this list includes followers with which this node has exchanged only link probes
    /// (frames that measure the link).
    pub distances_ms: Vec<(u64, f64)>,
    pub decided_earlier: Slot,
    pub votes: Vec<(Slot, String)>,
    pub events: Vec<Event>,
}

/// A peer that this node has heard from since it started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contact {
    pub node: u64,
    pub heard_ms_ago: u64,
    /// Whether nothing has arrived from the peer recently. That is normal between two followers.
    pub silent: bool,
    pub round_trip_ms: Option<f64>,
    pub heartbeat_ms: Option<f64>,
    /// The measured link to the peer. `None` until the peer has sent a probe.
    pub link: Option<LinkMeasurements>,
}

/// The measured latency, bandwidth and utilization of the network link from this node to a peer.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkMeasurements {
    /// The network round-trip time, in milliseconds. It includes queueing delay, but no disk sync.
    pub round_trip_ms: f64,
    /// The estimated bandwidth. While the link is busy, the estimate equals the link's capacity.
    pub bytes_per_second: u64,
    /// The fraction of the last few seconds during which a large message was arriving, from 0 to 1.
    pub utilization: f64,
}

/// A recent event in the cluster. All nodes use the same text for the same event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub ms_ago: u64,
    #[serde(flatten)]
    pub kind: ClusterEventKind,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ClusterEventKind {
    Elected,
    /// The leader was lost. A planned handover does not count.
    LeaderLost {
        ballot: String,
    },
    #[serde(other)]
    Other,
}

/// Converts `time` to milliseconds, with a precision of one microsecond.
pub const fn duration_as_ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}

/// A commit in progress. Dropping it records its duration as a sync time.
pub(crate) struct TimedCommit<'a> {
    samples: &'a HealthSamples,
    begin: Instant,
}

impl Drop for TimedCommit<'_> {
    fn drop(&mut self) {
        let mut measured = self.samples.measured.lock();
        measured.committing_since = None;
        measured.syncs.add(self.begin, now());
    }
}

impl HealthSamples {
    /// Records that a commit begins.
    pub(crate) fn time_commit(&self) -> TimedCommit<'_> {
        let begin = *self.measured.lock().committing_since.insert(now());
        TimedCommit { samples: self, begin }
    }

    /// Measures the sync time of an idle disk, by syncing an unnamed file in `directory`. This
    /// blocks.
    pub fn probe_disk_if_idle(&self, directory: &Path) {
        let start = now();
        {
            let mut measured = self.measured.lock();
            let has_just_failed =
                measured.failed_probe.as_ref().is_some_and(|(at, _)| *at + DISK_PROBE_IDLE_TIME > start);
            if measured.probing.is_some() || has_just_failed {
                return;
            }
            if measured.syncs.median(DISK_PROBE_IDLE_TIME, start).is_some() {
                measured.failed_probe = None;
                return;
            }
            measured.probing = Some((start, 1));
        }
        let probed = tempfile::tempfile_in(directory).and_then(|file| {
            let mut syncs = DurationSamples::default();
            for count in 1..=SAMPLES_NEEDED_FOR_MEDIAN as u32 {
                self.measured.lock().probing = Some((start, count));
                let begin = now();
                file.write_all_at(&[0; 512], 0)?;
                file.sync_data()?;
                syncs.add(begin, now());
            }
            self.measured.lock().syncs = syncs;
            Ok(())
        });
        let mut measured = self.measured.lock();
        measured.probing = None;
        measured.failed_probe = probed.err().map(|error| (now(), error.to_string()));
    }

    pub(crate) fn set_request_constraints(&self, request_constraints: RequestConstraints) {
        self.request_constraints.store(request_constraints);
    }

    /// Returns the limits on client requests, according to the state that this node has applied.
    /// That state is at least as recent as every response that this node has sent.
    pub fn request_constraints(&self) -> RequestConstraints {
        self.request_constraints.load()
    }

    pub(crate) fn set_timeouts(&self, timeouts: Timeouts, links: BTreeMap<Id, LinkMeasurements>) {
        self.timeouts.store(timeouts);
        self.measured.lock().links = links;
    }

    /// Returns the node's current timeouts. The node updates them on each tick of its resend timer.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.load()
    }

    /// Waits until the node has registered its disk ID, or its first attempt has failed.
    pub async fn wait_for_disk_id_registration(&self) {
        let _ = self.is_registering.subscribe().wait_for(|is_registering| !is_registering).await;
    }

    pub(crate) fn set_too_full_to_vote(&self, is_too_full: bool) {
        self.measured.lock().is_too_full_to_vote = is_too_full;
    }

    /// Whether the last check for free space found that the node's unsaved state does not fit on
    /// its disk.
    pub fn is_too_full_to_vote(&self) -> bool {
        self.measured.lock().is_too_full_to_vote
    }

    pub(crate) fn set_learner_is_full(&self, learner: Id, is_full: bool) {
        let full = &mut self.measured.lock().full_learners;
        full.retain(|other| *other != learner);
        full.extend(is_full.then_some(learner));
    }

    /// Whether the latest report from `learner` said that it has no space for values.
    pub(crate) fn is_full_learner(&self, learner: Id) -> bool {
        self.measured.lock().full_learners.contains(&learner)
    }

    pub(crate) fn set_disk_space(&self, usage: Usage, credit: &SpaceCredit) {
        let mut measured = self.measured.lock();
        measured.space = Some((usage, credit.free_space));
        measured.data_space = credit.data_space;
    }

    pub(crate) fn set_etcd_quota(&self, quota: Option<EtcdQuota>) {
        self.measured.lock().etcd_quota = quota;
    }

    /// Returns `--quota-backend-bytes`, if it is set.
    pub fn etcd_quota(&self) -> Option<EtcdQuota> {
        self.measured.lock().etcd_quota
    }

    /// Returns how the store's space is divided between the data and its history.
    pub fn data_space(&self) -> DataSpace {
        self.measured.lock().data_space
    }

    /// Returns the store's used bytes and size limit. The second value describes the store's free
    /// and reserved disk space, and is `None` if the store reserves no space.
    pub fn disk_space(&self) -> (Usage, Option<FreeSpace>) {
        self.measured.lock().space.unwrap_or((Usage { used: 0, limit: u64::MAX }, None))
    }

    /// Sets the `oldest` revision that the operator has asked to keep, if any.
    pub fn set_oldest_revision_to_keep(&self, oldest: Option<i64>) {
        self.measured.lock().retention.oldest = oldest;
    }

    /// Notes that this node has dropped the history up to `revision` for lack of memory or space.
    pub fn record_forced_compaction(&self, revision: i64, lacked_memory: bool) {
        self.measured.lock().retention.record_forced_compaction(EarlyCompaction { revision, lacked_memory }, now());
    }

    /// Records whether the data directory has the subdirectory `damaged`, into which a repair moves
    /// damaged files.
    pub(crate) fn set_has_quarantined_files(&self, exist: bool) {
        self.measured.lock().has_files_aside = exist;
    }

    /// Records the `damage`, if any, that a scrub (a background read of the node's files) has
    /// found. Returns what the previous scrub found.
    pub(crate) fn replace_scrub_damage(&self, damage: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.measured.lock().damage, damage)
    }

    /// Returns when the latest sync ended, or the current time if a sync hangs.
    pub(crate) fn last_sync_completed_at(&self) -> Option<Instant> {
        let measured = self.measured.lock();
        let now = now();
        measured.hung_sync_time(now).map(|_| now).or(measured.syncs.0.front().map(|(end, _)| *end))
    }

    pub(crate) fn record_round_trip(&self, peer: Id, trip: RoundTripKind, sent: Instant, now: Instant) {
        self.measured.lock().round_trips.entry((peer, trip)).or_default().add(sent, now);
    }

    /// Returns the latest round trip of a proposal or a heartbeat to `peer`, however old it is.
    pub(crate) fn last_round_trip(&self, peer: Id) -> Option<Duration> {
        let measured = self.measured.lock();
        let latest = |trip| measured.round_trips.get(&(peer, trip))?.0.front().copied();
        latest(RoundTripKind::Vote).max(latest(RoundTripKind::Heartbeat)).map(|(_, time)| time)
    }

    pub(crate) fn record_event(&self, kind: ClusterEventKind, text: String) {
        let events = &mut self.measured.lock().events;
        events.truncate(RECENT_EVENTS_MAX - 1);
        events.push_front((now(), kind, text));
    }

    /// Stores the event loop's latest health data. Also forgets the round trips of the peers that
    /// `loop_sample` no longer lists.
    pub(crate) fn record_loop_sample(&self, loop_sample: EventLoopHealthSample, now: Instant) {
        let mut measured = self.measured.lock();
        measured.decided.push_back((now, loop_sample.decided));
        while measured.decided.get(1).is_some_and(|(at, _)| *at + APPLY_LAG_THRESHOLD <= now) {
            measured.decided.pop_front();
        }
        measured.round_trips.retain(|(peer, _), _| loop_sample.heard.iter().any(|(heard, _)| heard == peer));
        measured.loop_sample = loop_sample;
    }

    /// Returns a report of the node's health: its disk's sync time, its contact with each peer, and
    /// recent events.
    pub fn read(&self) -> HealthMeasurements {
        let measured = self.measured.lock();
        let now = now();
        let ms_ago = |at: Instant| now.saturating_duration_since(at).as_millis() as u64;
        let trip_ms = |key| measured.round_trips.get(&key)?.median(SAMPLE_AGE_MAX, now).map(duration_as_ms);
        let contact = |(peer, heard): &(Id, Instant)| Contact {
            node: usize::from(*peer) as u64,
            heard_ms_ago: ms_ago(*heard),
            silent: *heard + measured.loop_sample.silent_time <= now,
            round_trip_ms: trip_ms((*peer, RoundTripKind::Vote)),
            heartbeat_ms: trip_ms((*peer, RoundTripKind::Heartbeat)),
            link: measured.links.get(peer).copied(),
        };
        let uncongested_links = measured
            .links
            .iter()
            .filter(|(_, it)| it.round_trip_ms > 0.0 && it.utilization <= UNCONGESTED_UTILIZATION_MAX);
        let earlier = measured.decided.front().filter(|(at, _)| *at + APPLY_LAG_THRESHOLD <= now);
        HealthMeasurements {
            sync_ms: measured.syncs.median(SAMPLE_AGE_MAX, now).max(measured.hung_sync_time(now)).map(duration_as_ms),
            damage: measured.damage.clone(),
            has_files_aside: measured.has_files_aside,
            retention_loss: measured.retention.recent_early_compaction(now),
            disk_error: measured.failed_probe.as_ref().map(|(_, why)| why.clone()),
            resend_ms: duration_as_ms(measured.loop_sample.resend),
            peers: measured.loop_sample.heard.iter().map(contact).collect(),
            distances_ms: uncongested_links
                .map(|(peer, link)| (usize::from(*peer) as u64, link.round_trip_ms))
                .collect(),
            decided_earlier: earlier.map_or(0, |(_, slot)| *slot),
            votes: measured.loop_sample.votes.iter().map(|(slot, ballot)| (*slot, ballot.to_string())).collect(),
            events: measured
                .events
                .iter()
                .map(|(at, kind, text)| Event { ms_ago: ms_ago(*at), kind: kind.clone(), text: text.clone() })
                .collect(),
        }
    }
}

impl LockedMeasurements {
    /// If the running commit or disk probe has taken so long that it counts as hung, returns a
    /// lower bound on the duration of its sync.
    fn hung_sync_time(&self, now: Instant) -> Option<Duration> {
        let overdue = |since, limit| Some(now.saturating_duration_since(since)).filter(|time| *time >= limit);
        let probe = self.probing.and_then(|(since, syncs)| Some(overdue(since, DISK_PROBE_HANG_TIME)? / syncs));
        probe.max(self.committing_since.and_then(|since| overdue(since, COMMIT_HANG_TIME)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_probe_counts_sooner_than_a_long_commit() {
        let start = now();
        let second = Duration::from_secs(1);
        let probing = LockedMeasurements { probing: Some((start, 2)), ..LockedMeasurements::default() };
        let committing = LockedMeasurements { committing_since: Some(start), ..LockedMeasurements::default() };
        assert_eq!([&probing, &committing].map(|it| it.hung_sync_time(start + second)), [Some(second / 2), None]);
        assert_eq!(committing.hung_sync_time(start + 9 * second), Some(9 * second));
    }

    #[test]
    fn one_long_sync_does_not_move_the_median_and_old_ones_do_not_count() {
        let mut samples = DurationSamples::default();
        let start = now();
        let ms = Duration::from_millis;
        let medians = [900, 1, 2, 200, 200].map(|time| {
            samples.add(start, start + ms(time));
            samples.median(SAMPLE_AGE_MAX, start)
        });
        assert_eq!(medians, [None, None, Some(ms(2)), Some(ms(2)), Some(ms(200))]);
        assert_eq!(samples.median(SAMPLE_AGE_MAX, start + 2 * SAMPLE_AGE_MAX), None);
    }
}
