//! Runs the nodes, links and clients of one plan in the order of simulated time.

use super::plan::{Fault, LARGE_BYTES, Plan, WRITE_BYTES};
use super::process::{Frame, Process};
use super::tcp::{FrameFragment, Tcp};
use super::verdict::{Call, Observations};
use super::{MS, SECOND, Time, instant};
use crate::random::Random;
use paxos_model::kv::Put;
use paxos_model::mvcc::{Command, Mvcc};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::{Act, Message, Outcome, Request};
use paxos_runtime::RequestOf;
use paxos_runtime::machine::Hosted;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{ClientAnswer, is_priority_request};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::transport::{codec, udp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

/// The interval at which the simulation collects answers and looks for a new leader.
const POLL_INTERVAL: Time = 50 * MS;

enum Event {
    Start(usize),
    Stop(usize),
    /// The first node has finished an attempt to connect to the second.
    Dial(usize, usize),
    Datagram(usize, usize, FrameFragment<Frame>),
    Write,
    /// A read, or an act that is as urgent as a renewal.
    Urgent,
    Poll,
    Fault,
}

struct Link {
    tcp: Tcp<Frame>,
    is_connected: bool,
}

pub(super) struct World<'a> {
    plan: &'a Plan,
    random: Random,
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    stores: Vec<MemoryStore<Mvcc>>,
    processes: Vec<Option<Process>>,
    links: BTreeMap<(usize, usize), Link>,
    /// All writes share one value, which saves the simulation's memory.
    put: Put,
    timeout: DefaultTimeout,
    waiting: Vec<(Call, Receiver<ClientAnswer<Mvcc>>)>,
    observed: Observations,
}

fn put_of(bytes: u64) -> Put {
    Put { key: "large".into(), val: "v".repeat(bytes as usize).into(), ver: None }
}

impl<'a> World<'a> {
    pub(super) fn new(plan: &'a Plan, mut random: Random) -> Self {
        let nodes = plan.syncs.len();
        let store = |node| {
            let mut store = MemoryStore::of_machine("costs", node);
            store.commit(&Arc::new(Durable::of_founder(node))).expect("memory does not fail");
            store
        };
        let pairs = (0..nodes).flat_map(|src| (0..nodes).map(move |dst| (src, dst))).filter(|(src, dst)| src != dst);
        let link = |(src, dst)| {
            (
                (src, dst),
                Link { tcp: Tcp::new(plan.path(src, dst), Random::new(random.next_u64(), 0)), is_connected: false },
            )
        };
        World {
            plan,
            links: pairs.map(link).collect(),
            random,
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            stores: (0..nodes as u64).map(store).collect(),
            processes: (0..nodes).map(|_| None).collect(),
            put: put_of(plan.value_bytes),
            timeout: DefaultTimeout::from_options(&Default::default()),
            waiting: Vec::new(),
            observed: Observations::default(),
        }
    }

