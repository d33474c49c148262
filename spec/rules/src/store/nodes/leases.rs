//! Carries out the tasks of the lease drivers, and carries questions to the voters. Keeps its own
//! account of how long the holder of each lease may rely on it.

use super::clients::StoreRequest;
use super::cluster::{Cluster, Envelope, Frame};
use super::host::Host;
use super::witness;
use paxos_consensus::node::Node;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::{Act, Entry, Operation};
use paxos_store::delegation::Ticket;
use paxos_store::lease_driver::{LeaseTask, LeaseTick, voters};
use paxos_store::lease_quorum::{Question, ReplicaView, Tally, Verdict, VoterAnswer};
use paxos_store::{Caller, Command, Expiry, Lease, LeaseId, Maintenance, Mvcc, Request, Required};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// A question that waits for the voters' answers.
#[derive(Clone, Debug, Hash)]
pub(super) struct Round {
    question: Question,
    tally: Tally,
    pub(super) sent_at: u64,
    /// The first slot that no node had applied then.
    floor: Slot,
}

/// All times are in milliseconds.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct LeaseAccounts {
    /// One account for each grant.
    accounts: Vec<Account>,
    /// The account of each lease that exists.
    open: BTreeMap<LeaseId, usize>,
    serials: BTreeMap<u64, Serial>,
    /// When each node last renewed each serial number in memory.
    renewed_at: BTreeMap<(usize, u64), u64>,
    /// The serial numbers to whose expiry each node has consented.
    consents: BTreeSet<(usize, u64)>,
    /// The highest floor that each node has told.
    floors: BTreeMap<usize, u64>,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
struct Account {
    promised_until: u64,
    expired_at: Option<u64>,
}

/// A grant or a renewal in the log.
#[derive(Clone, Copy, Debug, Hash)]
struct Serial {
    id: LeaseId,
    account: usize,
    /// When a node first applied it, plus the TTL.
    ends_at: u64,
    ttl_ms: u64,
}

fn revokes(entry: &Entry<Command>, id: LeaseId) -> bool {
    entry.operations().iter().any(|operation| {
        matches!(operation, Operation::InSession { act: Act::Apply(Command::Call(call)), .. }
            if call.request == Request::Revoke(id))
    })
}

fn view_of(at: usize, node: &Node<Mvcc>) -> ReplicaView<'_> {
    let state = node.state();
    ReplicaView { node: at, participation: node.participation(), state: &state.executor, log: &state.durable.log }
}

impl Cluster {
    pub(super) fn tick_leases(&mut self, at: usize) {
        let Host { node, environment, leases, voter, leases_ticked_at, .. } = &mut self.hosts[at];
        let is_slow = environment.measured.is_some_and(|measured| measured.slots_in_transit.is_some());
        let tick = LeaseTick {
            node: at,
            leader: node.state().following.map(|ballot| ballot.node.into()),
            elapsed_ms: self.now - std::mem::replace(leases_ticked_at, self.now),
            allowance_ms: if is_slow { 1500 } else { 0 },
            round_trip_ms: if is_slow { 100 } else { 0 },
        };
        if voter.has_missed_change(node.applied()) {
            voter.notice(view_of(at, node));
        }
        let mut tasks = leases.tick_timers(tick, node.applied());
        tasks.extend(leases.tick_voter(voter, tick, node.applied()));
        tasks.into_iter().for_each(|task| self.carry_out(at, task));
    }

    fn carry_out(&mut self, at: usize, task: LeaseTask) {
        match task {
            LeaseTask::Submit(purpose, request) => self.submit(at, request, Some(purpose)),
            LeaseTask::Ask(question) => self.ask_voters(at, question),
        }
    }

    pub(super) fn renew(&mut self, at: usize, leases: &[LeaseId]) {
        self.ask_voters(at, Question::Renew { caller: self.user(), leases: leases.into() });
    }

    fn ask_voters(&mut self, at: usize, question: Question) {
        let host = &mut self.hosts[at];
        let voters = voters(host.node.applied().settings.as_deref()).unwrap_or_default();
        let ticket = host.tickets.begin(());
        for &to in &voters {
            self.network.push_back(Envelope { from: at, to, frame: Frame::Question(ticket, question.clone()) });
        }
        let tally = Tally::new(question.clone(), voters.len());
        host.rounds.insert(ticket, Round { question, tally, sent_at: self.now, floor: self.chosen.latest().applied });
    }

    pub(super) fn answer_question(&mut self, at: usize, question: &Question) -> VoterAnswer {
        let Host { node, voter, .. } = &mut self.hosts[at];
        let answer = voter.answer(question, view_of(at, node));
        for (index, verdict) in answer.verdicts.iter().enumerate() {
            match (question, verdict) {
                (Question::Renew { leases, .. }, Verdict::Renewed(lease)) => {
                    self.check_renewal(at, leases[index], *lease)
                }
                (Question::Consent { expiries, .. }, Verdict::Consented) => {
                    self.check_consent(at, expiries[index].serial)
                }
                _ => {}
            }
        }
        let floor = self.leases.floors.entry(at).or_default();
        *floor = answer.floor.unwrap_or(0).max(*floor);
        answer
    }

    /// Whether node `at` has promised not to renew `serial` in memory.
    fn refuses(&self, at: usize, serial: u64) -> bool {
        self.leases.consents.contains(&(at, serial)) || self.leases.floors.get(&at) >= Some(&serial)
    }

