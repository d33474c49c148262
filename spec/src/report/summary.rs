//! The verdict at the end of a run: what it showed, what it did not check, and what to try next.
//!
//! The last line says how the run ended. A guarantee is stated only if an exhaustive search has
//! exercised it, and never after a failure. Seeded runs and lists of cases add to no count of
//! states. The text of a run that has passed has at most 45 lines of 100 columns.

use super::guarantees::{GUARANTEES, Guarantee};
use super::method::{Method, count_using, exhaustive};
use super::table::{GREEN, PLAIN, RED, duration, odds, thousands};
use super::{OWN, RunReport, ScopeReport, Verdict, is_violated, properties_with, ranges};
use paxos_rules::scopes::level_2;
use paxos_rules::store::messages;
use std::collections::BTreeSet;

const COLUMNS: usize = 100;
/// The maximum number of lines in one paragraph. Only lists of names are ever longer.
const PARAGRAPH_LINES: usize = 3;
/// The maximum number of scopes or coverage points that are listed for one kind of failure.
const LISTED_MAX: usize = 10;

/// What the verdict needs to know beside the report.
#[derive(Default)]
pub(crate) struct Context<'a> {
    /// The only property that was searched for, if the run was limited to one.
    pub(crate) property: Option<&'a str>,
    /// How many default scopes were not asked for.
    pub(crate) default_left_out: usize,
    /// How many larger scopes were not asked for.
    pub(crate) larger_left_out: usize,
    /// How many scopes were asked for, but did not run.
    pub(crate) skipped: usize,
    /// Whether the state machine is a user's own, whose program has a name that we don't know.
    pub(crate) is_other_machine: bool,
    /// The scope to suggest for the Explorer; `None` for the gallery.
    pub(crate) explore: Option<&'a str>,
    /// For each scope that did not finish: its name, and hints on how to make it smaller.
    pub(crate) hints: Vec<(&'a str, Vec<String>)>,
    /// Whether the scopes shared a total time limit, so that most of them are not expected to
    /// finish.
    pub(crate) has_total_time_limit: bool,
    /// Whether the last line has a colour.
    pub(crate) coloured: bool,
}

/// The verdict on `run`, without a final line break.
pub(crate) fn summary(run: &RunReport, context: &Context<'_>) -> String {
    let mut text = Text::default();
    let ended: Vec<&ScopeReport> = run.scopes.iter().filter(|scope| scope.exhausted).collect();
    if run.exit_status != 1 && !ended.is_empty() {
        if run.exit_status == 0 {
            agreement(&mut text, &ended, context);
        }
        add_guarantees(&mut text, run, &ended, context);
        not_checked(&mut text, &ended, context);
    }
    if run.exit_status == 0 {
        next(&mut text, run, context);
    } else {
        faults(&mut text, run, context);
    }
    let (colour, last) = last_line(run, context);
    let last = wrapped("", &last, 1).concat();
    text.gap();
    text.0.push(if context.coloured && !colour.is_empty() { format!("{colour}{last}{PLAIN}") } else { last });
    text.0.join("\n")
}

/// Those of `scopes` in which `property` was exercised, and holds.
fn exercising<'a>(scopes: &[&'a ScopeReport], property: &str, context: &Context<'_>) -> Vec<&'a ScopeReport> {
    // Some scopes report on all their properties even if violations of only one were looked for.
    let was_sought = context.property.is_none_or(|sought| sought == property);
    let holds = |scope: &&ScopeReport| properties_with(scope, Verdict::Holds).any(|name| name == property);
    scopes.iter().copied().filter(|scope| was_sought && holds(scope)).collect()
}

fn showing<'a>(scopes: &[&'a ScopeReport], guarantee: &Guarantee, context: &Context<'_>) -> Vec<&'a ScopeReport> {
    guarantee.stated_by().flat_map(|property| exercising(&exhaustive(scopes), property, context)).collect()
}

