//! Implements [`Catalogue`] for a single scope: one with replicas, or a standalone one.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::stateright_page::BesideStateright;
use crate::explorer::{self, source::Source};
use crate::path_file::{Step, with_script};
use crate::report::Counterexample;
use crate::report::progress::Observer;
use crate::report::violations::Violation;
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::prefix::BEGINNING;
use crate::rules::scopes::run::Search;
use crate::rules::scopes::standalone::StandaloneScope;
use crate::rules::scopes::{Losses, ScopeOf};
use std::path::Path;
use std::time::Duration;

/// A catalogue of one scope with replicas.
pub(super) struct Single<M: Specified> {
    pub(super) scope: ScopeOf<M>,
    /// Returns the scope's search. This is a function pointer because the generic search must be
    /// compiled in an optimised crate.
    pub(super) search: fn(&ScopeOf<M>) -> &dyn Search,
}

impl<M: Specified> Catalogue for Single<M> {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let ScopeOf { name, description, default, small, .. } = self.scope;
        vec![ScopeInfo { name: name.into(), description: description.into(), default, small }]
    }

    fn run(&self, _: &str, options: &RunOptions, progress: Observer<'_>) -> ScopeRun {
        (self.search)(&self.scope).search(options, options.seconds.map(Duration::from_secs), progress)
    }

    fn run_for(&self, _: &str, options: &RunOptions, time: Duration, progress: Observer<'_>) -> Option<ScopeRun> {
        let time = options.seconds.map_or(time, |max| time.min(Duration::from_secs(max)));
        Some((self.search)(&self.scope).search(options, Some(time), progress))
    }

    fn simulate(&self, _: &str, options: &SimulateOptions, progress: Observer<'_>) -> ScopeRun {
        (self.search)(&self.scope).simulate(options, progress)
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        Ok(self.violation(directory, example)?.files)
    }

    fn violation(&self, directory: &Path, example: &Counterexample) -> Result<Violation, String> {
        explorer::files::write_folded(directory, &self.scope, example)
    }

    fn properties(&self, _: &str, reductions: bool) -> Vec<String> {
        (self.search)(&self.scope).properties(reductions)
    }

    fn begin(&self, _: &str) -> Result<(), String> {
        let begun = self.scope.begin(Some(BEGINNING)).map(|_| ());
        begun.map_err(|broken| format!("its setup script violates {}", broken.why()))
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        Ok(Box::new(explorer::both_pages(&self.scope, explorer::system(&self.scope)?.with_svg(explorer::svg))))
    }

    fn with_script(&self, _: &str, steps: &[Step]) -> Result<Box<dyn Catalogue>, String> {
        Ok(Box::new(Single { scope: with_script(&self.scope, steps)?, search: self.search }))
    }

    fn bounds(&self, _: &str) -> String {
        self.scope.bounds()
    }

    fn hints(&self, _: &str) -> Vec<String> {
        let mut hints = self.scope.hints();
        if !self.scope.prefix.is_empty() {
            // Drop the hints for options that a script depends on, as that of a membership change
            // does.
            hints.retain(|hint| !["--slots", "--lose", "--values 0"].iter().any(|option| hint.contains(option)));
            // `--replicas` does not count the nodes that join.
            if self.scope.replicas - self.scope.joining.len() <= 3 {
                hints.retain(|hint| !hint.contains("--replicas"));
            }
            if self.scope.replicas > 3 && self.scope.losses == Losses::None {
                hints.insert(0, "node 2 cut off, if no quorum needs it (leave out --lose)".into());
            }
        }
        hints
    }
}

impl Catalogue for StandaloneScope {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let name = self.name.into();
        let description = self.description.into();
        vec![ScopeInfo { name, description, default: self.default, small: false }]
    }

    fn run(&self, name: &str, options: &RunOptions, progress: Observer<'_>) -> ScopeRun {
        self.run_for(name, options, Duration::MAX, progress).expect("it can be stopped")
    }

    fn run_for(&self, _: &str, options: &RunOptions, time: Duration, _: Observer<'_>) -> Option<ScopeRun> {
        let time = options.seconds.map_or(time, |most| time.min(Duration::from_secs(most)));
        let (report, counterexample) = self.run_with(options, Some(time));
        Some(ScopeRun { report, counterexamples: counterexample.into_iter().collect() })
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        vec![self.property.into()]
    }

    fn begin(&self, name: &str) -> Result<(), String> {
        self.source(name).map(drop)
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        let property = self.property;
        let what = self.description.trim_end_matches('.');
        let (ui, model) =
            self.ui().ok_or(format!("it is not a state search, but checks `{property}` case by case (\"{what}\")"))?;
        let unexercised = Box::new(move || model.iter().flat_map(|model| model.unexercised()).collect());
        let walk = paxos_rules::store::nodes::find(self.name).map(|scope| Box::new(scope) as _);
        Ok(Box::new(BesideStateright { walk, ui, unexercised }))
    }

    fn bounds(&self, _: &str) -> String {
        self.bounds.into()
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::{Catalogue, SimulateOptions};
    use crate::rules::scopes::standalone::{Found, StandaloneScope};

    #[test]
    fn a_scope_without_a_model_runs_in_full_when_simulated_and_cannot_be_explored() {
        let alone = StandaloneScope {
            method: crate::rules::scopes::standalone::Method::SingleSteps,
            name: "toy",
            description: "",
            bounds: "",
            default: true,
            property: "toy-works",
            explore: || Found { unique: 3, ..Found::default() },
        };
        let options = SimulateOptions { seconds: 1, seed: 1, threads: 1 };
        let run = alone.simulate("toy", &options, &mut |_| {});
        assert!(run.report.exhausted && run.counterexamples.is_empty());
        assert!(alone.begin("toy").is_err());
    }

    #[test]
    fn a_search_that_was_stopped_has_not_passed() {
        let (report, _) = crate::rules::scopes::machine::SCOPE.run_within(std::time::Duration::ZERO);
        assert!(!report.exhausted && report.properties[0].verdict == crate::report::Verdict::Incomplete);
    }
}
