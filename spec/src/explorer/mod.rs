//! The Explorer: a web page for stepping through the states of a scope.
//!
//! `check explore` serves the page at `/walk`, and stateright's own explorer at `/`. A
//! counterexample is saved as a copy of our page with the steps embedded, so that a browser can
//! show it without a server.
//!
//! The page gets its data as JSON. A *moment* is one state in that data, with the step that led to
//! it. A *link* identifies a step in a URL.
//!
//! - `walk.rs` converts a path into the data that the page shows. For each state, these are each
//!   node's log, the messages in flight, the possible next steps, and the rules.
//! - `choices.rs` lists the next steps, and says why others are not offered.
//! - `search.rs` finds the state that an expression describes, and draws the graph of states.
//! - `script.rs` builds the same data for the script that sets up a scope, but without the messages
//!   in flight. `moment.rs` has the code that both use.
//! - `vocabulary.rs` has the short words for values and messages, and `properties.rs` a sentence
//!   for each property.
//! - `witnesses.rs` finds a shortest path to each witness.
//! - `stateright_page.rs` links stateright's page with ours, and corrects its verdicts.
//! - `stepwise.rs` makes the page's data for the models that the engine does not run: `original.rs`
//!   and `identity/`.
//! - `files.rs` saves a counterexample's page and its sequence diagram.
//! - `mermaid.rs` writes a path as a Mermaid diagram.
//! - `server.rs` answers the browser.
//! - `page/` has the page, its styles and its scripts, and the gallery's index. They need no build
//!   step.

pub(crate) mod choices;
pub(crate) mod coarse;
pub(crate) mod files;
mod identity;
mod level_2;
mod mermaid;
mod moment;
mod nodes;
pub(crate) mod original;
pub(crate) mod properties;
mod script;
mod search;
pub(crate) mod server;
pub(crate) mod source;
pub(crate) mod stateright_page;
pub(crate) mod stepwise;
#[cfg(test)]
pub(crate) mod stepwise_tests;
pub(crate) mod vocabulary;
mod walk;
#[cfg(test)]
mod walk_tests;
mod witnesses;

pub(crate) use moment::{membership, replica};
pub use walk::Walk;

use crate::engine::StepRecord;
use crate::properties::participants::ParticipantOf;
use crate::properties::specified::Specified;
use crate::report::svg::sequence_diagram;
use crate::report::{Counterexample, StoryStep};
use crate::rules::scopes::story;
use crate::scopes::SystemOf;
use crate::scopes::prefix::BEGINNING;
use crate::scopes::{ScopeOf, Variation};
use serde_json::Value;
use stateright::Model;
use stateright_page::BesideStateright;
use std::sync::Arc;

/// The page. In the file of a counterexample, the steps replace `DATA`.
pub(crate) const PAGE: &str = include!("page/parts.rs");
const DATA: &str = "/*DATA*/null";
/// The Explorer's default address. It avoids the ports of the nodes in `conf/kvstore.json`, which
/// start at 3000 and 4000.
pub(crate) const ADDRESS: &str = "127.0.0.1:8300";

/// Builds the system that the Explorer steps through for `scope`. An error is a one-line message.
pub(crate) fn system<M: Specified>(scope: &ScopeOf<M>) -> Result<SystemOf<M>, String> {
    // The Explorer URL of a counterexample encodes a path of steps. That path may lead through
    // states that violate other properties, so the served system must not stop at a violation.
    let variation = Variation { sought: Some(BEGINNING), ..Variation::default() };
    Ok(scope.system(variation).map_err(|broken| broken.why())?.past_violations())
}

/// The page's `about.questions`: what an expression can name.
pub(crate) fn about_questions() -> Value {
    serde_json::json!({"help": crate::question::fields::describe_fields()})
}

/// Returns the source for both our page and stateright's. The clones of `system` share one checker,
/// which records the properties that stateright's search has exercised.
pub(crate) fn both_pages<M: Specified>(scope: &ScopeOf<M>, system: SystemOf<M>) -> BesideStateright {
    let searched = system.clone();
    BesideStateright {
        walk: Some(Box::new(Walk::new(scope, system.clone()))),
        ui: Arc::new(move |address| drop(searched.clone().checker().threads(2).serve(address))),
        unexercised: Box::new(move || {
            system.violations_named().into_iter().filter(|name| !system.interner().ghost().was_asked(name)).collect()
        }),
    }
}

/// Returns the page with the steps of a counterexample embedded, or `None` if they cannot be
/// replayed.
pub fn page_of<M: Specified>(scope: &ScopeOf<M>, example: &Counterexample) -> Option<String> {
    data_of(scope, example).as_ref().map(page_with)
}

/// Returns the data that [`page_of`] embeds.
pub(crate) fn data_of<M: Specified>(scope: &ScopeOf<M>, example: &Counterexample) -> Option<Value> {
    let walked = |reduce| {
        let variation = Variation { sought: Some(BEGINNING), reduce, ..Variation::default() };
        Walk::new(scope, scope.system(variation).ok()?.past_violations()).of_example(example)
    };
    let data = if example.explore.is_empty() {
        script::of_example(scope, example)?
    } else {
        // A counterexample does not say whether its run had reductions, which renumber the steps.
        walked(true).or_else(|| walked(false))?
    };
    Some(data)
}

/// Returns the Explorer's page with `data` embedded.
pub fn page_with(data: &Value) -> String {
    embed(PAGE, data)
}

/// Returns `page` with `data` embedded.
pub(crate) fn embed(page: &str, data: &Value) -> String {
    // Escape `<`, so that text in the data cannot close the `<script>` element.
    page.replacen(DATA, &data.to_string().replace('<', "\\u003c"), 1)
}

/// The sequence diagram of a path, for the Explorer.
pub fn svg<M: Specified>(system: &SystemOf<M>, records: &[StepRecord<ParticipantOf<M>>]) -> Option<String> {
    let lanes: Vec<String> = (0..system.interner().actors().len()).map(|index| system.who(index)).collect();
    let steps: Vec<StoryStep> =
        (1..).zip(records).map(|(number, record)| story::step(system, number, record)).collect();
    Some(sequence_diagram(&lanes, &steps))
}