fn states(scopes: &[&ScopeReport]) -> u64 {
    scopes.iter().map(|scope| scope.unique_states).sum()
}

/// Adds the main result, agreement, with the largest scope that showed it without a script.
fn agreement(text: &mut Text, ended: &[&ScopeReport], context: &Context<'_>) {
    if let Some(scope) =
        ranges::largest_unscripted(&exercising(ended, "agreement", context)).filter(|_| ended.len() > 1)
    {
        let name = &scope.name;
        let states = counted(scope.unique_states, "state");
        let bounds = &scope.bounds;
        let largest = format!("The largest scope without a script is `{name}` ({states}): {bounds}.");
        text.say("", &format!("Agreement holds: at most one value is chosen in a slot. {largest}"));
    }
}

/// Adds the guarantees that the `ended` scopes have exercised, and their bounds.
fn add_guarantees(text: &mut Text, run: &RunReport, ended: &[&ScopeReport], context: &Context<'_>) {
    let searched = exhaustive(ended);
    let coarse = count_using(Method::CoarseSteps, ended.iter().copied());
    let mut said = match searched[..] {
        [] => String::new(),
        [scope] => format!("Visited every state of scope `{}`. {}", scope.name, scope.description),
        _ if ended.len() < run.scopes.len() => {
            format!("Visited every state of only {} of {} scopes.", searched.len(), run.scopes.len())
        }
        _ => format!("Visited every state of {} scopes: small, bounded models.", searched.len()),
    };
    if coarse > 0 && searched.len() > 1 {
        said += &format!(" In {coarse}, steps are coarse: whole exchanges of messages.");
    }
    said.extend(samples(ended).map(|samples| format!(" Passed, but not exhaustive: {samples}.")));
    text.say("", &said);
    let rows = GUARANTEES.iter().map(|guarantee| (guarantee, showing(ended, guarantee, context)));
    let rows: Vec<(&Guarantee, _)> = rows.filter(|(_, scopes)| !scopes.is_empty()).collect();
    if !rows.is_empty() {
        text.row("What holds", "(with the exhausted scopes that exercised it, and their states)", "scopes", "states");
        for (guarantee, scopes) in &rows {
            text.row(guarantee.topic, guarantee.sentence, &scopes.len().to_string(), &thousands(states(scopes)));
        }
    }
    let held: BTreeSet<&str> = ended.iter().flat_map(|scope| properties_with(scope, Verdict::Holds)).collect();
    let has_no_row = |name: &&str| !rows.iter().any(|(guarantee, _)| guarantee.has(name));
    let others = held.into_iter().filter(has_no_row).filter(|name| !exercising(ended, name, context).is_empty());
    let others = quoted(others);
    if !others.is_empty() {
        text.say(if rows.is_empty() { "Holds: " } else { "Also holds: " }, &others);
    }
    if let [scope] = ended {
        text.say("Bounds: ", &scope.bounds);
    }
    if ended.len() > 1 && !context.is_other_machine {
        store_on_replicas(text, ended);
    }
    if run.exit_status == 0 {
        let reached = run.marks.as_ref().map(|marks| format!("all {} coverage points reached; ", marks.total));
        let odds = format!("odds that a hash collision hid a state: {}", odds(run.totals.collision_odds));
        text.say("Search: ", &(reached.unwrap_or_default() + &odds));
        if let Some(record) = &run.record {
            text.say_within("Record: ", record, 1);
        }
    }
}

/// The seeded runs and the lists of cases among `scopes`, if there are any.
fn samples(scopes: &[&ScopeReport]) -> Option<String> {
    let kinds = [(Method::Seeded, "set", "seeded runs"), (Method::Cases, "list", "cases")];
    let descriptions = kinds.into_iter().filter_map(|(method, unit, what)| {
        let count = count_using(method, scopes.iter().copied()) as u64;
        (count > 0).then(|| format!("{} of {what}", counted(count, unit)))
    });
    descriptions.reduce(|first, second| format!("{first} and {second}"))
}

