//! How a voter answers questions about marked leases. Nothing here is saved.
//!
//! # Invariants
//!
//! - A voter consents only if a whole TTL has passed since it last renewed the lease, since it
//!   first saw the serial number, since it started, and since it noticed a change of voters.
//! - It never renews a serial number to whose expiry it may have consented, even before a restart.
//! - It renews a serial number only until the voters change.

use super::messages::{Membership, Question, Verdict, VoterAnswer};
use super::tally::Tally;
use super::timers::MarkedLeaseTimers;
use super::votes::EndangeredLeases;
use crate::limits::LEASE_BATCH_MAX;
use crate::{Call, Caller, Command, Expiry, Lease, LeaseId, LeaseTimerInput, Mvcc, Request, Required};
use imbl::OrdMap;
use paxos_consensus::identity::Participation;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::operation::{Act, Entry, Operation};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a node's replica between two of its steps.
#[derive(Clone, Copy)]
pub struct ReplicaView<'a> {
    /// The node's number.
    pub node: usize,
    /// Whether the node may vote with its present disk.
    pub participation: Participation,
    /// The applied state.
    pub state: &'a Executor<Mvcc>,
    /// The replica's log, which ends with the entries that it has voted for and not applied.
    pub log: &'a OrdMap<Slot, Entry<Command>>,
}

/// What a node knows at one tick: see [`LeaseVoter::tick`].
#[derive(Clone, Copy, Debug)]
pub struct VoterTick {
    /// The milliseconds since the previous tick.
    pub elapsed_ms: u64,
    /// Whether the node follows a leader, or leads.
    pub knows_leader: bool,
    /// If a linearizable read barrier has passed since the previous tick, the slot that it gave.
    pub barrier: Option<Slot>,
    /// The milliseconds by which the node currently extends its timeouts for slow links and disks.
    pub allowance_ms: u32,
    /// The longest round trip to another voter, in milliseconds.
    pub round_trip_ms: u32,
}

/// One node's part in renewing and expiring marked leases. A node that starts has the default.
#[derive(Clone, Debug, Default, Hash)]
pub struct LeaseVoter {
    timers: MarkedLeaseTimers,
    /// The first unapplied slot of the newest state that the voter has seen.
    applied: Slot,
    /// The last serial number of that state.
    last_serial: u64,
    /// The slot at which the latest membership of that state takes effect.
    membership_since: Slot,
    /// The voters of that membership.
    voters: BTreeSet<usize>,
    /// Only serial numbers above this one are renewed. `None` after a start, until a read barrier
    /// has shown all serial numbers to which the node may have consented before.
    floor: Option<u64>,
    /// The refused renewals that only a new serial number cures, each with its caller.
    renewals_to_log: BTreeMap<LeaseId, Caller>,
}

fn membership_since(state: &Executor<Mvcc>) -> Slot {
    state.settings.as_ref().map_or(0, |settings| settings.configurations.latest().0)
}

impl ReplicaView<'_> {
    /// Returns the membership in which the node votes. Returns `None` during a change of members,
    /// and if the node is no voter or may not trust its disk.
    fn steady_membership(&self) -> Option<Membership> {
        let settings = self.state.settings.as_ref()?;
        let (since, configuration) = settings.configurations.latest();
        let may_vote = match self.participation {
            Participation::Full => true,
            Participation::From(slot) => self.state.applied >= slot,
            _ => false,
        };
        let is_steady = self.state.applied >= settings.complete_at();
        (may_vote && is_steady && configuration.is_voter(self.node.into()))
            .then(|| Membership { since, voters: configuration.voters().count() })
    }
}

