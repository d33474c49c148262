//! The faults of a run, and when they happen.

use super::{log_uniform, ms};
use crate::random::Random;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    /// The follower at this position, counted round the followers.
    Follower(usize),
    LeaderAndFollower(usize),
    All,
    /// The member on this machine.
    Machine(usize),
}

/// When a process is killed, once its fault is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Now,
    /// Between a write and its sync.
    AtSync,
    /// Just after a client has seen the node's latest state.
    AfterAnswer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// `kill -9`.
    Crash(Moment),
    PowerCut(Moment),
    /// `SIGTERM`.
    Stop,
    Pause,
    /// Cuts the links between the targets and the others, or only those with one other member.
    Cut {
        outgoing: bool,
        incoming: bool,
        only_one_peer: bool,
    },
    /// Cuts off each new leader soon after its election, and reconnects the one before it. Members
    /// are left with different votes for the same slots.
    RotateLeaders,
    /// Breaks the target's connections to other members, and loses what is on its way.
    ResetConnections,
    /// So many packets are lost that no progress is due over these links.
    LossyLink {
        lost_per_mille: u64,
    },
    SlowLink {
        latency_ms: u64,
        bytes_per_second: u64,
        lost_per_mille: u64,
    },
    SlowDisk {
        commit_ms: u64,
    },
    DiskHangs,
    FullDisk {
        free_bytes: u64,
    },
    /// Every write fails for lack of space, although the disk reports free space. That happens with
    /// quotas, and with file systems that never overwrite in place.
    WritesFail,
    SyncFails,
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// When the fault begins, after the start of the clients.
    pub at: Duration,
    pub lasts: Duration,
    pub kind: FaultKind,
    pub target: Target,
    /// How often the targets are also restarted, during the fault or just after it. The code that
    /// starts a node rarely meets other faults by chance.
    pub restarts: u32,
}

impl Fault {
    pub fn new(at: Duration, lasts: Duration, kind: FaultKind, target: Target) -> Fault {
        Fault { at, lasts, kind, target, restarts: 0 }
    }

    fn with_random_restarts(self, random: &mut Random) -> Fault {
        Fault { restarts: *random.pick(&[0, 0, 0, 0, 0, 1, 2, 3]), ..self }
    }
}

pub(super) fn draw_slow_link(random: &mut Random) -> FaultKind {
    FaultKind::SlowLink {
        latency_ms: log_uniform(random, 5..150),
        bytes_per_second: *random.pick(&[60_000, 125_000, 1_250_000]),
        lost_per_mille: *random.pick(&[0, 0, 10]),
    }
}

/// Draws the parameters of one kind of fault.
type DrawKind = fn(&mut Random) -> FaultKind;

/// The faults that end a process, or keep its messages from arriving.
const OUTAGES: [DrawKind; 9] = [
    |random| FaultKind::Crash(*random.pick(&[Moment::Now, Moment::AtSync, Moment::AfterAnswer])),
    |random| FaultKind::PowerCut(*random.pick(&[Moment::Now, Moment::AtSync, Moment::AtSync, Moment::AfterAnswer])),
    |_| FaultKind::Stop,
    |_| FaultKind::Pause,
    |random| FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: random.percent(30) },
    |random| {
        let outgoing = random.percent(50);
        FaultKind::Cut { outgoing, incoming: !outgoing, only_one_peer: random.percent(40) }
    },
    |_| FaultKind::RotateLeaders,
    |_| FaultKind::ResetConnections,
    |random| FaultKind::LossyLink { lost_per_mille: *random.pick(&[100, 300]) },
];

/// The faults of a member that stays up and connected.
const DEGRADATIONS: [DrawKind; 6] = [
    draw_slow_link,
    |random| FaultKind::SlowDisk { commit_ms: log_uniform(random, 20..1000) },
    |_| FaultKind::DiskHangs,
    |random| FaultKind::FullDisk { free_bytes: *random.pick(&[0, 0, 100_000, 3_000_000]) },
    |_| FaultKind::WritesFail,
    |_| FaultKind::SyncFails,
];

fn draw_target(random: &mut Random) -> Target {
    let follower = random.below(4) as usize;
    match random.below(10) {
        0..4 => Target::Leader,
        4..8 => Target::Follower(follower),
        8 => Target::LeaderAndFollower(follower),
        _ => Target::All,
    }
}

