//! A plan of faults: what goes wrong, where and when.
//!
//! One plan serves a [`Cluster`](crate::Cluster) of embedded nodes, the simulator of servers, and
//! real processes. Each of them leaves out the kinds that it cannot cause.

mod schedules;

pub use schedules::*;

use crate::random::Random;
use std::ops::Range;
use std::time::Duration;

pub fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns a number in `range`. Each order of magnitude is equally likely.
pub fn log_uniform(random: &mut Random, range: Range<u64>) -> u64 {
    let doublings = random.below(u64::from((range.end / range.start).ilog2()) + 1);
    (random.within(range.start..2 * range.start) << doublings).min(range.end)
}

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
    Partition(Shape),
    /// Cuts off each new leader soon after its election, and reconnects the one before it. Members
    /// are left with different votes for the same slots.
    RotateLeaders,
    /// Breaks the target's connections to other members, and loses what is on its way.
    ResetConnections,
    /// So many packets are lost that no progress is due over these links.
    LossyLink {
        lost_per_mille: u64,
    },
    GarbledLink {
        garbled_per_mille: u64,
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
    /// A kill while all writes fail. What was acknowledged meanwhile must survive.
    CrashAtFullDisk,
    /// A follower is down until it needs a snapshot. The leader is killed soon after its return.
    CrashInTransfer {
        after_ms: u64,
    },
    /// The leader is cut off and paused while its successor decides writes. It wakes up while it is
    /// still cut off, so it still acts as the leader.
    DeposedLeader,
    /// The wall clock jumps forwards or backwards.
    ClockJump {
        ms: i64,
    },
    /// The member stops voting, and only learns.
    Demote,
}

impl FaultKind {
    pub const ISOLATION: FaultKind = FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: false };
}

/// Which links still work in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Two sides without links between them.
    Halves { target_has_majority: bool },
    /// Every link leads to or from one member, which is not the target.
    Star,
    /// There are links only between neighbours. The target is at one end.
    Chain,
    /// Each link, in each direction, works or not by one bit of this number.
    Any(u64),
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

impl Target {
    /// Returns the machines that a fault hits if it begins now.
    pub fn resolve(self, leader: Option<usize>, members: &[usize]) -> Vec<usize> {
        let leader = leader.or(members.first().copied());
        let followers = Vec::from_iter(members.iter().copied().filter(|member| leader != Some(*member)));
        let follower = |position: usize| followers.get(position % followers.len().max(1)).copied();
        match self {
            Target::Leader => Vec::from_iter(leader),
            Target::Follower(position) => Vec::from_iter(follower(position).or(leader)),
            Target::LeaderAndFollower(position) => leader.into_iter().chain(follower(position)).collect(),
            Target::Machine(index) => vec![index],
            Target::All => members.to_vec(),
        }
    }
}

impl Shape {
    /// Whether the link between two of `count` members works. They are numbered from the target.
    fn connects(self, from: usize, to: usize, count: usize) -> bool {
        match self {
            Shape::Halves { target_has_majority } => {
                let size = if target_has_majority { count / 2 + 1 } else { (count - 1) / 2 };
                (from < size) == (to < size)
            }
            Shape::Star => from == count - 1 || to == count - 1,
            Shape::Chain => from.abs_diff(to) == 1,
            Shape::Any(bits) => bits.rotate_right((from * count + to) as u32) & 1 == 1,
        }
    }
}

