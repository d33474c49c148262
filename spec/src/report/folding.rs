//! Leaves out of a counterexample with replicas what does not bear on its violation.
//!
//! What bears on it is judged by the *cause*: the property, its explanation, and the first rule
//! that breaks on the way. The JSON and the page keep everything.

use super::story::{COLUMNS, headline, story};
use super::{Counterexample, StepKind, StoryStep};

/// With the names of the files and the verdict, this makes 40 lines.
const LINES_MAX: usize = 37;

/// Some fields of a state, which are shown exactly if the cause has one of the cues.
struct Topic {
    fields: &'static [&'static str],
    cues: &'static [&'static str],
}

const TIMERS: Topic = Topic { fields: &["timers:"], cues: &["timer", "deadline", "panic"] };
const SESSIONS: Topic = Topic {
    fields: &["session ", "own session:", "reply to ", "incarnation:"],
    cues: &["session", "incarnation", "exactly-once", "refused", "-answer", "answers-", "prefix", "validity", "panic"],
};

/// `text` without the values that it quotes. That a value opens a session says nothing of a cause.
pub(crate) fn unquoted(text: &str) -> String {
    text.split('`').step_by(2).collect()
}

pub(crate) struct Cause(String);

impl Cause {
    pub(crate) fn of(example: &Counterexample) -> Cause {
        let why = example.explanation.lines().next().unwrap_or_default();
        let first = example.steps.iter().find_map(|step| step.broke.first()).map_or("", String::as_str);
        let mut text = unquoted(&format!("{} {why} {first} ", example.property)).to_lowercase();
        // Only the incarnation tells the requests before a restart from those after it.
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

    /// Whether `change` bears on the violation. `None` if the cause does not say.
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

/// `example` in the most detailed form that fits on a screen. Steps keep their numbers.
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

/// `example` with about one line for each step, but for those that `keep_changes`.
fn shortened(example: &Counterexample, cause: &Cause, keep_changes: fn(&StoryStep) -> bool) -> Counterexample {
    let mut short = example.clone();
    for step in short.steps.iter_mut().filter(|step| !keep_changes(step)) {
        if step.changes.iter().any(|change| change.starts_with("role: ") && change.contains("→ leader")) {
            step.what += "; leads";
        }
        step.changes.retain(|change| cause.concerns(change) == Some(true));
    }
    let last = short.steps.pop();
    // The flush timer only ends the wait for a batch, so it goes unsaid.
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

/// Joins each step that shows no effect with the next one of its node, if `sequel` has words for
/// that one. It gets the step, and its sentence without the node.
fn join(steps: &mut Vec<StoryStep>, sequel: impl Fn(&StoryStep, &str) -> Option<String>) {
    steps.dedup_by(|next, step| {
        let is_silent = step.changes.is_empty() && step.sends.is_empty() && step.broke.is_empty();
        let rest = next.what.strip_prefix(&step.actor).filter(|_| is_silent && step.actor == next.actor);
        let what =
            rest.and_then(|rest| Some(step.what.clone() + &sequel(next, rest)?)).filter(|it| it.len() <= COLUMNS);
        what.map(|what| *step = StoryStep { number: step.number, what, ..next.clone() }).is_some()
    });
}

/// If the messages of `step` need lines of their own, leaves only answers and those about a slot of
/// the cause. If another one matters, a later step delivers it.
fn omit_sends(step: &mut StoryStep, cause: &Cause) {
    let is_named = |part: &str| part.starts_with(" slot ") && cause.names(part);
    let stays =
        |(to, message): &(String, String)| !to.starts_with("node") || message.split([',', ':', ')']).any(is_named);
    if headline(step).is_none() && !step.sends.iter().all(stays) {
        step.sends.retain(stays);
        step.what += "; sends …";
    }
}
