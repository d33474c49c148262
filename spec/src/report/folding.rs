//! Shortens a counterexample of a scope with replicas, by omitting details that are irrelevant to
//! its violation.
//!
//! Relevance is determined from the *cause*: the property, its explanation, and the first rule that
//! is violated on the path. The JSON and the Explorer's page keep every detail.

use super::story::{COLUMNS, headline, story};
use super::{Counterexample, StepKind, StoryStep};
use crate::rules::verdict::Sent;

/// The maximum length of a counterexample. With the file names and the verdict, the output then has
/// 40 lines.
const LINES_MAX: usize = 37;

/// A group of state fields. They are shown if and only if the cause contains one of the `cues`.
struct Topic {
    fields: &'static [&'static str],
    cues: &'static [&'static str],
}

const TIMERS: Topic = Topic { fields: &["timers:"], cues: &["timer", "deadline", "panic"] };
const SESSIONS: Topic = Topic {
    fields: &["session ", "own session:", "reply to ", "incarnation:"],
    cues: &["session", "incarnation", "exactly-once", "refused", "-answer", "answers-", "prefix", "validity", "panic"],
};

/// Returns `text` without the values that it quotes in backticks. A word such as "session" inside a
/// value says nothing about the cause.
pub(crate) fn unquoted(text: &str) -> String {
    text.split('`').step_by(2).collect()
}

/// The lower-case text that is searched for keywords to decide which details are relevant.
pub(crate) struct Cause(String);

impl Cause {
    pub(crate) fn of(example: &Counterexample) -> Cause {
        let why = example.explanation.lines().next().unwrap_or_default();
        let first = example.steps.iter().find_map(|step| step.broke.first()).map_or("", String::as_str);
        let mut text = unquoted(&format!("{} {why} {first} ", example.property)).to_lowercase();
        // Only the incarnation distinguishes requests before a restart from those after it.
        if text.contains("answer") && example.steps.iter().any(is_restart) {
            text += "incarnation";
        }
        Cause(text)
    }

    /// Whether the reader needs the ids, results and items that the page's messages leave out.
    pub(crate) fn needs_exact_messages(&self) -> bool {
        self.has(SESSIONS.cues) || self.has(&["snapshot", "bounded", "sent-once"])
    }

    fn has(&self, cues: &[&str]) -> bool {
        cues.iter().any(|cue| self.0.contains(cue))
    }

    /// Returns whether `change` is relevant to the violation, or `None` if the cause gives no hint.
    fn concerns(&self, change: &str) -> Option<bool> {
        let topic = [TIMERS, SESSIONS].into_iter().find(|it| it.fields.iter().any(|name| change.starts_with(name)));
        topic.map(|topic| self.has(topic.cues)).or(self.names(change.split_once(": ")?.0).then_some(true))
    }

    fn names(&self, words: &str) -> bool {
        self.0.split(words).skip(1).any(|rest| !rest.starts_with(char::is_alphanumeric))
    }
}

fn is_restart(step: &StoryStep) -> bool {
    matches!(step.kind, StepKind::Restart { .. })
}

/// Returns `example` in the most detailed form that fits on a screen. Steps keep their numbers.
pub(crate) fn fold(mut example: Counterexample, cause: &Cause) -> Counterexample {
    let mut has_broken = false;
    for step in &mut example.steps {
        // Once one rule is broken, many others follow.
        let own = step.broke.iter().find(|rule| rule.split(':').next() == Some(&example.property));
        step.broke = Vec::from_iter(own.or(step.broke.first().filter(|_| !has_broken)).cloned());
        has_broken |= !step.broke.is_empty();
        if step.changes.pop_if(|change| change == "saves").is_some() {
            step.what += "; saves";
        }
        step.changes.retain(|change| cause.concerns(change) != Some(false));
    }
    example.beginning.iter_mut().for_each(|line| *line = line.replace(", and all that follows happens", ""));
    let short = shortened(&example, cause, |step| is_restart(step) || !step.broke.is_empty());
    let mut shortest = shortened(&example, cause, is_restart);
    shortest.steps.iter_mut().filter(|step| step.broke.is_empty()).for_each(|step| omit_sends(step, cause));
    [example, short.clone(), shortest].into_iter().find(|it| story(it).lines().count() <= LINES_MAX).unwrap_or(short)
}

/// Returns `example` with about one line for each step. Steps for which `keep_changes` is true keep
/// all their lines.
fn shortened(example: &Counterexample, cause: &Cause, keep_changes: fn(&StoryStep) -> bool) -> Counterexample {
    let mut short = example.clone();
    for step in short.steps.iter_mut().filter(|step| !keep_changes(step)) {
        if step.changes.iter().any(|change| change.starts_with("role: ") && change.contains("→ leader")) {
            step.what += "; leads";
        }
        step.changes.retain(|change| cause.concerns(change) == Some(true));
    }
    let last = short.steps.pop();
    // The flush timer only ends the wait for a batch, so it is not mentioned.
    join(&mut short.steps, |_, rest| {
        rest.strip_prefix(": its flush timer runs out").filter(|_| !cause.has(TIMERS.cues)).map(String::from)
    });
    join(&mut short.steps, |next, rest| {
        (next.sends.is_empty() && rest.starts_with(' ')).then(|| format!("; then{rest}"))
    });
    short.steps.extend(last);
    short.beginning.dedup_by(|next, line| {
        let both = format!("{line}; {next}");
        (both.len() <= COLUMNS).then(|| *line = both).is_some()
    });
    short
}

/// Merges each step without a visible effect with the following step, if the same node takes it.
/// `sequel` gets the following step and its sentence without the node's name. It returns the text
/// to append, or `None` to keep the steps apart.
fn join(steps: &mut Vec<StoryStep>, sequel: impl Fn(&StoryStep, &str) -> Option<String>) {
    steps.dedup_by(|next, step| {
        let is_silent = step.changes.is_empty() && step.sends.is_empty() && step.broke.is_empty();
        let rest = next.what.strip_prefix(&step.actor).filter(|_| is_silent && step.actor == next.actor);
        let what =
            rest.and_then(|rest| Some(step.what.clone() + &sequel(next, rest)?)).filter(|it| it.len() <= COLUMNS);
        what.map(|what| *step = StoryStep { number: step.number, what, ..next.clone() }).is_some()
    });
}

/// Shortens a step whose messages do not fit in its line. Keeps only replies to clients, and
/// messages about a slot that the cause names. If another message matters, a later step shows its
/// delivery.
fn omit_sends(step: &mut StoryStep, cause: &Cause) {
    let is_named = |part: &str| part.starts_with(" slot ") && cause.names(part);
    let stays = |(to, message, _): &Sent| !to.starts_with("node") || message.split([',', ':', ')']).any(is_named);
    if headline(step).is_none() && !step.sends.iter().all(stays) {
        step.sends.retain(stays);
        step.what += "; sends …";
    }
}
