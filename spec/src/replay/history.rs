//! The common history of all nodes: every vote that became durable, the values that were chosen by
//! these votes, and the messages that left a node.

use super::verdicts::Violations;
use crate::display;
use crate::properties::bootstrap::{founds, is_vote};
use crate::properties::step_checker::Rule;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{self, Act, Message, MessageOf, Operation, Request};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::trace::line::Digest;
use paxos_store::{Command, Mvcc};
use rustc_hash::FxHashSet;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

/// The history so far.
#[derive(Default)]
pub(super) struct History {
    /// Each membership, by the first slot to which it applies.
    configurations: BTreeMap<Slot, Configuration>,
    /// Every node that is known to have been a member, or that has a trace.
    pub(super) members: BTreeSet<Id>,
    /// The messages that have left their nodes: sender, receiver, digest.
    sent: FxHashSet<(Id, Id, Digest)>,
    /// Durable votes for values that are not known to be chosen, by slot and ballot.
    votes: BTreeMap<(Slot, Ballot), BTreeMap<Digest, BTreeSet<Id>>>,
    /// The values chosen in each slot.
    chosen: BTreeMap<Slot, BTreeMap<Digest, Chosen>>,
    /// Decisions of nodes in slots where votes may be missing from the traces.
    decided: BTreeMap<Slot, Digest>,
    /// For each slot with a snapshot, the state after it.
    snapshots: BTreeMap<Slot, Digest>,
    /// The commands that clients have asked for.
    asked: FxHashSet<Digest>,
    /// Votes in slots below this one may be missing from the traces.
    pub(super) unseen_below: Slot,
    /// The members whose traces are complete from the beginning.
    pub(super) fully_traced: BTreeSet<Id>,
    /// The initial members: those whose data directory was created to bootstrap a new cluster.
    initial_members: BTreeSet<Id>,
    /// The names of the rules that some step exercised.
    pub(super) exercised_rules: BTreeSet<&'static str>,
    /// The number of steps that all nodes have completed.
    pub(super) steps: u64,
    machine: PhantomData<Mvcc>,
}

/// A chosen value.
struct Chosen {
    /// The ballot in which the value was chosen first.
    first: Ballot,
    /// The number of completed steps when the value was chosen.
    since: u64,
    /// All ballots in which any node voted for the value.
    ballots: BTreeSet<Ballot>,
}

impl History {
    pub(super) fn new(configuration: Configuration) -> Self {
        History {
            fully_traced: configuration.members.keys().copied().collect(),
            members: configuration.members.keys().copied().collect(),
            configurations: BTreeMap::from([(0, configuration)]),
            ..History::default()
        }
    }

    /// Records the latest membership in the settings that a node has applied. A node votes under a
    /// new membership only after applying the entry that defines it. So the replay learns of each
    /// membership before it has to count votes under it.
    pub(super) fn learn_members(&mut self, settings: Option<&Settings>) {
        let Some((from, latest)) = settings.map(|settings| settings.configurations.latest()) else { return };
        if !self.configurations.contains_key(&from) || self.members.is_empty() {
            self.members.extend(latest.members.keys().copied());
            self.configurations.insert(from, latest.clone());
        }
    }

    /// The members of a slot.
    fn at(&self, slot: Slot) -> &Configuration {
        let (_, configuration) =
            self.configurations.range(..=slot).next_back().expect("slot 0 always has a configuration");
        configuration
    }

    /// The number of slots in which a value is chosen.
    pub(super) fn chosen(&self) -> usize {
        self.chosen.len()
    }

    /// For each chosen value, how many steps were completed after it was chosen.
    pub(super) fn chosen_ages(&self) -> BTreeMap<(Slot, Digest), u64> {
        let ages = self.chosen.iter().flat_map(|(slot, values)| {
            values.iter().map(|(value, chosen)| ((*slot, *value), self.steps - chosen.since))
        });
        ages.collect()
    }

