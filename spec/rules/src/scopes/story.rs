//! The steps of a path through a scope, in words.

pub use super::explanation::why;

use super::display::{self, Fields, Words};
use super::explanation::reasons;
use super::prefix::{Broken, Host, Played};
use crate::engine::{self, Action, Fate, StepRecord};
use crate::properties::audit::AuditOf;
use crate::properties::participants::{MsgOf, ParticipantOf, ParticipantStateOf};
use crate::properties::specified::Specified;
use crate::scopes::SystemOf;
use crate::verdict::{StepKind, StoryStep};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Role, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::{Actor, Id};

/// The steps of a path, in words. Each names the rules that it breaks, with the reasons.
#[inline(never)]
pub fn steps<M: Specified>(system: &SystemOf<M>, path: &[Action]) -> Vec<StoryStep> {
    let states = engine::walk(system, path);
    let records = engine::replay(system, path);
    let broke = |index: usize| {
        let named = system.violated(&states[index + 1]);
        if named.is_empty() {
            return Vec::new();
        }
        let reasons = reasons(system, &states, &records, index);
        let reason = |name: &str| reasons.iter().find(|(rule, _)| rule.name() == name).map(|(_, why)| why);
        let explain = |name: &str| reason(name).map_or_else(|| name.to_owned(), |why| format!("{name}: {why}"));
        named.into_iter().map(explain).collect()
    };
    let describe = |(index, record): (usize, &StepRecord<ParticipantOf<M>>)| {
        let mut step = StoryStep { broke: broke(index), ..step(system, index + 1, record) };
        let after = system.view(&states[index + 1]);
        for (((dst, message, _), fate), (.., why)) in record.sends.iter().zip(&record.fates).zip(&mut step.sends) {
            *why = match fate {
                Fate::InFlight => None,
                Fate::Lost => Some(LOST.into()),
                Fate::Dead => Some(why_ignored(&after.local((*dst).into()).state, message)),
            };
        }
        step
    };
    records.iter().enumerate().map(describe).collect()
}

/// Why a message has no effect, if the network of the scope never delivers it.
pub const LOST: &str = "lost in this scope";

/// Says why a `receiver` that is known to ignore `message` does so.
pub fn why_ignored<M: Specified>(receiver: &ParticipantStateOf<M>, message: &MsgOf<M>) -> String {
    let Some(state) = receiver.replica() else { return "it does not wait for it".into() };
    let Durable { promised, decided, .. } = *state.durable;
    match *message {
        Message::Prepare { ballot } | Message::Accept { ballot, .. } | Message::Heartbeat { ballot, .. }
            if ballot < promised =>
        {
            format!("it has promised {promised}")
        }
        Message::Accept { slot, .. } | Message::Accepted { slot, .. } if slot < decided => {
            format!("it has decided slot {slot}")
        }
        Message::Prepare { ballot } if ballot == promised => format!("it has promised {ballot} already"),
        Message::Accept { ballot, slot, .. } if state.durable.accepted.get(&slot) == Some(&ballot) => {
            "it has voted for it already".into()
        }
        Message::Promise { ballot, .. } => match &state.role {
            Role::Preparing(proposer) if proposer.ballot == ballot => "it has this promise already".into(),
            Role::Leading(leader) if leader.ballot == ballot => "it leads already".into(),
            _ => format!("it has given up {ballot}"),
        },
        Message::Accepted { ballot, .. } | Message::HeartbeatAck { ballot, .. } => match &state.role {
            Role::Leading(leader) if leader.ballot == ballot => "it knows that already".into(),
            _ => format!("it does not lead in {ballot}"),
        },
        Message::Forward { .. } | Message::ReadIndex { .. } if !matches!(state.role, Role::Leading(_)) => {
            "it does not lead".into()
        }
        _ => "it learns nothing new".into(),
    }
}