impl LeaseVoter {
    /// Advances the timers. The caller must obtain `state` before it reads the clock, and let no
    /// question be answered between reading the clock and this call.
    pub fn tick(&mut self, tick: VoterTick, state: &Executor<Mvcc>) {
        self.notice_with_log(state, &OrdMap::new());
        if self.floor.is_none() && tick.barrier.is_some_and(|slot| slot <= self.applied) {
            self.floor = Some(self.last_serial);
        }
        let VoterTick { elapsed_ms, knows_leader, barrier, allowance_ms, round_trip_ms } = tick;
        self.timers.round_trip_ms = round_trip_ms.into();
        let input = LeaseTimerInput { elapsed_ms, knows_leader, has_barrier_passed: barrier.is_some(), allowance_ms };
        self.timers.tick(input, state);
    }

    /// Whether `state` has a change of members that the voter has not seen. Call
    /// [`LeaseVoter::notice`] then, or a tick will take it for a change of voters.
    pub fn has_missed_change(&self, state: &Executor<Mvcc>) -> bool {
        state.applied >= self.applied && membership_since(state) != self.membership_since
    }

    /// Takes note of the replica's state, unless a newer one was seen.
    pub fn notice(&mut self, view: ReplicaView<'_>) {
        self.notice_with_log(view.state, view.log);
    }

    /// `state` may follow a snapshot, and so be any number of changes of members ahead.
    fn notice_with_log(&mut self, state: &Executor<Mvcc>, log: &OrdMap<Slot, Entry<Command>>) {
        if state.applied < self.applied {
            return;
        }
        let has_change = self.has_missed_change(state);
        self.last_serial = state.machine.last_serial();
        if has_change && !(self.applied..state.applied).all(|slot| self.keeps_voters(log.get(&slot))) {
            self.timers.restart_all();
            self.floor = self.floor.and(Some(self.last_serial));
        }
        if has_change || self.voters.is_empty() {
            self.voters =
                state.settings.iter().flat_map(|settings| settings.latest().voters()).map(usize::from).collect();
        }
        self.membership_since = membership_since(state);
        self.applied = state.applied;
    }

    /// Whether `entry` is known, and names no other voters than those that this voter has seen.
    fn keeps_voters(&self, entry: Option<&Entry<Command>>) -> bool {
        let keeps = |operation: &Operation<Command>| {
            let Operation::InSession { act: Act::ChangeMembers { members, .. }, .. } = operation else { return true };
            let voters = members.iter().filter(|(_, role)| *role == Role::Voter).map(|(node, _)| usize::from(*node));
            BTreeSet::from_iter(voters) == self.voters
        };
        entry.is_some_and(|entry| entry.operations().iter().all(keeps))
    }

    /// Whether the node, whose applied state is `store`, should run a read barrier.
    pub fn needs_read_barrier(&self, store: &Mvcc) -> bool {
        self.timers.has_unconfirmed_time() || self.floor.is_none() && store.rules().renews_leases_in_memory
    }

    /// Answers a question of any node, which may be this one.
    pub fn answer(&mut self, question: &Question, view: ReplicaView<'_>) -> VoterAnswer {
        self.notice(view);
        let store = &view.state.machine;
        // A full disk can take the replica back to a state with earlier serial numbers or members.
        let has_reverted = view.state.applied < self.applied;
        let membership = view.steady_membership().filter(|_| !has_reverted);
        let verdicts = match question {
            Question::Remaining { .. } if view.participation == Participation::Excluded => Vec::new(),
            Question::Remaining { id, lease } => vec![self.report_timer(*id, *lease, store)],
            _ if membership.is_none() => Vec::new(),
            Question::Consent { expiries, uncounted_ms } => {
                expiries.iter().map(|expiry| self.consent(*expiry, *uncounted_ms, store)).collect()
            }
            Question::Renew { caller, leases } => {
                let votes = view.log.range(view.state.applied..).map(|(_, entry)| entry);
                let endangered = EndangeredLeases::find(votes, store, caller);
                let renew = |id: &LeaseId| {
                    if endangered.contains(*id) { Verdict::Refused } else { self.renew(*id, caller, store) }
                };
                leases.iter().map(renew).collect()
            }
        };
        VoterAnswer { membership, verdicts, floor: self.floor }
    }

