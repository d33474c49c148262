//! What a node measures about itself for operators: its syncs, its contact with peers, and recent
//! events. No guarantee depends on it. It can be read while the loop or the disk hangs.

use super::retention::Retained;
pub use super::retention::RetentionLoss;
use super::timeouts::Timeouts;
use crate::machine::{OperationCounts, RequestConstraints};
use crate::node::driver::timers::now;
use crate::node::kept_log::NoSnapshot;
use crate::node::requests::waiter::WriteQueues;
use crate::storage::Usage;
use crate::util::mutex::Mutex;
use crossbeam_utils::atomic::AtomicCell;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::room::Room;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, VecDeque};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A disk is slow if its median sync takes this long.
pub const SLOW_SYNC: Duration = Duration::from_millis(50);
/// A node lags if it has not applied what the leader had decided this long ago.
pub const LAG_TIME: Duration = Duration::from_secs(3);
/// A median is that of so many of the latest samples, none of them older than [`SAMPLE_AGE_MAX`].
const SAMPLES_MIN: usize = 3;
const SAMPLES_MAX: usize = 9;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(30);
/// A probe that has run for this long counts before it ends.
const PROBE_HANGS: Duration = Duration::from_millis(800);
/// The same for a commit, which may write a whole snapshot.
const COMMIT_HANGS: Duration = Duration::from_secs(5);
/// A disk that has had too few syncs in this time is probed.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// On a busier link, a round trip shows the queues rather than the distance.
const UTILIZATION_MAX: f64 = 0.5;
const EVENTS_MAX: usize = 32;

/// The measurements of one node.
#[derive(Default)]
pub struct Vitals {
    measured: Mutex<Measured>,
    /// Each request reads these two several times, so reading them must take no lock.
    request_constraints: AtomicCell<RequestConstraints>,
    timeouts: AtomicCell<Timeouts>,
    /// When the node last knew a leader.
    pub leader_known_at: AtomicCell<Option<Instant>>,
    /// For one task. The status changes with every request, and would wake it each time.
    pub leader_changed: tokio::sync::Notify,
    /// Why the node takes no snapshot.
    pub no_snapshot: watch::Sender<Option<NoSnapshot>>,
    /// The slot at which this node, as the leader, has found that no quorum has the same state.
    pub disagreement: AtomicCell<Option<Slot>>,
    /// The peers that this node should hear, and does not.
    pub missed: watch::Sender<Vec<Id>>,
    pub operations: OperationCounts,
    pub write_queues: WriteQueues,
    /// Whether the node has just started, and is about to register its store in the log.
    pub(crate) is_registering: watch::Sender<bool>,
}

#[derive(Default)]
struct Measured {
    syncs: Samples,
    committing_since: Option<Instant>,
    /// When the probe began, and how many syncs it has begun.
    probing: Option<(Instant, u32)>,
    failed_probe: Option<(Instant, String)>,
    /// What the last scrub has found.
    damage: Option<String>,
    has_files_aside: bool,
    retained: Retained,
    links: BTreeMap<Id, LinkReading>,
    is_too_full_to_vote: bool,
    full_learners: Vec<Id>,
    space: Option<(Usage, Option<Room>)>,
    round_trips: BTreeMap<(Id, Trip), Samples>,
    of_loop: OfLoop,
    /// The first undecided slot, from [`LAG_TIME`] ago up to now.
    decided: VecDeque<(Instant, Slot)>,
    events: VecDeque<(Instant, EventKind, String)>,
}

/// What a peer answers. Only a vote needs its disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trip {
    Vote,
    Heartbeat,
}

/// What only the node loop knows.
#[derive(Default)]
pub(crate) struct OfLoop {
    pub(crate) heard: Vec<(Id, Instant)>,
    pub(crate) silent_time: Duration,
    pub(crate) resend: Duration,
    pub(crate) decided: Slot,
    pub(crate) votes: Vec<(Slot, Ballot)>,
}

/// The latest durations, each with its end.
#[derive(Default)]
struct Samples(VecDeque<(Instant, Duration)>);

impl Samples {
    fn add(&mut self, begin: Instant, end: Instant) {
        self.0.truncate(SAMPLES_MAX - 1);
        self.0.push_front((end, end.saturating_duration_since(begin)));
    }

    fn median(&self, age_max: Duration, now: Instant) -> Option<Duration> {
        let mut fresh: Vec<_> = self.0.iter().filter(|(end, _)| *end + age_max > now).map(|(_, time)| *time).collect();
        fresh.sort_unstable();
        (fresh.len() >= SAMPLES_MIN).then(|| fresh[(fresh.len() - 1) / 2])
    }
}

/// The measurements at one moment. `docs/reference/diagnosis.md` describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reading {
    pub sync_ms: Option<f64>,
    pub disk_error: Option<String>,
    pub damage: Option<String>,
    pub has_files_aside: bool,
    pub retention_loss: Option<RetentionLoss>,
    pub resend_ms: f64,
    pub peers: Vec<Contact>,
    /// Unlike `peers`, it has followers that have exchanged only probes.
    pub distances_ms: Vec<(u64, f64)>,
    pub decided_earlier: Slot,
    pub votes: Vec<(Slot, String)>,
    pub events: Vec<Event>,
}

