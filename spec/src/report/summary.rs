//! The verdict at the end of a run: what it showed, what it did not check, and what to try next.
//!
//! The last line says how the run ended. A guarantee is stated only if an exhaustive search has
//! reached its event, and never after a failure. Induction and seeded runs add to
//! no count of states. The text uses no term that needs the glossary. For a run that has passed, it
//! has at most 48 lines of 100 columns.

use super::guarantees::{GUARANTEES, Guarantee};
use super::method::{Method, count_by_method, exhaustive, method_of, using};
use super::table::{GREEN, PLAIN, RED, duration, odds, thousands};
use super::{Harm, OWN, RunReport, ScopeReport, Verdict, is_violated, properties_with, ranges};
use crate::rules::collections::collect;
use crate::rules::properties::harm::harm_of;
use crate::rules::scopes::{PLAIN_PAXOS, level_2};
use crate::rules::store::messages;
use std::collections::BTreeSet;

const COLUMNS: usize = 100;
/// The maximum number of lines in one paragraph. Only lists of names are ever longer.
const PARAGRAPH_LINES: usize = 3;
/// The maximum number of scopes or coverage points that are listed for one kind of failure.
const LISTED_MAX: usize = 10;

const PROVED: &str = "The abstract protocol is proved with Z3, except for copied disks and `node replace` in a pair.";
const NOT_PROVED: &str = "The proof does not apply: the checker's rules are no longer those that it was compared with. \
                          Change spec/proof/ to match, and run spec/proof/run.";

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
    /// Whether each guarantee is followed by the event for which a scope counts.
    pub(crate) shows_events: bool,
    /// Whether the checker's rules are those that the proof was compared with.
    pub(crate) rules_are_proved: bool,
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
        methods(&mut text, run, &ended, context);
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
        let bounds = ranges::in_plain_words(&scope.bounds);
        let largest = format!("The largest scope that starts empty is `{name}` ({states}): {bounds}.");
        text.say("", &format!("Agreement holds: no slot ever gets two different values. {largest}"));
    }
    let of_voters = |count: u64| {
        let mut scopes = exercising(&exhaustive(ended), "agreement", context);
        scopes.retain(|scope| ranges::voters(scope) == Some(count));
        let all = states(&scopes);
        scopes.retain(|scope| !ranges::is_scripted(scope) && ranges::delivers_votes(scope));
        (thousands(all), thousands(states(&scopes)))
    };
    if ended.len() > 1 && !context.is_other_machine && !exercising(ended, "agreement", context).is_empty() {
        let [three, four, five] = [3, 4, 5].map(of_voters);
        let all = format!("With 3, 4 and 5 voters, it holds in {}, {} and {} states.", three.0, four.0, five.0);
        let empty = format!("{}, {} and {}", three.1, four.1, five.1);
        text.say("", &format!("{all} Of these, {empty} follow an empty start, with votes delivered."));
    }
}

/// Adds how many scopes have ended, and how they were checked.
fn methods(text: &mut Text, run: &RunReport, ended: &[&ScopeReport], context: &Context<'_>) {
    if let ([scope], [_]) = (&exhaustive(ended)[..], &run.scopes[..]) {
        return text.say("", &format!("Visited every state of scope `{}`. {}", scope.name, scope.description));
    }
    let steps = |method| {
        let scopes = using(method, ended);
        (!scopes.is_empty()).then(|| counted(scopes.iter().map(|scope| scope.generated_states).sum(), "step"))
    };
    let all = run.scopes.len() + context.skipped + context.default_left_out + context.larger_left_out;
    let all = counted(all as u64, "scope");
    let methods = count_by_method(ended.iter().map(|scope| method_of(&scope.name, &scope.bounds)));
    let mut said = format!("Checked {} of {all} (small, bounded models): {methods}.", ended.len());
    if let Some(steps) = steps(Method::Seeded) {
        said += &format!(" The random runs checked {steps}, but not every state.");
    }
    text.say("", &said);
    if let Some(steps) = steps(Method::Induction) {
        text.say("Induction: ", &format!("every single step from every state that the invariant allows ({steps})."));
    }
}

/// Adds the guarantees that the `ended` scopes have exercised, and their bounds.
fn add_guarantees(text: &mut Text, run: &RunReport, ended: &[&ScopeReport], context: &Context<'_>) {
    let rows = GUARANTEES.iter().map(|guarantee| (guarantee, showing(ended, guarantee, context)));
    let rows: Vec<(&Guarantee, _)> = rows.filter(|(_, scopes)| !scopes.is_empty()).collect();
    if !rows.is_empty() {
        text.row("What holds", "(in the exhaustive scopes that test it; --table says how)", "scopes", "states");
        for (guarantee, scopes) in &rows {
            text.row(guarantee.topic, guarantee.sentence, &scopes.len().to_string(), &thousands(states(scopes)));
            if context.shows_events {
                text.say("              tested if ", guarantee.event);
            }
        }
    }
    let held: BTreeSet<&str> = collect(ended.iter().flat_map(|scope| properties_with(scope, Verdict::Holds)));
    let has_no_row = |name: &&str| !rows.iter().any(|(guarantee, _)| guarantee.has(name));
    let others = held.into_iter().filter(has_no_row).filter(|name| !exercising(ended, name, context).is_empty());
    let others = quoted(others);
    if !others.is_empty() {
        text.say(if rows.is_empty() { "Holds: " } else { "Also holds: " }, &others);
    }
    if let [scope] = ended {
        text.say("Bounds: ", &ranges::in_plain_words(&scope.bounds));
    }
    if ended.len() > 1 && !context.is_other_machine {
        store_on_replicas(text, ended);
    }
    if run.exit_status == 0 {
        let reached = run.marks.as_ref().map(|marks| format!("{} coverage points reached; ", marks.total));
        let odds = format!("odds that a hash collision hid a state: {}", odds(run.totals.collision_odds));
        text.say("Search: ", &(reached.unwrap_or_default() + &odds));
        if let Some(record) = &run.record {
            text.say_within("Record: ", record, 1);
        }
    }
}

