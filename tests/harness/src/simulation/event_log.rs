//! The event log of a simulation run: a digest of all events, descriptions of the last events, and
//! counters.

use super::Time;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Records events.
pub(crate) struct EventLog {
    digest: DefaultHasher,
    pub(crate) events: u64,
    last: VecDeque<String>,
    /// The number of event descriptions to keep.
    keep: usize,
    /// Counts of noteworthy events, by name. Not every run has each of them.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

impl EventLog {
    pub(crate) fn new(keep: usize) -> EventLog {
        EventLog { digest: DefaultHasher::new(), events: 0, last: VecDeque::new(), keep, counts: BTreeMap::new() }
    }

    /// Records an event. `what` goes into the digest, and `words` describes the event to a reader.
    pub(crate) fn event(&mut self, at: Time, what: impl Hash, words: impl FnOnce() -> String) {
        self.events += 1;
        at.hash(&mut self.digest);
        what.hash(&mut self.digest);
        if self.keep > 0 {
            if self.last.len() == self.keep {
                self.last.pop_front();
            }
            self.last.push_back(format!("{:10.3} ms  {}", at as f64 / 1000.0, words()));
        }
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(crate) fn last(self) -> Vec<String> {
        self.last.into()
    }
}
