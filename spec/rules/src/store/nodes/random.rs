//! Random runs of whole nodes. A run depends only on its seed and its number.
//!
//! A run draws its limits, its kinds of requests and its kinds of faults, and leaves out the rest,
//! so that what remains meets often. Time passes in rounds. Within a round, messages, disks, timers
//! and clients take turns in random order. The faults change every few rounds. In the end they
//! stop: then every request must have been answered, every node must write, and every lease must
//! expire.

use super::clients::TIMEOUT_MS;
use super::cluster::{Cluster, Detail, Envelope, Setup};
use super::disk::{AMPLE_CREDIT, SMALL_CREDIT};
use super::goals::{Goal, KEYS};
use super::host::NodeSet;
use super::step::{Ask, Route, Step};
use super::witness;
use crate::engine::{NO_PANIC, Random};
use crate::scopes::coarse::{Coarse, caught, story};
use crate::scopes::combinations::{COMBINATIONS, Draw, Walked, describe_shortening, measurements, time_limit};
use crate::scopes::shortening::shorten;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Role;
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

/// What some run must reach. Without that, passing runs would show too little.
pub const WITNESSES: [&str; 15] = [
    witness::TIMED_OUT,
    witness::CHOSEN_TWICE,
    witness::HELD_SPACE_USED,
    witness::VALUE_DROPPED,
    witness::VALUE_REFUSED,
    witness::RETAINED_READ,
    witness::INTERRUPTED,
    witness::STEP_UNDONE,
    witness::IN_MEMORY,
    witness::BY_SNAPSHOT,
    witness::RENEWED_TOGETHER,
    witness::AGREED_EXPIRY,
    witness::EXPIRED,
    witness::MEMBERS_CHANGED,
    witness::DENIED,
];

/// The usual length of a round, which is also the time between two resend ticks.
const ROUND_MS: u64 = 250;
const ROUNDS_WITH_FAULTS: usize = 48;
/// The time that a cluster has after its faults: for elections, three TTLs, and some delays.
const RECOVERY_MS: u64 = 25_000;
const STEPS_PER_ROUND_MAX: usize = 2000;
/// The network loses its oldest message when it holds more.
const MESSAGES_MAX: usize = 120;
/// A node takes no messages while this many of its own wait for its disk.
const WAITING_MESSAGES_MAX: usize = 48;
const LEASES: [i64; 3] = [1, 2, 3];
const LAST_LEASE: i64 = 4;
/// The kinds of messages that a fault can hold back while others pass.
const KINDS: [&str; 13] = [
    "Forward",
    "ReadIndex",
    "ReadSlot",
    "Prepare",
    "Promise",
    "Accept",
    "Accepted",
    "Heartbeat",
    "HeartbeatAck",
    "Decided",
    "Part",
    "Question",
    "Answer",
];

/// Draws a request for a cluster with this many nodes.
type DrawAsk = fn(&mut Random, usize) -> Ask;

const WRITES: &[DrawAsk] = &[
    |random, _| Ask::Put(random.pick(&KEYS), 0),
    |random, _| Ask::Put(random.pick(&KEYS), 0),
    |random, _| Ask::Delete(random.pick(&KEYS)),
];
const SESSIONS: &[DrawAsk] = &[
    |random, _| Ask::PutInSession(random.pick(&KEYS)),
    |random, _| Ask::PutInSession(random.pick(&KEYS)),
    |random, _| if random.one_in(8) { Ask::OpenSession } else { Ask::Retry },
];
const READS: &[DrawAsk] = &[
    |random, _| Ask::Read(random.pick(&KEYS)),
    |random, _| Ask::Read(random.pick(&KEYS)),
    |random, _| Ask::Read(random.pick(&KEYS)),
    |random, _| Ask::LocalRead(random.pick(&KEYS)),
];
const LEASE_REQUESTS: &[DrawAsk] = &[
    |random, _| Ask::Grant(random.pick(&LEASES)),
    |random, _| Ask::Renew(vec![random.pick(&LEASES)]),
    |random, _| Ask::Renew((0..2 + random.next_below(2)).map(|_| random.pick(&LEASES)).collect()),
];
const REVOCATIONS: &[DrawAsk] =
    &[|random, _| Ask::Revoke(random.pick(&LEASES)), |random, _| Ask::Put(random.pick(&KEYS), random.pick(&LEASES))];
