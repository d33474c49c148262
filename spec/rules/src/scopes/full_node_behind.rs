//! Checks that a node with a full disk votes again once clients have deleted all keys. Runs the
//! rules of [`paxos_consensus::replica::catching_up`] on real replicas.
//!
//! Only the last node's disk is limited. Its usage is the number of values in the log, in the
//! snapshot and in an incoming snapshot. As in `paxos_storage`, a save that does not fit is
//! stored without its decided entries.

use super::cluster::{self, InputOf, Network};
use super::coarse::{self, Coarse};
use super::full_disks::{DELETE_IS_ANSWERED, client_request, is_value, members, write};
use super::identity::Findings;
use super::standalone::{Method, StandaloneScope};
use crate::scopes::space::salted;
use SmallDiskStep::{Probe, Restart, Run, Write};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::catching_up::has_unstored_snapshot_data;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Message, MessageOf, Outcome};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::{Actor, Out};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

const IN_MEMORY: &str = "sometimes a full node installs a snapshot without saving it";
const LEAN: &str = "sometimes a save fits only without its decided entries";

const KEYS: [&str; 3] = ["a", "b", "c"];
const SMALL: usize = 2;
/// The number of values that fit on the small node's disk, counting its keys and its votes.
const VALUES_MAX: usize = 2;

pub const SCOPES: [StandaloneScope; 1] = [StandaloneScope {
    name: "full-node-behind",
    description: "A small disk misses values, and needs entries or a snapshot for which it has no space.",
    bounds: "3 replicas, a scripted beginning, then 3 writes, 1 restart and 2 coarse steps",
    method: Method::CoarseSteps,
    default: true,
    property: DELETE_IS_ANSWERED,
    explore: || {
        let script = vec![Write(0, "v", "012"), Write(1, "v", "012")];
        let writes = vec![Write(2, "v", "01"), Write(2, "v", "012"), Write(0, "", "01")];
        let moves = vec![(3, writes), (1, vec![Restart]), (2, vec![Run, Probe])];
        coarse::explore::<SmallDiskWorld>(script, moves, vec![SMALL], &[IN_MEMORY, LEAN])
    },
}];

#[derive(Clone, Debug)]
enum SmallDiskStep {
    Write(usize, &'static str, &'static str),
    Run,
    Probe,
    Restart,
}

impl fmt::Display for SmallDiskStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Write(key, val, group) => write!(f, "nodes {group} run, and a client sets {} to {val:?}", KEYS[*key]),
            Run => write!(f, "all nodes exchange messages"),
            Probe => write!(f, "node {SMALL} looks for space"),
            Restart => write!(f, "node {SMALL} restarts"),
        }
    }
}

#[derive(Clone, Debug)]
struct SmallDiskWorld {
    replica: Replica<Kv>,
    /// The state of each node, and what it has stored.
    nodes: Vec<(State<Kv>, Arc<Durable<Kv>>)>,
    /// Whether a commit of the small node has found no space.
    is_full: bool,
    found: Findings,
}

fn fits(value: &Durable<Kv>) -> bool {
    let keys =
        |state: &Executor<Kv>| KEYS.iter().filter(|key| !state.machine.get(&(**key).into()).val.is_empty()).count();
    let in_log =
        value.log.values().flat_map(|entry| entry.operations()).filter(|operation| is_value(operation)).count();
    keys(&value.snapshot) + value.arriving.as_ref().map_or(0, |arriving| keys(&arriving.executor)) + in_log
        <= VALUES_MAX
}

fn without_decided_entries(state: &State<Kv>) -> Durable<Kv> {
    let log = state.durable.log.range(state.durable.decided..).map(|(slot, entry)| (*slot, entry.clone())).collect();
    Durable { snapshot: state.executor.clone(), log, ..Durable::clone(&state.durable) }
}

impl SmallDiskWorld {
    fn restart(&mut self) {
        let (state, stored) = &mut self.nodes[SMALL];
        *state = self.replica.on_start(SMALL.into(), &Some(stored.clone()), &mut Out::new());
    }

