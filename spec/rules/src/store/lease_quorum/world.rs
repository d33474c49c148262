//! The nodes, the messages between them, and the checker's account of the lease.

use super::log::{self, Change, LEASE, Log, TTL_MS};
use super::{EXPIRES, EXPIRES_CLOSED, EXPIRES_UNMARKED, LeaseQuorumScope, Move, RENEWED, RENEWED_BY_NEW_MEMBERS};
use crate::ensure;
use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, salted};
use paxos_consensus::identity::Participation;
use paxos_store::lease_quorum::{LeaseVoter, Question, ReplicaView, Tally, Verdict, VoterAnswer, VoterTick};
use paxos_store::{Expiry, FEATURE_LEVEL_5, LeaseTimers, TICK_MS_MAX};
use smallvec::SmallVec;
use std::fmt;
use std::sync::Arc;

const ALL_NODES: u8 = u8::MAX;
/// The length of an outage, in milliseconds. It is far beyond any silence that may count.
const OUTAGE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// One step of time passes. The flag says whether the nodes get signs of a quorum.
    Time(bool),
    /// The flag says whether the nodes still know a leader.
    Outage(bool),
    Absence(usize),
    /// The second field has the nodes that vote, one bit for each.
    Decide(Change, u8),
    Apply(usize),
    Snapshot(usize),
    /// The second field is the entry whose state the node has afterwards.
    Restart(usize, usize),
    Revert(usize, usize),
    StaleTick(usize),
    HearTimes(usize),
    /// The field has the nodes that answer, one bit for each.
    Conclude(u8),
    SendRenewal,
    DeliverRenewal(usize),
    CountRenewal,
    /// The second field is the time that the asking voter has left uncounted.
    AskConsent(usize, u64),
    CountConsents,
    /// The timer for unmarked leases runs out at a node.
    OwnTimer(usize),
}

fn nodes_in(set: u8) -> Vec<usize> {
    (0..8).filter(|node| set >> node & 1 == 1).collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Step::Time(true) => write!(f, "time passes"),
            Step::Time(false) => write!(f, "time passes without a sign of a quorum"),
            Step::Outage(true) => write!(f, "for a minute there is no quorum, but the nodes know a leader"),
            Step::Outage(false) => write!(f, "for a while there is no leader"),
            Step::Absence(node) => write!(f, "time passes while node {node} is cut off"),
            Step::Decide(change, ALL_NODES) => write!(f, "an entry is decided: {change:?}"),
            Step::Decide(change, votes) => {
                write!(f, "the votes of nodes {:?} decide an entry: {change:?}", nodes_in(votes))
            }
            Step::Apply(node) => write!(f, "node {node} applies the next entry"),
            Step::Snapshot(node) => write!(f, "node {node} installs a snapshot of the newest state"),
            Step::Restart(node, entries) => write!(f, "node {node} restarts with {entries} entries applied"),
            Step::Revert(node, entries) => write!(f, "a full disk takes node {node} back to {entries} entries"),
            Step::StaleTick(node) => write!(f, "the timers of node {node} tick with its previous state"),
            Step::HearTimes(node) => write!(f, "node {node} hears how much time the others have left"),
            Step::Conclude(nodes) => write!(f, "node 0 asks nodes {:?} for consent, and concludes", nodes_in(nodes)),
            Step::SendRenewal => write!(f, "the holder sends a renewal"),
            Step::DeliverRenewal(node) => write!(f, "node {node} gets the renewal"),
            Step::CountRenewal => write!(f, "the answers to the renewal arrive"),
            Step::AskConsent(node, _) => write!(f, "node {node} is asked for its consent"),
            Step::CountConsents => write!(f, "the consents arrive, and the expiry is decided if they suffice"),
            Step::OwnTimer(node) => write!(f, "node {node} proposes what its timer for unmarked leases has due"),
        }
    }
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Node {
    pub(super) voter: Arc<LeaseVoter>,
    /// The last entry that the node has applied.
    applied: usize,
    /// The entry of its last snapshot. Its log has only later ones.
    snapshot: usize,
    /// The entry that its first read barrier after a start waits for, or 0 once that has passed.
    barrier: usize,
    /// Its answer to the current renewal, if it has renewed. A refusal is like a lost question.
    renewal: Option<Arc<VoterAnswer>>,
    /// Its consents to the expiry of the current serial number. They may arrive at any later time.
    consents: SmallVec<Arc<VoterAnswer>, 2>,
}

