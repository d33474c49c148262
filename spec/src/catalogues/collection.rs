//! Combines many single-scope catalogues into one [`Catalogue`], which forwards each call to the
//! scope that it names.

use crate::cli::{Bounds, Catalogue, Events, Exhibit, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::original::{ORIGINALS, Original};
use crate::explorer::source::Source;
use crate::original::AGREEMENT;
use crate::path_file::Step;
use crate::report::{Counterexample, files, progress::Observer, violations::Violation};
use std::path::Path;
use std::time::Duration;

/// The scopes of one state machine.
pub(crate) trait Collection: Sync {
    /// Whether these are the scopes of the key-value store. Only those come with a record of the
    /// last successful check, coverage points, and the scopes of the Go original.
    const IS_KEY_VALUE_STORE: bool;

    /// Returns a catalogue for each scope, in the order of `check --list`.
    fn all() -> impl Iterator<Item = Box<dyn Catalogue>>;

    fn user_defined(bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String>;

    fn only(name: &str) -> Option<Box<dyn Catalogue>> {
        Self::all().chain(Self::unlisted()).find(|one| one.scopes()[0].name == name)
    }

    /// The scopes that have a name, but are no part of the check.
    fn unlisted() -> impl Iterator<Item = Box<dyn Catalogue>> {
        std::iter::empty()
    }

    fn find(name: &str) -> Box<dyn Catalogue> {
        Self::only(name).expect("the command line asks only for scopes that are listed")
    }
}

pub(super) fn boxed(all: impl IntoIterator<Item: Catalogue + 'static>) -> impl Iterator<Item = Box<dyn Catalogue>> {
    all.into_iter().map(|one| Box::new(one) as _)
}

impl<C: Collection> Catalogue for C {
    fn scopes(&self) -> Vec<ScopeInfo> {
        Self::all().flat_map(|one| one.scopes()).collect()
    }

    fn run(&self, name: &str, options: &RunOptions, progress: Observer<'_>) -> ScopeRun {
        Self::find(name).run(name, options, progress)
    }

    fn run_for(&self, name: &str, options: &RunOptions, time: Duration, progress: Observer<'_>) -> Option<ScopeRun> {
        Self::find(name).run_for(name, options, time, progress)
    }

    fn simulate(&self, name: &str, options: &SimulateOptions, progress: Observer<'_>) -> ScopeRun {
        Self::find(name).simulate(name, options, progress)
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        match Self::only(&example.scope) {
            Some(scope) => scope.write(directory, example),
            None => files::write_with_replay(directory, example, None::<()>),
        }
    }

    fn violation(&self, directory: &Path, example: &Counterexample) -> Result<Violation, String> {
        Self::find(&example.scope).violation(directory, example)
    }

    fn properties(&self, name: &str, reductions: bool) -> Vec<String> {
        Self::find(name).properties(name, reductions)
    }

    fn begin(&self, name: &str) -> Result<(), String> {
        Self::find(name).begin(name)
    }

    fn source(&self, name: &str) -> Result<Box<dyn Source>, String> {
        Self::find(name).source(name)
    }

    fn with_script(&self, name: &str, steps: &[Step]) -> Result<Box<dyn Catalogue>, String> {
        Self::find(name).with_script(name, steps)
    }

    fn has(&self, name: &str) -> bool {
        Self::only(name).is_some()
    }

    fn bounds(&self, name: &str) -> String {
        Self::find(name).bounds(name)
    }

    fn own(&self, bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        self.own_with(bounds, &Events::default())
    }

    fn own_with(&self, bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        Self::user_defined(bounds, events)
    }

    fn hints(&self, name: &str) -> Vec<String> {
        if Self::IS_KEY_VALUE_STORE { Vec::new() } else { Self::find(name).hints(name) }
    }

    fn is_recorded(&self) -> bool {
        Self::IS_KEY_VALUE_STORE
    }

    fn exhibits(&self) -> Vec<Exhibit> {
        let exhibit =
            |it: Original| Exhibit { scope: it.name.into(), property: AGREEMENT.into(), claim: it.claim.into() };
        if Self::IS_KEY_VALUE_STORE { ORIGINALS.map(exhibit).to_vec() } else { Vec::new() }
    }

    fn marks(&self) -> Vec<(String, String, bool)> {
        if Self::IS_KEY_VALUE_STORE { crate::rules::coverage::of_scopes() } else { Vec::new() }
    }
}