/// A peer that was heard since this node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contact {
    pub node: u64,
    pub heard_ms_ago: u64,
    /// Followers are silent towards each other.
    pub silent: bool,
    pub round_trip_ms: Option<f64>,
    pub heartbeat_ms: Option<f64>,
    /// `None` for a peer of release 0.3.0 or earlier.
    pub link: Option<LinkReading>,
}

/// The link from this node to a peer.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkReading {
    /// It includes the time in queues, but no sync.
    pub round_trip_ms: f64,
    /// The estimated bandwidth. It is the link's capacity while the link is busy.
    pub bytes_per_second: u64,
    /// The part of the last seconds in which a large message was arriving, from 0 to 1.
    pub utilization: f64,
}

/// All nodes have the same text for the same event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub ms_ago: u64,
    #[serde(flatten)]
    pub kind: EventKind,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EventKind {
    Elected,
    /// A planned hand-over is no loss.
    LeaderLost {
        ballot: String,
    },
    #[serde(other)]
    Other,
}

/// Rounded to microseconds.
pub const fn in_ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}

impl Vitals {
    pub(crate) fn time_commit<T>(&self, commit: impl FnOnce() -> T) -> T {
        let begin = *self.measured.lock().committing_since.insert(now());
        let result = commit();
        let mut measured = self.measured.lock();
        measured.committing_since = None;
        measured.syncs.add(begin, now());
        result
    }

