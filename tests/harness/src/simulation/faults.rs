//! The faults of a simulation run, and the times at which they happen.

use super::Time;
use super::disk::Full;
use super::plan::{MS, Plan};
use crate::random::Random;

/// Whether a commit that is under way reaches the disk when its node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PendingCommit {
    Nothing,
    All,
}

/// A fault that begins, or the end of faults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    /// A node crashes.
    Crash(FaultTarget, PendingCommit),
    /// All nodes crash.
    CrashAll(PendingCommit),
    /// The next commit of a node fails, and the node stops. The commit is written or not.
    FailCommit(FaultTarget, bool),
    /// A node does nothing for this time.
    Pause(FaultTarget, Time),
    /// The commits of a node take this many times as long.
    Slow(FaultTarget, Time),
    Full(FaultTarget, Full),
    NearlyFull(FaultTarget),
    /// The links of a node are cut: those by which it sends, those by which it receives, or both.
    Isolate {
        target: FaultTarget,
        outbound: bool,
        inbound: bool,
    },
    /// Restores all links, and then cuts the leader's links. When this happens repeatedly, each
    /// leader in turn is cut off, and comes back with entries that the others do not know.
    Rotate,
    /// Each link is cut with this probability, in percent.
    CutAtRandom(u64),
    /// Nodes below this number are cut off from the others.
    Split(usize),
    /// All links lose messages with this probability, in percent.
    Loss(u64),
    /// All links and disks work again as they did at first.
    Repair,
    /// All faults end, and none follows.
    End,
}

/// The node that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FaultTarget {
    Node(usize),
    /// The node that leads when the fault begins.
    Leader,
}

/// Chooses the faults of a run and their times.
pub(crate) fn schedule(plan: &Plan, random: &mut Random) -> Vec<(Time, Fault)> {
    let mut steps = vec![(plan.faults_until, Fault::End)];
    for _ in 0..plan.faults {
        let at = random.below(plan.faults_until);
        steps.push((at, draw(plan, random)));
        if random.percent(60) {
            steps.push((at + random.within(5..400) * MS, Fault::Repair));
        }
    }
    if let Some(every) = plan.rotation {
        let mut at = every;
        while at < plan.faults_until {
            steps.push((at, Fault::Rotate));
            at += random.within(every / 2..every * 2);
        }
    }
    steps.retain(|(at, fault)| *at < plan.faults_until || *fault == Fault::End);
    steps
}

fn draw(plan: &Plan, random: &mut Random) -> Fault {
    let nodes = plan.nodes;
    let target =
        if random.percent(40) { FaultTarget::Leader } else { FaultTarget::Node(random.below(nodes as u64) as usize) };
    let written = *random.pick(&[PendingCommit::Nothing, PendingCommit::All]);
    match random.below(16) {
        0..4 => Fault::Crash(target, written),
        4 => Fault::CrashAll(written),
        5 => Fault::FailCommit(target, random.percent(50)),
        6 => Fault::Pause(target, random.within(20..800) * MS),
        7 => Fault::Slow(target, random.within(3..100)),
        8 => Fault::Full(target, *random.pick(&[Full::Log, Full::All])),
        // After this fault ends, a node notices the free space only at its next disk commit. A
        // learner seldom commits, so it could keep refusing writes. The fault is therefore used
        // only in clusters without learners.
        9 if plan.identities.is_none() && plan.nodes == plan.configuration.voters().count() => {
            Fault::NearlyFull(target)
        }
        10..12 => {
            let (outbound, inbound) = *random.pick(&[(true, true), (true, false), (false, true)]);
            Fault::Isolate { target, outbound, inbound }
        }
        12 => Fault::CutAtRandom(random.within(10..70)),
        13..15 => Fault::Split(random.within(1..nodes.max(2) as u64) as usize),
        _ => Fault::Loss(random.within(10..70)),
    }
}