    /// Records that a message has left its node.
    pub(super) fn send(&mut self, src: Id, dst: Id, message: Digest) {
        self.sent.insert((src, dst, message));
    }

    /// Whether a message has left its node. It is given by its sender, its receiver and its digest.
    pub(super) fn was_sent(&self, message: (Id, Id, Digest)) -> bool {
        self.sent.contains(&message)
    }

    /// Whether the traces of all members are complete.
    pub(super) fn is_complete(&self) -> bool {
        self.members.iter().all(|node| self.fully_traced.contains(node))
    }

    /// Whether `node` is a voter or a learner, or was one. Clients are neither.
    pub(super) fn is_member(&self, node: Id) -> bool {
        self.members.contains(&node)
    }

    /// Records the write that a client asks for.
    pub(super) fn ask(&mut self, message: &MessageOf<Mvcc>) {
        if let Message::Request { request: Request::Write { act, .. }, .. } = message {
            self.asked.insert(Digest::of(act));
        }
    }

    /// Records that what a node had saved is durable: its votes and its snapshot.
    pub(super) fn stored(&mut self, node: Id, before: &Durable<Mvcc>, after: &Durable<Mvcc>, broken: &mut Violations) {
        // `diff` visits only what changed.
        for item in before.accepted.diff(&after.accepted) {
            let (slot, ballot) = match item {
                DiffItem::Add(slot, ballot) | DiffItem::Update { new: (slot, ballot), .. } => (*slot, *ballot),
                DiffItem::Remove(..) => continue,
            };
            if !is_vote(slot, ballot) {
                self.initial_members.insert(node);
            } else if let Some(entry) = after.log.get(&slot) {
                self.vote(node, slot, ballot, entry, broken);
            }
        }
        if after.snapshot.applied != before.snapshot.applied {
            self.exercised_rules.insert(Rule::Prefix.name());
            let applied = after.snapshot.applied;
            let digest = Digest::of(&after.snapshot);
            if *self.snapshots.entry(applied).or_insert(digest) != digest {
                let why = format!("the state after {applied} slots differs from that of another replica");
                broken.add(Rule::Prefix.name(), why);
            }
        }
    }

    fn vote(&mut self, node: Id, slot: Slot, ballot: Ballot, entry: &message::Entry<Command>, broken: &mut Violations) {
        let value = Digest::of(entry);
        self.exercised_rules.insert(Rule::OneValueABallot.name());
        let configuration = self.at(slot).clone();
        let chosen = self.chosen.entry(slot).or_default();
        let values = self.votes.entry((slot, ballot)).or_default();
        let in_ballot = chosen.iter().filter(|(_, chosen)| chosen.ballots.contains(&ballot)).map(|(value, _)| value);
        if values.keys().chain(in_ballot).any(|other| *other != value) {
            let entry = display::entry::<Mvcc>(entry);
            let why = format!("a vote in slot {slot} at ballot {ballot} is for `{entry}`, another for another value");
            broken.add(Rule::OneValueABallot.name(), why);
        }
        if let Some(chosen) = chosen.get_mut(&value) {
            chosen.ballots.insert(ballot);
        } else {
            let voters = values.entry(value).or_default();
            voters.insert(node);
            if configuration.is_majority(voters) {
                self.exercised_rules.insert(Rule::Agreement.name());
                let others = self.votes.range((slot, Ballot::default())..).take_while(|((s, _), _)| *s == slot);
                let ballots = others.filter(|(_, values)| values.contains_key(&value)).map(|((_, ballot), _)| *ballot);
                chosen.insert(value, Chosen { first: ballot, since: self.steps, ballots: ballots.collect() });
                if self.decided.get(&slot).is_some_and(|decided| *decided != value) {
                    let entry = display::entry::<Mvcc>(entry);
                    let why = format!("in slot {slot}, `{entry}` is chosen, but another value was decided");
                    broken.add(Rule::DecidedIsChosen.name(), why);
                }
            }
        }
        let other = chosen.iter().find(|(other, _)| **other != value);
        if let (Some(Chosen { first: now, .. }), Some((_, Chosen { first: before, .. }))) = (chosen.get(&value), other)
        {
            let entry = display::entry::<Mvcc>(entry);
            let why = format!(
                "in slot {slot} another value was chosen at ballot {before}, and `{entry}` was chosen at ballot {now}"
            );
            broken.add(Rule::Agreement.name(), why);
        }
        // Once a value is chosen, further votes for it add nothing, so they are forgotten.
        for (_, values) in self.votes.range_mut((slot, Ballot::default())..).take_while(|((s, _), _)| *s == slot) {
            values.retain(|value, _| !chosen.contains_key(value));
        }
        if chosen.is_empty() {
            self.chosen.remove(&slot);
        }
        let of_slot = self.votes.range((slot, Ballot::default())..).take_while(|((s, _), _)| *s == slot);
        let empty_ballots: Vec<_> = of_slot.filter(|(_, values)| values.is_empty()).map(|(place, _)| *place).collect();
        for place in empty_ballots {
            self.votes.remove(&place);
        }
    }

