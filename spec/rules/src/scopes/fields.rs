//! Records the requests, messages and stored values that a scope judges.
//!
//! A field with one value, a list with one element or a number with few bits hides bugs from an
//! exhaustive search. `spec/tests/varied.rs` turns the records into tables, and fails on such a
//! field. Fields are found through their JSON, so a new one needs no line here.

use crate::properties::effect::digest;
use serde::Serialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;

#[derive(Default)]
struct Recording {
    /// The hashes of the values, most of which come many times.
    known: BTreeSet<u64>,
    values: Vec<(&'static str, Value)>,
}

thread_local! {
    static RECORDING: RefCell<Option<Recording>> = const { RefCell::new(None) };
}

/// The distinct values that `run` notes in this thread, each with the name of its kind.
pub fn record(run: impl FnOnce()) -> Vec<(&'static str, Value)> {
    RECORDING.set(Some(Recording::default()));
    run();
    RECORDING.take().unwrap_or_default().values
}

/// Does nothing outside of [`record`].
pub fn note<T: Serialize>(name: &'static str, value: impl FnOnce() -> T) {
    RECORDING.with_borrow_mut(|recording| {
        let Some(recording) = recording else { return };
        let text = serde_json::to_string(&value()).expect("what is sent or stored has a form in JSON");
        if recording.known.insert(digest(&(name, &text))) {
            recording.values.push((name, serde_json::from_str(&text).expect("it is JSON")));
        }
    });
}
