//! The parameters of a simulation run. All are chosen at random before the run begins.

use super::Time;
use super::operator_steps::{IdentityPlan, OperatorStep};
use crate::random::Random;
use paxos_model::mvcc::NEWEST_LEVEL;
use paxos_model::replica::Options;
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::ops::Range;
use std::time::Duration;

pub(crate) const MS: Time = 1000;
/// One run in this many has its stores on a real disk.
const ON_DISK_ONE_IN: u64 = 8;
/// The nodes have identities if the seed is a multiple of this number.
const IDENTITY_SEED_DIVISOR: u64 = 5;
/// A run reaches feature level 2 if the seed is a multiple of this number, unless its operator
/// needs level 0.
pub const LEVEL_2_SEED_DIVISOR: u64 = 3;

/// The parameters of a simulation run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The number of nodes. One of them can be a learner.
    pub(crate) nodes: usize,
    pub(crate) configuration: Configuration,
    pub(crate) options: Options,
    /// Whether the nodes store their data in LMDB. Otherwise they keep it in memory.
    pub(crate) on_disk: bool,
    pub(crate) clients: u64,
    /// When all faults end.
    pub(crate) faults_until: Time,
    pub(crate) faults: u64,
    /// If set, one leader after the other is cut off, at about this interval.
    pub(crate) rotation: Option<Time>,
    pub(crate) link_faults: LinkFaults,
    /// How long a commit takes.
    pub(crate) commit: Range<Time>,
    /// The longest pause of a client between two requests.
    pub(crate) pause: Time,
    /// Whether clients raise the feature level, and change who votes.
    pub(crate) changes_members: bool,
    /// How many messages, and how many requests, can wait for the loop of a node. Further ones are
    /// dropped or refused.
    pub(crate) inputs_max: usize,
    /// `None` if the nodes have no identities: each talks with all others, and keeps its disk.
    pub(crate) identities: Option<IdentityPlan>,
    /// `None` if the cluster stays below feature level 2.
    pub(crate) revisions: Option<Level2Plan>,
}

/// The parameters of a run that reaches feature level 2.
#[derive(Clone, Debug)]
pub(crate) struct Level2Plan {
    /// Whether all stores are created for a new cluster at that level.
    pub(crate) is_bootstrapped: bool,
    /// From when on a client raises the level, if it is lower.
    pub(crate) raised_at: Time,
    /// How many clients contend for the lock.
    pub(crate) holders: u64,
    /// The size of the history beyond which the store compacts by itself, if that is small.
    pub(crate) history_bytes: Option<u64>,
    /// Whether the history is trimmed, as on a nearly full disk.
    pub(crate) trims: bool,
}

/// How links treat messages. The probabilities are in percent.
#[derive(Clone, Debug)]
pub(crate) struct LinkFaults {
    /// How long a message is on its way.
    pub(crate) delay: Range<Time>,
    /// The probability that a message takes up to 300 ms longer.
    pub(crate) late: u64,
    /// The probabilities that a message is lost, is repeated, or is altered.
    pub(crate) lost: u64,
    pub(crate) repeated: u64,
    pub(crate) altered: u64,
    /// Whether messages of one link arrive in the order of sending, as over TCP.
    pub(crate) ordered: bool,
}

impl LinkFaults {
    /// The same links without faults, as they are at the end of a run.
    pub(crate) fn without_faults(&self) -> LinkFaults {
        LinkFaults { late: 0, lost: 0, repeated: 0, altered: 0, ..self.clone() }
    }
}

impl Plan {
    pub(crate) fn draw(seed: u64, random: &mut Random) -> Plan {
        let plan = Plan::without_identities(random);
        let plan = if seed.is_multiple_of(IDENTITY_SEED_DIVISOR) { plan.with_identities(random) } else { plan };
        let may_raise = plan.identities.as_ref().is_none_or(|identities| {
            identities.starts_at_level_1 || identities.operator_steps.contains(&OperatorStep::RaiseLevel)
        });
        if seed.is_multiple_of(LEVEL_2_SEED_DIVISOR) && may_raise { plan.with_revisions(random) } else { plan }
    }

    /// Returns the feature level at which a newly bootstrapped cluster begins.
    pub(crate) fn initial_level(&self) -> u32 {
        if self.revisions.as_ref().is_some_and(|plan| plan.is_bootstrapped) { NEWEST_LEVEL } else { 1 }
    }

    /// Adapts the plan to feature level 2. Such a run must outlast its leases, so it gets slow
    /// clients, and limits that let nodes catch up.
    fn with_revisions(mut self, random: &mut Random) -> Plan {
        let revisions = Level2Plan {
            is_bootstrapped: self
                .identities
                .as_ref()
                .map_or(random.percent(35), |identities| identities.starts_at_level_1),
            raised_at: random.below(1000 * MS),
            holders: random.within(2..4),
            history_bytes: *random.pick(&[None, None, Some(300), Some(3000)]),
            trims: random.percent(20),
        };
        self.configuration.sessions_max = *random.pick(&[self.nodes + 8, 4096]);
        let Options { election, resend, batch_max, bytes_max, requests_max, .. } = self.options.clone();
        let ms = Duration::from_millis;
        self.options = Options {
            election: election.start.max(ms(150))..election.end.max(ms(300)),
            resend: resend.max(ms(50)),
            batch_max: batch_max.max(3),
            bytes_max: bytes_max.max(1000),
            requests_max: requests_max.max(16),
            fetch_max: 256,
            ..self.options
        };
        self.link_faults.lost = self.link_faults.lost.min(5);
        Plan {
            clients: 2,
            rotation: self.rotation.map(|_| random.within(300..900) * MS),
            inputs_max: self.inputs_max.max(8),
            faults_until: random.within(2500..4500) * MS,
            pause: *random.pick(&[40 * MS, 100 * MS]),
            revisions: Some(revisions),
            ..self
        }
    }

