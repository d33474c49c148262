//! Replays the traces of three replicas that the tests drive step by step.

use crate::replay::tests::begins;
use crate::replay::windows::TracePager;
use crate::replay::{Replayed, replay, replay_for_page};
use crate::report::svg::sequence_diagram;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::{RuntimeMeasurements, SendLimits, Window};
use paxos_consensus::replica::message::{Act, Message, MessageOf, Request};
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::line::{At, Begin, Line, Outputs, StepTraceLine, StepWithInputs, Taken};
use paxos_consensus::trace::{self, Input};
use paxos_store::Mvcc;
use serde_json::{Value, json};
use stateright::actor::Command;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Default)]
struct Node {
    /// `None` while the node is down.
    state: Option<State<Mvcc>>,
    stored: Option<Arc<Durable<Mvcc>>>,
    /// The lines of each incarnation.
    files: Vec<String>,
    steps: u64,
    sent: u64,
    has_flush: bool,
}

#[derive(Default)]
struct Cluster {
    nodes: [Node; 3],
    us: u64,
    measured: RuntimeMeasurements,
    loses_later_chunks: bool,
}

fn options() -> Options {
    Options { pre_vote: false, ..Options::default() }
}

impl Cluster {
    fn start(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let incarnation = node.files.len() as u64;
        let after = incarnation.checked_sub(1).map(|incarnation| (incarnation, 0));
        let first = begins(At::Start(node.stored.clone()));
        let begin = Begin { node: number.into(), life: incarnation, after, options: options(), ..first };
        let mut begin = json!(Line::Begin(Box::new(begin)));
        // The clock of node 1 is behind, so it seems to receive messages before they are sent.
        begin["begin"]["began"] = json!(if number == 1 { 0 } else { 5000 });
        node.files.push(format!("{begin}\n"));
        node.steps = 0;
        node.sent = 0;
        self.give(number, Input::Start);
    }

    /// Gives a node an input, and delivers all that follows to the nodes that run.
    fn give(&mut self, number: usize, input: Input<MessageOf<Mvcc>, Timer>) {
        let mut replica = Replica::new(Configuration::of_voters(3), options());
        replica.set_measurements(self.measured);
        let mut inputs = VecDeque::from([(number, input)]);
        while let Some((number, input)) = inputs.pop_front() {
            let Some(node) = self.nodes.get_mut(number) else { continue };
            if node.state.is_none() && input != Input::Start {
                continue;
            }
            self.us += 10;
            node.has_flush &= input != Input::Timeout(Timer::Flush);
            let step = trace::step(&replica, number.into(), node.state.as_ref(), &node.stored, &input);
            let n = node.steps;
            let us = self.us;
            let out = Outputs::of(&step.outputs, node.stored.as_deref());
            node.state = step.state.or(node.state.take());
            node.steps += 1;
            node.sent += out.sends.len() as u64;
            let lines = [
                json!(StepTraceLine {
                    step: StepWithInputs { taken: Taken::<Mvcc> { n, us, input, out }, measured: self.measured }
                }),
                json!(Line::<Mvcc>::Committed { step: n, us }),
                json!(Line::<Mvcc>::Released { messages: node.sent, us }),
            ];
            node.files.last_mut().unwrap().extend(lines.iter().map(|line| format!("{line}\n")));
            for output in step.outputs {
                match output {
                    Command::Save(stored) => node.stored = Some(stored),
                    Command::Send(_, Message::Part { after: Some(_), .. }) if self.loses_later_chunks => {}
                    Command::Send(dst, msg) => {
                        inputs.push_back((dst.into(), Input::Deliver { src: number.into(), msg }))
                    }
                    Command::SetTimer(Timer::Flush, _) => node.has_flush = true,
                    _ => {}
                }
            }
        }
    }

    fn elect(&mut self, number: usize, ticks: usize) {
        self.give(number, Input::Timeout(Timer::Election));
        for _ in 0..ticks {
            self.us += 50_000;
            self.give(number, Input::Timeout(Timer::Resend));
        }
    }