/// One step of a path in words, without the rules that it breaks.
pub fn step<M: Specified>(system: &SystemOf<M>, number: usize, record: &StepRecord<ParticipantOf<M>>) -> StoryStep {
    let fields = |local: &engine::Local<ParticipantOf<M>>| display::local(&local.state, &local.stored, &local.timers);
    let described = StepDescription::<AuditOf<M>> {
        node: record.node,
        input: &record.input,
        before: fields(&record.before),
        after: fields(&record.after),
        same: record.before == record.after,
        saved: record.saved,
        sends: record.sends.iter().map(|(dst, message, _)| (*dst, message)).collect(),
    };
    let mut step = described.step(number, |node| system.who(node));
    step.what += &engine::Ghost::describe_variant(system.interner().ghost(), record.node, record.action.variant());
    step
}

/// The steps of a scripted beginning that ends in a violation, in words.
#[inline(never)]
pub fn played<M: Specified>(parties: &[ParticipantOf<M>], broken: &Broken<M>) -> Vec<StoryStep> {
    let who = |node: usize| {
        parties.get(node).map_or_else(|| format!("client {node}"), |party| format!("{} {node}", party.name()))
    };
    let fields = |host: &Host<M>| display::local(&host.state, &host.stored, &host.timers);
    let step = |(number, step): (usize, &Played<M>)| {
        let described = StepDescription::<AuditOf<M>> {
            node: step.node,
            input: &step.input,
            before: fields(&step.before),
            after: fields(&step.after),
            same: step.before == step.after,
            saved: step.saved,
            sends: step.sends.iter().map(|(dst, message)| (*dst, message)).collect(),
        };
        described.step(number, who)
    };
    let mut steps: Vec<StoryStep> = (1..).zip(&broken.steps).map(step).collect();
    if let Some(last) = steps.last_mut() {
        last.broke = broken.properties.iter().map(|(name, why)| format!("{name}: {why}")).collect();
    }
    steps
}

/// The data needed to describe one step, from a scope or from the trace of a deployed node.
pub struct StepDescription<'a, S: Words> {
    /// The number of the node or client that takes the step.
    pub node: usize,
    /// The event that the step begins with.
    pub input: &'a Input<MessageOf<S>, Timer>,
    /// The fields of its state before the step.
    pub before: Fields,
    /// The fields of its state after the step.
    pub after: Fields,
    /// Whether the state is the same before and after. The fields do not show all of it.
    pub same: bool,
    /// Whether the node saves its durable state.
    pub saved: bool,
    /// The messages that it sends, with their receivers.
    pub sends: Vec<(Id, &'a MessageOf<S>)>,
}

impl<S: Words> StepDescription<'_, S> {
    /// The step in words. `who` returns the name of a node or client by its number.
    pub fn step(self, number: usize, who: impl Fn(usize) -> String) -> StoryStep {
        let actor = who(self.node);
        let (what, kind) = match self.input {
            Input::Start => (format!("{actor} crashes and starts again"), StepKind::Restart { node: actor.clone() }),
            Input::Timeout(timer) => {
                let label = display::timer(timer);
                (format!("{actor}: its {label} timer runs out"), StepKind::Timeout { node: actor.clone(), label })
            }
            Input::Deliver { src, msg } => {
                let src = who(usize::from(*src));
                let label = display::message::<S>(msg);
                let what = format!("{actor} receives {label} from {src}");
                (what, StepKind::Deliver { src, dst: actor.clone(), label })
            }
        };
        let mut changes = display::changes(&self.before, &self.after);
        if changes.is_empty() && !self.same {
            changes.push("a part of the state that is not shown".into());
        }
        if self.saved {
            changes.push("saves".into());
        }
        let sends =
            self.sends.iter().map(|(dst, message)| (who(usize::from(*dst)), display::message::<S>(message), None));
        StoryStep { number, what, kind, changes, sends: sends.collect(), actor, broke: Vec::new() }
    }
}
