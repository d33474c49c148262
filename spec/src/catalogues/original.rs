//! The catalogue of one scope of the Go original.

use crate::cli::{Catalogue, RunOptions, ScopeInfo, ScopeRun};
use crate::engine;
use crate::explorer::original::Original;
use crate::explorer::source::Source;
use crate::explorer::stateright_page::BesideStateright;
use crate::explorer::stepwise;
use crate::report::progress::Progress;
use crate::report::{Counterexample, PropertyReport, ScopeReport, Verdict, collision_odds};
use paxos_original::AGREEMENT;
use std::path::Path;

impl Catalogue for Original {
    fn scopes(&self) -> Vec<ScopeInfo> {
        vec![ScopeInfo { name: self.name.into(), description: self.claim.into(), default: false, small: false }]
    }

    fn run(&self, _: &str, _: &RunOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        let (found, example) = self.refute().unzip();
        let verdict = if found.is_some() { Verdict::Violated } else { Verdict::Holds };
        let (unique, generated) =
            found.as_ref().map_or((0, 0), |e| (e.unique_states as u64, e.generated_states as u64));
        let report = ScopeReport {
            name: self.name.into(),
            description: self.claim.into(),
            bounds: Original::bounds(self),
            exhausted: found.is_none(),
            why_incomplete: found.as_ref().map(|_| "stopped at a violation".into()),
            unique_states: unique,
            generated_states: generated,
            depth: found.as_ref().map_or(0, |e| e.steps.len() as u64),
            seconds: 0.0,
            states_per_second: 0.0,
            peak_memory_bytes: engine::resident_bytes(),
            collision_odds: collision_odds(unique),
            properties: vec![PropertyReport { name: AGREEMENT.into(), verdict }],
        };
        ScopeRun { report, counterexamples: example.into_iter().collect() }
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        stepwise::write(self, directory, example)
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        vec![AGREEMENT.into()]
    }

    fn source(&self, _: &str) -> Result<Box<dyn Source>, String> {
        let (_, scope) = self.scope;
        let ui = std::sync::Arc::new(move |address| paxos_original::serve(scope, address));
        Ok(Box::new(BesideStateright { walk: Some(Box::new(*self)), ui, unexercised: Box::new(Vec::new) }))
    }

    fn bounds(&self, _: &str) -> String {
        Original::bounds(self)
    }
}
