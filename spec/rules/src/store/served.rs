//! `recovery-keeps-served`: a recovery keeps the writes that the surviving node has served, even if
//! it has not saved their decisions yet. Runs on real replicas of the store.
//!
//! Node 0 misses writes, has a vote overruled, and catches up from the log or from a snapshot. In
//! each state, a cluster is recovered from its disk, once after a kill and once after a clean stop.
//! Each write has its own key, which must keep its value and its revisions. Only a kill may lose a
//! write, and only if the node has learned a decision without voting for it since its second-last
//! tick.
//!
//! The scope also rules out needless saves: a tick or a stop saves nothing unless the node has
//! learned a decision without voting for it.

use super::lost_majority::{CLOCK, replica};
use crate::scopes::cluster::{self, InputOf};
use crate::scopes::coarse::{self, Coarse};
use crate::scopes::identity::Findings;
use crate::scopes::space::salted;
use crate::scopes::standalone::{Method, StandaloneScope};
use SurvivorStep::{Compact, Elect, Restart, Tick, Write};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Act, Message, Request};
use paxos_consensus::replica::unsaved::UnsavedDecisions;
use paxos_consensus::replica::{State, Timer};
use paxos_consensus::trace::Input;
use paxos_store::{Call, Caller, KeyRange, Mvcc, Record, RevisionBumpOptions};
use stateright::actor::{Actor, Out};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

const KEEPS_SERVED: &str = "recovery-keeps-served";
const ONLY_VOTED: &str = "sometimes a served write is stored only as a vote";
const ONLY_LEARNED: &str = "sometimes only the last save of a clean stop keeps a served write";
const OVERRULED: &str = "sometimes a served write has overruled a stored vote";
const BY_SNAPSHOT: &str = "sometimes the survivor catches up by a snapshot";

pub(super) const SCOPE: StandaloneScope = StandaloneScope {
    name: "survivor-has-served",
    description: "A recovery keeps the values and revisions that the survivor has served, also if it has not voted for them.",
    bounds: "3 replicas, a scripted beginning, then 2 writes, 1 catch-up, 1 snapshot or restart and 2 ticks, in coarse steps",
    method: Method::CoarseSteps,
    default: true,
    property: KEEPS_SERVED,
    explore: || {
        // Node 1 leads, and has overruled a vote of node 0.
        let mut script = vec![Elect("012"), Write("012"), Write("102"), Write("0"), Restart];
        script.extend([Elect("12"), Elect("12")]);
        let moves = vec![
            (2, vec![Write("12"), Write("10")]),
            (1, vec![Tick("10")]),
            (1, vec![Compact("1"), Restart]),
            (2, vec![Tick("0")]),
        ];
        coarse::explore::<SurvivorWorld>(script, moves, vec![0], &[ONLY_VOTED, ONLY_LEARNED, OVERRULED, BY_SNAPSHOT])
    },
};

/// A coarse step. The first node of the group gets the input, and only the nodes of the group reach
/// each other.
#[derive(Clone, Debug)]
enum SurvivorStep {
    Elect(&'static str),
    Write(&'static str),
    Tick(&'static str),
    Compact(&'static str),
    Restart,
}

impl fmt::Display for SurvivorStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, group) = match self {
            Elect(group) => ("an election timeout", group),
            Write(group) => ("a write", group),
            Tick(group) => ("a resend tick", group),
            Compact(group) => ("a snapshot", group),
            Restart => return write!(f, "node 0 is killed, and starts again"),
        };
        write!(f, "{what} at node {}, while nodes {group} reach each other", &group[..1])
    }
}

#[derive(Clone, Debug, Hash)]
struct StoreNode {
    state: State<Mvcc>,
    stored: Arc<Durable<Mvcc>>,
    unsaved: UnsavedDecisions,
}

impl StoreNode {
    fn start(node: usize, stored: Arc<Durable<Mvcc>>) -> StoreNode {
        let state = replica(3).on_start(node.into(), &Some(stored.clone()), &mut Out::new());
        StoreNode { state, stored, unsaved: UnsavedDecisions::default() }
    }

    fn served(&self) -> Vec<Record> {
        self.state.executor.machine.records(&KeyRange::all()).collect()
    }
}

#[derive(Clone, Debug, Hash)]
struct SurvivorWorld {
    nodes: Vec<StoreNode>,
    writes: u64,
    /// Ghost state: what node 0 served at each of its last two ticks, the earlier one first.
    at_ticks: [Vec<Record>; 2],
    /// Ghost state: whether node 0 has fetched a decision from a peer since it last saved.
    has_fetched: bool,
}

impl SurvivorWorld {
    fn exchange(&mut self, group: &str, input: InputOf<Mvcc>, measured: RuntimeMeasurements, found: &mut Findings) {
        let group = Vec::from_iter(group.bytes().map(|digit| usize::from(digit - b'0')));
        cluster::exchange(group[0], input, |network, at, input| {
            let Some(node) = self.nodes.get_mut(at).filter(|_| group.contains(&at)) else { return };
            let mut replica = replica(3);
            let is_tick = input == Input::Timeout(Timer::Resend);
            let saves_decisions = is_tick && node.unsaved.must_save_on_tick(&node.stored, &node.state.durable);
            replica.set_measurements(RuntimeMeasurements { saves_decisions, ..measured });
            let is_part = matches!(input, Input::Deliver { msg: Message::Part { .. }, .. });
            let is_fetched = is_part || matches!(input, Input::Deliver { msg: Message::Decided { .. }, .. });
            let reaches = |peer: stateright::actor::Id| group.contains(&peer.into());
            let mut stepped = cluster::step_among(&replica, at.into(), &reaches, Cow::Borrowed(&node.state), input);
            network.send(at, &mut stepped, |message| message);
            if at == 0 {
                let has_saved = stepped.saved.is_some();
                found.seen.extend(is_part.then_some(BY_SNAPSHOT));
                found.require(KEEPS_SERVED, !(is_tick && has_saved) || self.has_fetched, || {
                    "a tick of node 0 saves, although its stored votes imply all that it has applied".into()
                });
                self.has_fetched |= is_fetched && stepped.state.durable.decided > node.state.durable.decided;
                self.has_fetched &= !has_saved;
                if is_tick {
                    self.at_ticks = [std::mem::take(&mut self.at_ticks[1]), node.served()];
                }
            }
            node.stored = stepped.saved.unwrap_or_else(|| node.stored.clone());
            node.state = stepped.state.into_owned();
        });
    }

