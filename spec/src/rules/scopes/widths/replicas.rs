//! Runs three voters and a learner on seeded random inputs, with every kind of request and message.

use super::{InputGenerator, WIDE, compare};
use crate::rules::properties::audit::{Audit, Tagged};
use crate::rules::properties::participants::{Msg, Stored};
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::probe::{Broken, Tally, change_members, configuration, describe};
use crate::rules::scopes::{cluster, fields};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::client_requests::NodeSession;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Message, OperationId, Request};
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::{Input, step};
use stateright::actor::Id;
use std::collections::BTreeSet;

const RUNS: u64 = 24;
const STEPS: usize = 1000;
const NODES: usize = 4;
const CLIENT: usize = 9;

pub(super) fn runs(tally: &Tally) -> Result<(), Broken> {
    for run in 0..RUNS {
        tally.situation();
        let mut sides = InputGenerator::both(run).map(Cluster::new);
        let mut path = Vec::new();
        while path.len() < STEPS {
            let [narrow, wide] = &mut sides;
            let inputs = [narrow.next_input(), wide.next_input()];
            path.push(inputs[1].clone());
            tally.step(path.len());
            let [(narrow_node, narrow_input), (wide_node, wide_input)] = inputs;
            compare(&[narrow.take(narrow_node, narrow_input), wide.take(wide_node, wide_input)]).map_err(|why| {
                (path.iter().map(|it| describe(it.0, &it.1)).collect(), format!("in run {run}, {why}"))
            })?;
        }
    }
    Ok(())
}

#[derive(Debug, Hash)]
struct SimulatedNode {
    state: State<Audit>,
    stored: Option<Stored>,
    timers: BTreeSet<Timer>,
}

#[derive(Clone)]
struct InFlight {
    src: Id,
    dst: usize,
    msg: Msg,
}

struct Cluster {
    draw: InputGenerator,
    replica: Replica<Audit>,
    /// The settings of level 1.
    settings: Settings,
    nodes: Vec<SimulatedNode>,
    network: Vec<InFlight>,
    /// The node that is cut off, or [`NODES`] if none is.
    cut: usize,
}

impl Cluster {
    /// All nodes start from one snapshot, with each counter a little below the middle.
    fn new(mut draw: InputGenerator) -> Cluster {
        let pre_vote = draw.one_in(2);
        let pipeline = draw.pick(&[1, 3]);
        let small = Options { window: 3, horizon: 3, batch_max: 3, bytes_max: 300, ..Options::default() };
        let options = Options { pre_vote, pipeline, snapshot_every: 4, tail: 2, ..small };
        let file = configuration(&[0, 1, 2], &[3]);
        let slot = draw.middle - 1 - draw.below(6);
        let settings = Settings { since: slot, cluster_id: slot, horizon: 3, ..Settings::of_file(&file, &options) };
        let in_log = (!draw.one_in(4)).then(|| settings.clone().into());
        let durable = Durable {
            promised: Ballot { round: draw.middle - 1 - draw.below(3), node: 0.into() },
            promised_at: slot,
            decided: slot,
            incarnation: draw.middle - 2,
            snapshot: Executor { applied: slot, settings: in_log, ..Executor::default() },
            ..Durable::default()
        };
        let replica = Replica::new(file, options);
        let stored = Some(durable.into());
        let node = |node: usize| {
            let state = step(&replica, node.into(), None, &stored, &Input::Start).state.expect("a start gives a state");
            SimulatedNode { state, stored: stored.clone(), timers: [Timer::Election, Timer::Resend].into() }
        };
        let nodes = (0..NODES).map(node).collect();
        Cluster { draw, replica, settings, nodes, network: Vec::new(), cut: NODES }
    }

    /// The more messages are in flight, the likelier one of them is next.
    fn next_input(&mut self) -> (usize, Input<Msg, Timer>) {
        loop {
            let in_flight = self.network.len() as u64;
            if self.draw.below(in_flight + 2) < in_flight {
                let index = self.draw.below(in_flight.min(4)) as usize;
                let is_repeated = self.draw.one_in(20);
                let InFlight { src, dst, msg } =
                    if is_repeated { self.network[index].clone() } else { self.network.remove(index) };
                if ![src.into(), dst].contains(&self.cut) && !self.draw.one_in(20) {
                    return (dst, Input::Deliver { src, msg });
                }
                continue;
            }
            let node = self.draw.below(NODES as u64) as usize;
            let leads = |node: usize| matches!(self.nodes[node].state.role, Role::Leading(_));
            let has_leader = (0..NODES).any(|node| node != self.cut && leads(node));
            let timers = &self.nodes[node].timers;
            let from_client = |msg| Input::Deliver { src: CLIENT.into(), msg };
            let input = match self.draw.below(100) {
                0..70 if timers.contains(&Timer::Flush) => Input::Timeout(Timer::Flush),
                0..20 if !has_leader => Input::Timeout(Timer::Election),
                20..55 => from_client(self.request(node)),
                55..88 => Input::Timeout(Timer::Resend),
                88..92 => Input::Timeout(timers.last().cloned().unwrap_or(Timer::Resend)),
                92 => Input::Timeout(Timer::Election),
                93..95 => from_client(Message::HandOver { to: None }),
                95 => Input::Start,
                96.. => {
                    self.cut = self.draw.pick(&[node, NODES]);
                    continue;
                }
                _ => continue,
            };
            return (node, input);
        }
    }

