//! Says in one sentence why a step of the Go original matters, and where the original departs from
//! *Paxos Made Simple*. A sentence follows from the step and the states around it.

use super::trace::{Answer, ballot, record};
use super::{COMMITTED, Event, INITIAL, Msg, NODES, Promise, Run, Timer, Value, Write};

const NEEDED: usize = NODES / 2 + 1;

/// The explanation of one step.
pub(super) struct Lesson {
    /// One sentence on why the step matters.
    pub(super) lesson: String,
    /// Why the paper forbids the value that the step proposes, if it does.
    pub(super) departure: Option<String>,
}

impl Lesson {
    /// Returns the explanation of a step that follows the paper.
    fn conforming(lesson: String) -> Lesson {
        Lesson { lesson, departure: None }
    }
}

/// Explains the step that `event` takes from `before` to `after`.
pub(super) fn of(before: &Run, event: Event, after: &Run) -> Lesson {
    let node = event.node();
    let was = before.node(node);
    let is = after.node(node);
    let Lesson { lesson, departure } = match (event, was.write, is.write) {
        (_, Write::Preparing { .. }, Write::Accepting { value, .. }) => choice(node, after.answers(node), value),
        (Event::Deliver(_, _, Msg::Prepare { proposal, .. }), ..) => {
            Lesson::conforming(promise(node, was.log, proposal))
        }
        (Event::Deliver(_, _, Msg::Accept { proposal, value, .. }), ..) => {
            Lesson::conforming(vote(before, node, proposal, value, after))
        }
        (Event::Deliver(src, _, Msg::Commit { value }), ..) => Lesson::conforming(commit(src, node, was.log, value)),
        _ => Lesson::conforming(progress(before, event, after)),
    };
    // Any kind of step may choose a value, because a proposer's own acceptor votes within another
    // step.
    let lesson = newly_chosen(before, node, after).filter(|_| departure.is_none()).unwrap_or(lesson);
    Lesson { lesson, departure }
}

/// Two or more nodes, as in `nodes 0 and 1`.
fn nodes(numbers: impl Iterator<Item = usize>) -> String {
    let mut numbers: Vec<String> = numbers.map(|node| node.to_string()).collect();
    let last = numbers.pop().unwrap_or_default();
    format!("nodes {} and {last}", numbers.join(", "))
}

fn newly_chosen(before: &Run, node: usize, after: &Run) -> Option<String> {
    let earlier = before.chosen();
    let vote = after.chosen().into_iter().find(|vote| !earlier.contains(vote))?;
    let voters = nodes((0..NODES).filter(|voter| after.node(*voter).ghost.votes.contains(&vote)));
    let at = ballot(vote.0);
    let value = vote.1.letter();
    let meaning = match earlier.iter().find(|(_, other)| *other != vote.1) {
        Some((_, other)) => {
            format!("{value} is chosen although {} was, which is what Paxos exists to prevent", other.letter())
        }
        None if earlier.is_empty() => format!("{value} is chosen, and no other value may ever be"),
        None => format!("{value} is chosen again, which does no harm since it is the same value"),
    };
    Some(format!(
        "Node {node} accepts {value} too, so a majority ({voters}) has accepted it at ballot {at}: {meaning}."
    ))
}

fn refusal(node: usize, held: Promise, proposal: u64) -> String {
    let why = match held.proposal {
        COMMITTED => "it has committed the slot".to_owned(),
        promised => format!("it is bound to ballot {}", ballot(promised)),
    };
    format!("Node {node} refuses ballot {}, because {why}.", ballot(proposal))
}

/// Explains how an acceptor with the record `held` handles `prepare`.
fn promise(node: usize, held: Promise, proposal: u64) -> String {
    let new = ballot(proposal);
    let old = ballot(held.proposal);
    match held.value.map(Value::letter) {
        _ if !held.prepare(proposal).1 => refusal(node, held, proposal),
        None if held.proposal == INITIAL => {
            format!("Node {node} promises to accept nothing below ballot {new}, and reports that it has no value yet.")
        }
        None => format!(
            "Node {node} promises ballot {new} and reports {old}, which it has only promised: the paper's acceptor \
             reports a ballot only if it has accepted a value at it."
        ),
        Some(value) => format!(
            "Node {node} promises ballot {new} and reports {value}, but writes {new} over the {old} beside {value}: \
             the original has one field where the paper keeps the promised and the accepted ballot apart."
        ),
    }
}

/// Explains how an acceptor handles `accept`.
fn vote(before: &Run, node: usize, proposal: u64, value: Value, after: &Run) -> String {
    let held = before.node(node).log;
    let chosen = after.chosen();
    let accepts = format!("Node {node} accepts {} at ballot {}", value.letter(), ballot(proposal));
    match chosen.iter().find(|(at, other)| *at < proposal && *other != value) {
        _ if held.proposal > proposal => refusal(node, held, proposal),
        Some((_, other)) => format!(
            "{accepts} although {} is chosen: an acceptor checks only the ballot, and trusts the proposer to have \
             picked a safe value.",
            other.letter()
        ),
        None if chosen.contains(&(proposal, value)) => format!("{accepts}, which a majority has done already."),
        None => format!("{accepts}, since it has promised no higher one; one vote of three chooses nothing yet."),
    }
}

