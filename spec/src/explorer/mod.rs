//! The Explorer: a page on which one walks through the states of a scope.
//!
//! `check explore` serves the page at `/walk`, and stateright's own explorer at `/`. A
//! counterexample is saved as a copy of our page with the steps embedded, so that a browser can
//! show it without a server.
//!
//! - `walk.rs` converts a path into the data that the page shows. For each state, these are each
//!   node's log, the messages in flight, the possible next steps, and the rules.
//! - `script.rs` makes such data for a violation in the scripted beginning of a scope, but without
//!   the messages in flight.
//! - `server.rs` answers the browser.
//! - `page.html` is the page, with its styles and its script. It needs no build step.

mod script;
pub(crate) mod server;
mod walk;

pub use walk::Walk;
pub(crate) use walk::replica;

use crate::engine::StepRecord;
use crate::properties::participants::ParticipantOf;
use crate::properties::specified::Specified;
use crate::report::svg::sequence_diagram;
use crate::report::{Counterexample, StoryStep};
use crate::scopes::SystemOf;
use crate::scopes::prefix::BEGINNING;
use crate::scopes::{ScopeOf, Variation};
use paxos_rules::scopes::story;
use serde_json::Value;
use std::net::{SocketAddr, TcpListener};

/// The page. In the file of a counterexample, the steps replace `DATA`.
const PAGE: &str = include_str!("page.html");
const DATA: &str = "/*DATA*/null";

/// Serves the states of `scope` to a browser, until the process ends. The error is one line.
pub fn serve<M: Specified>(scope: &ScopeOf<M>, system: SystemOf<M>, address: SocketAddr) -> Result<(), String> {
    let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
    let walk = Walk::new(scope, system.clone());
    let answer = |query: &str| {
        let steps = query.split('&').find_map(|part| part.strip_prefix("steps=")).unwrap_or_default();
        walk.along(steps).to_string()
    };
    server::serve(listener, &answer, move |inner| {
        use stateright::Model;
        let _ = system.checker().threads(2).serve(inner);
    })
}

/// The page with the steps of a counterexample in it. `None` if they cannot be taken again.
pub fn page_of<M: Specified>(scope: &ScopeOf<M>, example: &Counterexample) -> Option<String> {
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
    Some(page_with(&data))
}

/// The page with `data` in it.
pub fn page_with(data: &Value) -> String {
    // Text in the data must not end the script.
    PAGE.replacen(DATA, &data.to_string().replace('<', "\\u003c"), 1)
}

/// The sequence diagram of a path, for the Explorer.
pub fn svg<M: Specified>(system: &SystemOf<M>, records: &[StepRecord<ParticipantOf<M>>]) -> Option<String> {
    let lanes: Vec<String> = (0..system.universe().actors().len()).map(|index| system.who(index)).collect();
    let steps: Vec<StoryStep> =
        (1..).zip(records).map(|(number, record)| story::step(system, number, record)).collect();
    Some(sequence_diagram(&lanes, &steps))
}
