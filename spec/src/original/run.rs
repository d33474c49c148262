//! Executes the Go original one event at a time, for the Explorer.

use std::borrow::Cow;

use stateright::Model;
use stateright::actor::{Actor, ActorModelAction, Command, Out};

use super::lesson::Lesson;
use super::trace::{self, Answer, Answers};
use super::{Action, Bounded, Msg, NodeState, Scope, State, Timer, Value, chosen, lesson, one_value};

/// What can happen next. The numbers are those of nodes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Event {
    /// A message from the first node reaches the second.
    Deliver(usize, usize, Msg),
    /// A timer of the node fires.
    Timeout(usize, Timer),
}

impl Event {
    pub(super) fn of(action: &Action) -> Option<Event> {
        match *action {
            ActorModelAction::Deliver { src, dst, msg } => Some(Event::Deliver(src.into(), dst.into(), msg)),
            ActorModelAction::Timeout(node, timer) => Some(Event::Timeout(node.into(), timer)),
            _ => None,
        }
    }

    fn action(self) -> Action {
        match self {
            Event::Deliver(src, dst, msg) => ActorModelAction::Deliver { src: src.into(), dst: dst.into(), msg },
            Event::Timeout(node, timer) => ActorModelAction::Timeout(node.into(), timer),
        }
    }

    /// The node that takes the step.
    pub fn node(self) -> usize {
        let (Event::Deliver(_, node, _) | Event::Timeout(node, _)) = self;
        node
    }

    /// The node that has sent the message, if the event is a delivery.
    pub fn sender(self) -> Option<usize> {
        match self {
            Event::Deliver(src, ..) => Some(src),
            Event::Timeout(..) => None,
        }
    }
}

/// One step of a [`Run`], in words.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Step {
    /// What happens.
    pub event: Event,
    /// The message or the timer, as [`Run::label`] gives it.
    pub label: String,
    /// The messages that the node sends: the receiver and the label of each.
    pub sends: Vec<(usize, String)>,
    /// One sentence on why the step matters to a reader of *Paxos Made Simple*.
    pub lesson: String,
    /// Why the paper forbids the value that the node proposes in this step, if it does.
    pub departure: Option<String>,
}

/// The state that some events have led to.
#[derive(Clone)]
pub struct Run {
    model: Bounded,
    state: State,
    answers: Answers,
}

impl Run {
    /// The first state of `scope`.
    pub fn new(scope: Scope) -> Run {
        let model = Bounded::new(scope, &[]);
        let state = model.init_states().swap_remove(0);
        Run { model, state, answers: Answers::default() }
    }

    /// The state of a node.
    pub fn node(&self, node: usize) -> &NodeState {
        &self.state.actor_states[node]
    }

    /// The state of a node in words: the name and the value of each field.
    pub fn fields(&self, node: usize) -> Vec<(&'static str, String)> {
        trace::fields(self.node(node), self.answers(node))
    }

    /// Every ballot and value that a quorum has accepted, the lowest ballot first.
    pub fn chosen(&self) -> Vec<(u64, Value)> {
        let mut chosen = chosen(&self.state);
        chosen.sort_unstable();
        chosen
    }

    /// The violation of [`AGREEMENT`](super::AGREEMENT) in this state, if any, as one sentence.
    pub fn disagreement(&self) -> Option<String> {
        (!one_value(&self.chosen())).then(|| trace::verdict(&self.state))
    }

    /// All that can happen next, in a fixed order. Messages without effect are left out.
    pub fn events(&self) -> Vec<Event> {
        let mut actions = Vec::new();
        self.model.actions(&self.state, &mut actions);
        let mut events: Vec<Event> = actions.iter().filter_map(Event::of).collect();
        events.sort_unstable();
        events
    }

    /// The message or the timer of an event, in a few words.
    pub fn label(&self, event: Event) -> String {
        match event {
            Event::Deliver(.., msg) => trace::message(msg),
            Event::Timeout(node, timer) => trace::timer(node, timer, self.node(node).write, self.scope().calls),
        }
    }

    /// Takes a step. `None` if the event cannot happen, or leads beyond the bounds of the scope.
    pub fn after(&self, event: Event) -> Option<(Step, Run)> {
        if !self.events().contains(&event) {
            return None;
        }
        let state = self.model.next_state(&self.state, event.action())?;
        if !self.model.within_boundary(&state) {
            return None;
        }
        let mut next = Run { state, ..self.clone() };
        let node = event.node();
        next.answers.note(event, self.node(node), &next.state.actor_states[node], self.scope().calls);
        let Lesson { lesson, departure } = lesson::of(self, event, &next);
        Some((Step { event, label: self.label(event), sends: self.sends(event), lesson, departure }, next))
    }

    pub(super) fn scope(&self) -> Scope {
        self.model.scope
    }

    /// The answers that `node` has counted in its latest phase 1.
    pub(super) fn answers(&self, node: usize) -> &[Answer] {
        self.answers.counted_by(node)
    }

    /// Returns the messages that `event` sends. It runs the handler again, because the network
    /// drops messages that have no effect.
    fn sends(&self, event: Event) -> Vec<(usize, String)> {
        let node = event.node();
        let actor = &self.model.inner.actors[node];
        let mut state = Cow::Borrowed(self.node(node));
        let mut out = Out::new();
        match event {
            Event::Deliver(src, _, msg) => actor.on_msg(node.into(), &mut state, src.into(), msg, &mut out),
            Event::Timeout(_, timer) => actor.on_timeout(node.into(), &mut state, &timer, &mut out),
        }
        let sent = |command| match command {
            Command::Send(dst, msg) => Some((usize::from(dst), trace::message(msg))),
            _ => None,
        };
        out.into_iter().filter_map(sent).collect()
    }
}
