//! Implements [`Catalogue`] for a single scope of the Go original, the faulty Paxos that preceded
//! this project.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun};
use crate::explorer::original::Original;
use crate::explorer::source::Source;
use crate::explorer::stateright_page::BesideStateright;
use crate::explorer::stepwise;
use crate::original::AGREEMENT;
use crate::report::progress::Observer;
use crate::report::{Counterexample, PropertyReport, Verdict};
use crate::rules::scopes::standalone::Found;
use std::path::Path;

impl Catalogue for Original {
    fn scopes(&self) -> Vec<ScopeInfo> {
        vec![ScopeInfo { name: self.name.into(), description: self.claim.into(), default: false, small: false }]
    }

    fn run(&self, _: &str, _: &RunOptions, _: Observer<'_>) -> ScopeRun {
        let start = crate::engine::now();
        let (found, example) = self.refute().unzip();
        let verdict = if found.is_some() { Verdict::Violated } else { Verdict::Holds };
        let found = found.map_or_else(Found::default, |it| {
            let broken = Some(Default::default());
            Found { unique: it.unique_states, generated: it.generated_states, depth: it.steps.len(), broken }
        });
        let mut report = found.report(self.name, self.claim, Original::bounds(self), start.elapsed().as_secs_f64());
        report.properties.push(PropertyReport { name: AGREEMENT.into(), verdict });
        ScopeRun { report, counterexamples: example.into_iter().collect() }
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        stepwise::write(self, directory, example)
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        vec![AGREEMENT.into()]
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        let scope = self.scope;
        let ui = std::sync::Arc::new(move |address| crate::original::serve(scope, address));
        Ok(Box::new(BesideStateright { walk: Some(Box::new(*self)), ui, unexercised: Box::new(Vec::new) }))
    }

    fn bounds(&self, _: &str) -> String {
        Original::bounds(self)
    }
}
