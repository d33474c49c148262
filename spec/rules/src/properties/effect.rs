//! The *effect* of a step is the data needed to add that step to the recorded history of a run
//! (`record.rs`). It includes the step's votes, proposals and decisions.
//!
//! Many different steps have the same effect. The engine therefore saves work by checking each
//! combination of history and effect only once.

use super::audit::{AuditOf, EntryOf};
use super::participants::{MsgOf, Stored};
use super::seen::Seen;
use super::specified::Specified;
use super::transition::stored_or_empty;
use crate::collections::collect;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The effect of a step on the recorded history. The rules that use the history see nothing else of
/// the step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Effect<M: Specified = Kv> {
    /// The node that took the step.
    pub node: Id,
    /// The votes that the node cast: slot, ballot, and the entry in its log.
    pub votes: Vec<(Slot, Ballot, Option<EntryOf<M>>)>,
    /// The slots that the node learned to be decided in this step, each with the entry in its log,
    /// or `None` if the entry is truncated. After a restart, all its decided slots are listed.
    pub decided: Vec<(Slot, Option<EntryOf<M>>)>,
    /// The node's applied state and the state in its snapshot, each with its digest, for comparison
    /// with other nodes. Each of the two is listed only if the step changed it or is a restart. A
    /// state with no applied slots is never listed.
    pub applied: Vec<(u64, Executor<AuditOf<M>>)>,
    /// Maps the tag that identifies a command to the number of times that the node's state machine
    /// has applied the command in total. Empty if the step did not change the applied state.
    pub counts: BTreeMap<u8, u8>,
    /// The proposals that the node sent, including repeated ones: slot, ballot, entry.
    pub proposed: BTreeSet<(Slot, Ballot, EntryOf<M>)>,
    /// The settings in the log as the node has applied it, if the node sent proposals.
    pub settings: Option<Arc<Settings>>,
    /// The client's request that arrived: the client, and its number for the attempt.
    pub asked: Option<(Id, u64)>,
    /// The whole step, if it answered a client.
    pub answering: Option<Box<Answering<M>>>,
}

/// A copy of a whole step that answered a client. The rules on answers need most of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Answering<M: Specified = Kv> {
    node: Id,
    input: Input<MsgOf<M>, Timer>,
    before: State<AuditOf<M>>,
    stored_before: Option<Stored<AuditOf<M>>>,
    after: State<AuditOf<M>>,
    stored_after: Option<Stored<AuditOf<M>>>,
    sends: Vec<(Id, MsgOf<M>)>,
}

impl<M: Specified> Effect<M> {
    /// Extracts the effect of a step.
    pub fn of(seen: &Seen<'_, AuditOf<M>>) -> Self {
        let stored_before = stored_or_empty(seen.stored_before);
        let stored_after = stored_or_empty(seen.stored_after);
        let before = seen.before;
        let after = seen.after;
        let is_new = |(slot, ballot): &(&Slot, &Ballot)| stored_before.accepted.get(*slot) != Some(*ballot);
        let newly = stored_after.accepted.iter().filter(is_new);
        let from = if seen.is_restart() { 0 } else { before.durable.decided };
        let asked = match seen.delivered() {
            Some((client, Message::Request { number, .. })) => Some((client, *number)),
            _ => None,
        };
        let proposed = seen.sends.iter().filter_map(|(_, message)| match message {
            Message::Accept { ballot, slot, entry } => Some((*slot, *ballot, entry.clone())),
            _ => None,
        });
        // The effect includes the applied state and the snapshot only if this step changed them;
        // unchanged ones were checked at an earlier step. The effect of a restart always includes
        // both, so that they are checked again.
        let is_other = |now: &Executor<AuditOf<M>>, then: &Executor<AuditOf<M>>| seen.is_restart() || now != then;
        let applies = is_other(&after.executor, &before.executor);
        let keeps = is_other(&after.durable.snapshot, &before.durable.snapshot);
        let proposes = seen.sends.iter().any(|(_, message)| matches!(message, Message::Accept { .. }));
        let answers = seen.sends.iter().any(|(_, message)| matches!(message, Message::Reply { .. }));
        Effect {
            node: seen.node,
            votes: newly.map(|(slot, ballot)| (*slot, *ballot, stored_after.log.get(slot).cloned())).collect(),
            decided: (from..after.durable.decided).map(|slot| (slot, after.durable.log.get(&slot).cloned())).collect(),
            applied: [(applies, &after.executor), (keeps, &after.durable.snapshot)]
                .into_iter()
                .filter(|(is_new, executor)| *is_new && executor.applied > 0)
                .map(|(_, executor)| (digest(executor), executor.clone()))
                .collect(),
            counts: if applies { after.executor.machine.counts.clone() } else { BTreeMap::new() },
            settings: after.executor.settings.clone().filter(|_| proposes),
            proposed: collect(proposed),
            asked,
            answering: answers.then(|| Box::new(Answering::new(seen))),
        }
    }

    /// Whether the engine can skip this effect, because it changes no recorded history and breaks
    /// no rule. Skipping hides nothing: if the history itself violates a rule, the step that last
    /// changed the history has reported that.
    pub fn is_nothing(&self) -> bool {
        let Effect { node: _, votes, decided, applied, counts, proposed, settings: _, asked, answering } = self;
        let voted = !votes.is_empty() || !proposed.is_empty() || !decided.is_empty();
        !voted && applied.is_empty() && counts.is_empty() && asked.is_none() && answering.is_none()
    }
}

impl<M: Specified> Answering<M> {
    fn new(seen: &Seen<'_, AuditOf<M>>) -> Self {
        Answering {
            node: seen.node,
            input: seen.input.clone(),
            before: seen.before.clone(),
            stored_before: seen.stored_before.clone(),
            after: seen.after.clone(),
            stored_after: seen.stored_after.clone(),
            sends: seen.sends.to_vec(),
        }
    }

    /// The step as the rules see it.
    pub fn seen(&self) -> Seen<'_, AuditOf<M>> {
        Seen {
            node: self.node,
            input: &self.input,
            before: &self.before,
            stored_before: &self.stored_before,
            after: &self.after,
            stored_after: &self.stored_after,
            sends: &self.sends,
        }
    }
}

pub use crate::engine::stable_hash as digest;
