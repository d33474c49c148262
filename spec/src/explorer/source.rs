//! The interface through which the Explorer's page gets the states of a model.

use paxos_rules::scopes::space::Ui;
use serde_json::Value;

/// The states of a model, as the page asks for them.
pub trait Source: Send + Sync {
    /// The page's data for the path `steps`: the links of its steps, separated by `/`.
    fn along(&self, steps: &str) -> Value;

    /// A shortest path to the witness `name`, as [`Self::along`] takes it. The error is one
    /// sentence for the reader.
    fn witness(&self, name: &str) -> Result<String, String>;

    /// Stateright's UI for the same model.
    fn ui(&self) -> Option<Ui> {
        None
    }
}
