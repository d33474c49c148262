//! Checks the store by itself, without replicas.
//!
//! Each scope applies every sequence of its commands up to some length to [`Mvcc`] and to a naive
//! reference store. It compares every reply, and in every state all that can be read, watched or
//! saved: see [`Pair`]. Further scopes have long seeded runs, the limits, the timers of leases and
//! the waiting watches. One compares [`Mvcc`] below feature level 2 with the released store.

/// Returns the explanation unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($why)+));
        }
    };
}

/// Returns an explanation unless what the machine has equals what it should have.
macro_rules! same {
    ($found:expr, $wanted:expr, $($what:tt)+) => {
        match (&$found, &$wanted) {
            (found, wanted) if found == wanted => {}
            (found, wanted) => return Err($crate::store::standalone::differs(format_args!($($what)+), found, wanted)),
        }
    };
}

mod ages;
mod barriers;
mod bulk;
mod capacity;
mod cases;
mod catalogue;
mod listings;
mod locks;
mod odd_member;
mod operators;
mod owners;
mod pair;
mod quotas;
mod random;
mod reference;
mod released;
pub mod requests;
mod roles;
mod several;
mod snapshot;
mod streams;
mod timers;
mod waiting;

pub(crate) use catalogue::SCOPES;
pub use pair::{Pair, Questions};
pub use random::seeded_runs;
pub(super) use reference::Reference;

use crate::scopes::standalone::scope::{Found, time_is_up};
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{Command, LEVEL, LEVEL_3, Mvcc};
use rustc_hash::FxHashSet;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Arguments;
use std::hash::Hash;

/// An error explains a violation.
type Check = Result<(), String>;

/// A value as JSON without quotes, and without the fields that have their defaults.
pub(super) fn brief(value: &impl Serialize) -> String {
    brief_json(&serde_json::to_value(value).unwrap_or_default())
}

fn brief_json(value: &Value) -> String {
    match value {
        Value::Array(all) => format!("[{}]", all.iter().map(brief_json).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let defaults = ["null", "false", "0", "", "[]", "None"];
            let shown = fields.iter().map(|(name, value)| (name, brief_json(value)));
            let shown = shown.filter(|(_, text)| fields.len() == 1 || !defaults.contains(&text.as_str()));
            format!("({})", shown.map(|(name, text)| format!("{name} {text}")).collect::<Vec<_>>().join(", "))
        }
        Value::String(text) if text.len() > 200 => format!("{text:.12}... ({} bytes)", text.len()),
        Value::String(text) => text.escape_debug().to_string(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

#[cold]
fn differs(what: Arguments<'_>, found: &impl Serialize, wanted: &impl Serialize) -> String {
    format!("{what}: the machine has `{}` instead of `{}`", brief(found), brief(wanted))
}

/// An empty machine at feature level 3.
pub(super) fn raised() -> Mvcc {
    let mut machine = Mvcc::default();
    machine.raise_level(LEVEL_3);
    machine
}

/// An empty machine at feature level 2, whose limits are fixed.
fn at_level_2() -> Mvcc {
    let mut machine = Mvcc::default();
    machine.raise_level(LEVEL);
    machine
}

/// What happens in a case, and its check.
type Case = (&'static str, fn() -> Check);

fn run_cases(cases: &[Case]) -> Found {
    let mut found = Found { depth: 1, ..Found::default() };
    for (story, check) in cases.iter().take_while(|_| !time_is_up()) {
        (found.unique, found.generated) = (found.unique + 1, found.generated + 1);
        if let Err(why) = check() {
            return Found { broken: Some((vec![(*story).into()], why)), ..found };
        }
    }
    found
}

/// A step of a search.
trait Step {
    /// The step in words.
    fn tell(&self) -> String;
}

impl Step for Command {
    fn tell(&self) -> String {
        format!("the machine applies {}", brief(self))
    }
}

/// The commands of a scope.
struct Commands<C = Command> {
    /// Every sequence of up to `depth` of these is applied.
    steps: Vec<C>,
    depth: usize,
    /// Each of these is applied in every state that the steps reach. The search ends after it.
    last: Vec<C>,
}

impl<C: Step> Commands<C> {
    /// Visits every state, breadth first. Each start comes with the story of how it came about.
    /// `inspect` gets each new state after the one that it was reached from.
    fn search<S: Clone + Eq + Hash>(
        &self,
        starts: Vec<(Vec<String>, Result<S, String>)>,
        apply: impl Fn(&mut S, &C) -> Check,
        inspect: impl Fn(&S, &S) -> Check,
    ) -> Found {
        let (mut found, mut known, mut level) = (Found::default(), FxHashSet::default(), Vec::new());
        for (story, start) in &starts {
            found.unique += 1;
            match start.clone().and_then(|start| inspect(&start, &start).map(|()| start)) {
                Ok(start) => {
                    known.insert(start.clone());
                    level.push((start, story, Vec::<&C>::new()));
                }
                Err(why) => return Found { broken: Some((story.clone(), why)), ..found },
            }
        }
        while !level.is_empty() {
            for (before, story, path) in std::mem::take(&mut level) {
                if time_is_up() {
                    return found;
                }
                let steps = self.steps.iter().filter(|_| path.len() < self.depth).map(|command| (command, true));
                for (command, goes_on) in steps.chain(self.last.iter().map(|command| (command, false))) {
                    let mut state = before.clone();
                    found.generated += 1;
                    let mut result = apply(&mut state, command);
                    let path = || [&path[..], &[command]].concat();
                    if result.is_ok() && goes_on && known.insert(state.clone()) {
                        result = inspect(&before, &state);
                        (found.unique, found.depth) = (found.unique + 1, path().len());
                        level.push((state, story, path()));
                    }
                    if let Err(why) = result {
                        let steps = story.iter().cloned().chain(path().into_iter().map(C::tell)).collect();
                        return Found { broken: Some((steps, why)), ..found };
                    }
                }
            }
        }
        found
    }
}
