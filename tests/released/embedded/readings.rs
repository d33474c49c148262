//! The state machine of the embedded stores in `tests/data/released/cb1b2054/`.
//!
//! The archives hold these types as postcard encodes them, so their shapes must never change.

use paxos_embed::{Hosted, Json, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The bits of a float, which is what serde sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
pub(crate) struct Float(pub(crate) u64);

impl From<f64> for Float {
    fn from(float: f64) -> Float {
        Float(float.to_bits())
    }
}

impl From<Float> for f64 {
    fn from(float: Float) -> f64 {
        f64::from_bits(float.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) value: Float,
    pub(crate) note: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String, Json<Reading>),
    Delete(String),
    /// Halves the value of a reading, so applying it twice shows. It needs feature level 2.
    Halve(String),
}

/// The bits of the value and the note of each reading, by name. This is also the form of
/// `readings` in an archive's `expected.json`.
pub(crate) type Content = BTreeMap<String, (u64, String)>;

/// Readings by name, in a version of the program whose highest feature level is `LEVEL`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Readings<const LEVEL: u32>(BTreeMap<String, Json<Reading>>);

impl<const LEVEL: u32> StateMachine for Readings<LEVEL> {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = Content;
    type Place = String;
    type Item = Json<Reading>;

    fn highest_level() -> u32 {
        LEVEL
    }

    fn command_level(command: &Command) -> u32 {
        if let Command::Halve(_) = command { 2 } else { 0 }
    }

    fn apply(&mut self, command: &Command) {
        match command {
            Command::Put(name, reading) => self.put(name.clone(), reading.clone()),
            Command::Delete(name) => drop(self.0.remove(name)),
            Command::Halve(name) => {
                if let Some(Json(reading)) = self.0.get_mut(name) {
                    reading.value = (f64::from(reading.value) / 2.0).into();
                }
            }
        }
    }

    fn query(&self, (): &()) -> Content {
        self.0.iter().map(|(name, Json(reading))| (name.clone(), (reading.value.0, reading.note.clone()))).collect()
    }

    fn items(&self, after: Option<&String>) -> impl Iterator<Item = (String, Json<Reading>)> {
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.0.range((start, Bound::Unbounded)).map(|(name, reading)| (name.clone(), reading.clone()))
    }

    fn put(&mut self, name: String, reading: Json<Reading>) {
        self.0.insert(name, reading);
    }
}

impl<const LEVEL: u32> Hosted for Readings<LEVEL> {
    const NAME: &'static str = "readings";

    fn probe() {}
}
