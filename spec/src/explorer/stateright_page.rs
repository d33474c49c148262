//! Links stateright's page with ours, and keeps it from claiming more than its search has shown.
//!
//! Stateright says "Safety holds" of each property for which it has no counterexample. Its page is
//! compiled into its crate, so `stateright_page.js` is added to its script on the way to the
//! browser. Its JSON passes unchanged.

use super::Walk;
use super::source::Source;
use crate::properties::specified::Specified;
use crate::scopes::{ScopeOf, SystemOf};
use serde_json::Value;

/// The body of an answer of stateright's server to a request for `path`, as the browser gets it.
pub(super) fn amended(path: &str, mut body: Vec<u8>) -> Vec<u8> {
    if path == "/app.js" {
        body.extend(include_bytes!("stateright_page.js"));
    }
    body
}

/// A walk through a system that stateright's server searches, too.
pub(super) struct BesideStateright<M: Specified> {
    walk: Walk<M>,
    system: SystemOf<M>,
}

impl<M: Specified> BesideStateright<M> {
    /// Stateright's server must have a clone of `system`, which shares its referee.
    pub(super) fn new(scope: &ScopeOf<M>, system: SystemOf<M>) -> Self {
        BesideStateright { walk: Walk::new(scope, system.clone()), system }
    }
}

impl<M: Specified> Source for BesideStateright<M> {
    /// Adds the address of stateright's page, and the rules that no step of the search has
    /// exercised so far.
    fn along(&self, steps: &str) -> Value {
        let mut data = self.walk.along(steps);
        let (names, referee) = (self.system.violations_named(), self.system.universe().ghost());
        data["about"]["stateright"] = "./".into();
        data["about"]["unexercised"] = names.into_iter().filter(|name| !referee.was_asked(name)).collect();
        data
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        self.walk.witness(name)
    }
}