    fn request(&mut self, node: usize) -> Msg {
        let draw = &mut self.draw;
        let executor = &self.nodes[node].state.executor;
        let of_clients = Vec::from_iter(executor.sessions.iter().filter(|(_, session)| session.owner.is_none()));
        let session = (!of_clients.is_empty()).then(|| draw.pick(&of_clients)).map(|(id, session)| {
            let acknowledged_below = session.acknowledged_below.max(draw.middle - 2) + draw.below(2);
            (OperationId { session: *id, sequence: acknowledged_below + draw.below(3) }, acknowledged_below)
        });
        let based_on = executor.settings.as_ref().map_or(0, |settings| settings.since);
        let act = match (draw.below(16), session) {
            (0..3, _) if executor.settings.is_none() => Act::RaiseLevel(self.settings.clone().into()),
            (0, _) => Act::ChangeSettings(vec![Change::Window(1 + draw.below(3))]),
            (1, _) => Act::Register { based_on, node: node.into(), registration: Default::default() },
            (2, _) => change_members(
                based_on,
                &draw.pick(&[configuration(&[0, 1, 3], &[2]), configuration(&[0, 1, 2], &[3])]),
            ),
            (3, _) => Act::ExpireUnused(executor.applied - draw.below(4)),
            (4, Some((id, _))) => Act::ExpireSession(id.session),
            (4..8, _) => Act::OpenSession,
            _ => Act::Apply(Tagged { tag: 1, command: Kv::sample(0) }),
        };
        let kind = draw.below(6);
        let number = draw.middle - 1 + draw.below(2);
        let request = match kind {
            0 if number == draw.middle => Request::Barrier,
            0 => Request::Read(Kv::question(0)),
            1 if number == draw.middle => Request::LocalBarrier,
            1 => Request::LocalRead(Kv::question(0)),
            _ => Request::Write { session: session.filter(|_| kind > 3), act },
        };
        Message::Request { number, timeout_ms: 1000, request }
    }

    /// Returns the node after the step, and what it has sent.
    fn take(&mut self, index: usize, input: Input<Msg, Timer>) -> (&SimulatedNode, Vec<(Id, Msg)>) {
        let node = &mut self.nodes[index];
        skip_ahead(&mut node.state, self.draw.middle - 2);
        let SimulatedNode { state, stored, timers } = node;
        let sends = cluster::advance(&self.replica, index, state, stored, timers, &input, |_| {}).sends;
        // Records only some of the saved states, because there are many and they are much alike.
        if self.draw.middle == WIDE && (node.state.durable.arriving.is_some() || matches!(input, Input::Start)) {
            fields::note("Durable", || &node.stored);
        }
        if self.draw.middle == WIDE {
            let delivered = if let Input::Deliver { msg, .. } = &input { Some(msg) } else { None };
            sends.iter().map(|(_, sent)| sent).chain(delivered).for_each(|it| fields::note("Message", || it));
        }
        let to_nodes = sends.iter().filter(|(dst, _)| usize::from(*dst) < NODES);
        self.network.extend(to_nodes.map(|(dst, message)| InFlight {
            src: index.into(),
            dst: (*dst).into(),
            msg: message.clone(),
        }));
        (node, sends)
    }
}

/// Advances the in-memory counters, which every start resets, to `far`, as if the node had run for
/// a long time.
fn skip_ahead(state: &mut State<Audit>, far: u64) {
    let requests = &mut state.gateway;
    requests.requests = requests.requests.max(far);
    requests.read_rounds = requests.read_rounds.max(far);
    if let NodeSession::Open(_, next) = &mut requests.session {
        *next = far.max(*next);
    }
    if let Role::Leading(leader) = &mut state.role {
        leader.round = leader.round.max(far);
    }
}
