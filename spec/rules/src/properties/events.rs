//! The events without which the main properties hold vacuously. For example, `linearizable` says
//! nothing about reads in a scope that answers none.
//!
//! A scope exercises such a property only if its search reaches the event, by a step within the
//! bounds. Steps of the setup script do not count. Supporting properties have no event: they are
//! exercised by any step that they apply to ([`Rule::asked`]).

use super::bootstrap;
use super::effect::Effect;
use super::participants::{MsgOf, ParticipantOf, WantOf, item_of};
use super::record::RecordOf;
use super::recovery::RECOVERY;
use super::specified::Specified;
use super::step_checker::{Rule, StepChecker};
use crate::engine::{Ghost, NO_PANIC, StepView, View};
use paxos_consensus::machine::Value;
use paxos_consensus::replica::message::{Act, Done, Entry, Message, Operation, OperationId, Outcome};
use paxos_consensus::trace::Input;
use stateright::actor::Id;

/// An event that a main property needs. Each has one bit in a mask of events.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// A replica votes, and a value is chosen.
    ValueChosen,
    /// A replica promises or votes.
    PromiseOrVote,
    /// A replica applies slots, and then has applied as many as another replica.
    SameSlotsApplied,
    /// A replica promises, votes or decides.
    ProtocolStep,
    /// A linearizable read is answered after a command was applied.
    ReadAnswered,
    /// A command is applied, and was sent or chosen more than once.
    CommandRepeated,
    /// A client gets an answer.
    RequestAnswered,
    /// A replica takes, installs or sends a snapshot.
    SnapshotMade,
    /// A leader proposes after it has applied a change of members.
    ProposalAfterChange,
    /// A raise of the feature level is proposed, or a member is asked whether it supports one.
    UpgradeAttempted,
    /// A node with entries or a snapshot takes a step. A cluster is recovered from what it stores.
    DataStored,
    /// A replica receives a request or proposes.
    WorkAccepted,
    /// A replica takes any step.
    AnyStep,
}

impl Event {
    const ALL: [Event; 13] = [
        Event::ValueChosen,
        Event::PromiseOrVote,
        Event::SameSlotsApplied,
        Event::ProtocolStep,
        Event::ReadAnswered,
        Event::CommandRepeated,
        Event::RequestAnswered,
        Event::SnapshotMade,
        Event::ProposalAfterChange,
        Event::UpgradeAttempted,
        Event::DataStored,
        Event::WorkAccepted,
        Event::AnyStep,
    ];

    /// The event that `property` needs, if it needs one.
    pub(crate) fn needed_by(property: &str) -> Option<Event> {
        Event::ALL.into_iter().find(|event| event.property() == property)
    }

    fn property(self) -> &'static str {
        match self {
            Event::ValueChosen => Rule::Agreement.name(),
            Event::PromiseOrVote => Rule::PromisesKept.name(),
            Event::SameSlotsApplied => Rule::Prefix.name(),
            Event::ProtocolStep => Rule::RefinesSpec.name(),
            Event::ReadAnswered => Rule::Linearizable.name(),
            Event::CommandRepeated => Rule::ExactlyOnce.name(),
            Event::RequestAnswered => Rule::OneAnswer.name(),
            Event::SnapshotMade => Rule::Snapshots.name(),
            Event::ProposalAfterChange => Rule::Members.name(),
            Event::UpgradeAttempted => Rule::LevelIsSupported.name(),
            Event::DataStored => RECOVERY,
            Event::WorkAccepted => Rule::Bounded.name(),
            Event::AnyStep => NO_PANIC,
        }
    }

    pub(crate) fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// The mask of the events that `step` may be, as far as the step alone shows. [`confirmed`] decides