const PERMISSIONS: &[DrawAsk] = &[|random, _| Ask::Permit(!random.one_in(3))];
const MEMBERS: &[DrawAsk] =
    &[|random, nodes| Ask::SetRole(random.next_below(nodes), random.pick(&[Role::Voter, Role::Voter, Role::Learner]))];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Cut,
    Loss,
    HeldKinds,
    SlowNetwork,
    Reordering,
    Pause,
    LateTicks,
    SlowDisk,
    FullDisk,
    FailingWrites,
    Restart,
    Fence,
    Quota,
    Measurements,
}

const FAULTS: [Fault; 14] = [
    Fault::Cut,
    Fault::Loss,
    Fault::HeldKinds,
    Fault::SlowNetwork,
    Fault::Reordering,
    Fault::Pause,
    Fault::LateTicks,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::FailingWrites,
    Fault::Restart,
    Fault::Fence,
    Fault::Quota,
    Fault::Measurements,
];

/// The faults that are in force for a few rounds.
#[derive(Default)]
struct Phase {
    /// These nodes reach only each other.
    cut_off: NodeSet,
    paused: NodeSet,
    /// The lease timers of these nodes seldom get their turn.
    late_ticks: NodeSet,
    stopped_ticks: NodeSet,
    slow_disks: NodeSet,
    held_kinds: Vec<&'static str>,
    loses_messages: bool,
    reorders: bool,
    /// Whether a round may end while messages are on their way.
    is_slow: bool,
    restarts: bool,
    /// The steps that end the faults which nodes know of.
    undo: Vec<Step>,
}

struct Run {
    random: Random,
    cluster: Cluster,
    phase: Phase,
    steps: Vec<Step>,
    witnessed: BTreeSet<&'static str>,
}

/// The name of a violated property, and why.
type Violation = (&'static str, String);

/// Generates and checks run `number` of `seed`.
pub fn walk(seed: u64, number: u64) -> Walked {
    let mut random = Random::new(seed, number);
    let setup = draw_setup(&mut random);
    let cluster = Cluster::new(std::slice::from_ref(&setup));
    let mut run = Run { random, cluster, phase: Phase::default(), steps: Vec::new(), witnessed: BTreeSet::new() };
    let ended = run.run_with_faults().and_then(|()| run.recover());
    let Run { mut steps, witnessed, .. } = run;
    let count = steps.len();
    let counterexample = ended.err().map(|(property, mut why)| {
        // A lack of progress does not show in a replay, so such a run stays whole.
        let kept = shorten(count, time_limit(), &mut |indexes| {
            let mut cluster = Cluster::new(std::slice::from_ref(&setup));
            let violated = indexes.iter().map(|index| caught(|| cluster.apply(&steps[*index])).violated);
            let (position, mut violated) = violated.enumerate().find(|(_, it)| !it.is_empty())?;
            why = violated.remove(&property).filter(|reason| property != NO_PANIC || *reason == why)?;
            Some(indexes[..=position].to_vec())
        });
        steps = kept.into_iter().map(|index| steps[index].clone()).collect();
        why += &format!("{}\nRun {number} of seed {seed}: {setup:?}.", describe_shortening(count, steps.len()));
        story(COMBINATIONS, property, &steps, &why)
    });
    Walked { steps: count, searched_states: 0, witnessed, counterexample }
}

fn draw_setup(random: &mut Random) -> Setup {
    let window = random.pick(&[1, 4, 4, 8]);
    let resend = Duration::from_millis(ROUND_MS);
    let options = Options {
        resend,
        election: 4 * resend..8 * resend,
        window,
        horizon: 2 * window,
        pipeline: random.pick(&[1, 4]),
        batch_max: random.pick(&[1, 2, 256]),
        bytes_max: random.pick(&[1500, 1 << 20]),
        requests_max: random.pick(&[4, 4096, 4096]),
        fetch_max: random.pick(&[2, 256]),
        pre_vote: !random.one_in(3),
        snapshot_every: random.pick(&[0, 4, 16]),
        tail: random.pick(&[0, 2, 100]),
        shortcuts: !random.one_in(3),
        ..Options::default()
    };
    let nodes = random.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5]);
    let credit_bytes = random.pick(&[SMALL_CREDIT, AMPLE_CREDIT]);
    Setup {
        nodes,
        options,
        overlaps: random.one_in(2),
        credit_bytes,
        small_disk: None,
        goal: Goal::Nothing,
        detail: Detail::Nothing,
    }
}

