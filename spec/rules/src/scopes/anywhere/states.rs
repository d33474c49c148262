//! Lists the states of a replica.

use crate::collections::{VecSet, collect};
use crate::properties::audit::{Audit, Tagged};
use imbl::OrdMap;
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::leader::{Leader, Proposal};
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId, entry_bytes};
use paxos_consensus::replica::proposer::Proposer;
use paxos_consensus::replica::{Replica, Role, State};
use stateright::actor::{Actor, Id, Out};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Three ballots in ascending order: the round and the owner of each.
pub type Ballots = [(u64, usize); 3];

pub const NODES: usize = 3;

/// The bounds of the states.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// The ballots, in ascending order.
    pub ballots: Vec<Ballot>,
    /// The values that a slot may hold.
    pub values: [Entry<Tagged>; 2],
    /// A replica that does not lead may have voted in this many slots, from the first one on.
    pub votes: Slot,
    /// The first slot. All before it are decided and truncated.
    pub first: Slot,
}

impl Bounds {
    /// Bounds with a no-op and a batch as values, and with votes in the first slot.
    pub fn of(ballots: &Ballots) -> Bounds {
        let ballots = ballots.iter().map(|(round, node)| Ballot { round: *round, node: (*node).into() }).collect();
        Bounds { ballots, values: [Entry::Noop, Entry::Batch([operation(1, 1)].into())], votes: 1, first: 0 }
    }

    /// Bounds with two batches whose operations have the same names, and with votes in two slots.
    pub(super) fn of_two_slots(ballots: &Ballots) -> Bounds {
        let values = [1, 2].map(|below| Entry::Batch([operation(2, below)].into()));
        Bounds { values, votes: 2, ..Bounds::of(ballots) }
    }

    /// The same bounds, with all slots before `first` decided and truncated.
    pub(super) fn behind(self, first: Slot) -> Bounds {
        Bounds { first, ..self }
    }

    /// The storage of a replica whose snapshot covers the slots below `decided`.
    pub(super) fn truncated(&self, decided: Slot) -> Durable<Audit> {
        let snapshot = Executor { applied: decided, ..Executor::default() };
        Durable { decided, snapshot, ..Durable::default() }
    }

    /// Lists `None`, and every possible vote in a ballot that `is_wanted` accepts.
    pub(super) fn votes(&self, is_wanted: impl Fn(&Ballot) -> bool) -> Vec<Option<(Ballot, Entry<Tagged>)>> {
        let cast = |ballot: Ballot| self.values.clone().map(|entry| Some((ballot, entry)));
        [None].into_iter().chain(self.ballots.iter().copied().filter(is_wanted).flat_map(cast)).collect()
    }
}

/// The state of one replica, and what the replica has stored.
pub type Local = (State<Audit>, Durable<Audit>);

/// A write with the number `sequence` in its session. Its client has received the answers to all
/// operations numbered below `acknowledged_below`.
pub(super) fn operation(sequence: u64, acknowledged_below: u64) -> Operation<Tagged> {
    let puts = vec![Put { key: "k".into(), val: "v".into(), ver: None }];
    let act = Act::Apply(Tagged { tag: 1, command: Command::Write { puts, atomic: false } });
    let id = OperationId { session: SessionId { slot: 1000, position: 0 }, sequence };
    Operation::InSession { id, by_node: false, acknowledged_below, act }
}

fn sets() -> impl Iterator<Item = BTreeSet<Id>> {
    let members = |set: u32| (0..NODES).filter(|node| set & 1 << node != 0).map(Id::from).collect();
    (0u32..1 << NODES).map(members)
}

/// The two copies of a replica's durable state.
struct DurableCopies {
    stored: Durable<Audit>,
    /// This copy may have more decisions than the stored one, since decisions are saved lazily.
    memory: Durable<Audit>,
}

