//! What a seed decides before its run begins: the cluster, the clients and the faults.
//!
//! Each seed leaves out most of the features and of the kinds of faults. Those that remain then
//! meet more often than they would if every run had all of them.

mod capacity;
mod features;

pub use capacity::{Capacity, Disturbance};
pub use features::{Accident, Bulk, Change, Features, Requests};
pub use paxos_simulation::plan::{Fault, FaultKind, Moment, Target};

use crate::random::Random;
use crate::workload::revisions::Mix;
use paxos_runtime::options::Options;
use paxos_runtime::transport::Kind as Transport;
use paxos_simulation::Link;
use paxos_simulation::plan::{self as faults, log_uniform, ms};
use paxos_store::NEWEST_LEVEL;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The kind of run. Some bugs need many elections, and others a steady load on slow links. A run
/// with many features would rarely reach either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Focus {
    /// Any mix of features and faults.
    Features,
    /// Few clients, and one leader after the other.
    Elections,
    /// Few clients, and one long fault after the other.
    Outages,
    /// Few clients, and the same silent fault again and again, with time to recover in between.
    Recoveries,
    /// Half of the load that slow links and disks can carry, and one fault.
    Capacity,
    /// Short leases, and either stalled disks or faults at the moment of expiry.
    Leases,
}