/// A renewal that is not acknowledged yet.
#[derive(Clone, Copy, Debug, Hash)]
struct Round {
    /// The steps of time since it was sent, up to the TTL.
    age: u8,
    /// The lowest serial number for which it may be acknowledged. Lower ones belong to a lease that
    /// had ended when it was sent, or that has expired within the TTL since.
    serial_min: u64,
    was_allowed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) log: Log,
    pub(super) nodes: SmallVec<Node, 5>,
    round: Option<Round>,
    /// Ghost state: the steps of time for which the holder may still rely on the lease.
    promised: u8,
    /// Ghost state: the steps of time until a timer for an unmarked lease can have run out.
    unmarked_left: u8,
    /// Ghost state: the serial number with which the lease was last granted, or 0 for the first.
    granted_serial: u64,
}

pub(super) fn renewal_question() -> Question {
    Question::Renew { caller: log::holder(), leases: vec![LEASE] }
}

impl LeaseQuorumScope {
    pub(super) fn step_ms(&self) -> u64 {
        TTL_MS / u64::from(self.ttl_steps)
    }

    /// Returns the allowance at which one tick can count a step of time, or two after a silence.
    pub(super) fn allowance_ms(&self) -> u32 {
        let steps = if self.moves.iter().any(|(kind, _)| *kind == Move::Silence) { 2 } else { 1 };
        (steps * self.step_ms() - TICK_MS_MAX) as u32
    }

    fn tick(&self, elapsed_ms: u64, barrier: Option<u64>) -> VoterTick {
        VoterTick { elapsed_ms, knows_leader: true, barrier, allowance_ms: self.allowance_ms(), round_trip_ms: 0 }
    }
}

impl World {
    pub(super) fn new(scope: &LeaseQuorumScope) -> World {
        let log = Log::new(scope);
        let mut voter = LeaseVoter::default();
        for state in [&log::state_before_grant(scope), log.latest()] {
            voter.tick(scope.tick(0, Some(state.applied)), state);
        }
        let nodes =
            std::iter::repeat_n(Node { voter: voter.into(), ..Node::default() }, log::node_count(scope)).collect();
        let unmarked_left = if scope.level < FEATURE_LEVEL_5 { scope.ttl_steps } else { 0 };
        World { log, nodes, round: None, promised: scope.ttl_steps, unmarked_left, granted_serial: 0 }
    }

    pub(super) fn fingerprint(&self, scope: &LeaseQuorumScope, salt: u64) -> u64 {
        let of_node = |(number, node): (usize, &Node)| {
            let roles =
                scope.memberships.iter().fold(0, |bits, voters| bits << 1 | u32::from(voters.contains(&number)));
            let votes = self.log.0.iter().fold(0, |bits, decided| bits << 1 | u32::from(decided.votes >> number & 1));
            salted(salt, &(roles, votes, node))
        };
        let mut nodes = SmallVec::<u64, 5>::from_iter(self.nodes.iter().enumerate().map(of_node));
        nodes.sort_unstable();
        let changes = SmallVec::<_, 12>::from_iter(self.log.0.iter().map(|decided| decided.change));
        salted(salt, &(nodes, changes, self.round, self.promised, self.unmarked_left))
    }

    pub(super) fn free_steps(&self, scope: &LeaseQuorumScope) -> Vec<Step> {
        let mut steps = Vec::new();
        let exists = self.log.lease().is_some();
        let is_marked = self.log.latest().machine.marked_lease(LEASE).is_some();
        steps.extend(exists.then_some(Step::Time(true)));
        steps.extend(self.log.is_changing_members().then_some(Step::Decide(Change::Completion, ALL_NODES)));
        steps.extend(self.nodes.iter().any(|node| node.renewal.is_some()).then_some(Step::CountRenewal));
        steps.extend(self.nodes.iter().any(|node| !node.consents.is_empty()).then_some(Step::CountConsents));
        let uncounted = self.uncounted_by_askers(scope);
        for (number, node) in self.nodes.iter().enumerate() {
            steps.extend((node.applied < self.log.last()).then_some(Step::Apply(number)));
            steps.extend((self.round.is_some() && node.renewal.is_none()).then_some(Step::DeliverRenewal(number)));
            steps.extend(uncounted.iter().filter(|_| is_marked).map(|ms| Step::AskConsent(number, *ms)));
            let may_be_unmarked = scope.level < FEATURE_LEVEL_5 || self.granted_serial > 0;
            steps.extend((exists && may_be_unmarked && self.unmarked_left == 0).then_some(Step::OwnTimer(number)));
        }
        steps
    }

