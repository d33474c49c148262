//! The scopes of whole nodes. Each exhaustive one is a setup, a script, and the steps that may
//! follow in every order.

use super::cluster::{Cluster, Detail, Setup};
use super::disk::{AMPLE_CREDIT, SMALL_CREDIT};
use super::goals::{Goal, KEYS};
use super::random;
use super::step::Step::{Among, Elect, Fill, Fire, Probe, Restart, Run, Serve, Snapshot, ThreePuts};
use super::step::{Ask, Group, Step, members};
use super::witness::{
    BY_SNAPSHOT, HELD_SPACE_USED, IN_MEMORY, LEAN, ONLY_LEARNED, ONLY_VOTED, OVERRULED, RETAINED_READ, VALUE_DROPPED,
    VALUE_REFUSED,
};
use crate::scopes::coarse::CoarseScope;
use crate::scopes::combinations::check_runs;
use crate::scopes::standalone::{Method, StandaloneScope};
use paxos_consensus::replica::{Options, Timer};

/// A scope of whole nodes.
pub type NodesScope = CoarseScope<Cluster>;

/// Sets of steps, each with the number of steps that a run may take from it.
type Moves = Vec<(u8, Vec<Step>)>;

pub const SCOPES: [StandaloneScope; 7] = [
    StandaloneScope {
        name: "random-nodes",
        description: "Whole nodes with slow and full disks serve several leases, users and readers, under any mix of faults.",
        bounds: "up to 5 nodes; at least 1000 seeded runs, each with its own features, limits and faults",
        method: Method::Seeded,
        default: true,
        property: Goal::Nothing.property(),
        explore: || check_runs(1000, random::WITNESSES.to_vec(), |number| random::walk(0, number)),
    },
    DISKS_FILL,
    StandaloneScope {
        name: "disks-fill-amid-faults",
        description: "The disks of two nodes are full while one is cut off or restarts, or the leader changes.",
        bounds: "3 nodes, a scripted beginning, then 2 bursts of 3 values and 3 coarse steps with faults",
        explore: || amid_faults().model().found(),
        ..DISKS_FILL
    },
    StandaloneScope {
        name: "disks-fill-amid-snapshots",
        description: "Two full followers replace their logs by snapshots, while the leader has their old credit.",
        bounds: "3 nodes, a scripted beginning, then 2 snapshots, 2 bursts of 3 values and 2 coarse steps",
        explore: || amid_snapshots().model().found(),
        ..DISKS_FILL
    },
    StandaloneScope {
        name: "disks-fill-longer",
        description: "As disks-fill-amid-faults, where any disk fills at any time.",
        bounds: "3 nodes, a scripted beginning, then 3 disks that fill, 2 bursts of 3 values and 3 coarse steps",
        default: false,
        explore: || longer().model().found(),
        ..DISKS_FILL
    },
    StandaloneScope {
        name: "full-node-behind",
        description: "A small disk misses values, and needs entries or a snapshot for which it has no space.",
        bounds: "3 nodes, a scripted beginning, then 3 writes, 1 restart and 2 coarse steps",
        explore: || full_node_behind().model().found(),
        ..DISKS_FILL
    },
    StandaloneScope {
        name: "survivor-has-served",
        description: "A recovery keeps the values and revisions that the survivor has served, also if it has not voted for them.",
        bounds: "3 nodes, a scripted beginning, then 2 writes, 1 catch-up, 1 snapshot or restart and 2 ticks, in coarse steps",
        property: Goal::RecoveryKeepsServed.property(),
        explore: || survivor_has_served().model().found(),
        ..DISKS_FILL
    },
];

const DISKS_FILL: StandaloneScope = StandaloneScope {
    name: "disks-fill",
    description: "Another program fills any disks while more values wait than a reserve holds.",
    bounds: "3 nodes, a scripted beginning, then 3 disks that fill, 2 bursts of 3 values and 2 coarse steps",
    method: Method::CoarseSteps,
    default: true,
    property: Goal::DeleteIsAnswered.property(),
    explore: || any_disks().model().found(),
};

/// Returns the exhaustive scope called `name`, for the Explorer.
pub fn find(name: &str) -> Option<NodesScope> {
    let scopes: [fn() -> NodesScope; 6] =
        [any_disks, amid_faults, amid_snapshots, longer, full_node_behind, survivor_has_served];
    let (listed, scope) = SCOPES[1..].iter().zip(scopes).find(|(listed, _)| listed.name == name)?;
    let mut scope = NodesScope { name: listed.name, description: listed.description, ..scope() };
    scope.host_configs.iter_mut().for_each(|setup| setup.detail = Detail::Events);
    Some(scope)
}

