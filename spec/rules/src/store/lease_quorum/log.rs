//! The decided log, with the real state after each entry.

use super::LeaseQuorumScope;
use crate::store::standalone::requests::{call_by, first_token, put_leased, set_user};
use imbl::OrdMap;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_store::{
    Caller, Command, Expiry, FEATURE_LEVEL_5, Lease, LeaseId, Maintenance, Mvcc, Request, TokenChange, Txn,
};
use stateright::actor::Id;
use std::fmt;
use std::sync::Arc;

pub(super) const LEASE: LeaseId = 7;
pub(super) const TTL_MS: u64 = 2000;
const HOLDER_TOKEN: &str = "t";
const ADMIN_TOKEN: &str = "r";

pub(super) fn holder() -> Caller {
    Caller::Token(HOLDER_TOKEN.into())
}

/// What an entry of the log does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// The holder renews the lease. From level 5 on, that marks it.
    Renewal,
    /// The holder revokes the lease.
    Revocation,
    /// The holder is granted a lease with the same ID again.
    Grant,
    /// The holder's user loses its permission to write.
    RemovedPermission,
    /// An administrator attaches a key that the holder may not write.
    ForeignKey,
    /// The next membership is named.
    Members,
    /// No-ops complete a change of the members.
    Completion,
    /// The feature level is raised to 5.
    Raise,
    /// The lease expires, if it has this serial number.
    Expiry(u64),
}

impl Change {
    /// Whether it matters which nodes have voted for the entry. All nodes vote for the others.
    pub(super) fn endangers_lease(self) -> bool {
        matches!(self, Change::Revocation | Change::RemovedPermission | Change::ForeignKey | Change::Members)
    }
}

/// An entry, and the state after it.
pub(super) struct Decided {
    /// `None` for the scripted beginning.
    pub(super) change: Option<Change>,
    /// The nodes that have voted for the entry, one bit for each.
    pub(super) votes: u8,
    slot: Slot,
    entry: Entry<Command>,
    pub(super) state: Executor<Mvcc>,
}

/// The decided entries. A node that has applied entry `n` has the state of that entry.
#[derive(Clone)]
pub(super) struct Log(pub(super) Arc<Vec<Arc<Decided>>>);

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|decided| (decided.change, decided.votes))).finish()
    }
}

fn members(scope: &LeaseQuorumScope, number: usize) -> Vec<(Id, Role)> {
    let role = |node| if scope.memberships[number].contains(&node) { Role::Voter } else { Role::Learner };
    (0..node_count(scope)).map(|node| (node.into(), role(node))).collect()
}

pub(super) fn node_count(scope: &LeaseQuorumScope) -> usize {
    scope.memberships.iter().copied().flatten().max().map_or(0, |node| node + 1)
}

/// Applies `entry` in the next slot, and returns it.
fn apply(state: &mut Executor<Mvcc>, entry: Entry<Command>) -> Entry<Command> {
    state.apply(state.applied, &entry, &Configuration::of_voters(1));
    entry
}

/// Applies an entry with `act`, in the session that the first slot has opened.
fn apply_act(state: &mut Executor<Mvcc>, act: Act<Command>) -> Entry<Command> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: state.applied };
    apply(
        state,
        Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: id.sequence, act }].into()),
    )
}

fn grant() -> Act<Command> {
    Act::Apply(call_by(HOLDER_TOKEN, Request::Grant { id: LEASE, ttl: TTL_MS as i64 / 1000 }))
}

fn renewal(state: &Executor<Mvcc>) -> Act<Command> {
    let renew = if state.level() >= FEATURE_LEVEL_5 { Request::RenewAndMark } else { Request::Renew };
    Act::Apply(call_by(HOLDER_TOKEN, renew(vec![LEASE])))
}

fn set_holder(permission: &str) -> Act<Command> {
    Act::Apply(call_by(ADMIN_TOKEN, set_user("holder", &[permission], TokenChange::KeepOr(HOLDER_TOKEN.into()))))
}

/// Returns the state of a new cluster with users, and without a lease.
pub(super) fn state_before_grant(scope: &LeaseQuorumScope) -> Executor<Mvcc> {
    let configuration =
        Configuration { members: members(scope, 0).into_iter().collect(), ..Configuration::of_voters(1) };
    let settings = Settings { window: 2, horizon: 2, ..Settings::of_file(&configuration, &Options::default()) };
    let mut state = Executor::default();
    apply(&mut state, Entry::Batch([Operation::Open { node: 0.into(), incarnation: 0 }].into()));
    for level in 1..=scope.level {
        apply_act(&mut state, Act::RaiseLevel(Settings { level, ..settings.clone() }.into()));
    }
    apply_act(&mut state, Act::Apply(first_token("one", true)));
    apply_act(&mut state, set_holder("write:own"));
    state
}

