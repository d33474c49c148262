//! The catalogue of one scope with coarse steps.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::coarse::{Described, elaborate};
use crate::explorer::source::Source;
use crate::explorer::stateright_page::BesideStateright;
use crate::explorer::stepwise;
use crate::report::Counterexample;
use crate::report::progress::Progress;
use paxos_rules::scopes::coarse::CoarseScope;
use std::path::Path;
use std::time::Duration;

fn search<W: Described>(scope: &CoarseScope<W>, options: &RunOptions, time: Option<Duration>) -> ScopeRun {
    let mut run = scope.check(&scope.model(), options, time);
    run.counterexamples.iter_mut().for_each(|example| elaborate(scope, example));
    run
}

impl<W: Described> Catalogue for CoarseScope<W> {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let (name, description) = (self.name.into(), self.description.into());
        vec![ScopeInfo { name, description, default: self.default, small: false }]
    }

    fn run(&self, _: &str, options: &RunOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        search(self, options, options.seconds.map(Duration::from_secs))
    }

    fn run_for(&self, _: &str, options: &RunOptions, time: Duration, _: &mut dyn FnMut(Progress)) -> Option<ScopeRun> {
        Some(search(self, options, Some(options.seconds.map_or(time, |max| time.min(Duration::from_secs(max))))))
    }

    /// These scopes have no random runs, so this searches for as long.
    fn simulate(&self, _: &str, options: &SimulateOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        search(self, &RunOptions::default(), Some(Duration::from_secs(options.seconds)))
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        CoarseScope::properties(self).into_iter().map(String::from).collect()
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        let (model, walk) = (self.model(), Box::new(self.clone()));
        Ok(Box::new(BesideStateright {
            walk: Some(walk),
            ui: model.ui(),
            unexercised: Box::new(move || model.unexercised()),
        }))
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        stepwise::write(self, directory, example)
    }

    fn bounds(&self, _: &str) -> String {
        CoarseScope::bounds(self)
    }
}
