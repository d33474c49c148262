//! Records the requests, messages and stored values that occur in a scope.
//!
//! If a field only ever has one value, a list one element, or a number few bits, even an exhaustive
//! search can miss bugs. `spec/tests/varied.rs` turns the recorded values into tables, and fails on
//! such a field. Fields are found through their JSON, so a new field needs no change here.

use crate::properties::effect::digest;
use serde::Serialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Recording {
    /// The hashes of the recorded values, to skip duplicates.
    known: BTreeSet<u64>,
    values: Vec<(&'static str, Value)>,
}

/// The recording that a thread writes to, if any.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Option<Arc<Mutex<Recording>>>);

thread_local! {
    static RECORDER: RefCell<Recorder> = const { RefCell::new(Recorder(None)) };
}

impl Recorder {
    pub(crate) fn current() -> Recorder {
        RECORDER.with_borrow(Recorder::clone)
    }

    /// Makes the current thread write to this recording. Worker threads of the search call this.
    pub(crate) fn enter(&self) {
        RECORDER.set(self.clone());
    }
}

/// Calls `run`, and returns the distinct values that it passed to [`note`], each with its name.
pub fn record(run: impl FnOnce()) -> Vec<(&'static str, Value)> {
    Recorder(Some(Arc::default())).enter();
    run();
    let Recorder(Some(recording)) = RECORDER.take() else { return Vec::new() };
    recording.lock().map(|mut recording| std::mem::take(&mut recording.values)).unwrap_or_default()
}

/// Records a value under `name`. Does nothing outside of [`record`].
pub fn note<T: Serialize>(name: &'static str, value: impl FnOnce() -> T) {
    if let Recorder(Some(recording)) = Recorder::current() {
        add(&recording, name, serde_json::to_string(&value()));
    }
}

fn add(recording: &Mutex<Recording>, name: &'static str, json: serde_json::Result<String>) {
    let text = json.expect("what is sent or stored has a form in JSON");
    if let Ok(mut recording) = recording.lock()
        && recording.known.insert(digest(&(name, &text)))
    {
        recording.values.push((name, serde_json::from_str(&text).expect("it is JSON")));
    }
}