/// those that also depend on the rest of the system.
pub(crate) fn candidates<M: Specified>(
    checker: &StepChecker<M>,
    step: &StepView<'_, ParticipantOf<M>>,
    effect: Option<&Effect<M>>,
) -> u32 {
    let Some((before, after)) = step.before.replica().zip(step.after.replica()) else { return 0 };
    let has = |is_so: fn(&Effect<M>) -> bool| effect.is_some_and(is_so);
    let votes = has(|effect| !effect.votes.is_empty());
    let proposes = has(|effect| !effect.proposed.is_empty());
    let promises = after.durable.promised != before.durable.promised;
    let applies = !step.restart && after.executor.applied > before.executor.applied;
    let answers_read = |(client, message): &(Id, &MsgOf<M>)| {
        let Message::Reply { number, outcome: Outcome::Answer { .. } } = message else { return false };
        let item = checker.scripts.get(client).and_then(|items| items.get(item_of(*number)));
        item.is_some_and(|item| matches!(item.want, WantOf::Read(_)))
    };
    let answers_command = |(_, message): &(Id, &MsgOf<M>)| {
        matches!(message, Message::Reply { outcome: Outcome::Done(Done::Applied(_)), .. })
    };
    let may_be = |event: &Event| match event {
        Event::ValueChosen => votes,
        Event::PromiseOrVote => promises || votes,
        Event::SameSlotsApplied => applies,
        Event::ProtocolStep => promises || votes || after.durable.decided > before.durable.decided,
        Event::ReadAnswered => step.sends.iter().any(answers_read),
        Event::CommandRepeated => applies || step.sends.iter().any(answers_command),
        Event::RequestAnswered => has(|effect| effect.answering.is_some()),
        Event::SnapshotMade => {
            after.durable.snapshot.applied > before.durable.snapshot.applied
                || step.sends.iter().any(|(_, message)| matches!(message, Message::Part { .. }))
        }
        Event::ProposalAfterChange => {
            proposes && after.executor.settings.as_ref().is_some_and(|settings| settings.configurations.latest().0 > 0)
        }
        Event::UpgradeAttempted => {
            // At later levels, the same message also precedes a change of members.
            let is_asked = matches!(step.input, Input::Deliver { msg: Message::AskLevel { .. }, .. });
            is_asked && before.executor.level() == 0 || has(proposes_upgrade)
        }
        Event::DataStored => step.stored_after.as_ref().is_some_and(|it| it.decided > 0 || !it.log.is_empty()),
        Event::WorkAccepted => proposes || has(|effect| effect.asked.is_some()),
        Event::AnyStep => true,
    };
    Event::ALL.into_iter().filter(may_be).fold(0, |mask, event| mask | event.bit())
}

/// Those of the `candidates` that have happened in a step of `node`, which led to the state
/// `after`.
pub(crate) fn confirmed<M: Specified, G: Ghost<ParticipantOf<M>, Record = RecordOf<M>>>(
    candidates: u32,
    node: usize,
    after: &View<'_, ParticipantOf<M>, G>,
) -> u32 {
    let record = after.record();
    let applied = |node: usize| after.local(node).state.replica().map(|state| state.executor.applied);
    let is_confirmed = |event: &Event| match event {
        Event::ValueChosen => !record.chosen.is_empty(),
        Event::SameSlotsApplied => (0..after.nodes()).any(|other| other != node && applied(other) == applied(node)),
        Event::ReadAnswered => !record.performed.is_empty(),
        Event::CommandRepeated => !record.performed.is_empty() && has_repeated_command(record),
        _ => true,
    };
    let events = Event::ALL.into_iter().filter(|event| candidates & event.bit() != 0);
    events.filter(is_confirmed).fold(0, |mask, event| mask | event.bit())
}

/// Whether the step proposes to raise the feature level of a cluster that exists already.
fn proposes_upgrade<M: Specified>(effect: &Effect<M>) -> bool {
    let raises = |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(_), .. });
    let mut proposed = effect.proposed.iter();
    proposed.any(|(slot, _, entry)| entry.operations().iter().any(raises) && !bootstrap::founds(*slot, entry))
}

/// Whether a client has sent an operation twice, or the chosen entries have a command twice.
fn has_repeated_command<M: Specified>(record: &RecordOf<M>) -> bool {
    let is_retried = record.operations.values().any(|progress| progress.open.len() + progress.refused.len() > 1);
    let chosen = || record.chosen.values().flatten().flat_map(command_ids);
    is_retried || chosen().enumerate().any(|(index, id)| chosen().take(index).any(|earlier| earlier == id))
}

fn command_ids<C: Value>(entry: &Entry<C>) -> impl Iterator<Item = OperationId> {
    entry.operations().iter().filter_map(|operation| match operation {
        Operation::InSession { id, act: Act::Apply(_), .. } => Some(*id),
        _ => None,
    })
}
