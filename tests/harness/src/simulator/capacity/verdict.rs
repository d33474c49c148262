//! Checks a run on slow links and disks: which requests succeeded, whether the leader stayed, and
//! how many bytes the links carried.

use super::{LARGE_VALUE_BYTES, Schedule};
use crate::simulator::plan::{Capacity, Disturbance};
use crate::simulator::{journal, rules};
use crate::workload::grpc::Failure;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Under overload, the writes that succeed use at least this share of the capacity, in percent.
const GOODPUT_PERCENT_MIN: u64 = 70;
/// The same for short deadlines, which leave no time for the queues that keep a link busy.
const SHORT_DEADLINE_GOODPUT_PERCENT_MIN: u64 = 30;
/// The allowance for heartbeats, votes and probes, on each link in each direction.
const SMALL_MESSAGE_BYTES_PER_SECOND: u64 = 4000;
/// The most rows in the timeline of a run.
const TIMELINE_ROWS: u64 = 30;

#[derive(Debug)]
pub(super) struct Request {
    pub(super) member: usize,
    /// 0 for a read or a renewal.
    pub(super) value_bytes: u64,
    pub(super) time: Range<Duration>,
    pub(super) failure: Option<Failure>,
}

#[derive(Default)]
pub(super) struct Observations {
    pub(super) requests: Vec<Request>,
    pub(super) elected_at: Vec<Duration>,
    /// The bytes that members had sent each other by each second.
    pub(super) sent_bytes: BTreeMap<u64, u64>,
    /// The member that is down, or whose disk hangs.
    pub(super) victim: Option<usize>,
}

/// Returns the bytes that a write takes on a link.
pub(super) fn wire_bytes(value_bytes: u64) -> u64 {
    value_bytes + 64
}

/// Whether a minority may fall behind without a fault of its own. With packet loss, some
/// connections are much slower than others for a while, and an overloaded quorum does not wait.
fn outruns_minority(plan: &Capacity) -> bool {
    plan.disturbance == Disturbance::Overload && plan.lost_per_mille > 0
}

/// Whether some members need time to catch up after the disturbance.
pub(super) fn leaves_members_behind(plan: &Capacity) -> bool {
    match plan.disturbance {
        Disturbance::Outage { .. } | Disturbance::LargeValue | Disturbance::LargeValueAndRestart => false,
        Disturbance::Overload => outruns_minority(plan),
        Disturbance::LeaderDown
        | Disturbance::FollowerDown
        | Disturbance::Partition { .. }
        | Disturbance::LeaderDiskHangs => true,
    }
}

impl Observations {
    /// Returns the bytes of the writes that succeeded within `time`.
    fn written_bytes(&self, time: Range<Duration>) -> u64 {
        let done = self.requests.iter().filter(|it| it.failure.is_none() && time.contains(&it.time.end));
        done.map(|it| wire_bytes(it.value_bytes)).sum()
    }

