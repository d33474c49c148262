//! What a seed decides before its run begins: the cluster, the clients and the faults.
//!
//! Each seed leaves out about half of the features and of the kinds of faults. Those that remain
//! then meet more often than they would if every run had all of them.

use crate::random::Random;
use crate::workload::revisions::Mix;
use paxos_runtime::options::Options;
use paxos_runtime::transport::Kind as Transport;
use paxos_simulation::Link;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The lowest feature level that has revisions, and with them etcd's API.
pub(super) const LEVEL_OF_REVISIONS: u32 = 2;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns a number in `range`. Each order of magnitude is equally likely.
fn log_uniform(random: &mut Random, range: Range<u64>) -> u64 {
    let doublings = random.below(u64::from((range.end / range.start).ilog2()) + 1);
    (random.within(range.start..2 * range.start) << doublings).min(range.end)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binary {
    PaxosEtcd,
    /// `node`, whose cluster may begin at an old feature level. It is upgraded during the faults.
    Node {
        initial_level: u32,
    },
}

/// The options that differ from their defaults. Small values make rare paths frequent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tuning {
    pub uses_udp: bool,
    pub has_small_journal: bool,
    pub window: Option<u64>,
    pub batch_max: Option<usize>,
    pub snapshot_every: Option<u64>,
    pub tail: Option<u64>,
    pub tombstones_max: Option<usize>,
    pub store_mib: Option<usize>,
}

impl Tuning {
    fn draw(random: &mut Random) -> Tuning {
        Tuning {
            uses_udp: random.percent(20),
            has_small_journal: random.percent(50),
            window: random.percent(25).then(|| *random.pick(&[2, 4, 16])),
            batch_max: random.percent(25).then(|| *random.pick(&[4, 16])),
            snapshot_every: random.percent(60).then(|| *random.pick(&[8, 50, 300])),
            tail: random.percent(50).then(|| *random.pick(&[0, 5, 100])),
            tombstones_max: random.percent(30).then_some(2),
            store_mib: None,
        }
    }

    pub(super) fn apply(&self, options: &mut Options) {
        options.transport = if self.uses_udp { Transport::Udp } else { Transport::Tcp };
        options.has_small_journal = self.has_small_journal;
        options.window = self.window.unwrap_or(options.window);
        options.batch_max = self.batch_max.unwrap_or(options.batch_max);
        options.snapshot_every = self.snapshot_every.unwrap_or(options.snapshot_every);
        options.tail = self.tail.unwrap_or(options.tail);
        options.tombstones_max = self.tombstones_max.unwrap_or(options.tombstones_max);
        options.store_max_mib = self.store_mib.unwrap_or(options.store_max_mib);
    }
}

/// Clients that write large values.
#[derive(Clone, Copy, Debug)]
pub struct Bulk {
    pub clients: u64,
    pub value_bytes: u64,
    /// The rate of all of them together.
    pub bytes_per_second: u64,
    /// Whether they write new keys until the store is full. Otherwise they overwrite a few.
    pub fills_store: bool,
    /// The chance in percent that a client deletes its keys after the store has refused one.
    pub delete_percent: u64,
}

/// A step of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    AddVoter,
    /// Adds a learner, and promotes it a little later.
    AddLearner,
    Remove,
    /// A member loses its disk, and starts again on an empty one. Then it is replaced.
    LoseDisk,
    MoveLeader,
    ChangeSetting,
}