    fn replayed(&self, for_page: bool) -> Replayed {
        let replayed = self.replay_allowing_violations(for_page);
        assert_eq!(replayed.broken, []);
        replayed
    }

    fn replay_allowing_violations(&self, for_page: bool) -> Replayed {
        let directory = tempfile::tempdir().unwrap();
        for (number, node) in self.nodes.iter().enumerate() {
            for (incarnation, text) in node.files.iter().enumerate() {
                std::fs::write(directory.path().join(format!("{number}-{incarnation}.ndjson")), text).unwrap();
            }
        }
        let replay = if for_page { replay_for_page } else { replay };
        replay(&[directory.path().into()], &mut |_| {}).unwrap()
    }
}

/// Node 0 leads and is killed. Node 1 then leads for `ticks` resend intervals.
fn after_a_kill(ticks: usize) -> Cluster {
    let mut cluster = Cluster::default();
    (0..3).for_each(|number| cluster.start(number));
    cluster.elect(0, 2);
    cluster.nodes[0].state = None;
    cluster.us += 400_000;
    cluster.elect(1, ticks);
    cluster
}

#[test]
fn steps_are_replayed_with_their_flow_and_window() {
    let flow = Some(SendLimits { route: Some(1.into()), requests_below: u64::MAX, ..SendLimits::default() });
    let mut cluster = after_a_kill(1);
    cluster.measured = RuntimeMeasurements { flow, window: Some(Window::default()), ..RuntimeMeasurements::default() };
    let request = Request::Write { session: None, act: Act::OpenSession };
    cluster.give(2, Input::Deliver { src: 9.into(), msg: Message::Request { number: 0, timeout_ms: 1000, request } });
    for (node, timer) in [(2, Timer::Flush), (2, Timer::Resend), (1, Timer::Flush)] {
        cluster.give(node, Input::Timeout(timer));
    }
    // The closed window holds the new entry back, from a node that fetches and from a leader whose
    // first heartbeat arrives again.
    cluster.start(0);
    cluster.give(1, Input::Timeout(Timer::Resend));
    let ballot = cluster.nodes[1].stored.as_ref().unwrap().promised;
    cluster.give(2, Input::Deliver { src: 1.into(), msg: Message::Heartbeat { ballot, decided: 0, round: 0 } });
    assert_eq!(cluster.nodes.each_ref().map(|node| node.state.as_ref().unwrap().durable.decided), [0, 1, 1]);
    cluster.replayed(false);
}

#[test]
fn a_full_node_may_keep_the_chunks_of_a_snapshot_in_memory() {
    for stays_full in [false, true] {
        let mut cluster = after_a_kill(1);
        let write = |cluster: &mut Cluster, number| {
            let request = Request::Write { session: None, act: Act::OpenSession };
            let msg = Message::Request { number, timeout_ms: 1000, request };
            cluster.give(1, Input::Deliver { src: 9.into(), msg });
            while cluster.nodes[1].has_flush {
                cluster.give(1, Input::Timeout(Timer::Flush));
            }
        };
        let tick = |cluster: &mut Cluster, is_full| {
            let window = Some(Window { chunks: 1, chunk_bytes: 1, ..Window::default() });
            cluster.measured = RuntimeMeasurements { is_full, window, ..RuntimeMeasurements::default() };
            (0..2).for_each(|node| cluster.give(node, Input::Timeout(Timer::Resend)));
        };
        write(&mut cluster, 0);
        cluster.measured =
            RuntimeMeasurements { takes_snapshot: true, tail: Some(0), ..RuntimeMeasurements::default() };
        cluster.give(1, Input::Timeout(Timer::Resend));
        cluster.start(0);
        cluster.loses_later_chunks = true;
        tick(&mut cluster, true);
        // A node passes `is_full` to only some of its steps.
        tick(&mut cluster, false);
        let Node { state: Some(state), stored: Some(stored), .. } = &cluster.nodes[0] else { panic!("it runs") };
        assert!(state.durable.arriving.is_some() && stored.arriving.is_none());
        cluster.loses_later_chunks = false;
        (0..4).for_each(|_| tick(&mut cluster, stays_full));
        assert_eq!(cluster.nodes[0].stored.as_ref().unwrap().snapshot.applied == 0, stays_full);
        tick(&mut cluster, false);
        write(&mut cluster, 1);
        assert!(cluster.nodes[0].stored.as_ref().unwrap().snapshot.applied > 0);
        cluster.replayed(false);
    }
}