    /// Describes the first record of `served` that would differ after a recovery from the disk of
    /// node 0, or in a backup of that disk.
    fn lost(&self, served: &[Record]) -> Option<String> {
        let stored = &self.nodes[0].stored;
        let recovered = Mvcc::recover(&replica(3), 0, stored.clone(), 1, &[], RevisionBumpOptions::default(), CLOCK);
        [("a recovery", Arc::new(recovered)), ("a backup of its disk", stored.clone())].into_iter().find_map(
            |(what, disk)| {
                let store = replica(0).state_with_votes_applied(0.into(), disk).machine;
                let record = served.iter().find(|record| store.get(&record.key) != **record)?;
                Some(format!("node 0 has served {record:?}, and {what} has {:?}", store.get(&record.key)))
            },
        )
    }
}

impl Coarse for SurvivorWorld {
    type HostConfig = ();
    type Action = SurvivorStep;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        vec![KEEPS_SERVED]
    }

    fn new(_: &[()]) -> SurvivorWorld {
        let initial_member = |node| {
            StoreNode::start(node, Durable::of_initial_member_at(7 << node << 40, paxos_store::NEWEST_LEVEL).into())
        };
        SurvivorWorld {
            nodes: (0..3).map(initial_member).collect(),
            writes: 0,
            at_ticks: Default::default(),
            has_fetched: false,
        }
    }

    fn apply(&mut self, step: &SurvivorStep) -> Findings {
        let mut found = Findings::default();
        let mut measured = RuntimeMeasurements::default();
        let (group, input) = match *step {
            Elect(group) => (group, Input::Timeout(Timer::Election)),
            Tick(group) => (group, Input::Timeout(Timer::Resend)),
            Compact(group) => {
                measured.takes_snapshot = true;
                measured.tail = Some(0);
                (group, Input::Timeout(Timer::Resend))
            }
            Write(group) => {
                self.writes += 1;
                let put = paxos_store::Write {
                    key: self.writes.to_string().as_str().into(),
                    value: "v".into(),
                    ..Default::default()
                };
                let act = Act::Apply(Call::new(Caller::Anonymous, paxos_store::Request::Write(put)).into());
                let msg = Message::Request {
                    number: self.writes,
                    timeout_ms: 1,
                    request: Request::Write { session: None, act },
                };
                (group, Input::Deliver { src: 9.into(), msg })
            }
            Restart => {
                self.nodes[0] = StoreNode::start(0, self.nodes[0].stored.clone());
                self.at_ticks[1] = self.at_ticks[0].clone();
                self.has_fetched = false;
                return found;
            }
        };
        self.exchange(group, input, measured, &mut found);
        found
    }

    fn check_recovery(&self, _: &[usize]) -> Findings {
        let mut found = Findings::default();
        let served = self.nodes[0].served();
        let StoreNode { state, stored, .. } = &self.nodes[0];
        let lost = self.lost(if self.has_fetched { &self.at_ticks[0] } else { &served });
        found.require(KEEPS_SERVED, lost.is_none(), || format!("{}, after a kill", lost.unwrap_or_default()));

        let mut stopped = self.clone();
        if let Some(timer) = stopped.nodes[0].unsaved.timer_before_stop(stored, &state.durable, false) {
            found.require(KEEPS_SERVED, self.has_fetched, || "a stop saves what the stored votes imply".into());
            stopped.exchange("0", Input::Timeout(timer), RuntimeMeasurements::default(), &mut found);
            found.seen.extend(self.lost(&served).map(|_| ONLY_LEARNED));
        }
        let lost = stopped.lost(&served);
        found.require(KEEPS_SERVED, lost.is_none(), || format!("{}, after a clean stop", lost.unwrap_or_default()));
        let mut unsaved = self.nodes[0].unsaved;
        let timer = unsaved.timer_before_stop(stored, &state.durable, true);
        found.require(KEEPS_SERVED, timer.is_none(), || "a node with a full disk saves at its stop".into());

        let slot = stored.decided;
        if slot < state.durable.decided
            && let Some(voted) = stored.log.get(&slot)
        {
            found.seen.insert(if state.durable.log.get(&slot) == Some(voted) { ONLY_VOTED } else { OVERRULED });
        }
        found
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, self)
    }

    fn show(&self) -> String {
        format!("{self:#?}")
    }
}