/// The clients of a run.
#[derive(Clone, Debug)]
pub struct Features {
    /// The number of clients of the versioned keys under `/kvstore/`.
    pub key_clients: u64,
    /// The clients of transactions, watches, leases and compaction.
    pub revisions: Option<Mix>,
    pub grpc_percent: u64,
    pub pause_factor: u32,
    pub users: bool,
    pub lock_clients: u64,
    /// Whether a client opens watches and writes their keys a moment later.
    pub new_watches: bool,
    pub monitoring: bool,
    pub bulk: Option<Bulk>,
    /// Whether snapshots are taken, and the run ends with a restore and a recovery.
    pub backups: bool,
    pub changes: Vec<Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    /// The follower at this position, counted round the followers.
    Follower(usize),
    LeaderAndFollower(usize),
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// `kill -9`, at once or between a write and its sync.
    Crash {
        at_sync: bool,
    },
    PowerCut {
        at_sync: bool,
    },
    /// `SIGTERM`.
    Stop,
    Pause,
    /// Cuts the links between the targets and the others, or only those with one other member.
    Cut {
        outgoing: bool,
        incoming: bool,
        only_one_peer: bool,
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
    SyncFails,
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// When the fault begins, after the start of the clients.
    pub at: Duration,
    pub lasts: Duration,
    pub kind: FaultKind,
    pub target: Target,
}

fn draw_slow_link(random: &mut Random) -> FaultKind {
    FaultKind::SlowLink {
        latency_ms: log_uniform(random, 5..150),
        bytes_per_second: *random.pick(&[60_000, 125_000, 1_250_000]),
        lost_per_mille: *random.pick(&[0, 0, 10]),
    }
}

/// Each function draws one kind of fault.
const FAULT_KINDS: [fn(&mut Random) -> FaultKind; 11] = [
    |random| FaultKind::Crash { at_sync: random.percent(50) },
    |random| FaultKind::PowerCut { at_sync: random.percent(80) },
    |_| FaultKind::Stop,
    |_| FaultKind::Pause,
    |random| FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: random.percent(30) },
    |random| {
        let outgoing = random.percent(50);
        FaultKind::Cut { outgoing, incoming: !outgoing, only_one_peer: random.percent(40) }
    },
    draw_slow_link,
    |random| FaultKind::SlowDisk { commit_ms: log_uniform(random, 20..1000) },
    |_| FaultKind::DiskHangs,
    |random| FaultKind::FullDisk { free_bytes: *random.pick(&[0, 0, 100_000, 3_000_000]) },
    |_| FaultKind::SyncFails,
];

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub binary: Binary,
    pub members: usize,
    pub tuning: Tuning,
    /// The links between members while no fault slows them.
    pub link: Link,
    pub commit_time: Range<Duration>,
    pub features: Features,
    /// How long faults go on.
    pub duration: Duration,
    pub faults: Vec<Fault>,
}

impl Plan {
    pub fn draw(seed: u64) -> Plan {
        let random = &mut Random::new(seed, 0);
        let binary = match random.percent(70) {
            true => Binary::PaxosEtcd,
            false => Binary::Node { initial_level: *random.pick(&[0, 0, 1, 2, 3, 4]) },
        };
        let members = *random.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 5, 5]);
        let mut tuning = Tuning::draw(random);
        let latency = ms(*random.pick(&[1, 1, 2, 5, 20]));
        let link = Link {
            latency,
            jitter: latency,
            bytes_per_second: *random.pick(&[12_500_000, 125_000_000]),
            lost_per_mille: *random.pick(&[0, 0, 0, 2]),
            garbled_datagrams_per_mille: if tuning.uses_udp { *random.pick(&[0, 20]) } else { 0 },
        };
        let commit_time = Duration::from_micros(500)..ms(*random.pick(&[2, 2, 8, 25]));
        let features = Features::draw(random, binary);
        if features.bulk.is_some_and(|bulk| bulk.fills_store) {
            tuning.store_mib = Some(8);
            tuning.snapshot_every.get_or_insert(5000);
        }
        let duration = ms(random.within(15_000..60_000));
        let mut faults = draw_faults(random, duration);
        let has_far_member = random.percent(if features.bulk.is_some_and(|bulk| !bulk.fills_store) { 60 } else { 10 });
        if has_far_member {
            // One member is far away throughout. Under large writes it falls ever further behind.
            let kind = draw_slow_link(random);
            let target = Target::Follower(random.below(4) as usize);
            faults.insert(0, Fault { at: Duration::ZERO, lasts: duration, kind, target });
        }
        if random.percent(if has_far_member { 60 } else { 10 }) {
            // Short outages do not show whether the others can do without a member for good.
            let at = duration / 2;
            faults.retain(|fault| fault.at + fault.lasts < at || fault.at.is_zero());
            faults.push(Fault {
                at,
                lasts: duration - at,
                kind: FaultKind::Crash { at_sync: false },
                target: Target::Leader,
            });
        }
        Plan { seed, binary, members, tuning, link, commit_time, features, duration, faults }
    }

    pub(super) fn has_fault(&self, is_meant: impl Fn(FaultKind) -> bool) -> bool {
        self.faults.iter().any(|fault| is_meant(fault.kind))
    }

    /// Whether nodes may run short of space, and then refuse values and compact by themselves.
    pub(super) fn may_lack_space(&self) -> bool {
        self.tuning.store_mib.is_some() || self.has_fault(|kind| matches!(kind, FaultKind::FullDisk { .. }))
    }
}