    /// Returns the uncounted times that a request for consent may state. Without outages, the lease
    /// must last whatever it states. With them, a voter must have stated it just now.
    fn uncounted_by_askers(&self, scope: &LeaseQuorumScope) -> Vec<u64> {
        if !scope.moves.iter().any(|(kind, _)| matches!(kind, Move::Outage | Move::Election)) {
            return vec![0];
        }
        let stated = self.nodes.iter().flat_map(|node| node.voter.due(true)).filter_map(|question| match question {
            Question::Consent { expiries, uncounted_ms } if expiries == self.expiries() => Some(uncounted_ms),
            _ => None,
        });
        stated.chain([u64::MAX]).collect()
    }

    pub(super) fn steps_of(&self, kind: Move, scope: &LeaseQuorumScope) -> Vec<Step> {
        let exists = self.log.lease().is_some();
        let nodes = self.nodes.iter().map(|node| node.applied).enumerate();
        match kind {
            Move::Renew => vec![Step::SendRenewal],
            Move::Decide(change) if !self.may_decide(change, scope) => Vec::new(),
            Move::Decide(change) if change.endangers_lease() => {
                self.log.quorums().into_iter().map(|votes| Step::Decide(change, votes)).collect()
            }
            Move::Decide(change) => vec![Step::Decide(change, ALL_NODES)],
            Move::Restart => nodes.flat_map(|(node, last)| (0..=last).map(move |at| Step::Restart(node, at))).collect(),
            Move::Revert => nodes.flat_map(|(node, last)| (0..last).map(move |at| Step::Revert(node, at))).collect(),
            Move::Snapshot => {
                nodes.filter(|(_, last)| last + 1 < self.log.last()).map(|(node, _)| Step::Snapshot(node)).collect()
            }
            Move::StaleTick => nodes.filter(|(_, last)| *last > 0).map(|(node, _)| Step::StaleTick(node)).collect(),
            Move::HearTimes => nodes.map(|(node, _)| Step::HearTimes(node)).collect(),
            Move::Conclude if exists => self.log.quorums().into_iter().chain([1]).map(Step::Conclude).collect(),
            Move::Silence if exists => vec![Step::Time(false)],
            Move::Outage if exists => vec![Step::Outage(true), Step::Outage(false)],
            Move::Election if exists => vec![Step::Outage(false)],
            Move::Absence if exists => nodes.map(|(node, _)| Step::Absence(node)).collect(),
            Move::Silence | Move::Outage | Move::Election | Move::Absence | Move::Conclude => Vec::new(),
        }
    }

    fn may_decide(&self, change: Change, scope: &LeaseQuorumScope) -> bool {
        let exists = self.log.lease().is_some();
        match change {
            Change::Grant => !exists && self.log.count(Change::RemovedPermission) == 0,
            Change::Renewal | Change::Revocation => exists && self.log.is_holder_allowed(),
            Change::Members => {
                exists && !self.log.is_changing_members() && self.log.count(change) + 1 < scope.memberships.len()
            }
            _ => exists,
        }
    }