impl Phase {
    fn runs(&self, node: usize) -> bool {
        self.paused >> node & 1 == 0
    }

    fn is_held(&self, envelope: &Envelope) -> bool {
        !self.runs(envelope.to) || !self.held_kinds.is_empty() && self.held_kinds.contains(&envelope.route().kind)
    }
}

impl Run {
    fn take(&mut self, step: Step) -> Result<(), Violation> {
        let mut findings = caught(|| self.cluster.apply(&step));
        self.steps.push(step);
        self.witnessed.append(&mut findings.seen);
        findings.violated.pop_first().map_or(Ok(()), Err)
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.cluster.hosts.len()
    }

    fn run_with_faults(&mut self) -> Result<(), Violation> {
        let everyone = &"01234"[self.nodes()];
        self.take(Step::Elect(everyone))?;
        let random = &mut self.random;
        let has_leases = !random.one_in(3);
        let has_sessions = random.one_in(4);
        let has_users = random.one_in(4);
        let features = [
            (WRITES, !random.one_in(4)),
            (SESSIONS, has_sessions),
            (READS, !has_leases || random.one_in(3)),
            (LEASE_REQUESTS, has_leases),
            (REVOCATIONS, has_leases && random.one_in(2)),
            (PERMISSIONS, has_users),
            (MEMBERS, random.one_in(5)),
        ];
        let asks =
            Vec::from_iter(features.into_iter().filter(|(_, is_used)| *is_used).flat_map(|(asks, _)| asks).copied());
        let asks_max = random.pick(&[2, 4, 8]);
        let faults = Vec::from_iter(FAULTS.into_iter().filter(|_| random.one_in(3)));
        if has_sessions {
            self.take(Step::Serve(everyone, Ask::OpenSession))?;
        }
        if has_users {
            self.take(Step::Serve(everyone, Ask::EnforcePermissions))?;
            self.take(Step::Serve(everyone, Ask::Permit(true)))?;
        }
        let mut rounds = 0;
        while rounds < ROUNDS_WITH_FAULTS {
            let chosen = Vec::from_iter(faults.iter().copied().filter(|_| self.random.one_in(2)));
            self.begin_phase(&chosen)?;
            // In a quiet phase, leases run out.
            let is_quiet = self.random.one_in(if has_leases { 3 } else { 8 });
            let asks_max = if is_quiet { 0 } else { asks_max };
            for _ in 0..self.random.pick(&[1, 2, 4, if is_quiet { 12 } else { 8 }]) {
                let nodes = self.nodes().len();
                let random = &mut self.random;
                let count = random.next_below(asks_max + 1);
                let requests =
                    (0..count).map(|_| Step::Ask(random.next_below(nodes), random.pick(&asks)(random, nodes)));
                let requests = requests.collect();
                let ms = self.random.pick(&[ROUND_MS, ROUND_MS, ROUND_MS, ROUND_MS, 50, 700]);
                self.round(ms, requests)?;
                rounds += 1;
            }
        }
        Ok(())
    }