/// A scope for the Explorer alone. It has too many states for a search.
pub fn of_single_steps() -> NodesScope {
    let options = Options::default();
    let setup =
        Setup { credit_bytes: AMPLE_CREDIT, detail: Detail::SingleSteps, ..three_nodes(options, Goal::Nothing) };
    let at_each = |step: fn(usize) -> Step| (0..3).map(step);
    let requests = at_each(|at| Step::Ask(at, Ask::PutNewKey)).chain(at_each(|at| Step::Ask(at, Ask::Read("k0"))));
    let timers = at_each(|at| Fire(at, Timer::Election)).chain(at_each(|at| Fire(at, Timer::Resend)));
    let faults = at_each(Restart).chain(at_each(|at| Step::FailWrites(at, true)));
    let moves = vec![(4, requests.collect()), (6, timers.collect()), (2, faults.collect())];
    NodesScope {
        name: "whole-nodes",
        description: "Three whole nodes, in which each message and each stage of a commit is a step.",
        recovering: Vec::new(),
        ..scope(setup, vec![Elect("012")], moves, &[])
    }
}

fn amid_faults() -> NodesScope {
    fill_disks(&[Fill(1), Fill(2)], vec![(2, vec![ThreePuts(0)]), (3, faults())], &[])
}

fn amid_snapshots() -> NodesScope {
    let moves = vec![(2, vec![Snapshot(1), Snapshot(2)]), (2, vec![ThreePuts(0)]), (2, vec![Run("01"), Run("012")])];
    fill_disks(&[Fill(1), Fill(2)], moves, &[])
}

fn longer() -> NodesScope {
    let moves = vec![(3, vec![Fill(0), Fill(1), Fill(2)]), (2, vec![ThreePuts(0), ThreePuts(1)]), (3, faults())];
    fill_disks(&[], moves, &[])
}

fn full_node_behind() -> NodesScope {
    let options = Options { snapshot_every: 4, tail: 0, bytes_max: 1, ..Options::default() };
    let setup = Setup { small_disk: Some(2), ..three_nodes(options, Goal::SmallDiskVotes) };
    let [a, b, c] = KEYS.map(|key| Ask::Put(key, 0));
    let script = vec![Elect("012"), Serve("012", a), Serve("012", b)];
    let writes = vec![Serve("01", c.clone()), Serve("012", c), Serve("01", Ask::Delete(KEYS[0]))];
    let moves = vec![(3, writes), (1, vec![Restart(2)]), (2, vec![Run("012"), Among("2", Probe(2).into())])];
    scope(setup, script, moves, &[IN_MEMORY, LEAN])
}

fn survivor_has_served() -> NodesScope {
    let write = |group| at_first(group, |node| Step::Ask(node, Ask::PutNewKey));
    let elect = |group| at_first(group, |node| Fire(node, Timer::Election));
    let tick = |group| at_first(group, |node| Fire(node, Timer::Resend));
    // Node 1 leads, and has overruled a vote of node 0.
    let script = vec![elect("012"), write("012"), write("102"), write("0"), Restart(0), elect("12"), elect("12")];
    let moves = vec![
        (2, vec![write("12"), write("10")]),
        (1, vec![tick("10")]),
        (1, vec![at_first("1", Snapshot), Restart(0)]),
        (2, vec![tick("0")]),
    ];
    let setup = Setup { credit_bytes: AMPLE_CREDIT, ..three_nodes(Options::default(), Goal::RecoveryKeepsServed) };
    scope(setup, script, moves, &[ONLY_VOTED, ONLY_LEARNED, OVERRULED, BY_SNAPSHOT])
}

fn any_disks() -> NodesScope {
    let moves =
        vec![(3, vec![Fill(0), Fill(1), Fill(2)]), (2, vec![ThreePuts(0), ThreePuts(1)]), (2, vec![Run("012")])];
    fill_disks(&[], moves, &[VALUE_REFUSED, RETAINED_READ])
}

fn three_nodes(options: Options, goal: Goal) -> Setup {
    Setup {
        nodes: 3,
        options: Options { pre_vote: false, ..options },
        overlaps: false,
        credit_bytes: SMALL_CREDIT,
        small_disk: None,
        goal,
        detail: Detail::Nothing,
    }
}

/// The first node of `group` takes `step`, and the group exchanges messages.
fn at_first(group: Group, step: impl Fn(usize) -> Step) -> Step {
    Among(group, step(members(group).next().expect("a group has a node")).into())
}

fn faults() -> Vec<Step> {
    vec![Run("0"), Run("01"), Run("012"), Elect("12"), Restart(1)]
}

/// Each node has served a delete and a local read before `script`.
fn fill_disks(script: &[Step], moves: Moves, witnesses: &[&'static str]) -> NodesScope {
    let options = Options { window: 4, pipeline: 4, batch_max: 1, snapshot_every: 0, ..Options::default() };
    let served = ["012", "102", "201"].map(|group| [Serve(group, Ask::Delete("k")), Serve(group, Ask::LocalRead("k"))]);
    let script = [&[Elect("012")], served.as_flattened(), script].concat();
    scope(
        three_nodes(options, Goal::DeleteIsAnswered),
        script,
        moves,
        &[&[HELD_SPACE_USED, VALUE_DROPPED], witnesses].concat(),
    )
}

fn scope(setup: Setup, script: Vec<Step>, moves: Moves, witnesses: &[&'static str]) -> NodesScope {
    let recovering = (0..setup.nodes).collect();
    let host_configs = vec![setup.clone(); setup.nodes];
    let witnesses = witnesses.to_vec();
    NodesScope { name: "", description: "", default: true, host_configs, script, moves, recovering, witnesses }
}
