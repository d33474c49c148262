//! Checks the store by itself, without replicas.
//!
//! Each scope applies generated commands to [`Mvcc`] and to a simple reference store (`search.rs`).
//! It compares every reply, and in every state everything that can be read, watched or saved: see
//! [`Pair`]. Further scopes cover long seeded runs, locks and streams. One compares [`Mvcc`] below
//! feature level 2 with the legacy store. `paxos-spec` lists them all, and adds the short ones.

/// Returns early with the formatted explanation as an error, unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($why)+));
        }
    };
}

/// Returns early with an explanation, unless the machine's value equals the expected one.
#[macro_export]
macro_rules! same {
    ($found:expr, $wanted:expr, $($what:tt)+) => {
        match (&$found, &$wanted) {
            (found, wanted) if found == wanted => {}
            (found, wanted) => return Err($crate::store::standalone::differs(format_args!($($what)+), found, wanted)),
        }
    };
}

pub mod generator;
pub mod locks;
pub mod migration;
pub mod pair;
pub mod random;
pub mod reference;
pub mod requests;
pub mod roles;
pub mod search;
pub mod snapshot;
pub mod streams;

pub use pair::{Pair, Questions};
pub use random::seeded_runs;
pub use reference::Reference;

use crate::scopes::sequences;
pub use crate::scopes::sequences::Step;
pub use crate::scopes::space::Check;
pub use crate::scopes::standalone::scope::Found;
use crate::scopes::standalone::scope::time_is_up;
use paxos_consensus::machine::StateMachine;
use paxos_store::migration::FEATURE_LEVEL_2;
use paxos_store::{Command, Mvcc, NEWEST_LEVEL};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Arguments;

/// Formats a value as JSON without quotes, and without the fields that have default values.
pub fn brief(value: &impl Serialize) -> String {
    brief_json(&parse(serde_json::to_string(value)))
}

/// Converts through text, because `to_value` would compile a second serializer for each type.
fn parse(json: serde_json::Result<String>) -> Value {
    json.and_then(|json| serde_json::from_str(&json)).unwrap_or_default()
}

fn brief_json(value: &Value) -> String {
    match value {
        Value::Array(all) => format!("[{}]", all.iter().map(brief_json).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let defaults = ["null", "false", "0", "", "[]", "None"];
            let shown = fields.iter().map(|(name, value)| (name, brief_json(value)));
            let shown = shown.filter(|(_, text)| fields.len() == 1 || !defaults.contains(&text.as_str()));
            format!("({})", shown.map(|(name, text)| format!("{name} {text}")).collect::<Vec<_>>().join(", "))
        }
        Value::String(text) if text.len() > 200 => format!("{text:.12}... ({} bytes)", text.len()),
        Value::String(text) => text.escape_debug().to_string(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

#[cold]
pub fn differs(what: Arguments<'_>, found: &impl Serialize, wanted: &impl Serialize) -> String {
    json_differs(what, serde_json::to_string(found), serde_json::to_string(wanted))
}

fn json_differs(what: Arguments<'_>, found: serde_json::Result<String>, wanted: serde_json::Result<String>) -> String {
    let [found, wanted] = crate::display::contrast([&parse(found), &parse(wanted)], brief_json);
    format!("{what}: the machine has `{found}` instead of `{wanted}`")
}

/// An empty machine at the newest feature level.
pub fn raised() -> Mvcc {
    let mut machine = Mvcc::default();
    machine.raise_level(NEWEST_LEVEL);
    machine
}

/// An empty machine at feature level 2, whose limits are fixed.
pub fn at_level_2() -> Mvcc {
    let mut machine = Mvcc::default();
    machine.raise_level(FEATURE_LEVEL_2);
    machine
}

impl Step for Command {
    fn describe(&self) -> String {
        format!("the machine applies {}", brief(self))
    }
}

pub type Commands<C = Command> = sequences::Commands<C>;