fn commit(src: usize, node: usize, held: Promise, value: Value) -> String {
    let learns = format!("Node {node} learns from node {src} that {} is chosen", value.letter());
    match held.value.filter(|old| held.proposal == COMMITTED && *old != value) {
        Some(old) => format!("{learns}, and writes it over the {} that it had committed.", old.letter()),
        None => format!("{learns}, and commits it."),
    }
}

/// Explains why a proposer that ends phase 1 with `answers` proposes `value`.
fn choice(node: usize, answers: &[Answer], value: Value) -> Lesson {
    let promises = || answers.iter().filter(|answer| answer.ok);
    let majority = nodes(promises().map(|answer| answer.acceptor));
    let own = Value(node as u8).letter();
    let proposed = value.letter();
    let highest = promises().filter_map(|answer| Some((answer.vote?, answer))).max_by_key(|(vote, _)| *vote);
    // Like the original, `max_by_key` takes the last of equals.
    let winner = answers.iter().max_by_key(|answer| answer.promise.proposal);
    let (Some(((at, due), voter)), Some(winner)) = (highest, winner) else {
        let what = if proposed == own { "its own value" } else { "what it saw in a refusal," };
        let lesson = format!(
            "A majority ({majority}) has promised, and none of them had accepted a value, so node {node} is free to \
             propose {what} {proposed} in phase 2."
        );
        return Lesson::conforming(lesson);
    };
    let at = ballot(at);
    let due = due.letter();
    let acceptor = voter.acceptor;
    if due == proposed {
        let instead = if due == own { String::new() } else { format!(" and not its own {own}") };
        let lesson = format!(
            "A majority ({majority}) has promised, and node {acceptor} had accepted {due}, which may be chosen, so \
             node {node} proposes {due}{instead}, as the paper demands."
        );
        return Lesson::conforming(lesson);
    }
    let rival = match winner.promise.value {
        None if winner.ok => format!("node {}'s mere promise of {}", winner.acceptor, ballot(winner.promise.proposal)),
        _ => format!("node {}'s answer {}", winner.acceptor, record(winner.promise)),
    };
    let how = if winner.promise.proposal == voter.promise.proposal {
        format!("{rival} ties with node {acceptor}'s vote for {due}, and the later answer wins")
    } else {
        format!("{rival} outranks node {acceptor}'s vote for {due} at {at}")
    };
    let why = format!("{how}, so node {node} proposes {proposed}");
    let lesson = format!("Here is the bug: {why}, where the paper compares only votes and demands {due}.");
    let departure = format!("{why} and not {due}");
    Lesson { lesson, departure: Some(departure) }
}

/// Explains any step of a proposer other than the one from phase 1 to phase 2.
fn progress(before: &Run, event: Event, after: &Run) -> String {
    let node = event.node();
    let was = before.node(node);
    let is = after.node(node);
    let own = Value(node as u8);
    let cause = match event {
        Event::Timeout(_, Timer::ClientWrites) => format!("A client asks node {node} to write {}", own.letter()),
        Event::Timeout(_, Timer::Wake) => format!("Node {node} tries again"),
        Event::Timeout(..) => {
            format!("Messages may be lost, and {}", before.label(event).replacen("the", &format!("node {node}'s"), 1))
        }
        Event::Deliver(src, _, Msg::Prepared { promise: Promise { value: Some(value), .. }, ok: true, .. }) => {
            format!("Node {node} learns from node {src}'s promise that {} may be chosen", value.letter())
        }
        Event::Deliver(src, _, Msg::Prepared { ok: true, .. }) => format!("Node {node} gets node {src}'s promise"),
        Event::Deliver(src, _, Msg::Accepted { ok: true, .. }) => format!("Node {node} hears of node {src}'s vote"),
        Event::Deliver(src, ..) => format!("Node {node} hears that node {src} refuses"),
    };
    let counted = |count: usize, what: &str| {
        let own = if was.log == is.log { "it has" } else { "its own acceptor joins in, so it has" };
        match count {
            0 => format!("{cause}; it has none of the {NEEDED} {what} that it needs."),
            1..NEEDED => format!("{cause}; {own} {count} of the {NEEDED} {what} that it needs."),
            _ => format!("{cause}; {own} a majority of {what}, but the original waits for every call to end."),
        }
    };
    match (was.write, is.write) {
        (Write::Preparing { .. }, Write::Preparing { tally, .. }) => counted(tally.ok_count, "promises"),
        (_, Write::Accepting { tally, .. }) => counted(tally.ok_count, "votes"),
        (_, Write::Preparing { proposal, .. }) => {
            let why = match before.chosen().iter().find(|(at, value)| *at < proposal && *value != own) {
                Some((_, value)) => format!("which must reveal that it has to propose the chosen {}", value.letter()),
                None => "in which it asks each acceptor for a promise and for any value accepted so far".to_owned(),
            };
            format!("{cause}, so it begins phase 1 of ballot {}, {why}.", ballot(proposal))
        }
        (Write::Preparing { proposal, .. }, Write::BackingOff { .. }) if was.log != is.log => format!(
            "{cause}; it has no majority and backs off, but its own acceptor keeps the promise of {} in the field \
             that also holds the ballot of a vote.",
            ballot(proposal)
        ),
        (_, Write::BackingOff { proposal, .. }) => {
            format!("{cause}; it has no majority, so it backs off and will try ballot {}.", ballot(proposal))
        }
        (_, Write::Returned(Some(value))) => {
            format!("{cause}; a majority has voted, so it commits {} and answers its client.", value.letter())
        }
        _ => format!("{cause}, but the slot is committed there already, so it proposes nothing."),
    }
}