    fn begin_phase(&mut self, faults: &[Fault]) -> Result<(), Violation> {
        take(&mut self.phase).undo.into_iter().try_for_each(|step| self.take(step))?;
        for fault in faults {
            let node = self.random.next_below(self.nodes().len());
            let random = &mut self.random;
            let some_nodes = 1 << node | if random.one_in(3) { random.next_below(32) as NodeSet } else { 0 };
            let targets = (0..self.cluster.hosts.len()).filter(|node| some_nodes >> node & 1 == 1);
            let mut steps = Vec::new();
            match fault {
                Fault::Cut => self.phase.cut_off = some_nodes,
                Fault::Loss => self.phase.loses_messages = true,
                Fault::HeldKinds => self.phase.held_kinds = KINDS.into_iter().filter(|_| random.one_in(5)).collect(),
                Fault::SlowNetwork => self.phase.is_slow = true,
                Fault::Reordering => self.phase.reorders = true,
                Fault::Pause => self.phase.paused = some_nodes,
                Fault::LateTicks => self.phase.late_ticks = some_nodes,
                Fault::SlowDisk => self.phase.slow_disks = some_nodes,
                Fault::Restart => self.phase.restarts = true,
                Fault::FullDisk => {
                    steps.extend(targets.map(|node| (Step::Fill(node), Step::Free(node))));
                }
                Fault::FailingWrites => {
                    steps.extend(targets.map(|node| (Step::FailWrites(node, true), Step::FailWrites(node, false))));
                }
                Fault::Fence => steps.push((Step::Exclude(node, true), Step::Exclude(node, false))),
                Fault::Quota => steps.push((Step::Limit(node, true), Step::Limit(node, false))),
                Fault::Measurements => {
                    let peers =
                        Vec::from_iter((0..self.cluster.hosts.len()).filter(|peer| *peer != node).map(Id::from));
                    let durable = &self.cluster.hosts[node].node.state().durable;
                    let measured = measurements::draw(random, &peers, durable.decided, durable.snapshot.applied);
                    steps.push((Step::Measure(node, Some(measured.into())), Step::Measure(node, None)));
                }
            }
            for (begin, end) in steps {
                self.take(begin)?;
                // Most disks stay full for longer than one phase.
                if *fault != Fault::FullDisk || self.random.one_in(3) {
                    self.phase.undo.push(end);
                }
            }
        }
        Ok(())
    }

    /// Lets `ms` pass, and then lets the nodes work. `agenda` has steps to take at any time.
    fn round(&mut self, ms: u64, mut agenda: Vec<Step>) -> Result<(), Violation> {
        self.take(Step::Pass(ms))?;
        for (at, host) in self.cluster.hosts.iter().enumerate().filter(|(at, _)| self.phase.runs(*at)) {
            let timers = host.environment.timers.keys().filter(|timer| host.is_due(timer));
            agenda.extend(timers.map(|timer| Step::Fire(at, timer.clone())));
            let is_late = self.phase.late_ticks >> at & 1 == 1 && !self.random.one_in(5);
            if !is_late && self.phase.stopped_ticks >> at & 1 == 0 {
                agenda.push(Step::TickLeases(at));
            }
            let overdue = host.rounds.values().filter(|round| round.sent_at + ROUND_MS < self.cluster.now);
            agenda.extend(overdue.map(|_| Step::GiveUp(at)));
            let is_overdue =
                host.waiting.values().next().is_some_and(|it| it.sent_at + 2 * ROUND_MS < self.cluster.now);
            agenda.extend((is_overdue && self.phase.slow_disks >> at & 1 == 1).then_some(Step::TimeOut(at)));
            if host.node.free_bytes() == 0 && self.random.one_in(2) {
                agenda.push(Step::Probe(at));
            }
            if self.phase.restarts && self.random.one_in(10) {
                agenda.push(Step::Restart(at));
            }
        }
        let agenda_share = self.random.pick(&[2, 8]);
        let mut work = Vec::new();
        for _ in 0..STEPS_PER_ROUND_MAX {
            self.list_work(&mut work);
            let step = if !agenda.is_empty() && (work.is_empty() || self.random.one_in(agenda_share)) {
                agenda.swap_remove(self.random.next_below(agenda.len()))
            } else if work.is_empty() || agenda.is_empty() && self.phase.is_slow && self.random.one_in(12) {
                break;
            } else {
                let step = work.swap_remove(self.random.next_below(work.len()));
                self.with_network_faults(step)
            };
            // A message may have put off a timer since the round began.
            if !matches!(&step, Step::Fire(at, timer) if !self.cluster.hosts[*at].is_due(timer)) {
                self.take(step)?;
            }
        }
        while self.cluster.network.len() > MESSAGES_MAX {
            self.take(Step::Lose(self.cluster.network[0].route()))?;
        }
        Ok(())
    }