    fn sent_bytes_by(&self, second: u64) -> u64 {
        self.sent_bytes.range(..=second).next_back().map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the members that may fail requests until they have caught up.
    fn victims(&self, plan: &Capacity, schedule: &Schedule) -> Vec<usize> {
        if !outruns_minority(plan) {
            return Vec::from_iter(self.victim);
        }
        let had_to_succeed = |it: &&Request| {
            let is_urgent = it.value_bytes == 0 && it.time.start >= schedule.disturbed.start;
            is_urgent || it.time.start >= schedule.disturbed.end + schedule.recovery
        };
        let failed = || self.requests.iter().filter(had_to_succeed).filter(|it| it.failure.is_some());
        let mut members = Vec::from_iter(0..plan.syncs_ms.len());
        members.sort_by_key(|member| failed().filter(|it| it.member == *member).count());
        members.split_off(members.len() / 2 + 1)
    }

    fn require_success(&self, when: &str, is_meant: impl Fn(&Request) -> bool) {
        let (done, failed): (Vec<_>, Vec<_>) =
            self.requests.iter().filter(|it| is_meant(it)).partition(|it| it.failure.is_none());
        journal::add("requests that had to be answered", done.len() as u64);
        if done.is_empty() || !failed.is_empty() {
            let why = format!("{when}, {} succeed and {} fail, such as {:?}", done.len(), failed.len(), failed.last());
            journal::violate(rules::GOODPUT, why);
        }
    }

    /// Records each rule that the run has broken.
    pub(super) fn check(&self, plan: &Capacity, schedule: &Schedule) {
        self.note_timeline(plan, schedule);
        let Range { start, end } = schedule.disturbed;
        let recovery = schedule.recovery;
        if self.elected_at.first().is_none_or(|at| *at >= recovery) {
            return journal::violate(rules::LEADER, format_args!("none is elected within {recovery:?}"));
        }
        let victims = self.victims(plan, schedule);
        let is_spared = |it: &Request| !victims.contains(&it.member);
        self.require_success("after the fault", |it| {
            it.time.start >= if is_spared(it) { end + recovery } else { schedule.caught_up_at }
        });
        self.require_success("before the fault", |it| it.time.start >= recovery && it.time.end < start);
        // A request that hangs would otherwise be excused, because it ends after the fault begins.
        let is_early = |it: &&Request| (recovery..recovery * 5 / 4).contains(&it.time.start);
        if let Some(hung) = self.requests.iter().filter(is_early).find(|it| it.time.end >= start) {
            journal::violate(rules::GOODPUT, format_args!("before the fault, there is no answer to {hung:?}"));
        }
        let is_partitioned = matches!(plan.disturbance, Disturbance::Partition { .. });
        if self.victim.is_some() || is_partitioned {
            self.require_success("during the fault", |it| is_spared(it) && it.time.start >= start + recovery);
        }
        let keeps_leader =
            is_partitioned || matches!(plan.disturbance, Disturbance::LargeValue | Disturbance::Overload);
        if keeps_leader && self.elected_at.iter().any(|at| *at >= recovery) {
            journal::violate(rules::LEADER_STAYS, format_args!("leaders are elected at {:?}", self.elected_at));
        }
        if plan.disturbance == Disturbance::LargeValue {
            self.require_success("of large values", |it| it.time.start >= start && it.value_bytes == LARGE_VALUE_BYTES);
        }
        if plan.disturbance == Disturbance::Overload {
            let is_urgent = |it: &Request| it.value_bytes == 0 && is_spared(it) && it.time.start >= start + recovery;
            self.require_success("of urgent requests", is_urgent);
            let possible = schedule.bytes_per_second * (end - start - recovery).as_millis() as u64 / 1000;
            let percent = 100 * self.written_bytes(start + recovery..end) / possible;
            journal::note(format_args!("under overload, writes use {percent} % of the capacity"));
            if percent < schedule.short_timeout.map_or(GOODPUT_PERCENT_MIN, |_| SHORT_DEADLINE_GOODPUT_PERCENT_MIN) {
                journal::violate(
                    rules::GOODPUT,
                    format_args!("under overload, writes use {percent} % of the capacity"),
                );
            }
        }
        self.check_traffic(plan, schedule);
    }

    /// A value must travel to the leader, and from there to each follower. If it is undecided at an
    /// election, it travels again in promises and in the new leader's proposal.
    fn check_traffic(&self, plan: &Capacity, schedule: &Schedule) {
        let counted =
            self.requests.iter().filter(|it| it.failure.is_none() || plan.disturbance != Disturbance::Overload);
        let written: u64 = counted.map(|it| wire_bytes(it.value_bytes)).sum();
        let is_unanswered_at = |at| self.requests.iter().filter(move |it| it.time.contains(at));
        let mut repeated: u64 = self.elected_at.iter().flat_map(is_unanswered_at).map(|it| it.value_bytes).sum();
        if plan.disturbance == Disturbance::LargeValueAndRestart {
            repeated += 2 * LARGE_VALUE_BYTES;
        }
        let sent_bytes = self.sent_bytes_by(u64::MAX);
        let voters = plan.syncs_ms.len() as u64;
        let small_messages = 2 * (voters - 1) * SMALL_MESSAGE_BYTES_PER_SECOND * schedule.end.as_secs();
        if sent_bytes > (written + repeated) * voters * 3 / 2 + small_messages {
            journal::violate(rules::TRAFFIC, format_args!("{sent_bytes} bytes were sent for {written} written"));
        }
    }

    /// Adds a table of the run to its history.
    fn note_timeline(&self, plan: &Capacity, schedule: &Schedule) {
        journal::note(format_args!("{schedule:?}"));
        journal::note("second, kB/s written, kB/s sent, [failures at each member], [slowest answer in ms], elections");
        let step = schedule.end.as_secs() / TIMELINE_ROWS + 1;
        for second in (0..=schedule.end.as_secs()).step_by(step as usize) {
            let time = Duration::from_secs(second)..Duration::from_secs(second + step);
            let begun = || self.requests.iter().filter(|it| time.contains(&it.time.start));
            let by_member = || (0..plan.syncs_ms.len()).map(|member| begun().filter(move |it| it.member == member));
            let failures =
                Vec::from_iter(by_member().map(|requests| requests.filter(|it| it.failure.is_some()).count()));
            let ms = |it: &Request| (it.time.end - it.time.start).as_millis();
            let slowest = Vec::from_iter(by_member().map(|requests| requests.map(ms).max().unwrap_or(0)));
            let written = self.written_bytes(time.clone()) / step / 1000;
            let sent = (self.sent_bytes_by(second + step) - self.sent_bytes_by(second)) / step / 1000;
            let elections = self.elected_at.iter().filter(|at| time.contains(*at)).count();
            journal::note(format_args!("{second:4} {written:6} {sent:6} {failures:?} {slowest:?} {elections}"));
        }
    }
}
