//! After a run has found that the replica differs from the proved protocol, searches for harm.

use super::catalogue::{Catalogue, RunOptions};
use super::console::Console;
use crate::engine;
use crate::properties::harm::{DIFFERENCES, HARM, harm_of};
use crate::report::violations::Violation;
use crate::report::{Harm, ScopeReport, Verdict, properties_with, ranges};
use std::time::Duration;

/// A run of all scopes also searches these. They start from empty nodes and deliver votes, so they
/// do not depend on how a script goes.
const FOR_HARM: [&str; 4] = ["one-slot-two-ballots", "four-voters", "five-voters", "two-slots-two-ballots"];
/// How many of the scopes that have shown a difference are searched again.
const DIFFERING_MAX: usize = 3;

/// What to search after a run.
pub(super) struct Plan<'a> {
    pub(super) reports: &'a [ScopeReport],
    /// Whether the run was of all scopes, not of some that the user has named.
    pub(super) is_of_all: bool,
    pub(super) options: RunOptions,
    pub(super) time: Duration,
}

impl Plan<'_> {
    fn violated(&self) -> impl Iterator<Item = &str> {
        self.reports.iter().flat_map(|report| properties_with(report, Verdict::Violated))
    }

    /// The scopes to search; none if the run has already shown what a user would see.
    fn scopes(&self, catalogue: &dyn Catalogue) -> Vec<String> {
        let is_harm = |name: &str| name == "progress" || harm_of(name).is_some() && !DIFFERENCES.contains(&name);
        if self.violated().next().is_none() || self.violated().any(is_harm) {
            return Vec::new();
        }
        let mut differing = Vec::from_iter(self.reports.iter().filter(|report| {
            properties_with(report, Verdict::Violated).any(|name| DIFFERENCES.contains(&name))
                && report.properties.iter().any(|property| property.name == engine::DEAD_STAYS_DEAD)
                && ranges::delivers_votes(report)
        }));
        differing.sort_by_key(|report| (ranges::is_scripted(report), report.depth));
        let mut names = Vec::from_iter(differing.iter().take(DIFFERING_MAX).map(|report| report.name.clone()));
        for name in FOR_HARM.into_iter().filter(|name| self.is_of_all && catalogue.has(name)) {
            if !names.iter().any(|known| known == name) {
                names.push(name.into());
            }
        }
        names
    }
}

/// Searches as `plan` says. If it finds harm, puts its counterexample first among `violations`.
pub(super) fn search(
    catalogue: &dyn Catalogue,
    plan: &Plan<'_>,
    violations: &mut Vec<Violation>,
    console: &mut Console<'_>,
) -> Result<Option<Harm>, String> {
    let scopes = plan.scopes(catalogue);
    let Some(first) = violations.first().filter(|_| !scopes.is_empty()) else { return Ok(None) };
    let (property, scope) = (&first.example.property, &first.example.scope);
    let seconds = plan.time.as_secs();
    let _ =
        writeln!(console.err, "`{property}` is violated in `{scope}`. Searching for harm, for at most {seconds} s.");
    let options = RunOptions { property: Some(HARM.into()), ..plan.options.clone() };
    let began = engine::now();
    let mut states = 0;
    let mut is_exhaustive = true;
    for (left, name) in (1..=scopes.len() as u32).rev().zip(&scopes) {
        let share = plan.time.saturating_sub(began.elapsed()) / left;
        let Some(run) = catalogue.run_for(name, &options, share, &mut |_| {}) else { continue };
        states += run.report.unique_states;
        is_exhaustive &= run.report.exhausted;
        if let Some(example) = run.counterexamples.iter().find(|example| harm_of(&example.property).is_some()) {
            let found = catalogue.violation(console.directory, example)?;
            let harm = Harm::Found(found.summary());
            violations.retain(|it| (&it.example.scope, &it.example.property) != (&example.scope, &example.property));
            violations.insert(0, found);
            return Ok(Some(harm));
        }
    }
    let differs = plan.violated().any(|name| DIFFERENCES.contains(&name));
    Ok(Some(Harm::NotFound { differs, scopes, states, is_exhaustive }))
}
