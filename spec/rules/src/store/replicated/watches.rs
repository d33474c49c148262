//! Two watchers that the model's dispatcher serves, and the checks of their events.

use super::checker::{WATCH_AHEAD, WATCH_COMPACTED, WATCH_CUT, WATCH_DENIED, WATCH_PROGRESS, WATCH_WOKEN, WATCHES};
use super::clients::user;
use super::serial::{Row, describe_rows, row};
use super::world::World;
use paxos_consensus::replica::ballot::Slot;
use paxos_store::dispatcher::Poll;
use paxos_store::{Batch, Cursor, Error, KeyRange, Revision};
use std::ops::Range;

/// A client that watches from the first write on.
#[derive(Clone, Debug, Hash)]
pub(super) struct Watcher {
    keys: KeyRange,
    /// The revision at which the client would resume.
    next: Revision,
    host: Option<usize>,
    /// The watcher's cursor at the host, and whether it is waiting for events.
    cursor: Option<(Cursor, bool)>,
    /// The first slot that no host had applied when the watch request began. 0 if no linearizable
    /// read confirmed the request.
    pub(super) began: Slot,
}

impl Watcher {
    /// The two watchers: one watches the key `a`, and the other all keys.
    pub(super) fn both() -> [Watcher; 2] {
        let watcher = |keys| Watcher { keys, next: 2, host: None, cursor: None, began: 0 };
        [KeyRange::one("a".into()), KeyRange::all()].map(watcher)
    }

    pub(super) fn disconnect(&mut self, host: usize) {
        if self.host == Some(host) {
            self.host = None;
            self.cursor = None;
            self.began = 0;
        }
    }
}

impl World {
    pub(super) fn resume(&mut self, host: usize) {
        for number in 0..self.watchers.len() {
            let Watcher { keys, next, host: former, .. } = self.watchers[number].clone();
            if let Some(former) = former {
                self.hosts[former].dispatcher.remove(number as u64);
            }
            let cursor = Some((self.store(host).watch(keys.clone(), next), false));
            self.watchers[number] = Watcher { keys, next, host: Some(host), cursor, began: 0 };
        }
        self.poll(false);
    }

    /// See [`super::Action::Poll`] and [`super::Action::PollAll`].
    pub(super) fn poll(&mut self, all: bool) {
        let Some(host) = self.watchers.iter().find_map(|watcher| watcher.host) else { return };
        let state = self.state(host).executor.clone().into();
        let woken = self.hosts[host].dispatcher.advance(&state);
        self.witness(WATCH_WOKEN, !woken.is_empty());
        for number in 0..self.watchers.len() {
            let Watcher { cursor: Some((mut cursor, waits)), next, began, .. } = self.watchers[number].clone() else {
                continue;
            };
            if waits && !all && !woken.contains(&(number as u64)) {
                let missed = self.events(number, next..state.machine.revision() + 1);
                let why =
                    || format!("watcher {number} waits at host {host}, which has {} for it", describe_rows(&missed));
                self.findings.require_at_event(WATCHES, false, missed.is_empty(), why);
                continue;
            }
            let poll = self.hosts[host].dispatcher.resume(number as u64, user(), &mut cursor).expect("it has a state");
            self.witness(WATCH_AHEAD, next > poll.state.machine.revision() + 1);
            // With the smallest budget, a batch has one revision.
            let polled = poll.run(1);
            let is_denied = matches!(polled, Err(Error::Denied(..) | Error::UnknownCaller));
            self.check_permission(began, is_denied);
            match polled {
                Ok(batch) => self.take_batch(number, host, &poll, batch),
                Err(error) => self.end_watch(number, host, &poll, &error),
            }
        }
    }

    /// The changes to a watcher's keys in the reference store.
    fn events(&self, number: usize, revisions: Range<Revision>) -> Vec<Row> {
        let keys = &self.watchers[number].keys;
        let is_wanted =
            |Row { key, revision, .. }: &&Row| revisions.contains(revision) && (!keys.is_one() || *key == keys.key);
        self.checker.latest().events.iter().filter(is_wanted).cloned().collect()
    }

    fn take_batch(&mut self, number: usize, host: usize, poll: &Poll, Batch { events, cursor, progress, .. }: Batch) {
        let from = self.watchers[number].next;
        let next = cursor.next;
        let newest = self.checker.latest().revision;
        let shown: Vec<Row> = events.iter().map(|event| row(&event.record)).collect();
        let expected = self.events(number, from..next);
        let holds = (from..=newest + 1).contains(&next) && shown == expected;
        self.findings.require_at_event(WATCHES, !shown.is_empty(), holds, || {
            let shown = describe_rows(&shown);
            let expected = describe_rows(&expected);
            format!("watcher {number} moves from revision {from} to {next} with {shown}; the store has {expected}")
        });
        if !shown.is_empty() {
            self.check_permission(poll.state.applied, false);
        }
        if let Some(progress) = progress {
            let is_true = (next - 1..=newest).contains(&progress) && self.events(number, next..progress + 1).is_empty();
            let why = || {
                format!("watcher {number} has the events below revision {next}, and is notified of progress {progress}")
            };
            self.findings.require(WATCH_PROGRESS, is_true, why);
        }
        self.findings
            .answers
            .push(format!("watcher {number} gets {}, and goes on at revision {next}", describe_rows(&shown)));
        self.witness(WATCH_CUT, next <= poll.state.machine.revision());
        let waits = self.hosts[host].dispatcher.wait(number as u64, poll, &cursor);
        self.watchers[number].next = next;
        self.watchers[number].cursor = Some((cursor, waits));
    }

    fn end_watch(&mut self, number: usize, host: usize, poll: &Poll, error: &Error) {
        let next = self.watchers[number].next;
        let serial = self.checker.at(poll.state.applied);
        let (witness, has_cause) = match error {
            Error::Compacted(_) => (WATCH_COMPACTED, next < serial.compacted),
            _ => (WATCH_DENIED, !serial.is_allowed),
        };
        self.witness(witness, true);
        let why = || format!("watcher {number} ends at revision {next} without a cause: {error}");
        self.findings.require_at_event(WATCHES, false, has_cause, why);
        self.findings.answers.push(format!("watcher {number} ends: {error}"));
        self.watchers[number].disconnect(host);
    }
}