    fn check_renewal(&mut self, at: usize, id: LeaseId, Lease { serial, .. }: Lease) {
        let renewed = self.leases.serials.get(&serial).map(|serial| serial.id);
        self.require(renewed == Some(id), || format!("node {at} answers for lease {id} with lease {renewed:?}"));
        self.require(!self.refuses(at, serial), || format!("node {at} renews lease {id}, against its promise"));
        self.leases.renewed_at.insert((at, serial), self.now);
    }

    fn check_consent(&mut self, at: usize, serial: u64) {
        let Some(&Serial { id, ends_at, ttl_ms, .. }) = self.leases.serials.get(&serial) else {
            return self.require(false, || format!("node {at} consents to the expiry of a lease that never existed"));
        };
        let ends_at = self.leases.renewed_at.get(&(at, serial)).map_or(ends_at, |renewed_at| renewed_at + ttl_ms);
        let early_ms = ends_at.saturating_sub(self.now);
        self.require(early_ms == 0, || format!("node {at} consents to the expiry of lease {id} {early_ms} ms early"));
        self.leases.consents.insert((at, serial));
    }

    pub(super) fn count_answer(&mut self, at: usize, ticket: Ticket, voter: usize, answer: VoterAnswer) {
        let Some(round) = self.hosts[at].rounds.get_mut(&ticket) else { return };
        round.tally.record(voter, answer);
        if round.tally.is_settled() {
            self.end_round(at, ticket);
        }
    }

    pub(super) fn end_oldest_round(&mut self, at: usize) {
        if let Some(ticket) = self.hosts[at].rounds.keys().next() {
            self.end_round(at, *ticket);
        }
    }

    fn end_round(&mut self, at: usize, ticket: Ticket) {
        let host = &mut self.hosts[at];
        host.tickets.end(ticket);
        let Some(round) = host.rounds.remove(&ticket) else { return };
        let Question::Renew { caller, leases } = &round.question else {
            let task = host.leases.on_tally(&mut host.voter, &round.tally);
            task.iter().for_each(|task| self.check_agreed_expiry(task));
            return task.into_iter().for_each(|task| self.carry_out(at, task));
        };
        let mut left = Vec::new();
        for (id, renewed) in leases.iter().zip(round.tally.renewals()) {
            match renewed {
                Some(lease) => self.check_acknowledgement(&round, caller, *id, lease),
                None => left.push(*id),
            }
        }
        if !left.is_empty() {
            self.witness(witness::RENEWED_TOGETHER, left.len() < leases.len());
            self.submit(at, self.request_of_user(Request::RenewAndMark(left)), None);
        }
    }

    fn check_agreed_expiry(&mut self, task: &LeaseTask) {
        let LeaseTask::Submit(_, StoreRequest::Write { act: Act::Apply(Command::Maintain(command)), .. }) = task else {
            return;
        };
        let Maintenance::Expire(expiries) = &**command else { return };
        self.witness(witness::AGREED_EXPIRY, true);
        for &Expiry { lease, serial } in expiries {
            let refusing = (0..self.hosts.len()).filter(|at| self.refuses(*at, serial));
            let refusing = BTreeSet::from_iter(refusing.map(Id::from));
            let mut memberships = self.chosen.since(0).iter().rev().filter_map(|state| state.settings.as_ref());
            let has_quorum = memberships.any(|settings| settings.latest().is_majority(&refusing));
            self.require(has_quorum, || {
                format!("the expiry of lease {lease} is proposed while a quorum may still renew it")
            });
        }
    }

    fn check_acknowledgement(&mut self, round: &Round, caller: &Caller, id: LeaseId, lease: Lease) {
        let may_renew =
            |store: &Mvcc| store.lease(id).is_some() && store.authorize(caller, &Required::Lease(id)).is_ok();
        let was_allowed = self.chosen.since(round.floor).iter().any(|state| may_renew(&state.machine));
        self.require(was_allowed, || format!("lease {id} is renewed, but it had ended, or its holder was denied"));
        let Some(&Serial { account, ttl_ms, .. }) = self.leases.serials.get(&lease.serial).filter(|it| it.id == id)
        else {
            return self.require(false, || format!("lease {id} is renewed by the verdict on another lease"));
        };
        self.leases.accounts[account].promised_until =
            self.leases.accounts[account].promised_until.max(round.sent_at + ttl_ms);
        self.check_account(id, account);
    }

    fn check_account(&mut self, id: LeaseId, account: usize) {
        let Account { promised_until, expired_at } = self.leases.accounts[account];
        let early_ms = expired_at.map_or(0, |expired_at| promised_until.saturating_sub(expired_at));
        self.require(early_ms == 0, || format!("lease {id} expires {early_ms} ms before the end of its TTL"));
    }

    /// Follows the leases through an entry that a node has just applied for the first time.
    pub(super) fn check_chosen_leases(&mut self, entry: &Entry<Command>, before: &Mvcc, after: &Mvcc) {
        for (id, _) in before.leases().filter(|(id, _)| after.lease(*id).is_none()) {
            if let Some(account) = self.leases.open.remove(&id)
                && !revokes(entry, id)
            {
                self.leases.accounts[account].expired_at = Some(self.now);
                self.witness(witness::EXPIRED, true);
                self.check_account(id, account);
            }
        }
        let LeaseAccounts { accounts, open, serials, .. } = &mut self.leases;
        for (id, lease) in after.leases().filter(|(id, lease)| before.lease(*id) != Some(*lease)) {
            let account = *open.entry(id).or_insert_with(|| {
                accounts.push(Account::default());
                accounts.len() - 1
            });
            let ttl_ms = 1000 * lease.ttl.unsigned_abs();
            accounts[account].promised_until = self.now + ttl_ms;
            serials.insert(lease.serial, Serial { id, account, ends_at: self.now + ttl_ms, ttl_ms });
        }
    }
}
