//! Reads a counterexample as `check` writes it below `target/check/`.
//!
//! The checked state machine differs from the real one in one respect: it counts how many times
//! each command is applied, and for this its commands carry a tag. Tags and counts are removed
//! here.

use paxos::{Command, Msg};
use paxos_consensus::kv::{StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;
use paxos_consensus::replica::{Options, Timer};
use paxos_runtime::node::{ReplicaDriver, Status};
use serde::Deserialize;
use serde_json::Value;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// A sequence of steps that violates a property.
#[derive(Debug, Deserialize)]
pub struct Counterexample {
    pub scope: String,
    pub property: String,
    pub explanation: String,
    /// The steps, and what is needed to replay them.
    pub replay: Replay,
}

/// The participants and their steps.
#[derive(Debug, Deserialize)]
pub struct Replay {
    /// Participants below this number are replicas, and the others are clients.
    pub replicas: usize,
    pub configuration: Configuration,
    pub options: Options,
    /// How many of the first steps were given by a script, and not found by the search.
    pub beginning: usize,
    pub steps: Vec<ReplayStep>,
}

/// A step of one participant: its input and all its outputs.
#[derive(Debug, Deserialize)]
pub struct ReplayStep {
    pub node: usize,
    pub input: Input,
    pub sends: Vec<(Id, Msg)>,
    pub saves: Option<SavedState>,
    pub after: Option<ReportedState>,
}

/// The state that a node reports after a step.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ReportedState {
    role: String,
    leader: Option<Id>,
    promised: Ballot,
    pub decided: Slot,
    applied: Slot,
    requests: usize,
    sessions: usize,
    /// The timers that are set, without their durations. Counterexample files from earlier versions
    /// of `check` lack this field; the replay then does not compare timers.
    #[serde(default)]
    pub timers: Option<BTreeSet<Timer>>,
    store: Vec<(StoreKey, Versioned)>,
}

impl ReportedState {
    pub fn new(driver: &ReplicaDriver) -> ReportedState {
        let Status { role, leader, ballot, decided, applied, requests, sessions, .. } = driver.status();
        let role = role.to_owned();
        let timers = Some(driver.timers().cloned().collect());
        let store = driver.applied().machine.items(None).collect();
        ReportedState { role, leader, promised: ballot, decided, applied, requests, sessions, timers, store }
    }
}

/// The input that causes a step.
#[derive(Debug, Deserialize)]
pub enum Input {
    Start,
    Deliver { src: Id, msg: Msg },
    Timeout(Timer),
}

/// The value that a node saves. Of its snapshot, only the slot is compared.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub struct SavedState {
    pub promised: Ballot,
    promised_at: Slot,
    decided: Slot,
    incarnation: u64,
    snapshot: Slot,
    accepted: Vec<(Slot, Ballot)>,
    log: Vec<(Slot, Entry<Command>)>,
}

impl SavedState {
    pub fn new(stored: &Durable<paxos::Machine>) -> SavedState {
        SavedState {
            promised: stored.promised,
            promised_at: stored.promised_at,
            decided: stored.decided,
            incarnation: stored.incarnation,
            snapshot: stored.snapshot.applied,
            accepted: stored.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect(),
            log: stored.log.iter().map(|(slot, entry)| (*slot, entry.clone())).collect(),
        }
    }
}

/// Parses the text of a file. An error is one line long.
pub fn read(text: &str) -> Result<Counterexample, String> {
    let mut value: Value = serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}"))?;
    if value.get("replay").is_none() {
        return Err("it has nothing to repeat: it is no counterexample of replicas, or of an earlier version".into());
    }
    strip_tags(&mut value);
    serde_json::from_value(value).map_err(|error| format!("it is no counterexample that can be repeated: {error}"))
}

/// Removes the tags of commands, and their counts.
fn strip_tags(value: &mut Value) {
    match value {
        Value::Array(all) => {
            all.retain(|one| !is_count(&one[0]));
            all.iter_mut().for_each(strip_tags);
        }
        Value::Object(fields) => {
            if fields.len() == 2
                && fields.contains_key("tag")
                && let Some(command) = fields.remove("command")
            {
                *value = command;
                return;
            }
            if fields.len() == 1
                && let Some(inner) = fields.remove("Kv")
            {
                *value = inner;
                return;
            }
            fields.values_mut().for_each(strip_tags);
        }
        _ => {}
    }
}

/// Whether this is the key of a count among the items of a snapshot.
fn is_count(place: &Value) -> bool {
    place.get("Item").is_some_and(|item| item.get("Count").is_some())
}