/// Adds how many states have replicas that run the shipped store. In most states they run the
/// simpler store of feature level 1.
fn store_on_replicas(text: &mut Text, ended: &[&ScopeReport]) {
    let of = |names: Vec<&str>| {
        states(&Vec::from_iter(ended.iter().copied().filter(|scope| names.contains(&scope.name.as_str()))))
    };
    let single = of(messages::scopes().iter().map(|scope| scope.name).collect());
    let coarse = of(level_2::scopes().iter().map(|scope| scope.name).collect());
    if single + coarse > 0 {
        let single = thousands(single);
        let coarse = thousands(coarse);
        let words = format!(
            "replicas run the store that ships in {single} states by single messages and {coarse} by coarse steps, \
             with 2 keys, 1 lease and 2 users; elsewhere they run a simpler one"
        );
        text.say("Store:  ", &words);
    }
}

fn not_checked(text: &mut Text, ended: &[&ScopeReport], context: &Context<'_>) {
    text.say("", "Not checked");
    if let Some(property) = context.property {
        text.say("- ", &format!("Any property other than `{property}`."));
    } else {
        let is_shown = |topic: &&str| {
            let mut of_topic = GUARANTEES.iter().filter(|guarantee| guarantee.topic == *topic);
            of_topic.any(|guarantee| !showing(ended, guarantee, context).is_empty())
        };
        let mut missing: Vec<&str> = GUARANTEES.iter().map(|one| one.topic).filter(|topic| !is_shown(topic)).collect();
        missing.dedup();
        if !missing.is_empty() {
            text.say("- ", &format!("Guarantees that these scopes do not exercise: {}.", missing.join(", ")));
        }
    }
    let left_out = match (context.default_left_out, context.larger_left_out) {
        (0, 0) => String::new(),
        (0, larger) => format!("--full adds {}.", counted(larger as u64, "larger scope")),
        (default, larger) => format!("--list shows {}.", counted((default + larger) as u64, "other scope")),
    };
    text.say("- ", &format!("Anything beyond the bounds, which --table shows. {left_out}"));
    let count = |is_so: fn(&ScopeReport) -> bool| ended.iter().filter(|scope| is_so(scope)).count();
    let scripted = count(ranges::is_scripted);
    let losing = count(ranges::loses_messages);
    let older = count(|scope| scope.bounds.contains(paxos_rules::scopes::OLDER_MODE));
    // The summary of the full check can spare only one line for these restrictions.
    let is_brief = !context.is_other_machine && scripted.min(losing).min(older) > 1;
    if is_brief {
        let narrowed =
            format!("{scripted} scopes start from a script, {losing} omit messages, {older} use 0.3.0's mode");
        text.say("- ", &format!("Some runs within them: {narrowed}."));
    } else if ended.len() > 1 && scripted + losing > 0 {
        // The bounds of a single scope say this themselves.
        let start = format!("a script sets the start of {}", counted(scripted as u64, "scope"));
        let narrowed = match (scripted, losing) {
            (_, 0) => start,
            (0, _) => format!("some messages never arrive in {}", counted(losing as u64, "scope")),
            _ => format!("{start}; some messages never arrive in {losing}"),
        };
        text.say("- ", &format!("Some runs within them: {narrowed}."));
    }
    if older > 0 && !is_brief {
        let remedy = " To check it, return `Mode::CURRENT` from `Checkable::mode_of_scopes`.";
        let older = counted(older as u64, "scope");
        let remedy = if context.is_other_machine { remedy } else { "" };
        text.say(
            "- ",
            &format!("The current mode (shortcuts, flow control) in {older} with replicas as of 0.3.0.{remedy}"),
        );
    }
    text.say("- ", "The code around the replica: codecs, LMDB, sockets, TLS and HTTP are tested, not model checked.");
    text.say("- ", "Not proved: copied disks, and `node replace` at level 0, in a pair or with --accept-lost-writes.");
    text.say(
        "- ",
        "Assumed (spec/README.md): no lying node or altered message; atomic sectors, honest syncs; a peer can tell a \
         lost or copied disk; no promise outlives its connection; for leases, no fast clock.",
    );
}