    fn renew(&mut self, id: LeaseId, caller: &Caller, store: &Mvcc) -> Verdict {
        let Some(lease) = store.marked_lease(id) else { return Verdict::Refused };
        let is_allowed =
            store.check_no_unfinished_restore().is_ok() && store.authorize(caller, &Required::Lease(id)).is_ok();
        if !is_allowed || self.floor.is_none() {
            return Verdict::Refused;
        }
        if self.needs_new_serial(id, lease) {
            // The other voters may be a quorum without this one, which would then refuse for ever.
            self.renewals_to_log.insert(id, caller.clone());
            return Verdict::Refused;
        }
        self.timers.restart(id, lease);
        Verdict::Renewed(lease)
    }

    fn needs_new_serial(&self, id: LeaseId, lease: Lease) -> bool {
        self.floor.is_some_and(|floor| lease.serial <= floor) || self.timers.has_consented(id, lease)
    }

    fn consent(&mut self, expiry: Expiry, uncounted_by_asker_ms: u64, store: &Mvcc) -> Verdict {
        let Some(lease) = store.marked_lease(expiry.lease).filter(|lease| lease.serial == expiry.serial) else {
            return Verdict::Refused;
        };
        let missed_ms = self.timers.uncounted_ms(expiry.lease, lease).saturating_sub(uncounted_by_asker_ms);
        match self.timers.remaining_ms(expiry.lease, lease).saturating_sub(missed_ms) {
            0 => {
                self.timers.record_consent(expiry.lease);
                Verdict::Consented
            }
            ms => Verdict::Remaining(ms),
        }
    }

    /// Describes the timer of a lease that the asking node knows as `asked`. A voter that lags has
    /// not even begun to time it.
    fn report_timer(&self, id: LeaseId, asked: Lease, store: &Mvcc) -> Verdict {
        match store.marked_lease(id) {
            _ if store.last_serial() < asked.serial => Verdict::Remaining(asked.ttl_ms()),
            Some(lease) => Verdict::Timer {
                remaining_ms: self.remaining_ms(id, lease),
                uncounted_ms: self.timers.uncounted_ms(id, lease),
            },
            None => Verdict::Remaining(0),
        }
    }

    /// Returns the milliseconds that a marked lease has left by this node's timer alone.
    pub fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        self.timers.remaining_ms(id, lease)
    }

    /// Returns the requests for consent that a voter should send now. `leads` says whether it is
    /// the leader. Pass the answers to [`LeaseVoter::conclude`] before asking again.
    pub fn due(&self, leads: bool) -> Vec<Question> {
        self.timers.due(leads)
    }

    /// Takes the answers to a request for consent, and returns the expiries to propose. The others
    /// become due again when a voter that had time left can consent, or when their last TTL ends.
    pub fn conclude(&mut self, tally: &Tally) -> Vec<Expiry> {
        tally.closed_expiries().for_each(|expiry| self.timers.close(expiry));
        let mut expiries = tally.agreed_expiries();
        for (expiry, wait_ms) in tally.postponed_expiries() {
            match self.timers.remaining_ms_of_closed(expiry) {
                Some(0) => expiries.push(expiry),
                closed_ms => self.timers.postpone(expiry, wait_ms.min(closed_ms.unwrap_or(u64::MAX))),
            }
        }
        expiries
    }

    /// Returns the renewals that the node should propose, so that this voter renews those leases in
    /// memory again. `store` is the applied state. A renewal that fails need not be repeated,
    /// because the next refusal brings it back.
    pub fn take_renewals_to_log(&mut self, store: &Mvcc) -> Vec<Call> {
        let mut by_caller = BTreeMap::<Caller, Vec<LeaseId>>::new();
        for _ in 0..LEASE_BATCH_MAX {
            let Some((id, caller)) = self.renewals_to_log.pop_first() else { break };
            if store.marked_lease(id).is_some_and(|lease| self.needs_new_serial(id, lease)) {
                by_caller.entry(caller).or_default().push(id);
            }
        }
        by_caller.into_iter().map(|(caller, ids)| Call::new(caller, Request::Renew(ids))).collect()
    }
}
