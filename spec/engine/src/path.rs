//! Replays paths step by step, for counterexamples and diagrams, and converts paths to and from
//! links to stateright's web interface, the Explorer.

use crate::interner::RESTART_INPUT;
use crate::state::{Action, State};
use crate::system::System;
use crate::{Ghost, Local, Subject};
use actor_step::Input;
use stateright::Model;
use stateright::actor::Id;

/// What has become of a message that a step has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is in flight.
    InFlight,
    /// The network always loses it, or its receiver is no actor.
    Lost,
    /// The search has dropped it, because its delivery would change nothing.
    Dead,
}

/// One step of a path, with everything that it changed.
pub struct StepRecord<A: Subject> {
    /// The delivery, timeout or restart that was performed.
    pub action: Action,
    /// The node that took the step.
    pub node: usize,
    /// The message or timeout that triggered the step, or [`Input::Start`] for a restart.
    pub input: Input<A::Msg, A::Timer>,
    /// Whether the step is a crash followed by a restart.
    pub restart: bool,
    /// The node's local state before the step.
    pub before: Local<A>,
    /// The node's local state after the step.
    pub after: Local<A>,
    /// The messages that the node sent, in the order of sending and without duplicates. Each tuple
    /// holds the destination, the message, and whether this step added the message to the network.
    pub sends: Vec<(Id, A::Msg, bool)>,
    /// What has become of each of `sends`.
    pub fates: Vec<Fate>,
    /// The timers that the step set, including those that were set already.
    pub timers_set: Vec<A::Timer>,
    /// The timers that the step cancelled.
    pub timers_cancelled: Vec<A::Timer>,
    /// Whether the actor's handler may have changed the actor's state, because it took mutable
    /// access to that state.
    pub touched: bool,
    /// Whether the handler wrote to storage.
    pub saved: bool,
    /// Whether the step removed the delivered message from the network, because such a message is
    /// delivered at most once.
    pub consumed: bool,
    /// The messages that the search removed from the network after the step, because they can have
    /// no more effect. Each tuple holds the source, the destination and the message.
    pub removed: Vec<(Id, Id, A::Msg)>,
    /// A bit mask of the checked safety rules that the step violated, with one bit for each rule.
    pub broken: u32,
    /// The text of the handler's panic, if it panicked.
    pub panicked: Option<String>,
}

/// Applies `actions` from the state in which the search begins (`System::start`), and returns the
/// details of each step. Stops before the first action that has no successor state.
pub fn replay<A: Subject, G: Ghost<A>>(system: &System<A, G>, actions: &[Action]) -> Vec<StepRecord<A>> {
    let states = walk(system, actions);
    states
        .windows(2)
        .zip(actions)
        .map(|(pair, action)| build_step_record(system, &pair[0], *action, &pair[1]))
        .collect()
}

/// Applies `actions` from the state in which the search begins (`System::start`). Returns that
/// state and the state after each action. Stops before the first action that has no successor
/// state.
pub fn walk<A: Subject, G: Ghost<A>>(system: &System<A, G>, actions: &[Action]) -> Vec<State> {
    let mut states = vec![system.start().clone()];
    for action in actions {
        let Some(next) = system.next_state(&states[states.len() - 1], *action) else {
            break;
        };
        states.push(next);
    }
    states
}

/// Collects the details of the step that `action` takes from `state` to `next`.
pub(crate) fn build_step_record<A: Subject, G: Ghost<A>>(
    system: &System<A, G>,
    state: &State,
    action: Action,
    next: &State,
) -> StepRecord<A> {
    let interner = system.interner();
    let step = interner.step(system.cached_step_index(state, action));
    let timers = |numbers: &[u32]| numbers.iter().map(|timer| interner.timer(*timer).clone()).collect();
    let was_in_flight = |message: &u32| state.network.contains(message);
    let delivered = |message: u32| action.plain() == Action::Deliver(message);
    let consumed = matches!(action.plain(), Action::Deliver(message) if interner.envelope(message).once);
    let sent = step
        .sends_all
        .iter()
        .map(|send| (interner.envelope(*send), !was_in_flight(send) && next.network.contains(send)));
    let fate = |send: &u32| match send {
        _ if next.network.contains(send) => Fate::InFlight,
        _ if step.sends.contains(send) => Fate::Dead,
        _ => Fate::Lost,
    };
    let is_removed = |message: &&u32| !(next.network.contains(message) || consumed && delivered(**message));
    let removed = state.network.iter().filter(is_removed).map(|message| interner.envelope(*message));
    StepRecord {
        action,
        node: step.node,
        input: interner.decode_input(step.input),
        restart: step.input == RESTART_INPUT,
        before: interner.local_state(step.local).clone(),
        after: interner.local_state(step.next).clone(),
        sends: sent.map(|(envelope, new)| (envelope.dst, envelope.msg.clone(), new)).collect(),
        fates: step.sends_all.iter().map(fate).collect(),
        timers_set: timers(&step.timers_set),
        timers_cancelled: timers(&step.timers_cancelled),
        touched: step.touched,
        saved: step.saved,
        consumed,
        removed: removed.map(|envelope| (envelope.src, envelope.dst, envelope.msg.clone())).collect(),
        broken: next.broken,
        panicked: step.panicked.clone(),
    }
}

/// Encodes a path for a link to its last state in the Explorer, stateright's web interface. Returns
/// the part of the URL after `#/steps/`, such as `0/2/1`. The leading 0 selects the initial state.
/// Each further number is the index of an action among those possible at that point.
///
/// # Panics
///
/// If an action is not possible in its state.
pub fn encode<A: Subject, G: Ghost<A>>(system: &System<A, G>, actions: &[Action]) -> String {
    let mut indexes = vec!["0".to_string()];
    let states = walk(system, actions);
    for (state, action) in states.iter().zip(actions) {
        let mut possible = Vec::new();
        system.list_actions(state, &mut possible);
        let index = possible
            .iter()
            .position(|other| other == action)
            .expect("each action of the path should be enabled in the state before it");
        indexes.push(index.to_string());
    }
    indexes.join("/")
}

/// Decodes a path from `indexes`, a list such as `2/1`. Each number selects one of the actions that
/// are possible at that point. Returns `None` if a number is invalid or its action has no successor
/// state.
pub fn decode<A: Subject, G: Ghost<A>>(system: &System<A, G>, indexes: &str) -> Option<Vec<Action>> {
    let mut state = system.start().clone();
    let take = |index: &str| {
        let mut possible = Vec::new();
        system.actions(&state, &mut possible);
        // In a URL of stateright's web interface, the index is followed by a dot and a checksum.
        let action = *possible.get(index.split('.').next()?.parse::<usize>().ok()?)?;
        state = system.next_state(&state, action)?;
        Some(action)
    };
    indexes.split('/').filter(|index| !index.is_empty()).map(take).collect()
}