#[test]
fn a_node_may_start_empty_only_with_another_store() {
    let store = |number: u64| Some(Durable::of_new_store(number << 40).into());
    for (next, is_new) in [(store(2), true), (store(1), false), (store(0), false), (None, false)] {
        let mut cluster = Cluster::default();
        cluster.nodes[2].stored = store(1);
        (0..3).for_each(|node| cluster.start(node));
        cluster.elect(0, 1);
        cluster.nodes[2].stored = next;
        cluster.start(2);
        assert_eq!(cluster.replay_allowing_violations(false).broken.is_empty(), is_new);
    }
}

/// The roles of the nodes in each moment of the page's data.
fn roles(data: &Value) -> Vec<Vec<&str>> {
    let mut latest = BTreeMap::new();
    let moments = data["moments"].as_array().unwrap().iter().map(|moment| {
        let nodes = moment["nodes"].as_array().unwrap().iter().enumerate();
        latest.extend(nodes.filter_map(|(index, node)| Some((index, node["role"].as_str()?))));
        latest.values().copied().collect()
    });
    moments.collect()
}

#[test]
fn a_killed_leader_is_down_until_it_starts_again() {
    let mut cluster = after_a_kill(10);
    cluster.us += 100_000;
    cluster.start(0);
    let replayed = cluster.replayed(true);
    let data = TracePager::new(&replayed).answer("");
    let mut of_first: Vec<&str> = roles(&data).iter().map(|roles| roles[0]).collect();
    of_first.dedup();
    assert_eq!(of_first, ["down", "follower", "prepares", "leads", "down", "follower"]);
    assert!(roles(&data).iter().all(|roles| roles[1] != "leads" || roles[0] != "leads"));
    let text = replayed.timeline_text();
    let places = ["node 0 is elected", "node 0, the leader, is down for 1.00", "node 1 is elected"]
        .map(|words| text.find(words));
    assert!(places[0].is_some() && places.is_sorted() && text.lines().count() == 4, "{text}");

    let during = data["timeline"][1]["from"].as_u64().unwrap() + 5;
    let window = TracePager::new(&replayed).answer(&format!("around={during}&size=2"));
    assert!(roles(&window).iter().all(|roles| roles[0] == "down"), "{window}");
    assert_eq!(window["moments"][0]["nodes"][0]["member"], "voter");
    assert!(replayed.rules.iter().all(|rule| data["about"]["properties"][rule.name].is_string()));
}

#[test]
fn a_node_whose_trace_ends_early_is_down_also_where_none_of_its_steps_is_kept() {
    let replayed = after_a_kill(100).replayed(false);
    let data = TracePager::new(&replayed).answer("");
    assert!(roles(&data).iter().all(|roles| roles[..] == ["down", "leads", "follower"]));
    assert_eq!(replayed.timeline_text().matches("its trace ends").count(), 1);
    assert_eq!(data["timeline"][1]["from"], Value::Null);
}

#[test]
fn a_first_start_is_no_crash() {
    let mut cluster = Cluster::default();
    [0, 1, 2, 0].into_iter().for_each(|number| cluster.start(number));
    let steps = cluster.replayed(true).story(4);
    assert!(steps.iter().all(|step| !step.what.contains("crash")));
    let svg = sequence_diagram(&[], &steps);
    assert_eq!((svg.matches(": first start").count(), svg.matches(": restart").count()), (3, 1));
}

#[test]
fn the_text_has_only_the_latest_events() {
    let mut cluster = after_a_kill(0);
    for round in 0..30 {
        cluster.elect(2 - round % 2, 0);
    }
    let text = cluster.replayed(false).timeline_text();
    assert!(text.lines().count() == 21 && text.contains("after 13 earlier ones"), "{text}");
}