    /// Records the decisions in the state with which a file begins, for the slots whose votes may
    /// be missing from the traces.
    pub(super) fn decided_before(&mut self, durable: &Durable<Mvcc>, broken: &mut Violations) {
        for (slot, entry) in durable.log.range(..durable.decided.min(self.unseen_below)) {
            self.decide(*slot, Some(entry), broken);
        }
    }

    /// Checks that a node may treat `slot` as decided: its value must have been chosen. `entry` is
    /// the node's entry for the slot, or `None` if the node has none. Violations are added to
    /// `broken`.
    pub(super) fn decide(&mut self, slot: Slot, entry: Option<&message::Entry<Command>>, broken: &mut Violations) {
        self.exercised_rules.insert(Rule::DecidedIsChosen.name());
        if slot < self.unseen_below {
            // The traces may lack votes for this slot, so do not require a quorum. Check only that
            // no other value is chosen or decided in the slot.
            let Some(entry) = entry else { return };
            let value = Digest::of(entry);
            let is_other = self.chosen.get(&slot).is_some_and(|values| !values.contains_key(&value));
            if is_other || *self.decided.entry(slot).or_insert(value) != value {
                let entry = display::entry::<Mvcc>(entry);
                let why = format!("decides `{entry}` in slot {slot}, where another value is chosen or decided");
                broken.add(Rule::DecidedIsChosen.name(), why);
            }
            return;
        }
        let Some(entry) = entry else {
            if !self.chosen.contains_key(&slot) {
                broken.add(Rule::DecidedIsChosen.name(), format!("skips slot {slot}, where no value is chosen"));
            }
            return;
        };
        if !self.chosen.get(&slot).is_some_and(|values| values.contains_key(&Digest::of(entry))) {
            let entry = display::entry::<Mvcc>(entry);
            broken.add(
                Rule::DecidedIsChosen.name(),
                format!("decides `{entry}` in slot {slot}, which no quorum voted for"),
            );
        }
        if self.is_complete() {
            self.exercised_rules.insert(Rule::Validity.name());
        }
        let unasked = |operation: &&Operation<_>| match operation {
            Operation::Open { node, .. } => !self.is_member(*node),
            Operation::InSession { act, .. } => {
                self.is_unasked(act) && !(self.has_bootstrap_quorum() && founds(slot, entry))
            }
        };
        if let Some(operation) = entry.operations().iter().find(|operation| self.is_complete() && unasked(operation)) {
            let operation = display::operation::<Mvcc>(operation);
            broken.add(Rule::Validity.name(), format!("slot {slot} holds `{operation}`, which no client asked for"));
        }
    }

    /// Returns whether the initial members form a quorum. They may then raise the feature level
    /// without a client's request.
    fn has_bootstrap_quorum(&self) -> bool {
        self.at(0).is_majority(&self.initial_members)
    }

    fn is_unasked(&self, act: &Act<Command>) -> bool {
        !self.asked.contains(&Digest::of(act))
    }
}
