//! The features of a random run, which are chosen before it begins.

use super::Draw;
use super::workload::Workload;
use crate::engine::Random;
use crate::scopes::ScopeOf;
use crate::scopes::blocks::base;
use crate::scopes::prefix::SetupStep;
use paxos_consensus::replica::Options;
use paxos_store::NEWEST_LEVEL;
use std::fmt;

/// The number of nodes, including non-members. This is the most that `progress` supports.
pub(super) const NODES: usize = 8;
/// A fault is drawn as a number below this one. Frequent kinds have several numbers.
pub(super) const FAULT_DRAWS: usize = 20;

/// The features of one run. Each feature is left out of some runs, so that those runs can explore
/// the others more deeply.
pub(super) struct Features<M: Workload> {
    /// The nodes and their options. Its bounds are not used.
    pub(super) scope: ScopeOf<M>,
    pub(super) raises_level: bool,
    pub(super) changes_members: bool,
    pub(super) changes_settings: bool,
    pub(super) restarts: bool,
    pub(super) wipes: bool,
    /// Whether the measurements change from step to step, as long as there are faults.
    pub(super) varies: bool,
    /// The share of messages that are lost or late, in percent.
    pub(super) loss: usize,
    /// A fault begins or ends in one of this many rounds.
    pub(super) fault_every: usize,
    /// `None` in a long run.
    pub(super) short: Option<ShortRun>,
}

/// The features that only short runs have. Such a run makes up for its length with busier clients,
/// and with fewer kinds of faults, which then meet each other more often.
#[derive(Clone, Copy)]
pub(super) struct ShortRun {
    pub(super) clients: usize,
    /// How many times in each round some client may act.
    pub(super) client_turns: usize,
    /// The numbers of message hops from which each round draws its own.
    pub(super) hops: &'static [usize],
    /// A bit for each of the [`FAULT_DRAWS`] that has no effect in this run.
    pub(super) faults_left_out: usize,
    /// How many steps deep the run searches from one of its states.
    pub(super) search_depth: usize,
}

impl<M: Workload> Features<M> {
    pub(super) fn draw(random: &mut Random) -> Self {
        let voters = random.pick(&[1, 2, 3, 3, 3, 3, 4, 5]);
        let members = voters + random.pick(&[0, 0, 1, 2]);
        let is_shipped = random.one_in(12);
        // An initial member always uses the default horizon, whatever its options say.
        let initial_members = if is_shipped { random.pick(&[0, voters - 1, voters, voters]) } else { 0 };
        let scope = ScopeOf {
            replicas: NODES,
            learners: (voters..members).collect(),
            joining: (members..NODES).collect(),
            options: options(random, is_shipped),
            // With fewer sessions than nodes, the sessions of the nodes would evict each other.
            sessions: (random.pick(&[NODES + 1, 4096]), random.pick(&[1, 3, 1024])),
            prefix: (0..initial_members).map(SetupStep::found).collect(),
            ..base(super::COMBINATIONS, "")
        };
        let mut scope = ScopeOf { level: if random.one_in(4) { 1 } else { NEWEST_LEVEL }, ..scope };
        // A node whose transport measures no links runs plain Paxos.
        if random.one_in(6) {
            let plain = (0..NODES).filter(|_| random.pick(&[true, true, false]));
            scope.differing = plain.map(|node| (node, scope.options.clone().plain())).collect();
        }
        Features {
            varies: !random.one_in(4),
            scope,
            raises_level: !random.one_in(12),
            changes_members: !random.one_in(8),
            changes_settings: random.one_in(2),
            restarts: !random.one_in(4),
            wipes: random.one_in(2),
            loss: random.pick(&[0, 0, 3, 15]),
            fault_every: random.pick(&[3, 6, 12]),
            short: None,
        }
    }

    /// Draws features whose horizon is short, so that changes of members complete soon.
    fn draw_with_short_horizon(random: &mut Random) -> Self {
        loop {
            let drawn = Features::draw(random);
            if drawn.scope.options.horizon != Options::default().horizon {
                return drawn;
            }
        }
    }

    pub(super) fn of_short_run(random: &mut Random) -> Self {
        let drawn = Features::draw_with_short_horizon(random);
        let hops: [&[usize]; 3] = [&[1], &[1, 1, 2, 3], &[1, 2, 3, 6, 12]];
        let short = ShortRun {
            clients: random.pick(&[2, 3, 4]),
            client_turns: random.pick(&[1, 2, 4]),
            hops: random.pick(&hops),
            faults_left_out: random.next_below(1 << FAULT_DRAWS),
            search_depth: if random.one_in(4) { 3 } else { 2 },
        };
        Features { short: Some(short), fault_every: random.pick(&[1, 2, 4, 12]), ..drawn }
    }

    /// A run with every feature at once. Its horizon is short, so that it soon exercises them all.
    pub(super) fn all(random: &mut Random) -> Self {
        let mut drawn = Features::draw_with_short_horizon(random);
        while drawn.scope.joining.len() > NODES - 3 {
            drawn = Features::draw_with_short_horizon(random);
        }
        let scope = ScopeOf { level: NEWEST_LEVEL, differing: Vec::new(), ..drawn.scope };
        Features {
            scope,
            raises_level: true,
            changes_members: true,
            changes_settings: true,
            restarts: true,
            wipes: true,
            varies: true,
            ..drawn
        }
    }
}

fn options(random: &mut Random, is_shipped: bool) -> Options {
    let shipped = Options::default();
    if is_shipped {
        let snapshot_every = random.pick(&[16, 50, shipped.snapshot_every]);
        let tail = random.pick(&[4, shipped.tail]);
        return Options { snapshot_every, tail, ..shipped };
    }
    let horizon = random.pick(&[1, 2, 2, 3, 4, 6]);
    let window = 1 + random.next_below(horizon as usize) as u64;
    Options {
        horizon,
        window,
        pipeline: random.pick(&[1, window]),
        batch_max: random.pick(&[1, 2, shipped.batch_max]),
        bytes_max: random.pick(&[200, shipped.bytes_max]),
        window_bytes_max: random.pick(&[100, shipped.window_bytes_max, shipped.window_bytes_max]),
        requests_max: random.pick(&[2, 4, shipped.requests_max]),
        fetch_max: random.pick(&[1, 3, shipped.fetch_max]),
        pre_vote: !random.one_in(4),
        snapshot_every: random.pick(&[0, 0, 1, 2, 3, 5, 8]),
        tail: random.pick(&[0, 1, 4]),
        kept_bytes: random.pick(&[200, shipped.kept_bytes]),
        patience: random.pick(&[2, 4]),
        source_patience: random.pick(&[1, 3]),
        ..shipped
    }
}

impl<M: Workload> fmt::Display for Features<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ScopeOf { learners, joining, options, sessions, prefix, .. } = &self.scope;
        let learners = learners.len();
        let initial_members = prefix.len();
        let voters = NODES - joining.len() - learners;
        let plain = Vec::from_iter(self.scope.differing.iter().map(|(node, _)| node));
        if !plain.is_empty() {
            write!(f, "plain Paxos at nodes {plain:?}, ")?;
        }
        write!(
            f,
            "{voters} voters, {learners} learners, {initial_members} initial members, sessions {sessions:?}, \
             {options:?}"
        )
    }
}
