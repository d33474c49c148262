//! Enumerates the reachable states of the abstract protocol within given bounds.

#![allow(clippy::disallowed_types, reason = "the order of a set of states does not matter")]

use super::invariant::clauses;
use super::protocol::{Action, Domain, Protocol, SmallestQuorums};
use crate::collections::{VecSet, collect};
use crate::scopes::sequences::Commands;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Quorums;
use stateright::actor::Id;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::{Arc, mpsc};

/// The set of enabled actions, which corresponds to `SpecVotes`, `SpecCounted` or `Spec` in
/// `spec/tla/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Specification {
    /// Phases 1 and 2.
    Votes,
    /// Phases 1 and 2, and leaders that count votes.
    Counted,
    /// All actions.
    All,
}

/// A finite instance of the abstract protocol: the bounds of a scope of TLC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The number of acceptors.
    pub nodes: usize,
    /// The members of the first slots. The members of a slot decide by majority.
    pub first: BTreeSet<Id>,
    /// The memberships that a value can change to.
    pub members: Vec<BTreeSet<Id>>,
    /// The number of slots between a membership change and the first slot in which it takes effect.
    pub window: Slot,
    /// The number of ballots. Who leads in a ballot does not matter to the abstract protocol.
    pub ballots: u64,
    /// The number of slots.
    pub slots: Slot,
    /// The number of ordinary values, which leave the membership unchanged. They are the values
    /// `0..plain`. The value `plain + i` changes the membership to `members[i]`.
    pub plain: u8,
    /// The enabled actions.
    pub specification: Specification,
}

/// The result of visiting every state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The number of distinct states.
    pub states: usize,
    /// A clause of the invariant that some state breaks.
    pub broken: Option<&'static str>,
}

impl Instance {
    /// Parses the bounds from a file in `spec/tla/scopes/`. Returns `None` if one is missing.
    pub fn of_scope(text: &str) -> Option<Self> {
        let line = |start: &str| text.lines().find_map(|line| line.trim().strip_prefix(start));
        let set = |name: &str| line(name)?.strip_prefix(" = {")?.strip_suffix('}');
        let names = |set: &str| -> Vec<String> {
            set.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
        };
        let count = |name: &str| set(name).map(|set| names(set).len());
        let nodes = names(set("Node")?);
        let members = |set: &str| -> Option<BTreeSet<Id>> {
            names(set).iter().map(|name| nodes.iter().position(|node| node == name).map(Id::from)).collect()
        };
        let named = set("Members")?.split('}').filter_map(|set| set.split_once('{'));
        Some(Instance {
            nodes: nodes.len(),
            first: members(set("First")?)?,
            members: named.map(|(_, set)| members(set)).collect::<Option<_>>()?,
            window: line("Window = ")?.parse().ok()?,
            ballots: count("Ballot")? as u64,
            slots: count("Slot")? as Slot,
            plain: u8::try_from(count("Plain")?).ok()?,
            specification: match line("SPECIFICATION ")? {
                "SpecVotes" => Specification::Votes,
                "SpecCounted" => Specification::Counted,
                _ => Specification::All,
            },
        })
    }

    /// All values.
    pub fn values(&self) -> Range<u8> {
        0..self.plain + self.members.len() as u8
    }

    /// The ballots and slots of this instance, with the quorums of each slot. The quorums depend on
    /// `state`, because decided values can change the membership.
    pub fn domain(&self, state: &Protocol<u8>) -> Domain {
        let ballots = (1..=self.ballots).map(|round| Ballot { round, node: Id::from(0) }).collect();
        let quorums = |members: &VecSet<&BTreeSet<Id>>| {
            let mut all = SmallestQuorums::default();
            for members in members.iter() {
                let own = SmallestQuorums::of(&members.iter().copied().collect::<Vec<_>>(), Quorums::Majorities);
                all.electing.extend(own.electing);
                all.accepting.extend(own.accepting);
            }
            all
        };
        let quorums = collect((0..).zip(self.members_at(&state.decided).iter().map(quorums)));
        Domain::of_quorums(quorums, ballots, 0..self.slots)
    }