impl Log {
    /// Returns a log in which the holder has been granted the lease, and has renewed it once.
    pub(super) fn new(scope: &LeaseQuorumScope) -> Log {
        let mut state = state_before_grant(scope);
        apply_act(&mut state, grant());
        let slot = state.applied;
        let act = renewal(&state);
        let entry = apply_act(&mut state, act);
        Log(Arc::new(vec![Arc::new(Decided { change: None, votes: 0, slot, entry, state })]))
    }

    pub(super) fn last(&self) -> usize {
        self.0.len() - 1
    }

    pub(super) fn state(&self, applied: usize) -> &Executor<Mvcc> {
        &self.0[applied].state
    }

    pub(super) fn latest(&self) -> &Executor<Mvcc> {
        self.state(self.last())
    }

    pub(super) fn lease(&self) -> Option<Lease> {
        self.latest().machine.lease(LEASE)
    }

    fn settings(&self) -> &Settings {
        self.latest().settings.as_ref().expect("the cluster has settings")
    }

    pub(super) fn count(&self, change: Change) -> usize {
        self.0.iter().filter(|decided| decided.change == Some(change)).count()
    }

    pub(super) fn is_changing_members(&self) -> bool {
        self.latest().applied < self.settings().complete_at()
    }

    /// Whether the holder may renew. The checker tells that from the entries, not from the store.
    pub(super) fn is_holder_allowed(&self) -> bool {
        let since_grant = self.0.iter().rev().take_while(|decided| decided.change != Some(Change::Grant));
        self.count(Change::RemovedPermission) == 0
            && !since_grant.into_iter().any(|decided| decided.change == Some(Change::ForeignKey))
    }

    /// Returns the smallest quorums that can decide the next slot, one bit for each node.
    pub(super) fn quorums(&self) -> Vec<u8> {
        let configuration = self.settings().configurations.at(self.latest().applied);
        let voters = configuration.voters().fold(0u8, |set, node| set | 1 << usize::from(node));
        (0..=voters).filter(|set| set & !voters == 0 && set.count_ones() == voters.count_ones() / 2 + 1).collect()
    }

    /// Returns the votes of `node` for the entries after entry `applied`.
    pub(super) fn votes_of(&self, node: usize, applied: usize) -> OrdMap<Slot, Entry<Command>> {
        let voted = self.0[applied + 1..].iter().filter(|decided| decided.votes >> node & 1 == 1);
        voted.map(|decided| (decided.slot, decided.entry.clone())).collect()
    }

    /// Returns the slots of the entries after entry `after`, up to entry `last`.
    pub(super) fn slots(&self, after: usize, last: usize) -> impl Iterator<Item = (Slot, Entry<Command>)> {
        self.0.iter().take(last + 1).skip(after + 1).flat_map(|decided| {
            let no_ops = (decided.slot + 1..decided.state.applied).map(|slot| (slot, Entry::Noop));
            no_ops.chain([(decided.slot, decided.entry.clone())])
        })
    }

    /// Decides a change of members that changes nothing, and completes it.
    pub(super) fn repeat_members(&mut self) {
        let settings = self.settings();
        let members = settings.latest().members.clone().into_iter().collect();
        self.decide_act(Change::Completion, Act::ChangeMembers { based_on: settings.since, members }, 0);
        self.decide_act(Change::Completion, Act::ExpireUnused(0), 0);
    }

    pub(super) fn decide(&mut self, change: Change, votes: u8, scope: &LeaseQuorumScope) {
        let settings = self.settings();
        let act = match change {
            Change::Renewal => renewal(self.latest()),
            Change::Revocation => Act::Apply(call_by(HOLDER_TOKEN, Request::Revoke(LEASE))),
            Change::Grant => grant(),
            Change::RemovedPermission => set_holder("read:own"),
            Change::ForeignKey => {
                Act::Apply(call_by(ADMIN_TOKEN, Request::Txn(Txn::of(vec![put_leased("foreign", "v", LEASE)]))))
            }
            Change::Members => {
                let members = members(scope, self.count(Change::Members) + 1);
                Act::ChangeMembers { based_on: settings.since, members }
            }
            Change::Completion => Act::ExpireUnused(0),
            Change::Raise => Act::RaiseLevel(Settings { level: FEATURE_LEVEL_5, ..settings.clone() }.into()),
            Change::Expiry(serial) => Act::Apply(Maintenance::Expire(vec![Expiry { lease: LEASE, serial }]).into()),
        };
        self.decide_act(change, act, votes);
    }

    pub(super) fn decide_act(&mut self, change: Change, act: Act<Command>, votes: u8) {
        let mut state = self.latest().clone();
        let slot = state.applied;
        let entry = apply_act(&mut state, act);
        while change == Change::Completion && state.applied < self.settings().complete_at() {
            apply(&mut state, Entry::Noop);
        }
        Arc::make_mut(&mut self.0).push(Arc::new(Decided { change: Some(change), votes, slot, entry, state }));
    }
}