    /// Takes a step, and checks it. Returns false if the step has no effect.
    pub(super) fn take(&mut self, step: Step, scope: &LeaseQuorumScope, findings: &mut Findings) -> Check<bool> {
        match step {
            Step::Time(has_signs) => self.pass_time(has_signs, scope),
            Step::Absence(node) => self.pass_time_without(node, scope),
            Step::Outage(knows_leader) => self.suffer_outage(knows_leader, scope),
            Step::Decide(change, votes) => self.decide(change, votes, scope)?,
            Step::Apply(node) => self.apply_next_entry(node, scope)?,
            Step::Snapshot(node) => self.install_snapshot(node, scope),
            Step::Revert(node, applied) => self.move_replica(node, applied, scope),
            Step::Restart(node, applied) => self.restart(node, applied, scope),
            Step::StaleTick(node) => {
                let Node { voter, applied, .. } = &mut self.nodes[node];
                Arc::make_mut(voter).tick(scope.tick(0, None), self.log.state(*applied - 1));
            }
            Step::HearTimes(node) => return Ok(self.hear_times(node)),
            Step::Conclude(nodes) => self.conclude(nodes, scope, findings)?,
            Step::SendRenewal => self.send_renewal(),
            Step::DeliverRenewal(node) => return Ok(self.deliver_renewal(node, scope)),
            Step::CountRenewal => return self.count_renewal(scope, findings),
            Step::AskConsent(node, uncounted_ms) => return Ok(self.ask_consent(node, uncounted_ms)),
            Step::CountConsents => return self.count_consents(scope, findings),
            Step::OwnTimer(node) => return self.expire_by_own_timer(node, scope, findings),
        }
        Ok(true)
    }

    /// Runs a tick at `node`. With `has_signs`, a read barrier has passed, unless the node lags
    /// behind what was decided before it started.
    pub(super) fn tick(&mut self, node: usize, elapsed_ms: u64, has_signs: bool, scope: &LeaseQuorumScope) {
        if self.nodes[node].voter.has_missed_change(self.log.state(self.nodes[node].applied)) {
            self.with_view(node, LeaseVoter::notice);
        }
        let Node { voter, applied, barrier, .. } = &mut self.nodes[node];
        let state = self.log.state(*applied);
        let has_passed = has_signs && *applied >= *barrier;
        if has_passed {
            *barrier = 0;
        }
        Arc::make_mut(voter).tick(scope.tick(elapsed_ms, has_passed.then_some(state.applied)), state);
    }

    fn tick_if_prompt(&mut self, node: usize, scope: &LeaseQuorumScope) {
        if scope.ticks_at_once {
            self.tick(node, 0, true, scope);
        }
    }

    fn pass_time(&mut self, has_signs: bool, scope: &LeaseQuorumScope) {
        self.promised = self.promised.saturating_sub(1);
        self.unmarked_left = self.unmarked_left.saturating_sub(1);
        self.round.iter_mut().for_each(|round| round.age = scope.ttl_steps.min(round.age + 1));
        (0..self.nodes.len()).for_each(|node| self.tick(node, scope.step_ms(), has_signs, scope));
    }

    fn pass_time_without(&mut self, absent: usize, scope: &LeaseQuorumScope) {
        let mut node = self.nodes[absent].clone();
        let tick = VoterTick { knows_leader: false, ..scope.tick(scope.step_ms(), None) };
        Arc::make_mut(&mut node.voter).tick(tick, self.log.state(node.applied));
        self.pass_time(true, scope);
        self.nodes[absent] = node;
    }

    /// The holder cannot renew in an outage, so its time is not taken off the promise.
    fn suffer_outage(&mut self, knows_leader: bool, scope: &LeaseQuorumScope) {
        for Node { voter, applied, .. } in &mut self.nodes {
            let elapsed_ms = if knows_leader { OUTAGE_MS } else { scope.step_ms() };
            // The node's timeouts have grown with the outage.
            let tick =
                VoterTick { elapsed_ms, knows_leader, allowance_ms: 2 * OUTAGE_MS as u32, ..scope.tick(0, None) };
            let voter = Arc::make_mut(voter);
            voter.tick(scope.tick(0, None), self.log.state(*applied));
            voter.tick(tick, self.log.state(*applied));
        }
    }

    pub(super) fn move_replica(&mut self, node: usize, applied: usize, scope: &LeaseQuorumScope) {
        self.nodes[node].applied = applied;
        self.tick_if_prompt(node, scope);
    }

    fn apply_next_entry(&mut self, node: usize, scope: &LeaseQuorumScope) -> Check {
        let Node { voter, applied, snapshot, .. } = self.nodes[node].clone();
        self.move_replica(node, applied + 1, scope);
        let keeps_voters = snapshot == 0 && scope.memberships.iter().all(|voters| *voters == scope.memberships[0]);
        if let Some(lease) = self.log.lease()
            && keeps_voters
        {
            let [before, after] = [&voter, &self.nodes[node].voter].map(|voter| voter.remaining_ms(LEASE, lease));
            ensure!(after <= before, "node {node} gives the lease more time, although the voters are the same");
        }
        Ok(())
    }