    /// Computes the members of each slot from the decided values, like `MembersAt` in the TLA+
    /// module. The result is indexed by slot. Each element is a set of memberships: it holds the
    /// slot's one membership, or is empty while that membership is unknown.
    fn members_at(&self, decided: &BTreeSet<(Slot, u8)>) -> Vec<VecSet<&BTreeSet<Id>>> {
        let mut all = vec![VecSet::from_iter([&self.first])];
        for slot in 1..self.slots {
            let before = all.last().cloned().unwrap_or_default();
            let effective = match slot.checked_sub(self.window + 1) {
                None => before,
                Some(changed_in) => {
                    let values = decided.iter().filter(|(at, _)| *at == changed_in).map(|(_, value)| value);
                    let named = |value: &u8| self.members.get(usize::from(value.checked_sub(self.plain)?));
                    values.flat_map(|value| named(value).map_or_else(|| before.clone(), |it| collect([it]))).collect()
                }
            };
            all.push(effective);
        }
        all
    }

    /// Returns every action that may be enabled in some state.
    fn actions(&self) -> Vec<Action<u8>> {
        let domain = self.domain(&Protocol::default());
        let nodes = || (0..self.nodes).map(Id::from);
        let mut all = Vec::new();
        for slot in domain.slots.clone() {
            for value in self.values() {
                for ballot in domain.ballots.iter().copied() {
                    all.push(Action::Propose { ballot, slot, value });
                    all.extend(nodes().map(|node| Action::CastVote { node, ballot, slot, value }));
                    if self.specification >= Specification::Counted {
                        all.push(Action::Decide { ballot, slot, value });
                    }
                    if self.specification == Specification::All {
                        all.push(Action::Mark { ballot, slot, value });
                        all.extend(nodes().map(|node| Action::DecideMarked { node, ballot, slot, value }));
                    }
                }
                if self.specification == Specification::All {
                    all.extend(nodes().map(|node| Action::Store { node, slot, value }));
                }
            }
        }
        let promises =
            |ballot: &Ballot| nodes().map(|node| Action::Promise { node, ballot: *ballot }).collect::<Vec<_>>();
        all.extend(domain.ballots.iter().flat_map(promises));
        all
    }

    /// Returns every state that can be reached in at most `steps` steps.
    pub fn within(&self, steps: usize) -> HashSet<Protocol<u8>> {
        let (states, reached) = mpsc::channel();
        let instance = self.clone();
        let actions = self.actions().into_iter().map(|action| (String::new(), action));
        let apply = move |(state, domain): &mut (Protocol<u8>, Arc<Domain>), (_, action): &(String, Action<u8>)| {
            let is_possible = state.take(domain, action).is_ok();
            if is_possible {
                *domain = instance.domain(state).into();
            }
            Ok(is_possible)
        };
        let start = (Vec::new(), Ok((Protocol::default(), self.domain(&Protocol::default()).into())));
        let commands = Commands { steps: actions.collect(), depth: steps, last: Vec::new() };
        let found = commands
            .model(vec![start], apply, move |_, (state, _)| {
                states.send(state.clone()).map_err(|error| error.to_string())
            })
            .found();
        assert_eq!(found.broken, None);
        reached.try_iter().collect()
    }

    /// Returns the names of the clauses that `state` violates.
    pub fn broken(&self, state: &Protocol<u8>) -> Vec<&'static str> {
        let domain = self.domain(state);
        clauses().into_iter().filter(|(_, holds)| !holds(state, &domain)).map(|(name, _)| name).collect()
    }

    /// Visits every reachable state and checks the invariant in each.
    pub fn exhaust(&self) -> Found {
        let states = self.within(usize::MAX);
        let broken = states.iter().find_map(|state| self.broken(state).first().copied());
        Found { states: states.len(), broken }
    }
}