/// Draws faults of about a third of all kinds, which begin at any time within `duration`.
pub(super) fn draw_mix(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let kinds = Vec::from_iter(OUTAGES.into_iter().chain(DEGRADATIONS).filter(|_| random.percent(30)));
    let duration_ms = duration.as_millis() as u64;
    // Many short faults test safety. A few long ones leave the time in which progress is due.
    let (count, lasts_ms) = match random.percent(50) {
        true => (random.within(5..30), 100..5000),
        false => (random.within(1..5), 8000..duration_ms),
    };
    let draw_fault = |_| {
        let target = draw_target(random);
        let at = random.below(duration_ms);
        let lasts = log_uniform(random, lasts_ms.clone());
        Fault::new(ms(at), ms(lasts), random.pick(&kinds)(random), target).with_random_restarts(random)
    };
    let mut faults = Vec::from_iter((0..if kinds.is_empty() { 0 } else { count }).map(draw_fault));
    faults.sort_by_key(|fault| fault.at);
    faults
}

/// Draws faults that follow each other closely. Most hit the leader, and outlast an election.
pub(super) fn draw_elections(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let mut kinds = Vec::from_iter((0..3).map(|_| *random.pick(&OUTAGES)));
    kinds.extend((0..random.below(3)).map(|_| *random.pick(&DEGRADATIONS)));
    let mut faults = Vec::new();
    if random.percent(40) {
        faults.push(Fault::new(Duration::ZERO, duration, FaultKind::RotateLeaders, Target::Leader));
    }
    let pause_ms_max = if faults.is_empty() { 2000 } else { 8000 };
    let mut at = ms(random.below(pause_ms_max));
    while at < duration {
        let target = if random.percent(50) { Target::Leader } else { draw_target(random) };
        let lasts = ms(log_uniform(random, 100..2500));
        faults.push(Fault::new(at, lasts, random.pick(&kinds)(random), target).with_random_restarts(random));
        at += ms(random.below(pause_ms_max));
    }
    faults
}

/// Draws one fault after the other. Most last until progress is due in spite of them.
pub(super) fn draw_long_ones(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let kinds = [&OUTAGES[..], &DEGRADATIONS, &DEGRADATIONS].concat();
    let mut faults = Vec::new();
    let mut at = ms(random.below(2000));
    while at < duration {
        let target = if random.percent(30) { Target::Leader } else { draw_target(random) };
        let lasts = ms(random.within(15_000..30_000));
        faults.push(Fault::new(at, lasts, random.pick(&kinds)(random), target).with_random_restarts(random));
        at += lasts + ms(random.below(2000));
    }
    faults
}

/// Repeats one fault of which the peers get no sign, so that their connections go stale. After a
/// short pause their timers back off further, and after a long one their recovery is due.
pub(super) fn draw_silent_ones(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let cut = FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: false };
    let outages = [FaultKind::Pause, FaultKind::PowerCut(Moment::Now), cut];
    let kind = if random.percent(50) { FaultKind::DiskHangs } else { *random.pick(&outages) };
    let mut faults = Vec::new();
    let mut at = ms(random.within(1000..3000));
    while at < duration {
        let target = if random.percent(60) { Target::Leader } else { draw_target(random) };
        let lasts = ms(random.within(10_000..25_000));
        faults.push(Fault::new(at, lasts, kind, target));
        at += lasts + ms(*random.pick(&[3000, 12_000]));
    }
    faults
}

/// Draws disks that hang or are very slow, mostly all at once. They begin after the clients have
/// had time for their first renewals, which need the disks.
pub(super) fn draw_stalls(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at = ms(random.within(6000..8000));
    while at < duration {
        let target = if random.percent(60) { Target::All } else { draw_target(random) };
        let kind = *random.pick(&[FaultKind::DiskHangs, FaultKind::DiskHangs, FaultKind::SlowDisk { commit_ms: 6000 }]);
        let lasts = ms(random.within(1000..25_000));
        faults.push(Fault::new(at, lasts, kind, target));
        at += lasts + ms(random.below(5000));
    }
    faults
}

/// Draws an outage during which a follower falls behind. The follower comes back over a slow link,
/// and the leader dies before it has caught up. Independent faults rarely meet in this order.
pub(super) fn draw_failover_beside_lagging_member(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let follower = Target::Follower(random.below(4) as usize);
    let cut = FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: false };
    let outage = *random.pick(&[cut, FaultKind::Pause, FaultKind::Crash(Moment::Now)]);
    let returns_at = ms(random.within(4000..12_000));
    let leader_dies_at = returns_at + ms(random.below(3000));
    vec![
        Fault::new(Duration::ZERO, duration, draw_slow_link(random), follower),
        Fault::new(Duration::ZERO, returns_at, outage, follower),
        Fault::new(leader_dies_at, duration - leader_dies_at, FaultKind::Crash(Moment::Now), Target::Leader),
    ]
}