    pub(super) fn install_snapshot(&mut self, node: usize, scope: &LeaseQuorumScope) {
        self.nodes[node].snapshot = self.log.last();
        self.move_replica(node, self.log.last(), scope);
    }

    pub(super) fn restart(&mut self, node: usize, applied: usize, scope: &LeaseQuorumScope) {
        self.nodes[node].voter = Arc::default();
        self.nodes[node].barrier = self.log.last();
        self.move_replica(node, applied, scope);
    }

    pub(super) fn decide(&mut self, change: Change, votes: u8, scope: &LeaseQuorumScope) -> Check {
        let before = self.log.lease();
        self.log.decide(change, votes, scope);
        let after = self.log.lease();
        if before == after {
            return Ok(());
        }
        self.nodes.iter_mut().for_each(|node| node.consents.clear());
        let last_serial = self.log.latest().machine.last_serial();
        if let Change::Expiry(_) = change {
            ensure!(self.promised == 0, "the lease expires while its holder may still rely on it");
            self.round.iter_mut().filter(|it| it.age < scope.ttl_steps).for_each(|it| it.serial_min = last_serial + 1);
        }
        self.promised = if after.is_some() { scope.ttl_steps } else { 0 };
        let is_marked = self.log.latest().machine.marked_lease(LEASE).is_some();
        self.unmarked_left = if is_marked { 0 } else { self.promised };
        if change == Change::Grant {
            self.granted_serial = last_serial;
        }
        Ok(())
    }

    pub(super) fn ask(&mut self, node: usize, question: &Question) -> VoterAnswer {
        self.with_view(node, |voter, view| voter.answer(question, view))
    }

    fn with_view<T>(&mut self, node: usize, call: impl FnOnce(&mut LeaseVoter, ReplicaView<'_>) -> T) -> T {
        let Node { voter, applied, snapshot, .. } = &mut self.nodes[node];
        let state = self.log.state(*applied);
        let mut log = self.log.votes_of(node, *applied);
        // Nothing else reads the applied entries, and adding them is slow.
        if voter.has_missed_change(state) {
            log.extend(self.log.slots(*snapshot, *applied));
        }
        call(Arc::make_mut(voter), ReplicaView { node, participation: Participation::Full, state, log: &log })
    }

    /// Counts the answers that `answer_of` picks. Each arrives twice.
    fn tally(&self, question: Question, answer_of: impl Fn(&Node) -> Option<&Arc<VoterAnswer>>) -> Tally {
        let mut tally = Tally::new(question, self.nodes.len());
        for (number, node) in self.nodes.iter().enumerate().chain(self.nodes.iter().enumerate()) {
            answer_of(node).into_iter().for_each(|answer| tally.record(number, VoterAnswer::clone(answer)));
        }
        tally
    }

    fn send_renewal(&mut self) {
        let next_serial = self.log.latest().machine.last_serial() + 1;
        let serial_min = if self.log.lease().is_some() { self.granted_serial } else { next_serial };
        self.round = Some(Round { age: 0, serial_min, was_allowed: self.log.is_holder_allowed() });
        self.nodes.iter_mut().for_each(|node| node.renewal = None);
    }

    fn deliver_renewal(&mut self, node: usize, scope: &LeaseQuorumScope) -> bool {
        let answer = self.ask(node, &renewal_question());
        // The renewals that a voter asks for are among those that `Change::Renewal` stands for.
        Arc::make_mut(&mut self.nodes[node].voter).take_renewals_to_log(&self.log.latest().machine);
        let is_renewed = matches!(answer.verdicts[..], [Verdict::Renewed(_)]);
        self.nodes[node].renewal = is_renewed.then(|| answer.into());
        self.tick_if_prompt(node, scope);
        is_renewed || !scope.ticks_at_once
    }

    fn count_renewal(&mut self, scope: &LeaseQuorumScope, findings: &mut Findings) -> Check<bool> {
        let tally = self.tally(renewal_question(), |node| node.renewal.as_ref());
        let Some((round, lease)) = self.round.zip(tally.renewed(0)) else { return Ok(false) };
        ensure!(round.was_allowed, "a renewal is acknowledged that was sent after the permission was removed");
        ensure!(lease.serial >= round.serial_min, "a renewal is acknowledged, but the lease has ended within its TTL");
        if self.log.lease().is_some() && lease.serial >= self.granted_serial {
            self.promised = self.promised.max(scope.ttl_steps - round.age);
        }
        findings.seen.insert(RENEWED);
        let mut memberships = self.nodes.iter().filter_map(|node| node.renewal.as_ref()?.membership);
        findings.seen.extend(memberships.all(|membership| membership.since > 0).then_some(RENEWED_BY_NEW_MEMBERS));
        self.round = None;
        self.nodes.iter_mut().for_each(|node| node.renewal = None);
        Ok(true)
    }

    /// An expiry of an earlier serial number would change nothing, so only the current one is
    /// asked.
    fn expiries(&self) -> Vec<Expiry> {
        Vec::from_iter(self.log.lease().map(|lease| Expiry { lease: LEASE, serial: lease.serial }))
    }

    fn consent_question(&self) -> Question {
        Question::Consent { expiries: self.expiries(), uncounted_ms: u64::MAX }
    }

    fn ask_consent(&mut self, node: usize, uncounted_ms: u64) -> bool {
        let answer = Arc::new(self.ask(node, &Question::Consent { expiries: self.expiries(), uncounted_ms }));
        let has_consented = answer.verdicts == [Verdict::Consented];
        if has_consented && !self.nodes[node].consents.contains(&answer) {
            self.nodes[node].consents.push(answer);
        }
        has_consented
    }

    fn hear_times(&mut self, node: usize) -> bool {
        let question = self.consent_question();
        let mut tally = Tally::new(question.clone(), self.nodes.len());
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let answer = self.ask(other, &question);
            if !matches!(answer.verdicts[..], [Verdict::Remaining(_)]) {
                return false;
            }
            tally.record(other, answer);
        }
        Arc::make_mut(&mut self.nodes[node].voter).conclude(&tally);
        true
    }

