//! The interface through which the Explorer's page gets the states of a model.

use crate::engine::Limits;
use crate::question::Sought;
use crate::rules::scopes::space::Ui;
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

    /// What can happen after `steps`: the `actions` of the last moment of [`Self::along`].
    fn choices(&self, steps: &str) -> Value {
        let mut data = self.along(steps);
        data["moments"].as_array_mut().and_then(Vec::pop).map(|mut last| last["actions"].take()).unwrap_or_default()
    }

    /// The model's answers to expressions, if it has single steps of replicas.
    fn questions(&self) -> Option<&dyn Questions> {
        None
    }
}

/// The searches that start after the path `steps`, and take an expression. An error says what is
/// wrong with the expression.
pub trait Questions {
    /// Searches for a state in which `expression` is true. The path to it begins with `steps`.
    fn find(&self, steps: &str, expression: &str, limits: Limits) -> Result<Sought<String>, String>;

    /// The graph of the reachable states, in which states with the same `fields` are one vertex.
    /// The fields are names or expressions, separated by `;`.
    fn graph(&self, steps: &str, fields: &str) -> Result<Value, String>;
}