/// Enumerates the pairs of durable state on disk and durable state in memory that a replica may
/// have.
fn durables(bounds: &Bounds) -> Vec<DurableCopies> {
    let mut all = Vec::new();
    let first = bounds.first;
    let promises = [Ballot::default()].into_iter().chain(bounds.ballots.iter().copied());
    for (promised, vote) in promises
        .flat_map(|promised| bounds.votes(|ballot| *ballot <= promised).into_iter().map(move |vote| (promised, vote)))
    {
        let promised_at = if promised == Ballot::default() { 0 } else { first };
        let mut stored = Durable { promised, promised_at, ..bounds.truncated(first) };
        if let Some((ballot, entry)) = &vote {
            stored.accepted.insert(first, *ballot);
            stored.log.insert(first, entry.clone());
        }
        all.push(DurableCopies { stored: stored.clone(), memory: stored.clone() });
        for entry in bounds.values.clone() {
            let mut memory = stored.clone();
            memory.accepted.clear();
            memory.log.insert(first, entry);
            memory.decided = first + 1;
            all.push(DurableCopies { stored: stored.clone(), memory });
        }
        // The slot is decided in memory, and already truncated there.
        let memory = Durable { promised, promised_at, ..bounds.truncated(first + 1) };
        all.push(DurableCopies { stored: stored.clone(), memory });
        if vote.is_some() {
            continue;
        }
        // Add the states in which slot `first` is decided on disk, too. Either the log holds its
        // value, or an installed snapshot covers the slot.
        let cut = Durable { snapshot: bounds.truncated(first + 1).snapshot, decided: first + 1, ..stored.clone() };
        let with = |entry| Durable { decided: first + 1, log: OrdMap::unit(first, entry), ..stored.clone() };
        for decided in bounds.values.clone().map(with).into_iter().chain([cut]) {
            // The replica made its promise before the slot was decided, or afterwards.
            for promised_at in promised_at..=first + 1 {
                let decided = Durable { promised_at, ..decided.clone() };
                all.push(DurableCopies { stored: decided.clone(), memory: decided });
            }
        }
    }
    // All of these again, with a vote in the next slot.
    let next = all.iter().flat_map(|DurableCopies { stored, memory }| {
        let votes = bounds.votes(|ballot| bounds.votes > 1 && *ballot <= stored.promised).into_iter().flatten();
        votes.map(move |(ballot, entry)| {
            [stored, memory].map(|durable| Durable {
                accepted: durable.accepted.update(first + 1, ballot),
                log: durable.log.update(first + 1, entry.clone()),
                ..durable.clone()
            })
        })
    });
    let next: Vec<_> = next.map(|[stored, memory]| DurableCopies { stored, memory }).collect();
    all.extend(next);
    all
}

/// Enumerates the states of a candidate in the ballot that it has promised.
fn candidacies(bounds: &Bounds, node: Id, stored: &Durable<Audit>) -> Vec<Proposer<Tagged>> {
    if stored.accepted.values().any(|ballot| *ballot == stored.promised) {
        return Vec::new();
    }
    // The candidate counts its own report, so the highest reported vote is at least its own.
    let reported = |slot: Slot| {
        let own = stored.accepted.get(&slot).copied();
        let votes = bounds.votes(|ballot| *ballot < stored.promised).into_iter();
        votes.filter(move |top| top.as_ref().map(|(ballot, _)| *ballot) >= own)
    };
    let mut all = Vec::new();
    for promised in sets().filter(|set| set.contains(&node)) {
        for first in stored.promised_at..=bounds.first + 2 {
            let source = promised.iter().copied().find(|other| *other != node && first > stored.promised_at);
            for top in reported(bounds.first) {
                for next in reported(bounds.first + 1) {
                    let votes = [(bounds.first, top.clone()), (bounds.first + 1, next)];
                    let votes = votes.into_iter().filter_map(|(slot, vote)| Some((slot, vote?)));
                    all.push(Proposer {
                        ballot: stored.promised,
                        promised: promised.clone(),
                        votes: collect(votes),
                        first,
                        source: source.unwrap_or(node),
                    });
                }
            }
        }
    }
    all
}