    fn conclude(&mut self, nodes: u8, scope: &LeaseQuorumScope, findings: &mut Findings) -> Check {
        let question = self.consent_question();
        let mut tally = Tally::new(question.clone(), self.nodes.len());
        nodes_in(nodes).into_iter().for_each(|node| tally.record(node, self.ask(node, &question)));
        let concluded = Arc::make_mut(&mut self.nodes[0].voter).conclude(&tally).pop();
        self.tick_if_prompt(0, scope);
        let Some(Expiry { serial, .. }) = concluded else { return Ok(()) };
        findings.seen.extend(tally.agreed_expiries().is_empty().then_some(EXPIRES_CLOSED));
        self.decide(Change::Expiry(serial), ALL_NODES, scope)
    }

    /// A node may have consented in several memberships, but only one of its answers counts. So
    /// this tries each membership as the preferred one.
    fn count_consents(&mut self, scope: &LeaseQuorumScope, findings: &mut Findings) -> Check<bool> {
        let agreed = self.nodes.iter().flat_map(|node| &node.consents).find_map(|preferred| {
            let tally = self.tally(self.consent_question(), |node| {
                node.consents.iter().find(|consent| *consent == preferred).or(node.consents.first())
            });
            tally.agreed_expiries().pop()
        });
        let Some(Expiry { serial, .. }) = agreed else { return Ok(false) };
        findings.seen.insert(EXPIRES);
        self.decide(Change::Expiry(serial), ALL_NODES, scope).map(|()| true)
    }

    fn expire_by_own_timer(&mut self, node: usize, scope: &LeaseQuorumScope, findings: &mut Findings) -> Check<bool> {
        let mut timers = LeaseTimers::default();
        let store = &self.log.state(self.nodes[node].applied).machine;
        (0..=TTL_MS / TICK_MS_MAX).for_each(|_| timers.tick(TICK_MS_MAX, true, store));
        let is_current = |expiry: &Expiry| self.log.lease().is_some_and(|lease| lease.serial == expiry.serial);
        let Some(Expiry { serial, .. }) = timers.due(true).pop().filter(is_current) else { return Ok(false) };
        findings.seen.insert(EXPIRES_UNMARKED);
        self.decide(Change::Expiry(serial), ALL_NODES, scope).map(|()| true)
    }
}