    /// The members in the file of a node. A node that joins has none.
    pub(crate) fn file(&self, node: usize) -> Configuration {
        let mut file = self.configuration.clone();
        if node >= file.members.len() {
            file.members.clear();
        }
        file
    }

    /// The settings with which the level is raised. With a near horizon, a change of the members is
    /// complete soon, and there are several in a run.
    pub(crate) fn raised_to(&self) -> Settings {
        Settings { horizon: 2 * self.options.window, ..Settings::of_file(&self.configuration, &self.options) }
    }

    /// Adapts the plan to nodes with identities. Such a run lasts for seconds, so it gets few
    /// requests, and limits that let nodes catch up.
    fn with_identities(self, random: &mut Random) -> Plan {
        let voters = *random.pick(&[1, 1, 2, 3, 3, 3, 5]);
        let identities = IdentityPlan::draw(voters, random);
        let mut options = Options { fetch_max: 256, bytes_max: self.options.bytes_max.max(300), ..self.options };
        if identities.starts_at_level_1 {
            // A cluster that is bootstrapped at level 1 has the default horizon.
            options.window = 32;
            options.horizon = 64;
        }
        Plan {
            nodes: identities.nodes(voters),
            configuration: Configuration::of_voters(voters),
            options,
            on_disk: false,
            clients: 3,
            faults_until: self.faults_until + random.below(2000 * MS),
            pause: 40 * MS,
            changes_members: false,
            inputs_max: 1024,
            identities: Some(identities),
            ..self
        }
    }

    fn without_identities(random: &mut Random) -> Plan {
        let voters = *random.pick(&[3, 3, 3, 3, 3, 3, 5, 5, 2, 1]);
        let learner = random.percent(8);
        let mut configuration = Configuration::of_voters(voters);
        if learner {
            configuration.members.insert(Id::from(voters), Role::Learner);
        }
        let nodes = voters + usize::from(learner);
        // Each node opens its own session. Keep the limit above the number of nodes: with a limit
        // below that number, these sessions would keep evicting each other.
        configuration.sessions_max = *random.pick(&[nodes + 1, nodes + 4, 4096]);
        configuration.replies_max = *random.pick(&[1, 3, 1024]);
        let faults = random.pick(&[(1, 10), (1, 10), (10, 50)]).range();
        let options = options(random);
        // Mostly long enough for the others to elect a leader, and sometimes a little too short.
        let election = options.election.end.as_micros() as Time;
        let rotation = random.percent(25).then(|| random.within(election / 2..election * 2));
        Plan {
            nodes,
            configuration,
            options,
            on_disk: random.below(ON_DISK_ONE_IN) == 0,
            clients: random.within(2..7),
            faults_until: random.within(300..1500) * MS + rotation.unwrap_or(0) * 8,
            rotation,
            faults: random.within(faults),
            link_faults: link_faults(random),
            commit: random.pick(&[(20, 60), (100, 1000), (500, 8000)]).range(),
            pause: *random.pick(&[500, 3000, 20_000]),
            inputs_max: *random.pick(&[2, 8, 64, 1024]),
            changes_members: random.percent(40),
            identities: None,
            revisions: None,
        }
    }
}

fn options(random: &mut Random) -> Options {
    let ms = Duration::from_millis;
    let (from, to, resend) = *random.pick(&[(40, 80, 8), (60, 120, 10), (150, 300, 50), (300, 600, 50)]);
    let window = *random.pick(&[1, 2, 4, 32]);
    Options {
        election: ms(from)..ms(to),
        resend: ms(resend),
        window,
        pipeline: *random.pick(&[1, 1, 2, 4]),
        horizon: window * *random.pick(&[1, 2, 2]),
        batch_max: *random.pick(&[1, 3, 256]),
        bytes_max: *random.pick(&[1, 300, 1 << 20]),
        window_bytes_max: *random.pick(&[1, 1000, 16 << 20]),
        requests_max: *random.pick(&[1, 4, 4096, 4096]),
        fetch_max: *random.pick(&[1, 3, 256]),
        pre_vote: random.percent(85),
        snapshot_every: *random.pick(&[0, 1, 2, 4, 8, 32, 32]),
        tail: *random.pick(&[0, 2, 16, 1024]),
        tail_bytes: *random.pick(&[200, 64 << 20]),
        kept_bytes: *random.pick(&[200, 512 << 20]),
        patience: *random.pick(&[1, 5, 40]),
        source_patience: *random.pick(&[1, 4, 20]),
    }
}

fn link_faults(random: &mut Random) -> LinkFaults {
    let delay = random.pick(&[(20, 80), (100, 500), (200, 4000), (1000, 15_000)]).range();
    let chance = |random: &mut Random| *random.pick(&[0, 0, 1, 5, 15]);
    LinkFaults {
        delay,
        late: *random.pick(&[0, 1, 5]),
        lost: chance(random),
        repeated: chance(random),
        altered: *random.pick(&[0, 0, 1, 3]),
        ordered: random.percent(40),
    }
}

trait AsRange {
    fn range(&self) -> Range<Time>;
}

impl AsRange for (Time, Time) {
    fn range(&self) -> Range<Time> {
        self.0..self.1
    }
}