    /// Measures an idle disk by syncs of a file without a name in `directory`. It blocks.
    pub fn probe_if_idle(&self, directory: &Path) {
        let start = now();
        {
            let mut measured = self.measured.lock();
            let has_just_failed = measured.failed_probe.as_ref().is_some_and(|(at, _)| *at + PROBE_AFTER > start);
            if measured.probing.is_some() || has_just_failed {
                return;
            }
            if measured.syncs.median(PROBE_AFTER, start).is_some() {
                measured.failed_probe = None;
                return;
            }
            measured.probing = Some((start, 1));
        }
        let probed = tempfile::tempfile_in(directory).and_then(|file| {
            let mut syncs = Samples::default();
            for count in 1..=SAMPLES_MIN as u32 {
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
        (measured.probing, measured.failed_probe) = (None, probed.err().map(|error| (now(), error.to_string())));
    }

    pub(crate) fn set_intake(&self, request_constraints: RequestConstraints) {
        self.request_constraints.store(request_constraints);
    }

    /// It is as new as the answers that have left.
    pub fn request_constraints(&self) -> RequestConstraints {
        self.request_constraints.load()
    }

    pub(crate) fn set_timeouts(&self, timeouts: Timeouts, links: BTreeMap<Id, LinkReading>) {
        self.timeouts.store(timeouts);
        self.measured.lock().links = links;
    }

    /// The timeouts in force, as of the last resend tick.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.load()
    }

    /// Waits until the node has registered its store, or has failed to at the first attempt.
    pub async fn until_registered(&self) {
        let _ = self.is_registering.subscribe().wait_for(|is_registering| !is_registering).await;
    }

    pub(crate) fn set_too_full_to_vote(&self, is_too_full: bool) {
        self.measured.lock().is_too_full_to_vote = is_too_full;
    }

    /// Whether the node has learned more than its disk could take at the last probe.
    pub fn is_too_full_to_vote(&self) -> bool {
        self.measured.lock().is_too_full_to_vote
    }

    pub(crate) fn note_learner(&self, learner: Id, is_full: bool) {
        let full = &mut self.measured.lock().full_learners;
        full.retain(|other| *other != learner);
        full.extend(is_full.then_some(learner));
    }

    /// Whether `learner` has last reported that it has no space for values.
    pub(crate) fn is_full_learner(&self, learner: Id) -> bool {
        self.measured.lock().full_learners.contains(&learner)
    }

    pub(crate) fn set_space(&self, usage: Usage, room: Option<Room>) {
        self.measured.lock().space = Some((usage, room));
    }

    /// How full the store is, and the space that it holds back, if it does.
    pub fn space(&self) -> (Usage, Option<Room>) {
        self.measured.lock().space.unwrap_or((Usage { used: 0, limit: u64::MAX }, None))
    }

    /// Says which is the `oldest` revision that the operator has asked to keep, if any.
    pub(crate) fn set_retention(&self, oldest: Option<i64>) {
        self.measured.lock().retained.oldest = oldest;
    }

    pub(crate) fn has_retention(&self) -> bool {
        self.measured.lock().retained.oldest.is_some()
    }

    /// Notes that this node has dropped the history up to `revision` for lack of memory or space.
    pub(crate) fn note_forced_trim(&self, revision: i64, lacked_memory: bool) {
        self.measured.lock().retained.note_trim(RetentionLoss { revision, lacked_memory }, now());
    }

    pub(crate) fn set_files_aside(&self, exist: bool) {
        self.measured.lock().has_files_aside = exist;
    }

    /// Returns what the scrub before had found.
    pub(crate) fn set_damage(&self, damage: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.measured.lock().damage, damage)
    }

    /// When the latest sync ended, or now if one hangs.
    pub(crate) fn last_sync(&self) -> Option<Instant> {
        let measured = self.measured.lock();
        let now = now();
        measured.hanging(now).map(|_| now).or(measured.syncs.0.front().map(|(end, _)| *end))
    }

    pub(crate) fn note_round_trip(&self, peer: Id, trip: Trip, sent: Instant, now: Instant) {
        self.measured.lock().round_trips.entry((peer, trip)).or_default().add(sent, now);
    }

    /// The latest round trip of a proposal or a heartbeat to `peer`, however old.
    pub(crate) fn last_round_trip(&self, peer: Id) -> Option<Duration> {
        let measured = self.measured.lock();
        let latest = |trip| measured.round_trips.get(&(peer, trip))?.0.front().copied();
        latest(Trip::Vote).max(latest(Trip::Heartbeat)).map(|(_, time)| time)
    }

    pub(crate) fn note_event(&self, kind: EventKind, text: String) {
        let events = &mut self.measured.lock().events;
        events.truncate(EVENTS_MAX - 1);
        events.push_front((now(), kind, text));
    }

    pub(crate) fn publish(&self, of_loop: OfLoop, now: Instant) {
        let mut measured = self.measured.lock();
        measured.decided.push_back((now, of_loop.decided));
        while measured.decided.get(1).is_some_and(|(at, _)| *at + LAG_TIME <= now) {
            measured.decided.pop_front();
        }
        measured.round_trips.retain(|(peer, _), _| of_loop.heard.iter().any(|(heard, _)| heard == peer));
        measured.of_loop = of_loop;
    }

    pub fn read(&self) -> Reading {
        let measured = self.measured.lock();
        let now = now();
        let ms_ago = |at: Instant| now.saturating_duration_since(at).as_millis() as u64;
        let trip_ms = |of| measured.round_trips.get(&of)?.median(SAMPLE_AGE_MAX, now).map(in_ms);
        let contact = |(peer, heard): &(Id, Instant)| Contact {
            node: usize::from(*peer) as u64,
            heard_ms_ago: ms_ago(*heard),
            silent: *heard + measured.of_loop.silent_time <= now,
            round_trip_ms: trip_ms((*peer, Trip::Vote)),
            heartbeat_ms: trip_ms((*peer, Trip::Heartbeat)),
            link: measured.links.get(peer).copied(),
        };
        let unqueued =
            measured.links.iter().filter(|(_, it)| it.round_trip_ms > 0.0 && it.utilization <= UTILIZATION_MAX);
        let earlier = measured.decided.front().filter(|(at, _)| *at + LAG_TIME <= now);
        Reading {
            sync_ms: measured.syncs.median(SAMPLE_AGE_MAX, now).max(measured.hanging(now)).map(in_ms),
            damage: measured.damage.clone(),
            has_files_aside: measured.has_files_aside,
            retention_loss: measured.retained.loss(now),
            disk_error: measured.failed_probe.as_ref().map(|(_, why)| why.clone()),
            resend_ms: in_ms(measured.of_loop.resend),
            peers: measured.of_loop.heard.iter().map(contact).collect(),
            distances_ms: unqueued.map(|(peer, link)| (usize::from(*peer) as u64, link.round_trip_ms)).collect(),
            decided_earlier: earlier.map_or(0, |(_, slot)| *slot),
            votes: measured.of_loop.votes.iter().map(|(slot, ballot)| (*slot, ballot.to_string())).collect(),
            events: measured
                .events
                .iter()
                .map(|(at, kind, text)| Event { ms_ago: ms_ago(*at), kind: kind.clone(), text: text.clone() })
                .collect(),
        }
    }
}

impl Measured {
    /// How long a sync takes at least, if one is overdue.
    fn hanging(&self, now: Instant) -> Option<Duration> {
        let overdue = |since, limit| Some(now.saturating_duration_since(since)).filter(|time| *time >= limit);
        let probe = self.probing.and_then(|(since, syncs)| Some(overdue(since, PROBE_HANGS)? / syncs));
        probe.max(self.committing_since.and_then(|since| overdue(since, COMMIT_HANGS)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_probe_counts_sooner_than_a_long_commit() {
        let start = now();
        let second = Duration::from_secs(1);
        let probing = Measured { probing: Some((start, 2)), ..Measured::default() };
        let committing = Measured { committing_since: Some(start), ..Measured::default() };
        assert_eq!([&probing, &committing].map(|it| it.hanging(start + second)), [Some(second / 2), None]);
        assert_eq!(committing.hanging(start + 9 * second), Some(9 * second));
    }

    #[test]
    fn one_long_sync_does_not_move_the_median_and_old_ones_do_not_count() {
        let mut samples = Samples::default();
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