impl Fault {
    /// Returns the links that the fault cuts at `targets`, each from one machine to another.
    pub fn cut_links(&self, targets: &[usize], members: &[usize], machines: usize) -> Vec<(usize, usize)> {
        match self.kind {
            FaultKind::Cut { outgoing, incoming, only_one_peer } => {
                let is_other = |other: &usize| self.target == Target::All || !targets.contains(other);
                let others = (0..machines).filter(is_other).filter(|other| !only_one_peer || members.contains(other));
                let others = Vec::from_iter(others.take(if only_one_peer { 1 } else { usize::MAX }));
                let pairs = || targets.iter().flat_map(|target| others.iter().map(|other| (*target, *other)));
                let mut links = if outgoing { pairs().collect() } else { Vec::new() };
                if incoming {
                    links.extend(pairs().map(|(target, other)| (other, target)));
                }
                links
            }
            FaultKind::Partition(shape) => {
                let mut order = members.to_vec();
                order.rotate_left(members.iter().position(|member| targets.contains(member)).unwrap_or(0));
                let count = order.len();
                let places = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
                let cut = places.filter(|(from, to)| from != to && !shape.connects(*from, *to, count));
                cut.map(|(from, to)| (order[from], order[to])).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Replaces a kind that consists of several faults by those faults. On real processes, whose
    /// speed varies, such a kind waits for each of its stages instead.
    pub fn parts(self) -> Vec<Fault> {
        let Fault { at, lasts, target, .. } = self;
        let crash = FaultKind::Crash(Moment::Now);
        match self.kind {
            FaultKind::CrashAtFullDisk => vec![
                Fault::new(at, lasts, FaultKind::WritesFail, target),
                Fault::new(at + lasts / 2, lasts / 2, crash, target),
            ],
            FaultKind::CrashInTransfer { after_ms } => {
                let slow = FaultKind::SlowLink { latency_ms: 40, bytes_per_second: 1_250_000, lost_per_mille: 0 };
                vec![
                    Fault::new(at, 2 * lasts, slow, Target::Follower(0)),
                    Fault::new(at, lasts, crash, Target::Follower(0)),
                    Fault::new(at + lasts + ms(after_ms), lasts, crash, Target::Leader),
                ]
            }
            FaultKind::DeposedLeader => vec![
                Fault::new(at, 2 * lasts + ms(500), FaultKind::ISOLATION, Target::Leader),
                Fault::new(at, 2 * lasts, FaultKind::Pause, Target::Leader),
            ],
            _ => vec![self],
        }
    }

    /// Describes the kind and the target, without their numbers.
    pub fn name(&self) -> String {
        let target = match self.target {
            Target::Leader => "the leader",
            Target::Follower(_) | Target::Machine(_) => "a follower",
            Target::LeaderAndFollower(_) => "the leader and a follower",
            Target::All => "all",
        };
        match self.kind {
            FaultKind::Crash(Moment::AtSync) => format!("kill {target} before a sync"),
            FaultKind::Crash(_) => format!("kill {target}"),
            FaultKind::PowerCut(_) => format!("cut the power of {target}"),
            FaultKind::Stop => format!("stop {target}"),
            FaultKind::Pause => format!("pause {target}"),
            FaultKind::Cut { outgoing: true, incoming: true, .. } => format!("partition: cut off {target}"),
            FaultKind::Cut { outgoing: true, .. } => format!("partition: mute {target}"),
            FaultKind::Cut { .. } => format!("partition: deafen {target}"),
            FaultKind::Partition(Shape::Halves { .. }) => "partition: halves".into(),
            FaultKind::Partition(Shape::Star) => "partition: star".into(),
            FaultKind::Partition(Shape::Chain) => "partition: chain".into(),
            FaultKind::Partition(Shape::Any(_)) => "partition: any links".into(),
            FaultKind::RotateLeaders => "partition: one leader after the other".into(),
            FaultKind::ResetConnections => format!("reset the connections of {target}"),
            FaultKind::LossyLink { .. } => format!("packets: lost at {target}"),
            FaultKind::GarbledLink { .. } => format!("packets: corrupted at {target}"),
            FaultKind::SlowLink { .. } => format!("packets: delayed at {target}"),
            FaultKind::SlowDisk { .. } => format!("slow disk at {target}"),
            FaultKind::DiskHangs => format!("hanging disk at {target}"),
            FaultKind::FullDisk { .. } | FaultKind::WritesFail => format!("full disk at {target}"),
            FaultKind::SyncFails => format!("failing disk at {target}"),
            FaultKind::CrashAtFullDisk => format!("kill {target} at full disks"),
            FaultKind::CrashInTransfer { .. } => "kill the leader in a snapshot transfer".into(),
            FaultKind::DeposedLeader => "a deposed leader wakes up cut off".into(),
            FaultKind::ClockJump { .. } => format!("wall clock jumps at {target}"),
            FaultKind::Demote => format!("demote {target}"),
        }
    }
}