impl Features {
    fn draw(random: &mut Random, binary: Binary) -> Features {
        let mut count = |percent, most: u64| if random.percent(percent) { random.within(1..most + 1) } else { 0 };
        let key_clients = count(if binary == Binary::PaxosEtcd { 35 } else { 100 }, 4);
        let mix = Mix {
            writers: count(100, 3),
            watchers: count(60, 3),
            lease_holders: count(50, 3),
            compacts: count(50, 1) > 0,
        };
        let lock_clients = 2 * count(30, 2);
        let changes = [
            Change::AddVoter,
            Change::AddLearner,
            Change::Remove,
            Change::LoseDisk,
            Change::MoveLeader,
            Change::ChangeSetting,
        ];
        let changes = (0..count(50, 4)).map(|_| *random.pick(&changes)).collect();
        let bulk = random.percent(40).then(|| {
            let fills_store = random.percent(50);
            Bulk {
                clients: *random.pick(&[1, 6, 24]),
                value_bytes: *random.pick(&[4_000, 30_000, 200_000, 200_000, 500_000]),
                bytes_per_second: if fills_store { random.within(500_000..2_000_000) } else { 400_000 },
                fills_store,
                delete_percent: *random.pick(&[0, 10]),
            }
        });
        Features {
            key_clients,
            revisions: random.percent(70).then_some(mix),
            grpc_percent: *random.pick(&[0, 50, 100, 100]),
            pause_factor: *random.pick(&[3, 10, 10, 30]),
            users: random.percent(30),
            lock_clients,
            new_watches: binary == Binary::PaxosEtcd && random.percent(40),
            monitoring: random.percent(40),
            bulk,
            backups: random.percent(30),
            changes,
        }
    }
}

fn draw_faults(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let kinds = Vec::from_iter(FAULT_KINDS.into_iter().filter(|_| random.percent(35)));
    let duration_ms = duration.as_millis() as u64;
    // Many short faults test safety. A few long ones leave the time in which progress is due.
    let (count, lasts_ms) = match random.percent(50) {
        true => (random.within(5..30), 100..5000),
        false => (random.within(1..5), 8000..duration_ms),
    };
    let draw_fault = |_| {
        let follower = random.below(4) as usize;
        let target = match random.below(10) {
            0..4 => Target::Leader,
            4..8 => Target::Follower(follower),
            8 => Target::LeaderAndFollower(follower),
            _ => Target::All,
        };
        let at = random.below(duration_ms);
        let lasts = log_uniform(random, lasts_ms.clone());
        Fault { at: ms(at), lasts: ms(lasts), kind: random.pick(&kinds)(random), target }
    };
    let mut faults = Vec::from_iter((0..if kinds.is_empty() { 0 } else { count }).map(draw_fault));
    faults.sort_by_key(|fault| fault.at);
    faults
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, binary, members, tuning, link, commit_time, features, duration, faults } = self;
        writeln!(f, "plan {seed}: {members} members of {binary:?}; {} faults in {duration:?}", faults.len())?;
        write!(f, "  {tuning:?}\n  {link:?}, commits of {commit_time:?}\n  {features:?}")
    }
}