fn next(text: &mut Text, run: &RunReport, context: &Context<'_>) {
    let check = |arguments: &str| match context.is_other_machine {
        true => format!("this program with `{arguments}`"),
        false => format!("cargo run --bin check -- {arguments}"),
    };
    let explore = match context.explore {
        _ if run.scopes.iter().any(|scope| scope.name == OWN) => "the same command with --explore".into(),
        Some(scope) => check(&format!("explore {scope}")),
        None => check("explore"),
    };
    text.say("Next: watch it in a browser:       ", &explore);
    if !context.is_other_machine {
        text.say(
            "      break a rule, see it caught: ",
            "edit model/consensus/src/replica/paxos/*.rs; run `cargo first`",
        );
    }
}

/// Adds the reasons why the run did not pass. Violations are omitted, because their counterexamples
/// have already been printed.
fn faults(text: &mut Text, run: &RunReport, context: &Context<'_>) {
    text.gap();
    let unfinished =
        run.scopes.iter().filter(|scope| !scope.exhausted && !is_violated(scope) && !context.has_total_time_limit);
    text.list(unfinished.map(|scope| {
        let why = scope.why_incomplete.as_deref().unwrap_or("not exhausted");
        let seen = scope.unique_states;
        format!("Scope `{}` stopped after {}: {why}", scope.name, counted(seen, "state"))
    }));
    for (scope, hints) in context.hints.iter().filter(|(_, hints)| !hints.is_empty()).take(LISTED_MAX) {
        text.say("", &format!("`{scope}` has too many states. It has fewer with"));
        hints.iter().for_each(|hint| text.say("  ", hint));
    }
    text.list(run.scopes.iter().filter(|scope| lacks_witness(scope)).map(|scope| {
        format!("Scope `{}` never reaches {}", scope.name, quoted(properties_with(scope, Verdict::NotWitnessed)))
    }));
    // A scope that ends early would have reached more coverage points.
    if let Some(marks) = run.marks.as_ref().filter(|_| run.scopes.iter().all(|scope| scope.exhausted)) {
        text.list(
            marks.unreached.iter().map(|mark| format!("Coverage point not reached: {}: {}", mark.name, mark.meaning)),
        );
    }
    if context.skipped > 0 && !context.has_total_time_limit {
        text.say("", &format!("Scopes that did not run, because of --first: {}", context.skipped));
    }
    // After a violation the counts differ anyway.
    if let Some(record) = run.record.as_ref().filter(|_| !run.scopes.iter().any(is_violated)) {
        text.say("Record: ", record);
    }
}

fn lacks_witness(scope: &ScopeReport) -> bool {
    scope.exhausted && properties_with(scope, Verdict::NotWitnessed).next().is_some()
}

