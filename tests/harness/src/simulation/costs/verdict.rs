//! Checks a run on slow links and disks: which requests succeeded, whether the leader stayed, and
//! how many bytes the links carried.

use super::plan::{Fault, Plan, WRITE_BYTES};
use super::{MS, Msg, SECOND, Time};
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::message::Message;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) node: usize,
    /// The size of the value; 0 for a read or an urgent act.
    pub(super) bytes: u64,
    pub(super) time: Range<Time>,
    pub(super) is_done: bool,
}

#[derive(Default)]
pub(super) struct Observations {
    pub(super) calls: Vec<Call>,
    pub(super) leaders: Vec<(Time, Ballot)>,
    /// The node that is down, or whose disk hangs.
    pub(super) victim: Option<usize>,
    pub(super) events: u64,
    /// For each second, the bytes of forwards, proposals, promises, chunks, and all else.
    bytes: BTreeMap<Time, [u64; 5]>,
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(otherwise)
}

impl Observations {
    pub(super) fn sent(&mut self, message: Option<&Msg>, bytes: u64, now: Time) {
        let kind = match message {
            Some(Message::Forward { .. }) => 0,
            Some(Message::Accept { .. }) => 1,
            Some(Message::Promise { .. }) => 2,
            Some(Message::Decided { .. } | Message::Part { .. }) => 3,
            _ => 4,
        };
        self.bytes.entry(now / SECOND).or_default()[kind] += bytes;
    }

    /// The bytes of the writes that succeeded within `time`.
    fn written(&self, time: Range<Time>) -> u64 {
        self.calls.iter().filter(|it| it.is_done && time.contains(&it.time.end)).map(|it| it.bytes + WRITE_BYTES).sum()
    }

    fn all_succeed(&self, when: &str, is_chosen: impl Fn(&Call) -> bool) -> Result<(), String> {
        let (done, failed): (Vec<_>, Vec<_>) = self.calls.iter().filter(|it| is_chosen(it)).partition(|it| it.is_done);
        require(failed.is_empty() && !done.is_empty(), || {
            format!(
                "goodput {when}: {} calls succeed and {} fail, such as {:?}",
                done.len(),
                failed.len(),
                failed.last()
            )
        })
    }

    /// The nodes that need time to catch up after the fault.
    fn victims(&self, plan: &Plan) -> Vec<usize> {
        let fails =
            |call: &&Call| !call.is_done && (call.bytes == 0 || call.time.start >= plan.faulty.end + plan.recovery);
        let failures = |node| {
            self.calls.iter().filter(fails).filter(|it| it.node == node && it.time.start >= plan.faulty.start).count()
        };
        let mut nodes: Vec<usize> = (0..plan.syncs.len()).collect();
        nodes.sort_by_key(|node| failures(*node));
        if plan.outruns_minority() { nodes.split_off(nodes.len() / 2 + 1) } else { self.victim.into_iter().collect() }
    }

    pub(super) fn check(&self, plan: &Plan) -> Result<(), String> {
        let Range { start, end } = plan.faulty.clone();
        let recovery = plan.recovery;
        let victims = self.victims(plan);
        let is_spared = |call: &Call| !victims.contains(&call.node);
        require(self.leaders.first().is_some_and(|(at, _)| *at < recovery), || "a leader is elected: none is".into())?;
        self.all_succeed("after the fault", |it| {
            it.time.start >= if is_spared(it) { end + recovery } else { plan.caught_up() }
        })?;
        self.all_succeed("before the fault", |it| it.time.start >= recovery && it.time.end < start)?;
        if self.victim.is_some() || matches!(plan.fault, Fault::Partition { .. }) {
            self.all_succeed("during the fault", |it| is_spared(it) && it.time.start >= start + recovery)?;
        }
        if matches!(plan.fault, Fault::LargeValue | Fault::Overload | Fault::Partition { .. }) {
            require(self.leaders.iter().all(|(at, _)| *at < recovery), || {
                format!("the leader stays: {:?}", self.leaders)
            })?;
        }
        if plan.fault == Fault::LargeValue {
            self.all_succeed("of a large value", |it| it.time.start == start && it.bytes > 0)?;
        }
        if plan.fault == Fault::Overload {
            self.all_succeed("of urgent requests", |it| {
                it.bytes == 0 && is_spared(it) && it.time.start >= start + recovery
            })?;
            let percent = 100 * self.written(start + recovery..end) * SECOND / (end - start - recovery) / plan.capacity;
            require(percent >= 70, || format!("goodput under overload: {percent} % of the capacity"))?;
        }
        // A value must travel to the leader, and from there to each follower.
        let sent: u64 = self.bytes.values().flat_map(|bytes| &bytes[..4]).sum();
        let counted = self.calls.iter().filter(|it| it.is_done || plan.fault != Fault::Overload);
        let written = counted.map(|it| it.bytes + WRITE_BYTES).sum::<u64>();
        let voters = plan.syncs.len() as u64;
        let lost = if plan.fault == Fault::LargeValueAndRestart { 2 * super::plan::LARGE_BYTES } else { 0 };
        require(sent <= (written + lost) * voters * 3 / 2, || {
            format!("bytes are bounded: {sent} were sent for {written} written")
        })
    }

    /// A table of the run, with `rows` rows at most.
    pub(super) fn timeline(&self, plan: &Plan, rows: usize) -> Vec<String> {
        let step = plan.end() / SECOND / rows.max(1) as u64 + 1;
        let row = |second: u64| {
            let time = second * SECOND..(second + step) * SECOND;
            let calls = || self.calls.iter().filter(|it| time.contains(&it.time.start));
            let of_node = |node| calls().filter(move |it| it.node == node);
            let nodes = || (0..plan.syncs.len()).map(of_node);
            let failed: Vec<_> = nodes().map(|calls| calls.filter(|it| !it.is_done).count()).collect();
            let slowest: Vec<_> =
                nodes().map(|calls| calls.map(|it| (it.time.end - it.time.start) / MS).max().unwrap_or(0)).collect();
            let sent = [0, 1, 2, 3, 4]
                .map(|kind| self.bytes.range(second..second + step).map(|(_, it)| it[kind]).sum::<u64>() / step / 1000);
            let elected = self.leaders.iter().filter(|(at, _)| time.contains(at)).map(|(_, ballot)| ballot.to_string());
            let written = self.written(time.clone()) / step / 1000;
            format!("{second:4} {written:6} {sent:?} {failed:?} {slowest:?} {}", elected.collect::<Vec<_>>().join(" "))
        };
        let head = "second, kB/s written, kB/s of [forwards, proposals, promises, chunks, others], [failures], [slowest ms], leaders";
        [head.into()].into_iter().chain((0..=plan.end() / SECOND).step_by(step as usize).take(rows).map(row)).collect()
    }
}
