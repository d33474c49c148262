//! The scopes of the key-value store.

use super::own::{self, Own};
use super::single::{Single, info};
use crate::cli::{Bounds, Catalogue, Events, Exhibit, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::original::{ORIGINALS, Original};
use crate::explorer::source::Source;
use crate::report::{Counterexample, files, progress::Progress, violations::Violation};
use paxos_original as original;
use paxos_rules::scopes::run::compiled;
use paxos_rules::scopes::{catalogue, identity, level_2, standalone};
use paxos_rules::store::messages;
use paxos_rules::verdict::coverage_points;
use std::path::Path;
use std::time::Duration;

/// All scopes, and the Go original.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scopes;

impl Scopes {
    /// The catalogue with just this scope.
    fn find(name: &str) -> Box<dyn Catalogue> {
        Self::only(name).expect("the command line asks only for scopes that are listed")
    }

    fn only(name: &str) -> Option<Box<dyn Catalogue>> {
        if let Some(alone) = standalone::find(name) {
            return Some(Box::new(alone));
        }
        if let Some(scope) = identity::find(name) {
            return Some(Box::new(scope));
        }
        if let Some(scope) = identity::replacement::find(name) {
            return Some(Box::new(scope));
        }
        if let Some(scope) = level_2::find(name) {
            return Some(Box::new(scope));
        }
        if let Some(scope) = messages::find(name) {
            return Some(Box::new(Single { scope, search: messages::compiled }));
        }
        if let Some(original) = Original::find(name) {
            return Some(Box::new(original));
        }
        Some(Box::new(Single { scope: catalogue::find(name)?, search: compiled }))
    }
}

impl Catalogue for Scopes {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let without_replicas = standalone::all().into_iter().flat_map(|alone| alone.scopes());
        let of_identity = identity::scopes().into_iter().flat_map(|scope| scope.scopes());
        let of_identity = of_identity.chain(identity::replacement::scopes().into_iter().flat_map(|it| it.scopes()));
        let of_level_2 = level_2::scopes().into_iter().flat_map(|scope| scope.scopes());
        let of_store = of_level_2.chain(messages::scopes().into_iter().map(|scope| info(&scope)));
        let mut all: Vec<_> =
            catalogue::scopes().iter().map(info).chain(of_identity).chain(of_store).chain(without_replicas).collect();
        // The core result comes first.
        all.sort_by_key(|scope| !scope.name.starts_with("actor-model"));
        all
    }

    fn run(&self, name: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        Self::find(name).run(name, options, progress)
    }

    fn run_for(
        &self,
        name: &str,
        options: &RunOptions,
        time: Duration,
        progress: &mut dyn FnMut(Progress),
    ) -> Option<ScopeRun> {
        Self::find(name).run_for(name, options, time, progress)
    }

    fn simulate(&self, name: &str, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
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

    fn bounds(&self, name: &str) -> String {
        Self::find(name).bounds(name)
    }

    fn own(&self, bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        self.own_with(bounds, &Events::default())
    }

    fn own_with(&self, bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        Ok(match own::scope(bounds, events)? {
            Own::Replicas(scope) => Box::new(Single { scope: *scope, search: compiled }),
            Own::Identity(scope) => Box::new(scope),
        })
    }

    fn exhibits(&self) -> Vec<Exhibit> {
        let exhibit = |Original { name, claim, .. }| Exhibit {
            scope: name.into(),
            property: original::AGREEMENT.into(),
            claim: claim.into(),
        };
        ORIGINALS.map(exhibit).to_vec()
    }

    fn marks(&self) -> Vec<(String, String, bool)> {
        coverage_points()
    }
}
