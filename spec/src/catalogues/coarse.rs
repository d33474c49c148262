//! Implements [`Catalogue`] for a single scope with coarse steps. Each such step is a whole
//! exchange of messages between hosts.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::coarse::{DescribeWorld, add_explorer_steps};
use crate::explorer::source::Source;
use crate::explorer::stateright_page::BesideStateright;
use crate::explorer::stepwise;
use crate::report::progress::Observer;
use crate::report::{Counterexample, OWN};
use crate::rules::scopes::coarse::CoarseScope;
use std::path::Path;
use std::time::Duration;

impl<W: DescribeWorld> Catalogue for CoarseScope<W> {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let name = self.name.into();
        let description = self.description.into();
        vec![ScopeInfo { name, description, default: self.default, small: false }]
    }

    fn run(&self, name: &str, options: &RunOptions, progress: Observer<'_>) -> ScopeRun {
        self.run_for(name, options, Duration::MAX, progress).expect("it can be stopped")
    }

    fn run_for(&self, _: &str, options: &RunOptions, time: Duration, _: Observer<'_>) -> Option<ScopeRun> {
        let mut run = self.search(options, Some(options.seconds.map_or(time, |it| time.min(Duration::from_secs(it)))));
        run.counterexamples.iter_mut().for_each(|example| add_explorer_steps(self, example));
        Some(run)
    }

    /// Runs an ordinary search with the same time limit, because these scopes have no random runs.
    fn simulate(&self, name: &str, options: &SimulateOptions, progress: Observer<'_>) -> ScopeRun {
        self.run(name, &RunOptions { seconds: Some(options.seconds), ..RunOptions::default() }, progress)
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        CoarseScope::properties(self).into_iter().map(String::from).collect()
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        let model = W::model(self);
        let walk = Some(Box::new(self.clone()) as _);
        Ok(Box::new(BesideStateright { walk, ui: model.ui(), unexercised: Box::new(move || model.unexercised()) }))
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        stepwise::write(self, directory, example)
    }

    fn bounds(&self, _: &str) -> String {
        CoarseScope::bounds(self)
    }

    /// Only a wiped voter of `check run` has options, and it has only these two.
    fn hints(&self, name: &str) -> Vec<String> {
        let hints = ["no restarts (--crashes 0)", "three replicas (--replicas 3)"];
        if name == OWN { hints.map(String::from).into() } else { Vec::new() }
    }
}
