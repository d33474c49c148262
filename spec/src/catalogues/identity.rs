//! The catalogue of one scope of identity.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::report::progress::Progress;
use paxos_rules::scopes::identity::IdentityScope;
use std::net::SocketAddr;
use std::time::Duration;

impl Catalogue for IdentityScope {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let (name, description) = (self.name.into(), self.description.into());
        vec![ScopeInfo { name, description, default: self.default, small: false }]
    }

    fn run(&self, _: &str, options: &RunOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        self.search(options, options.seconds.map(Duration::from_secs))
    }

    fn run_for(&self, _: &str, options: &RunOptions, time: Duration, _: &mut dyn FnMut(Progress)) -> Option<ScopeRun> {
        Some(self.search(options, Some(options.seconds.map_or(time, |max| time.min(Duration::from_secs(max))))))
    }

    /// These scopes have no random runs, so this searches for as long.
    fn simulate(&self, _: &str, options: &SimulateOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        self.search(&RunOptions::default(), Some(Duration::from_secs(options.seconds)))
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        IdentityScope::properties(self).into_iter().map(String::from).collect()
    }

    fn begin(&self, _: &str) -> Result<(), String> {
        Err("its steps are whole exchanges between hosts, and not single messages".into())
    }

    fn explore(&self, name: &str, _: SocketAddr) -> Result<(), String> {
        self.begin(name)
    }

    fn bounds(&self, _: &str) -> String {
        IdentityScope::bounds(self)
    }
}