    /// Replaces `work` by the steps that the nodes, disks and links can take now.
    fn list_work(&mut self, work: &mut Vec<Step>) {
        work.clear();
        let hosts = &self.cluster.hosts;
        for (at, host) in hosts.iter().enumerate().filter(|(at, _)| self.phase.runs(*at)) {
            let is_slow = self.phase.slow_disks >> at & 1 == 1 && !self.random.one_in(16);
            let first = work.len();
            host.list_work(at, work);
            if is_slow && host.job.as_ref().is_some_and(|job| job.saves().is_some()) {
                work.remove(first);
            }
        }
        let mut links = 0u64;
        for envelope in self.cluster.network.iter().filter(|envelope| !self.phase.is_held(envelope)) {
            let link = 1 << (8 * envelope.from + envelope.to);
            if (links & link == 0 || self.phase.reorders)
                && hosts[envelope.to].node.waiting_messages() < WAITING_MESSAGES_MAX
            {
                links |= link;
                work.push(Step::Deliver(envelope.route()));
            }
        }
    }

    fn with_network_faults(&mut self, step: Step) -> Step {
        let Step::Deliver(route @ Route { from, to, .. }) = step else { return step };
        let is_cut = (self.phase.cut_off >> from ^ self.phase.cut_off >> to) & 1 == 1;
        if is_cut || self.phase.loses_messages && self.random.one_in(5) {
            Step::Lose(route)
        } else if self.phase.reorders && self.random.one_in(10) {
            Step::Repeat(route)
        } else {
            step
        }
    }

    fn recover(&mut self) -> Result<(), Violation> {
        self.begin_phase(&[])?;
        self.nodes().try_for_each(|at| self.take(Step::Free(at)))?;
        let before = Vec::from_iter(self.cluster.hosts.iter().map(|host| host.last_request));
        let ended_at = self.cluster.now;
        self.run_until_nothing_is_missing(|Cluster { hosts, clients, chosen, .. }| {
            let is_old = |at: &usize| hosts[*at].waiting.values().any(|waiting| waiting.sent_at <= ended_at);
            if let Some(at) = (0..hosts.len()).find(is_old) {
                Some((format!("node {at} has not answered a request whose deadline was {TIMEOUT_MS} ms"), None))
            } else if let Some(at) = (0..hosts.len()).find(|at| clients.last_done[*at] <= before[*at]) {
                Some((format!("node {at} has carried out no put"), Some(Step::Ask(at, Ask::Put(KEYS[0], 0)))))
            } else {
                Some((format!("lease {} has not expired", chosen.latest().machine.leases().next()?.0), None))
            }
        })?;
        if self.witnessed.contains(witness::EXPIRED) { self.expire_by_one_node() } else { Ok(()) }
    }

    /// The timers of any one node suffice to end a lease that was never renewed.
    fn expire_by_one_node(&mut self) -> Result<(), Violation> {
        let at = self.random.next_below(self.nodes().len());
        self.phase.stopped_ticks = !(1 << at);
        let has_lease = |cluster: &Cluster| cluster.chosen.latest().machine.lease(LAST_LEASE).is_some();
        if self.cluster.chosen.latest().machine.users().are_enforced() {
            self.round(ROUND_MS, vec![Step::Ask(at, Ask::Permit(true))])?;
        }
        self.round(ROUND_MS, vec![Step::Ask(at, Ask::Grant(LAST_LEASE))])?;
        self.run_until_nothing_is_missing(|cluster| {
            has_lease(cluster).then(|| (format!("node {at} has not ended lease {LAST_LEASE}"), None))
        })
    }

    /// `missing` returns what the cluster still has to do, and a request that asks for it.
    fn run_until_nothing_is_missing(
        &mut self,
        missing: impl Fn(&Cluster) -> Option<(String, Option<Step>)>,
    ) -> Result<(), Violation> {
        let deadline = self.cluster.now + RECOVERY_MS;
        while let Some((what, request)) = missing(&self.cluster) {
            if self.cluster.now >= deadline {
                return Err((Goal::Nothing.property(), format!("after {RECOVERY_MS} ms without faults, {what}")));
            }
            self.round(ROUND_MS, request.into_iter().collect())?;
        }
        Ok(())
    }
}
