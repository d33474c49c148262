//! Describes the messages and states of the Go original as text. Also records the answers of phase
//! 1, which the original itself does not keep.

use std::collections::BTreeMap;

use super::{COMMITTED, Calls, Event, INITIAL, Msg, NODES, NodeState, Promise, Run, Scope, State, Timer, Value, Write};
use super::{chosen, committed, decompose, one_value};

/// The steps of a path, one line each.
pub(super) fn story(scope: Scope, events: &[Event]) -> Vec<String> {
    let mut run = Run::new(scope);
    let describe = |event: &Event| {
        let step;
        (step, run) = run.after(*event)?;
        let from = event.sender().map(|src| format!(" from node {src}")).unwrap_or_default();
        let broken = step.departure.map(|why| format!(" RULE BROKEN: {why}.")).unwrap_or_default();
        Some(format!("Node {}: {}{from}. {}{broken}", event.node(), step.label, step.lesson))
    };
    events.iter().map_while(describe).collect()
}

/// A sentence that says which values were chosen or committed in `state`.
pub(super) fn verdict(state: &State) -> String {
    let mut chosen = chosen(state);
    let committed = committed(state);
    chosen.sort_unstable();
    let mut broken = Vec::new();
    if !one_value(&chosen) {
        let was_chosen =
            |(at, value): &(u64, Value)| format!("{} was chosen at ballot {}", value.letter(), ballot(*at));
        broken.extend(chosen.iter().map(was_chosen));
    }
    if committed.len() > 1 {
        for (number, node) in state.actor_states.iter().enumerate() {
            broken.extend(node.ghost.commits.iter().map(|value| format!("node {number} committed {}", value.letter())));
        }
    }
    format!("Two values for one slot: {}.", broken.join(", "))
}

/// A ballot as `ROUND.NODE`.
pub fn ballot(proposal: u64) -> String {
    match proposal {
        COMMITTED => "COMMITTED".to_owned(),
        _ => {
            let (round, node) = decompose(proposal);
            format!("{round}.{node}")
        }
    }
}

/// The record of a slot as `(BALLOT, VALUE)`.
pub(super) fn record(promise: Promise) -> String {
    match (promise.proposal, promise.value) {
        (INITIAL, None) => "nothing".to_owned(),
        (proposal, None) => format!("({}, no value)", ballot(proposal)),
        (proposal, Some(value)) => format!("({}, {})", ballot(proposal), value.letter()),
    }
}

pub(super) fn message(msg: Msg) -> String {
    let held = |promise| record(promise).replace(['(', ')'], "");
    match msg {
        Msg::Prepare { proposal, .. } => format!("prepare({})", ballot(proposal)),
        Msg::Prepared { promise, ok: true, .. } => format!("promise(held {})", held(promise)),
        Msg::Prepared { promise, ok: false, .. } | Msg::Accepted { promise, ok: false, .. } => {
            format!("refusal(holds {})", held(promise))
        }
        Msg::Accept { proposal, value, .. } => format!("accept({}, {})", ballot(proposal), value.letter()),
        Msg::Accepted { .. } => "accepted".to_owned(),
        Msg::Commit { value } => format!("commit({})", value.letter()),
    }
}

pub(super) fn timer(node: usize, timer: Timer, write: Write, calls: Calls) -> String {
    match (timer, write, calls) {
        (Timer::ClientWrites, ..) => format!("a client writes {}", Value(node as u8).letter()),
        (Timer::Wake, ..) => "the backoff ends".to_owned(),
        (Timer::CallsFail, Write::Preparing { tally, .. } | Write::Accepting { tally, .. }, Calls::InTurn) => {
            format!("the call to node {} fails", tally.returned)
        }
        (Timer::CallsFail, ..) => "the open calls fail".to_owned(),
    }
}

pub(super) fn fields(node: &NodeState, answers: &[Answer]) -> Vec<(&'static str, String)> {
    let write = match node.write {
        Write::None | Write::Expected => "idle".to_owned(),
        Write::Preparing { proposal, .. } => format!("phase 1 of ballot {}", ballot(proposal)),
        Write::Accepting { proposal, value, .. } => {
            format!("phase 2 of ballot {} with {}", ballot(proposal), value.letter())
        }
        Write::BackingOff { proposal, .. } => format!("waits to try ballot {}", ballot(proposal)),
        Write::Returned(Some(value)) => format!("has committed {}", value.letter()),
        Write::Returned(None) => "has found the slot committed".to_owned(),
    };
    let answer = |answer: &Answer| {
        let refused = if answer.ok { "" } else { "refused and " };
        format!("node {} {refused}held {}", answer.acceptor, record(answer.promise))
    };
    let answers: Vec<String> = answers.iter().map(answer).collect();
    let answers = if answers.is_empty() { "none".to_owned() } else { answers.join(", ") };
    vec![("acceptor", record(node.log)), ("answers to prepare", answers), ("proposer", write)]
}

/// An answer to `prepare` that its proposer has counted.
#[derive(Clone, Copy)]
pub(super) struct Answer {
    pub(super) acceptor: usize,
    pub(super) promise: Promise,
    pub(super) ok: bool,
    /// The acceptor's last vote before it answered. The answer itself does not contain it.
    pub(super) vote: Option<(u64, Value)>,
}

/// The answers to `prepare`, with the votes that correct acceptors would have reported.
#[derive(Clone, Default)]
pub(super) struct Answers {
    /// The acceptor's last vote when it handled a `prepare`, by proposer, attempt and acceptor.
    votes: BTreeMap<(usize, u8, usize), Option<(u64, Value)>>,
    /// The answers that each proposer has counted in its latest attempt, in order.
    counted: [Vec<Answer>; NODES],
}

impl Answers {
    pub(super) fn counted_by(&self, proposer: usize) -> &[Answer] {
        &self.counted[proposer]
    }

    /// Notes an event that has taken its node from `was` to `is`.
    pub(super) fn note(&mut self, event: Event, was: &NodeState, is: &NodeState, calls: Calls) {
        let node = event.node();
        let last_vote = was.ghost.votes.last().copied();
        match event {
            Event::Deliver(src, _, Msg::Prepare { attempt, .. }) => {
                self.votes.insert((src, attempt, node), last_vote);
            }
            Event::Deliver(src, _, Msg::Prepared { attempt, promise, ok }) => {
                let vote = self.votes.get(&(node, attempt, src)).copied().flatten();
                self.counted[node].push(Answer { acceptor: src, promise, ok, vote });
            }
            Event::Timeout(_, Timer::ClientWrites | Timer::Wake) => self.counted[node].clear(),
            _ => {}
        }
        // Find the next call of a broadcast that calls the nodes in turn. A call to the node's own
        // acceptor happens within this step, so its answer is recorded here.
        let (proposal, callee) = match (was.write, is.write) {
            _ if calls == Calls::Together || was.write == is.write => return,
            (Write::Preparing { proposal, tally, .. }, _) => (proposal, tally.returned + 1),
            (_, Write::Preparing { proposal, .. }) => (proposal, 0),
            _ => return,
        };
        if callee == node {
            let (_, ok) = was.log.prepare(proposal);
            self.counted[node].push(Answer { acceptor: node, promise: was.log, ok, vote: last_vote });
        }
    }
}
