//! The watcher script, which watches keys and resumes at different nodes, and the auditor, whose
//! watch gives the checker the order of all changes.
//!
//! A watch begins with a linearizable read, as in a real node. Then the model's dispatcher
//! serves it.

use super::transactions::some_keys;
use super::{Own, PREFIX, Step, count_if, forms};
use crate::judge::revisions::history::{
    Act, Batch, CompactedNotice, History, Keys, Op, Outcome, Request, Revision, Txn, Watch,
};
use crate::simulation::Time;
use crate::simulation::node::Node;
use crate::simulation::plan::MS;
use crate::simulation::record::Record;
use paxos_model::mvcc::{Cursor, Error, Mvcc};
use std::sync::Arc;

pub(crate) const CUT: &str = "batches cut by their budget";
pub(crate) const AHEAD: &str = "polls of a state behind the cursor";
pub(crate) const MOVED: &str = "cursors moved while they wait";
pub(crate) const COMPACTED: &str = "watches ended as compacted";
pub(crate) const DENIED: &str = "watches ended by a removed permission";

#[derive(Default)]
pub(super) struct Watcher {
    /// The process that serves the last watch of the history, and its cursor, while it is open.
    open: Option<(u64, Cursor)>,
    /// The keys and the revision with which the next watch begins.
    resume: Option<(Keys, Revision)>,
}

impl Watcher {
    pub(super) fn next(
        &mut self,
        own: &mut Own,
        last: Option<Request>,
        nodes: &mut [Node],
        is_calm: bool,
        record: &mut Record,
    ) -> Step {
        if let Some(read) = last {
            if is_calm && read.outcome == Outcome::Denied {
                return Step::End;
            }
            self.begin(own, &read, nodes);
        }
        if let Some((process, cursor)) = self.open.take() {
            let node = &mut nodes[own.history.watches.last().expect("it is open").node];
            if node.processes == process && node.paused <= own.now {
                // In the end a watch must catch up.
                if self.poll(own, node, cursor, record) && is_calm {
                    return Step::End;
                }
                let longest = if is_calm { 1 } else { *own.random.pick(&[1, 1, 20 * MS, 20 * MS, 200 * MS]) };
                return Step::Sleep(own.random.below(longest));
            }
        }
        if self.resume.is_none() || own.random.percent(15) {
            let start = [0, own.recent(), own.revision + own.random.below(20) as Revision];
            self.resume = Some((some_keys(&mut own.random), *own.random.pick(&start)));
        }
        let (keys, _) = self.resume.clone().expect("it was just chosen");
        Step::Ask(Act::Txn(Txn::of(vec![Op::Get { keys, revision: 0, limit: 0 }])))
    }

    /// Opens a watch at the node that has answered `read`.
    fn begin(&mut self, own: &mut Own, read: &Request, nodes: &mut [Node]) {
        let Node { up: Some(up), processes, .. } = &mut nodes[read.node] else { return };
        let (Outcome::Done { revision, .. }, Some((keys, start))) = (&read.outcome, self.resume.clone()) else {
            return;
        };
        let store = &up.driver.applied().machine;
        if store.revision() < *revision {
            return;
        }
        up.dispatcher.remove(own.number);
        up.dispatcher.advance(&Arc::new(up.driver.applied().clone()));
        let cursor = store.watch(forms::range(&keys), start);
        let batches =
            Vec::from_iter((start == 0).then(|| Batch { at: own.now, events: Vec::new(), next: cursor.next }));
        let Request { node, user, begin, .. } = *read;
        own.history.watches.push(Watch { node, user, begin, keys, start, previous: true, batches, compacted: None });
        self.open = Some((*processes, cursor));
    }

    /// Takes one batch. Returns whether the watch has shown all that the node has.
    fn poll(&mut self, own: &mut Own, node: &mut Node, mut cursor: Cursor, record: &mut Record) -> bool {
        let (Some(up), Some(watch)) = (&mut node.up, own.history.watches.last_mut()) else { return false };
        let before = cursor.next;
        let poll =
            up.dispatcher.resume(own.number, forms::caller(own.user), &mut cursor).expect("it began with a state");
        count_if(record, cursor.next > before, MOVED);
        let store = &poll.state.machine;
        let polled = poll.run(*own.random.pick(&[0, 100, 1000, 32 << 10]));
        let next = polled.as_ref().ok().map(|batch| (batch.events.len(), batch.cursor.next));
        record.event(own.now, ("poll", own.number, next), || format!("client {} polls {polled:?}", own.number));
        let batch = match polled {
            Ok(batch) => batch,
            Err(Error::Compacted(oldest)) => {
                record.count(COMPACTED);
                watch.compacted = Some(CompactedNotice { at: own.now, oldest: Some(oldest) });
                self.resume = Some((watch.keys.clone(), oldest));
                return false;
            }
            Err(error) => {
                count_if(record, error != Error::LevelTooLow && !watch.batches.is_empty(), DENIED);
                return false;
            }
        };
        let is_cut = batch.cursor.next <= store.revision();
        count_if(record, is_cut, CUT);
        count_if(record, cursor.next > store.revision() + 1, AHEAD);
        // A client resumes after the revision of the progress notification.
        let next = batch.progress.map_or(batch.cursor.next, |progress| progress + 1);
        watch.batches.push(Batch { at: own.now, events: forms::events(&batch), next });
        self.resume = Some((watch.keys.clone(), next));
        if own.random.percent(93) {
            up.dispatcher.wait(own.number, &poll, &batch.cursor);
            self.open = Some((node.processes, batch.cursor));
        }
        !is_cut
    }
}

/// Watches all keys without delay, at whichever node is the first to apply a change.
#[derive(Default)]
pub(crate) struct Auditor {
    /// The first revision that it has not seen, from feature level 2 on.
    next: Option<Revision>,
    pub(super) history: History,
}

impl Auditor {
    /// Whether a node has reached feature level 2.
    pub(crate) fn has_begun(&self) -> bool {
        self.next.is_some()
    }

    /// Looks at the applied state of `node`.
    pub(crate) fn look(&mut self, node: usize, store: &Mvcc, now: Time) {
        let start = self.next.unwrap_or(1);
        if store.released().is_some() || store.revision() < start {
            return;
        }
        self.next = Some(store.revision() + 1);
        let keys = Keys::Prefix(PREFIX.into());
        let watches = &mut self.history.watches;
        let cursor = store.watch(forms::range(&keys), start);
        if watches.last().is_none_or(|last| last.node != node || last.compacted.is_some()) {
            let (batches, compacted) = Default::default();
            watches.push(Watch { node, user: None, begin: now, keys, start, previous: true, batches, compacted });
        }
        let watch = watches.last_mut().expect("there is one");
        match store.poll(&forms::root(), &cursor, usize::MAX) {
            Ok(batch) => watch.batches.push(Batch { at: now, events: forms::events(&batch), next: batch.cursor.next }),
            Err(Error::Compacted(oldest)) => {
                watch.compacted = Some(CompactedNotice { at: now, oldest: Some(oldest) });
                self.history.requests.push(forms::read_all(store, node, now, Act::Local));
            }
            Err(error) => panic!("the administrator may watch all keys: {error}"),
        }
    }
}