/// Adds how many states have replicas that run the shipped store. In most states they run the
/// simpler store of feature level 1.
fn store_on_replicas(text: &mut Text, ended: &[&ScopeReport]) {
    let mut names: Vec<&str> = messages::scopes().iter().map(|scope| scope.name).collect();
    names.extend(level_2::scopes().iter().map(|scope| scope.name));
    let scopes: Vec<&ScopeReport> =
        ended.iter().copied().filter(|scope| names.contains(&scope.name.as_str())).collect();
    if !scopes.is_empty() {
        let states = counted(states(&scopes), "state");
        text.say(
            "Store:  ",
            &format!("{states} replicate the real one (2 keys, 1 lease, 2 users), others a simpler one"),
        );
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
            text.say("- ", &format!("Guarantees that no exhaustive scope has tested: {}.", missing.join(", ")));
        }
    }
    let left_out = match (context.default_left_out, context.larger_left_out) {
        (0, 0) => String::new(),
        (0, larger) => format!("--full adds {}.", counted(larger as u64, "larger scope")),
        (default, larger) => format!("--list shows {}.", counted((default + larger) as u64, "other scope")),
    };
    text.say("- ", &format!("Anything beyond the bounds, which --table shows. {left_out}"));
    // The bounds of a single scope say this themselves.
    if ended.len() > 1 {
        runs_left_out(text, ended);
    }
    text.say("- ", "The code around the replica: codecs, LMDB, sockets, TLS and HTTP are tested, not model checked.");
    text.say("- ", if context.rules_are_proved { PROVED } else { NOT_PROVED });
    text.say(
        "- ",
        "Assumed (spec/README.md): no lying node or altered message; atomic sectors, honest syncs; a peer can tell a \
         lost or copied disk; no promise outlives its connection; for leases, no fast clock.",
    );
}

/// Adds the ways in which the `ended` scopes leave out runs that their numbers would allow.
fn runs_left_out(text: &mut Text, ended: &[&ScopeReport]) {
    let count = |is_so: fn(&ScopeReport) -> bool| ended.iter().filter(|scope| is_so(scope)).count();
    let restrictions = [
        ("starts from a prepared state", count(ranges::is_scripted)),
        ("never delivers some messages", count(ranges::loses_messages)),
        ("keeps messages in order", using(Method::CoarseSteps, ended).len()),
        ("has no shortcuts or flow control", count(|scope| scope.bounds.contains(PLAIN_PAXOS))),
    ];
    let mut parts: Vec<String> = Vec::new();
    for (restriction, count) in restrictions.into_iter().filter(|(_, count)| *count > 0) {
        let scopes = if parts.is_empty() { counted(count as u64, "scope") } else { count.to_string() };
        parts.push(format!("{restriction} in {scopes}"));
    }
    if !parts.is_empty() {
        text.say("- ", &format!("Some runs within them: the search {}.", parts.join(", ")));
    }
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
    if let Some(Harm::NotFound { scopes, states, is_exhaustive, .. }) = &run.harm {
        let extent = if *is_exhaustive { "all" } else { "only some, for lack of time," };
        let searched = format!("in {} of the states of {}", extent, quoted(scopes.iter().map(String::as_str)));
        text.say("", &format!("No split log and no wrong answer was found {searched} ({}).", thousands(*states)));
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
        let states = counted(states(&searched), "state");
        let count = counted(scopes.len() as u64, "scope");
        let time = duration(run.totals.seconds);
        match searched.len() {
            0 => format!("{count}, without an exhaustive search ({time})"),
            exhaustive if exhaustive == scopes.len() => format!("{states} of {count} ({time})"),
            exhaustive => format!("{count} ({exhaustive} exhaustive, with {states}; {time})"),
        }
    };
    match (run.exit_status, context.property) {
        (0, Some(property)) => match &exercising(&all, property, context)[..] {
            [] => ("", format!("NOTHING SHOWN: no step exercised `{property}`.")),
            scopes => (GREEN, format!("PASSED: `{property}` holds in {}.", describe_checked(scopes))),
        },
        (0, None) => (GREEN, format!("PASSED: no property is violated in {}.", describe_checked(&all))),
        (1, _) if let Some(Harm::Found(found)) = &run.harm => {
            let harm = harm_of(&found.property).unwrap_or("does harm");
            (
                RED,
                format!(
                    "FAILED: the protocol {harm} in {} of scope `{}`.",
                    counted(found.steps as u64, "step"),
                    found.scope
                ),
            )
        }
        (1, _) if let Some(Harm::NotFound { differs: true, states, .. }) = &run.harm => {
            (RED, format!("FAILED: the protocol differs from the proof; no harm in {}.", counted(*states, "state")))
        }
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