    /// Runs one step, and drops it if its save does not fit. Returns whether a write completed.
    fn step(&mut self, network: &mut Network<MessageOf<Kv>>, at: usize, input: InputOf<Kv>) -> bool {
        let is_full = at == SMALL && self.is_full;
        self.replica.set_measurements(RuntimeMeasurements { is_full, ..RuntimeMeasurements::default() });
        let (before, stored) = &mut self.nodes[at];
        let is_last_part = matches!(input, Input::Deliver { msg: Message::Part { last: true, .. }, .. });
        let mut stepped = cluster::step(&self.replica, at.into(), Cow::Borrowed(before), input);
        let state = &*stepped.state;
        if stepped.saved.is_none() {
            let has_installed = is_last_part && state.durable.decided > before.durable.decided;
            self.found.seen.extend(has_installed.then_some(IN_MEMORY));
        } else if is_full {
            return false;
        } else if at != SMALL || fits(&state.durable) {
            *stored = state.durable.clone();
        } else if fits(&without_decided_entries(state)) {
            self.found.seen.insert(LEAN);
            *stored = without_decided_entries(state).into();
        } else {
            self.is_full = true;
            self.restart();
            return false;
        }
        let answers = network.send(at, &mut stepped, |message| message);
        *before = stepped.state.into_owned();
        answers.iter().any(|(_, outcome)| matches!(outcome, Outcome::Done(_)))
    }

    /// Gives `input` to node `first`, and lets `group` exchange messages. Returns whether a write
    /// completed.
    fn run(&mut self, group: &str, first: usize, input: InputOf<Kv>) -> bool {
        let mut is_done = false;
        cluster::exchange(first, input, |network, at, input| {
            is_done |= group.contains(&at.to_string()) && self.step(network, at, input);
        });
        is_done
    }

    fn ticks(&mut self, group: &str) -> bool {
        let nodes = members(group).repeat(3).into_iter();
        nodes.fold(false, |is_done, at| self.run(group, at, Input::Timeout(Timer::Resend)) | is_done)
    }

    /// Writes at node 0, which leads. Returns whether the write is done.
    fn write(&mut self, key: usize, val: &str, group: &str) -> bool {
        self.run(group, 0, client_request(write(KEYS[key], val))) || self.ticks(group)
    }

    /// Lets the small node test whether it has space again. If its memory is ahead of its storage,
    /// it tests whether its applied state fits. Otherwise it just tries its next save.
    fn probe(&mut self) {
        let (state, stored) = &self.nodes[SMALL];
        self.is_full &= (has_unstored_snapshot_data(stored, &state.durable) || !fits(&state.durable))
            && !fits(&without_decided_entries(state));
    }
}

impl Coarse for SmallDiskWorld {
    type HostConfig = ();
    type Action = SmallDiskStep;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        vec![DELETE_IS_ANSWERED]
    }

    fn new(_: &[()]) -> SmallDiskWorld {
        let options = Options { pre_vote: false, snapshot_every: 4, tail: 0, bytes_max: 1, ..Options::default() };
        let replica = Replica::<Kv>::new(Configuration::of_voters(3), options);
        let nodes = (0..3).map(|at| (replica.on_start(at.into(), &None, &mut Out::new()), Arc::default())).collect();
        let mut world = SmallDiskWorld { replica, nodes, is_full: false, found: Findings::default() };
        world.run("012", 0, Input::Timeout(Timer::Election));
        assert!(matches!(world.nodes[0].0.role, Role::Leading(_)), "nobody competes");
        world
    }

    fn apply(&mut self, step: &SmallDiskStep) -> Findings {
        match *step {
            Write(key, val, group) => _ = self.write(key, val, group),
            Run => _ = self.ticks("012"),
            Probe => self.probe(),
            Restart => {
                self.is_full = false;
                self.restart();
            }
        }
        std::mem::take(&mut self.found)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &(&self.nodes, self.is_full))
    }

    fn show(&self) -> String {
        format!("{:#?}", self.nodes)
    }

    /// Clients delete all keys. Then node 1 fails, so that the next delete needs the small node.
    fn check_recovery(&self, _: &[usize]) -> Findings {
        let mut world = self.clone();
        (0..KEYS.len()).for_each(|key| _ = world.write(key, "", "01"));
        for _ in 0..3 {
            world.ticks("012");
            world.probe();
        }
        let is_done = world.write(0, "", "02");
        world.found.require(DELETE_IS_ANSWERED, is_done, || {
            format!("clients have emptied the cluster, and node {SMALL} does not vote for a delete")
        });
        world.found
    }
}