/// How the run ended, and the colour for it.
fn last_line(run: &RunReport, context: &Context<'_>) -> (&'static str, String) {
    let all: Vec<&ScopeReport> = run.scopes.iter().collect();
    let asked = counted((all.len() + context.skipped) as u64, "scope");
    let count = |is_so: fn(&ScopeReport) -> bool| all.iter().filter(|scope| is_so(scope)).count();
    let describe_checked = |scopes: &[&ScopeReport]| {
        let searched = exhaustive(scopes);
        let checked = samples(scopes).filter(|_| searched.is_empty()).unwrap_or_else(|| {
            format!("{} of {}", counted(states(&searched), "state"), counted(searched.len() as u64, "scope"))
        });
        format!("{checked} ({})", duration(run.totals.seconds))
    };
    match (run.exit_status, context.property) {
        (0, Some(property)) => match &exercising(&all, property, context)[..] {
            [] => ("", format!("NOTHING SHOWN: no step exercised `{property}`.")),
            scopes => (GREEN, format!("PASSED: `{property}` holds in {}.", describe_checked(scopes))),
        },
        (0, None) => (GREEN, format!("PASSED: no property is violated in {}.", describe_checked(&all))),
        (1, _) => {
            let violated: BTreeSet<&str> =
                all.iter().flat_map(|scope| properties_with(scope, Verdict::Violated)).collect();
            let place = format!("in {} of {}", count(is_violated), counted(all.len() as u64, "scope"));
            let unreached = run.marks.as_ref().map_or(0, |marks| marks.unreached.len());
            let why = match violated.len() {
                1 => format!("{} is violated {place}", quoted(violated)),
                2.. => format!("{} properties are violated {place}", violated.len()),
                0 if count(lacks_witness) > 0 => {
                    format!("{} of {asked} never reached a situation that it must reach", count(lacks_witness))
                }
                0 if unreached > 0 => format!("no scope reached {}", counted(unreached as u64, "coverage point")),
                0 => "no property is violated, but the record does not match this run".into(),
            };
            (RED, format!("FAILED: {why}."))
        }
        _ => {
            let unfinished = count(|scope| !scope.exhausted) + context.skipped;
            (
                RED,
                format!(
                    "INCOMPLETE: {unfinished} of {asked} did not end. No violation was found, but there may be one."
                ),
            )
        }
    }
}

fn counted(count: u64, what: &str) -> String {
    format!("{} {what}{}", thousands(count), if count == 1 { "" } else { "s" })
}

fn quoted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Lines of at most [`COLUMNS`] columns.
#[derive(Default)]
struct Text(Vec<String>);

impl Text {
    fn say(&mut self, label: &str, words: &str) {
        self.say_within(label, words, PARAGRAPH_LINES);
    }

    fn say_within(&mut self, label: &str, words: &str, lines: usize) {
        self.0.extend(wrapped(label, words, lines));
    }

    fn row(&mut self, topic: &str, sentence: &str, scopes: &str, states: &str) {
        // The heading "scopes" is wider than the counts below it, so it extends into the sentence
        // column.
        let left = format!("{topic:<13} {sentence}");
        let right = format!("{scopes} {states:>13}");
        self.0.push(format!("{left} {right:>width$}", width = (COLUMNS - 1).saturating_sub(left.len())));
    }

    fn list(&mut self, mut items: impl Iterator<Item = String>) {
        items.by_ref().take(LISTED_MAX).for_each(|item| self.say("", &item));
        match items.count() {
            0 => {}
            more => self.say("", &format!("... and {more} more; --table shows all")),
        }
    }

    /// Ends a group of lines.
    fn gap(&mut self) {
        if self.0.last().is_some_and(|line| !line.is_empty()) {
            self.0.push(String::new());
        }
    }
}

/// Wraps `words` after `label` into at most `lines_max` lines. Text that does not fit is replaced
/// by `...`.
fn wrapped(label: &str, words: &str, lines_max: usize) -> Vec<String> {
    let width = COLUMNS - label.len();
    let mut lines: Vec<String> = Vec::new();
    for word in words.split_whitespace() {
        let is_full = lines.len() == lines_max;
        match lines.last_mut() {
            Some(line) if is_full || line.chars().count() + word.chars().count() < width => {
                *line += &format!(" {word}")
            }
            _ => lines.push(word.into()),
        }
    }
    let fitted = |(index, line): (usize, String)| {
        let is_long = line.chars().count() > width;
        let line = if is_long { line.chars().take(width - 3).chain("...".chars()).collect() } else { line };
        format!("{:<margin$}{line}", if index == 0 { label } else { "" }, margin = label.len())
    };
    lines.into_iter().enumerate().map(fitted).collect()
}

#[cfg(test)]
mod tests;
