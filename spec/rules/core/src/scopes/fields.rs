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
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Recording {
    /// The hashes of the values, most of which come many times.
    known: BTreeSet<u64>,
    values: Vec<(&'static str, Value)>,
}

/// Where a thread records, if it does.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Option<Arc<Mutex<Recording>>>);

thread_local! {
    static RECORDER: RefCell<Recorder> = const { RefCell::new(Recorder(None)) };
}

impl Recorder {
    pub(crate) fn current() -> Recorder {
        RECORDER.with_borrow(Recorder::clone)
    }

    /// Lets a thread of the checker record for the one that started it.
    pub(crate) fn enter(&self) {
        RECORDER.set(self.clone());
    }
}

/// The distinct values that `run` notes, each with the name of its kind.
pub fn record(run: impl FnOnce()) -> Vec<(&'static str, Value)> {
    Recorder(Some(Arc::default())).enter();
    run();
    RECORDER.take().0.and_then(|it| Some(std::mem::take(&mut it.lock().ok()?.values))).unwrap_or_default()
}

/// Does nothing outside of [`record`].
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