    fn after(&mut self, delay: Time, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    pub(super) fn run(mut self) -> Observations {
        let pairs: Vec<_> = self.links.keys().copied().collect();
        (0..self.stores.len()).for_each(|node| self.after(0, Event::Start(node)));
        pairs.iter().for_each(|(src, dst)| self.after(0, Event::Dial(*src, *dst)));
        [Event::Write, Event::Urgent, Event::Poll].into_iter().for_each(|event| self.after(0, event));
        self.after(self.plan.faulty.start, Event::Fault);
        while self.now < self.plan.end() || !self.waiting.is_empty() {
            while let Some(event) = self.events.first_entry().filter(|event| event.key().0 <= self.now) {
                let event = event.remove();
                self.handle_event(event);
            }
            let is_due = |(_, link): &(_, &Link)| link.tcp.next_event().is_some_and(|at| at <= self.now);
            for (src, dst) in self.links.iter().filter(is_due).map(|(pair, _)| *pair).collect::<Vec<_>>() {
                self.advance(src, dst);
            }
            (0..self.stores.len()).for_each(|node| self.iterate(node));
            let of_links = self.links.values().filter_map(|link| link.tcp.next_event());
            let others =
                self.processes.iter().flatten().map(|it| it.wake).chain(self.events.keys().take(1).map(|(at, _)| *at));
            self.now = self.now.max(of_links.chain(others).min().expect("a look is always due"));
            self.observed.events += 1;
        }
        self.observed
    }

    fn link(&mut self, src: usize, dst: usize) -> &mut Link {
        self.links.get_mut(&(src, dst)).expect("all nodes are linked")
    }

    fn handle_event(&mut self, event: Event) {
        let plan = self.plan;
        let now = self.now;
        let nodes = self.stores.len();
        match event {
            Event::Start(node) => {
                self.processes[node] =
                    Some(Process::start(node, nodes, self.stores[node].clone(), self.random.next_u64(), now));
            }
            Event::Stop(node) => {
                self.processes[node] = None;
                let others = (0..nodes).filter(|other| *other != node);
                others
                    .flat_map(|other| [(node, other), (other, node)])
                    .for_each(|(src, dst)| self.disconnect(src, dst));
            }
            Event::Dial(src, dst) => match (&self.processes[src], &self.processes[dst]) {
                (Some(process), Some(_)) if !self.links[&(src, dst)].tcp.is_out(now) => {
                    process.wire.links.record_connection(dst.into(), true);
                    self.link(src, dst).is_connected = true;
                }
                _ => self.after(SECOND + 3 * plan.path(src, dst).round_trip, event),
            },
            Event::Datagram(src, dst, piece) => self.deliver(src, dst, piece),
            Event::Write | Event::Urgent if now >= plan.end() => {}
            Event::Write => {
                let node = plan.origin.unwrap_or_else(|| self.random.below(nodes as u64) as usize);
                // The state is as large as two seconds of the capacity.
                let key = self.random.below(2 * plan.capacity / plan.value_bytes).to_string().into();
                self.write(node, Put { key, ..self.put.clone() });
                let is_overloaded = plan.fault == Fault::Overload && plan.faulty.contains(&now);
                let load = if is_overloaded { 3 * plan.capacity } else { plan.capacity / 2 };
                let pause = self.random.below(2 * (plan.value_bytes + WRITE_BYTES) * SECOND / load);
                self.after(pause, event);
            }
            Event::Urgent => {
                let node = self.random.below(nodes as u64) as usize;
                let is_read = self.random.percent(50);
                let act = Request::Write { session: None, act: Act::ExpireUnused(0) };
                self.call(node, 0, if is_read { Request::Read(Mvcc::probe()) } else { act });
                self.after(250 * MS, event);
            }
            Event::Poll => {
                self.poll();
                self.after(POLL_INTERVAL, event);
            }
            Event::Fault => self.inject_fault(),
        }
    }

    fn inject_fault(&mut self) {
        let faulty = self.plan.faulty.clone();
        let nodes = self.stores.len();
        let duration = faulty.end - faulty.start;
        let leader = self.observed.leaders.last().map_or(0, |(_, ballot)| ballot.node.into());
        let follower = (leader + 1) % nodes;
        match self.plan.fault {
            Fault::Outage => {
                let twice = [faulty.start..faulty.start + duration / 3, faulty.end - duration / 3..faulty.end];
                self.links.values_mut().for_each(|link| link.tcp.outages = twice.to_vec());
            }
            Fault::LargeValue => self.write(leader, put_of(LARGE_BYTES)),
            Fault::LargeValueAndRestart => {
                self.write(leader, put_of(LARGE_BYTES));
                let delay = self.random.below(duration / 3);
                (0..nodes)
                    .flat_map(|node| [Event::Stop(node), Event::Start(node)])
                    .for_each(|it| self.after(delay, it));
            }
            Fault::LeaderDown | Fault::FollowerDown => {
                let victim =
                    *self.observed.victim.insert(if self.plan.fault == Fault::LeaderDown { leader } else { follower });
                self.after(0, Event::Stop(victim));
                self.after(duration, Event::Start(victim));
            }
            Fault::Partition { to_leader, from_leader } => {
                self.link(follower, leader).tcp.outages.extend(to_leader.then(|| faulty.clone()));
                self.link(leader, follower).tcp.outages.extend(from_leader.then_some(faulty));
            }
            Fault::LeaderDiskHangs => self.observed.victim = Some(leader),
            Fault::Overload => {}
        }
    }

    fn write(&mut self, node: usize, put: Put) {
        let bytes = put.val.len();
        let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
        self.call(node, bytes, Request::Write { session: None, act });
    }

    fn call(&mut self, node: usize, bytes: usize, request: RequestOf<Mvcc>) {
        let call = Call { node, bytes: bytes as u64, time: self.now..self.now, is_done: false };
        let Some(process) = &mut self.processes[node] else { return };
        let timeout = self.timeout.for_request(process.driver.timeouts(), bytes);
        let now = instant(self.now);
        let Ok((number, answer)) = process.router.clients().begin_with_wait_mode(
            self.timeout.deadline_kind(),
            &request,
            timeout.as_millis() as u32,
            now,
        ) else {
            return self.observed.calls.push(call);
        };
        if is_priority_request::<Mvcc>(&request) {
            process.driver.take_request((number, request), now);
        } else {
            process.writes.push_back((number, request));
        }
        process.wake = self.now;
        self.waiting.push((call, answer));
    }

    fn poll(&mut self) {
        let Observations { calls, leaders, .. } = &mut self.observed;
        self.waiting.retain_mut(|(call, answer)| {
            let answer = answer.try_recv();
            let is_done = matches!(answer, Ok(ClientAnswer::Outcome(Outcome::Done(_) | Outcome::Answer { .. })));
            let waits = matches!(answer, Err(TryRecvError::Empty));
            calls.extend((!waits).then_some(Call { time: call.time.start..self.now, is_done, ..*call }));
            waits
        });
        for status in self.processes.iter().flatten().map(|process| process.driver.status()) {
            if status.role == "leader" && leaders.last().is_none_or(|(_, ballot)| *ballot < status.ballot) {
                leaders.push((self.now, status.ballot));
            }
        }
    }

    fn disconnect(&mut self, src: usize, dst: usize) {
        self.link(src, dst).tcp.reset();
        if !std::mem::take(&mut self.link(src, dst).is_connected) {
            return;
        }
        self.processes[src].iter().for_each(|process| process.wire.links.record_disconnection(dst.into()));
        self.after(20 * MS + 3 * self.plan.path(src, dst).round_trip, Event::Dial(src, dst));
    }

    fn advance(&mut self, src: usize, dst: usize) {
        let now = self.now;
        if self.link(src, dst).tcp.breaks_at.is_some_and(|at| at <= now) {
            self.disconnect(src, dst);
        }
        self.link(src, dst).tcp.advance(now).into_iter().for_each(|piece| self.deliver(src, dst, piece));
    }

    fn deliver(&mut self, src: usize, dst: usize, piece: FrameFragment<Frame>) {
        let (Some(process), now) = (&mut self.processes[dst], instant(self.now)) else { return };
        process.wire.links.record_bytes_received(
            src.into(),
            piece.bytes,
            piece.length,
            Duration::from_micros(piece.waited),
            now,
        );
        match piece.frame {
            Some(Frame::Probe(body)) => assert!(process.wire.links.try_handle_probe_frame(src.into(), &body, now)),
            Some(Frame::Message(envelope)) => {
                process.driver.take_with_report(src.into(), *envelope, now);
                process.wake = self.now;
            }
            None => {}
        }
    }

    fn iterate(&mut self, src: usize) {
        let plan = self.plan;
        let now = self.now;
        let Some(process) = self.processes[src].as_mut().filter(|process| process.wake <= now) else { return };
        let hangs = plan.fault == Fault::LeaderDiskHangs && self.observed.victim == Some(src);
        let synced = now + self.random.within(plan.syncs[src] * 4 / 5..plan.syncs[src]);
        process.iterate(now, if hangs { synced.max(plan.faulty.end) } else { synced });
        let wire = process.wire.clone();
        for (receiver, bytes, frame) in wire.take() {
            let dst = usize::from(receiver);
            let length = codec::HEADER + bytes;
            if !self.link(src, dst).is_connected {
                continue;
            }
            let message = if let Frame::Message(envelope) = &frame { Some(&envelope.0) } else { None };
            self.observed.sent(message, length as u64, now);
            let fits =
                message.map(|it| bytes <= udp::DATAGRAM_BODY_BYTES_MAX && !matches!(it, Message::Promise { .. }));
            if !plan.uses_udp || !fits.is_some_and(|fits| wire.links.should_send_as_datagram(receiver, fits)) {
                self.link(src, dst).tcp.write(length, frame, now);
            } else if let Some(at) = self.link(src, dst).tcp.datagram(length, now) {
                let piece = FrameFragment { bytes, length: bytes, waited: 0, frame: Some(frame) };
                self.after(at - now, Event::Datagram(src, dst, piece));
            }
        }
    }
}