/// Enumerates the states of a leader in the ballot that it has promised.
pub fn leaderships(bounds: &Bounds, node: Id, stored: &Durable<Audit>, decided: Slot) -> Vec<Leader<Tagged>> {
    let values = &bounds.values;
    let mut all = Vec::new();
    let empty = Leader {
        ballot: stored.promised,
        next: decided,
        proposals: BTreeMap::new(),
        queue: VecDeque::new(),
        known: BTreeSet::new(),
        contacts: (0..NODES).map(Id::from).collect(),
        round: 0,
        acknowledged: BTreeMap::new(),
        reads: Vec::new(),
        rounds: BTreeMap::new(),
        levels: BTreeMap::new(),
        caught_up: BTreeSet::new(),
    };
    let proposal =
        |entry: &Entry<Tagged>, votes| Proposal { entry: entry.clone(), bytes: entry_bytes::<Audit>(entry), votes };
    let proposes = |proposals: BTreeMap<Slot, Proposal<Tagged>>| {
        let operations = proposals.values().flat_map(|proposal| proposal.entry.operations());
        let known = collect(operations.map(Operation::key));
        Leader { next: decided + proposals.len() as Slot, proposals, known, ..empty.clone() }
    };
    // A leader counts its own vote for a proposal only if it has stored that vote. The enumerated
    // leaders count their own vote only in the first undecided slot, not in the second.
    let is_own = |votes: &BTreeSet<Id>| votes.contains(&node);
    let has_stored = |entry: &Entry<Tagged>| {
        stored.accepted.get(&decided) == Some(&stored.promised) && stored.log.get(&decided) == Some(entry)
    };
    all.push(empty.clone());
    let mut two = Vec::new();
    for (entry, votes) in values.iter().flat_map(|entry| sets().map(move |votes| (entry, votes))) {
        if is_own(&votes) && !has_stored(entry) {
            continue;
        }
        let first = proposal(entry, votes);
        all.push(proposes(collect([(decided, first.clone())])));
        for (next, votes) in values.iter().flat_map(|next| sets().map(move |votes| (next, votes))) {
            if !is_own(&votes) {
                two.push(proposes(collect([(decided, first.clone()), (decided + 1, proposal(next, votes))])));
            }
        }
    }
    // A leader that has heard no other node steps down when its election timer fires.
    let unheard = all.clone().into_iter().map(|leader| Leader { contacts: BTreeSet::new(), ..leader });
    let unheard = unheard.collect::<Vec<_>>();
    let queued = all.clone().into_iter().map(with_queue);
    all.extend(queued.collect::<Vec<_>>());
    all.extend(unheard);
    all.extend(two);
    all
}

/// The same leader, with an operation in its queue.
pub(super) fn with_queue(mut leader: Leader<Tagged>) -> Leader<Tagged> {
    let waiting = operation(1, 1);
    leader.known.insert(waiting.key());
    leader.queue.push_back(waiting);
    leader
}

pub fn locals(replica: &Replica<Audit>, bounds: &Bounds, node: Id) -> Vec<Local> {
    let mut all = Vec::new();
    let ballots = &bounds.ballots;
    for DurableCopies { stored, memory } in durables(bounds) {
        let mut out = Out::new();
        let started = replica.on_start(node, &Some(Arc::new(memory)), &mut out);
        let is_heard = |ballot: &&Ballot| **ballot >= stored.promised && ballot.node != node;
        let heard = ballots.iter().filter(is_heard).copied().map(Some);
        for following in [None].into_iter().chain(heard) {
            all.push((State { following, ..started.clone() }, stored.clone()));
        }
        // A replica asks for pre-votes for a ballot one round above its promised ballot. If a
        // higher ballot has outbid the replica, it goes one round above that ballot instead.
        let above = ballots.iter().filter(|ballot| **ballot > stored.promised);
        let polled: VecSet<Ballot> = [stored.promised].iter().chain(above).map(|ballot| ballot.next(node)).collect();
        for (ballot, granted) in polled.iter().flat_map(|ballot| sets().map(move |granted| (*ballot, granted))) {
            if granted.contains(&node) {
                all.push((State { role: Role::Polling { ballot, granted }, ..started.clone() }, stored.clone()));
            }
        }
        if stored.promised.node != node || stored.promised == Ballot::default() {
            continue;
        }
        for proposer in candidacies(bounds, node, &stored) {
            all.push((State { role: Role::Preparing(proposer), ..started.clone() }, stored.clone()));
        }
        if stored.log.contains_key(&(bounds.first + 1)) {
            continue;
        }
        for leader in leaderships(bounds, node, &stored, started.durable.decided) {
            let following = Some(leader.ballot);
            all.push((State { role: Role::Leading(leader), following, ..started.clone() }, stored.clone()));
        }
    }
    all
}
