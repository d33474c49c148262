//! Scopes that work with any state machine. They check all rules of the protocol, using the sample
//! commands and queries from the machine's `Checkable` implementation.

use super::own::{self, Own};
use super::single::{Single, info};
use crate::cli::{Bounds, Catalogue, Events, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::explorer::source::Source;
use crate::properties::specified::Checkable;
use crate::report::{Counterexample, progress::Progress, violations::Violation};
use paxos_rules::scopes::standalone::Alone;
use paxos_rules::scopes::{ScopeOf, for_machine, laws};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::path::Path;

/// The scopes of the machine `M`, for the command line.
#[derive(Clone, Copy, Debug)]
pub struct ScopesOf<M>(PhantomData<M>);

impl<M> Default for ScopesOf<M> {
    fn default() -> Self {
        ScopesOf(PhantomData)
    }
}

impl<M: Checkable> ScopesOf<M> {
    /// The name that two scopes have, if there is one. Only the first of them would ever run.
    pub fn name_of_two() -> Option<String> {
        let mut names = BTreeSet::new();
        Self::default().scopes().into_iter().map(|scope| scope.name).find(|name| !names.insert(name.clone()))
    }

    const LAWS: Alone = laws::scope::<M>();

    fn all() -> impl Iterator<Item = ScopeOf<M>> {
        for_machine().into_iter().chain(M::scopes())
    }

    fn find(name: &str) -> Box<dyn Catalogue> {
        if name == Self::LAWS.name {
            return Box::new(Self::LAWS);
        }
        let scope = Self::all().find(|scope| scope.name == name);
        Box::new(Single { scope: scope.expect("only scopes that are listed are asked for"), search: |scope| scope })
    }
}

impl<M: Checkable> Catalogue for ScopesOf<M> {
    fn scopes(&self) -> Vec<ScopeInfo> {
        Self::LAWS.scopes().into_iter().chain(Self::all().map(|scope| info(&scope))).collect()
    }

    fn run(&self, name: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        Self::find(name).run(name, options, progress)
    }

    fn simulate(&self, name: &str, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        Self::find(name).simulate(name, options, progress)
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        Self::find(&example.scope).write(directory, example)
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

    fn hints(&self, name: &str) -> Vec<String> {
        Self::find(name).hints(name)
    }

    fn own(&self, bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        self.own_with(bounds, &Events::default())
    }

    fn own_with(&self, bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        match own::scope::<M>(bounds, events)? {
            Own::Replicas(scope) => Ok(Box::new(Single { scope: *scope, search: |scope| scope })),
            Own::Identity(_) => {
                Err("a wiped voter is checked with the key-value store, and not with this machine".into())
            }
        }
    }

    fn is_recorded(&self) -> bool {
        false
    }
}