impl Focus {
    pub fn of_seed(seed: u64) -> Focus {
        match seed % 16 {
            0 => Focus::Capacity,
            2 | 6 | 10 | 14 => Focus::Elections,
            4 | 8 | 12 => Focus::Outages,
            13 => Focus::Recoveries,
            15 => Focus::Leases,
            _ => Focus::Features,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binary {
    PaxosEtcd,
    /// `node`, whose cluster may begin at an old feature level. It then raises itself.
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
    /// In a run that tests capacity, the load and the disturbance. Such a run has no other clients.
    pub capacity: Option<Capacity>,
}

impl Plan {
    pub fn draw(seed: u64) -> Plan {
        let random = &mut Random::new(seed, 0);
        let mut plan = match Focus::of_seed(seed) {
            Focus::Features => Plan::draw_features(seed, random),
            Focus::Elections => Plan::draw_elections(seed, random),
            Focus::Outages => Plan::draw_outages(seed, random),
            Focus::Recoveries => Plan::draw_recoveries(seed, random),
            Focus::Leases => Plan::draw_leases(seed, random),
            Focus::Capacity => Plan::of_capacity(seed, Capacity::draw(random)),
        };
        let Features { requests, revisions, bulk, .. } = &mut plan.features;
        if let Some(requests) = requests {
            // The other clients of revisions must know of every compaction.
            requests.compacts &= revisions.is_none();
            // Backups of a large store would take most of the run's time.
            requests.backup_percent /= if bulk.is_some() || requests.has_large_values() { 10 } else { 1 };
        }
        plan
    }

    fn draw_features(seed: u64, random: &mut Random) -> Plan {
        let binary = match random.percent(70) {
            true => Binary::PaxosEtcd,
            false => Binary::Node { initial_level: *random.pick(&[1, 2, 3, 4, NEWEST_LEVEL, NEWEST_LEVEL]) },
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
        let mut faults = faults::draw_mix(random, duration);
        let of_processes = &mut Random::new(seed, 7);
        if of_processes.percent(15) {
            // The plan that real processes get. All machines share one clock, and the operator
            // changes the members.
            let is_possible = |kind| !matches!(kind, FaultKind::ClockJump { .. } | FaultKind::Demote);
            let whole = faults::draw_each_kind(of_processes, duration, |_| true, is_possible);
            faults = whole.into_iter().flat_map(Fault::parts).collect();
        }
        if tuning.store_mib.is_some() && random.percent(40) {
            // Answers are due only while no fault begins or ends.
            faults.clear();
        }
        let has_far_member = random.percent(if features.bulk.is_some_and(|bulk| !bulk.fills_store) { 60 } else { 10 });
        if has_far_member {
            // One member is far away throughout. Under large writes it falls ever further behind.
            let kind = faults::draw_slow_link(random);
            let target = Target::Follower(random.below(4) as usize);
            faults.insert(0, Fault::new(Duration::ZERO, duration, kind, target));
        }
        if random.percent(if has_far_member { 60 } else { 10 }) {
            // Short outages do not show whether the others can do without a member for good.
            let at = duration / 2;
            faults.retain(|fault| fault.at + fault.lasts < at || fault.at.is_zero());
            faults.push(Fault::new(at, duration - at, FaultKind::Crash(Moment::Now), Target::Leader));
        }
        Plan { seed, binary, members, tuning, link, commit_time, features, duration, faults, capacity: None }
    }

    fn draw_elections(seed: u64, random: &mut Random) -> Plan {
        let plan = Plan::draw_features(seed, random);
        let latency = ms(*random.pick(&[1, 5, 20]));
        let duration = ms(random.within(15_000..30_000));
        let uses_udp = random.percent(40);
        Plan {
            members: *random.pick(&[3, 5]),
            tuning: Tuning { uses_udp, store_mib: None, ..plan.tuning },
            link: Link { latency, jitter: latency * *random.pick(&[1, 4]), ..plan.link },
            features: Features::draw_few(random),
            duration,
            faults: faults::draw_elections(random, duration),
            ..plan
        }
    }

    fn draw_outages(seed: u64, random: &mut Random) -> Plan {
        let plan = Plan::draw_features(seed, random);
        let duration = ms(random.within(30_000..60_000));
        let changes = plan.features.changes;
        let mut plan = Plan {
            members: *random.pick(&[3, 3, 3, 5]),
            tuning: Tuning { store_mib: None, ..plan.tuning },
            features: Features { key_clients: 0, changes, ..Features::draw_few(random) },
            duration,
            faults: faults::draw_long_ones(random, duration),
            ..plan
        };
        if random.percent(20) {
            // Large values need a high feature level, which cannot be raised during the outage.
            plan.binary = Binary::PaxosEtcd;
            plan.features.bulk = Some(Bulk::draw_overwriting(random));
            plan.faults = faults::draw_failover_beside_lagging_member(random, duration);
        }
        plan
    }

    fn draw_recoveries(seed: u64, random: &mut Random) -> Plan {
        let plan = Plan::draw_features(seed, random);
        let duration = ms(random.within(80_000..120_000));
        Plan {
            // Of two members, neither can make up for the other's slow recovery.
            members: *random.pick(&[2, 2, 2, 3]),
            tuning: Tuning { store_mib: None, ..plan.tuning },
            features: Features { accident: None, ..Features::draw_few(random) },
            duration,
            faults: faults::draw_silent_ones(random, duration),
            ..plan
        }
    }

    fn draw_leases(seed: u64, random: &mut Random) -> Plan {
        let plan = Plan::draw_features(seed, random);
        let sessions = random.percent(40);
        let features = Features {
            revisions: Some(Mix { writers: 1, watchers: 1, lease_holders: 3, compacts: false }),
            grpc_percent: plan.features.grpc_percent,
            pause_factor: 10,
            lock_clients: plan.features.lock_clients,
            sessions,
            faults_at_expiry: !sessions,
            requests: if sessions { None } else { plan.features.requests },
            changes: if sessions { Vec::new() } else { plan.features.changes },
            ..Features::default()
        };
        Plan {
            binary: if sessions { Binary::PaxosEtcd } else { plan.binary },
            tuning: Tuning { store_mib: None, ..plan.tuning },
            features,
            faults: if sessions { faults::draw_stalls(random, plan.duration) } else { Vec::new() },
            ..plan
        }
    }

    /// Returns the plan in which nodes with default options carry the load of `capacity`.
    fn of_capacity(seed: u64, capacity: Capacity) -> Plan {
        let slowest_sync = capacity.slowest_sync();
        Plan {
            seed,
            binary: Binary::Node { initial_level: NEWEST_LEVEL },
            members: capacity.syncs_ms.len(),
            tuning: Tuning { uses_udp: capacity.uses_udp, ..Tuning::default() },
            link: capacity.slowest_link(),
            commit_time: slowest_sync * 4 / 5..slowest_sync,
            features: Features::default(),
            duration: Duration::ZERO,
            faults: Vec::new(),
            capacity: Some(capacity),
        }
    }

    pub(super) fn may_lose_power(&self) -> bool {
        self.features.timed_failover
            || self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::PowerCut(_)) || fault.restarts > 0)
    }

    /// Whether nodes may run short of space, and then refuse values and compact by themselves.
    pub(super) fn may_lack_space(&self) -> bool {
        let takes_space = |fault: &Fault| matches!(fault.kind, FaultKind::FullDisk { .. } | FaultKind::WritesFail);
        self.tuning.store_mib.is_some() || self.faults.iter().any(takes_space)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, binary, members, tuning, link, commit_time, features, duration, faults, capacity } = self;
        if let Some(capacity) = capacity {
            return write!(f, "plan {seed}: {capacity:?}");
        }
        writeln!(f, "plan {seed}: {members} members of {binary:?}; {} faults in {duration:?}", faults.len())?;
        write!(f, "  {tuning:?}\n  {link:?}, commits of {commit_time:?}\n  {features:?}")
    }
}
