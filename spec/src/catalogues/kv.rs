//! The scopes of the key-value store.

use super::original::{ORIGINALS, run_original};
use super::single::{Single, info};
use crate::cli::{Bounds, Catalogue, Exhibit, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::report::progress::Progress;
use crate::report::{Counterexample, files};
use paxos_original as original;
use paxos_rules::scopes::run::compiled;
use paxos_rules::scopes::{Scope, catalogue, identity, standalone};
use paxos_rules::verdict::coverage_points;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// All scopes, and the Go original.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scopes;

impl Scopes {
    /// The catalogue with just this scope.
    fn find(name: &str) -> Box<dyn Catalogue> {
        if let Some(alone) = standalone::find(name) {
            return Box::new(alone);
        }
        if let Some(scope) = identity::find(name) {
            return Box::new(scope);
        }
        let scope = catalogue::find(name).expect("the command line asks only for scopes that are listed");
        Box::new(Single { scope, search: compiled })
    }
}

impl Catalogue for Scopes {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let without_replicas = standalone::all().into_iter().flat_map(|alone| alone.scopes());
        let of_identity = identity::scopes().into_iter().flat_map(|scope| scope.scopes());
        catalogue::scopes().iter().map(info).chain(of_identity).chain(without_replicas).collect()
    }

    fn run(&self, name: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        run_original(name).unwrap_or_else(|| Self::find(name).run(name, options, progress))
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
        run_original(name).unwrap_or_else(|| Self::find(name).simulate(name, options, progress))
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        match catalogue::find(&example.scope) {
            Some(scope) => Single { scope, search: compiled }.write(directory, example),
            None => files::write_with_replay(directory, example, None::<()>),
        }
    }

    fn properties(&self, name: &str, reductions: bool) -> Vec<String> {
        Self::find(name).properties(name, reductions)
    }

    fn begin(&self, name: &str) -> Result<(), String> {
        Self::find(name).begin(name)
    }

    fn explore(&self, name: &str, address: SocketAddr) -> Result<(), String> {
        Self::find(name).explore(name, address)
    }

    fn bounds(&self, name: &str) -> String {
        Self::find(name).bounds(name)
    }

    fn own(&self, bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        Ok(Box::new(Single { scope: Scope { default: false, ..Scope::own(bounds)? }, search: compiled }))
    }

    fn exhibits(&self) -> Vec<Exhibit> {
        let exhibit = |(name, claim): (&str, &str)| Exhibit {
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
