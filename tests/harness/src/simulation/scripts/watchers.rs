//! The watcher script, which watches keys and resumes at different nodes, and the auditor, whose
//! watch gives the checker the order of all changes.
//!
//! A watch begins with a linearizable read, as in a real node. Then the model's dispatcher
//! serves it.

use super::transactions::some_keys;
use super::{PREFIX, ScriptState, ScriptStep, count_if, translate};
use crate::checker::revisions::history::{
    Act, Batch, CompactedNotice, History, Keys, Op, Outcome, Request, Revision, Txn, Watch,
};
use crate::simulation::Time;
use crate::simulation::event_log::EventLog;
use crate::simulation::node::SimulatedNode;
use crate::simulation::plan::MS;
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
        state: &mut ScriptState,
        last: Option<Request>,
        nodes: &mut [SimulatedNode],
        is_winding_down: bool,
        event_log: &mut EventLog,
    ) -> ScriptStep {
        if let Some(read) = last {
            if is_winding_down && read.outcome == Outcome::Denied {
                return ScriptStep::End;
            }
            self.begin(state, &read, nodes);
        }
        if let Some((process, cursor)) = self.open.take() {
            let node = &mut nodes[state.history.watches.last().expect("it is open").node];
            if node.incarnation == process && node.paused_until <= state.now {
                // In the end a watch must catch up.
                if self.poll(state, node, cursor, event_log) && is_winding_down {
                    return ScriptStep::End;
                }
                let longest = if is_winding_down { 1 } else { *state.random.pick(&[1, 1, 20 * MS, 20 * MS, 200 * MS]) };
                return ScriptStep::Sleep(state.random.below(longest));
            }
        }
        if self.resume.is_none() || state.random.percent(15) {
            let start = [0, state.recent_revision(), state.revision + state.random.below(20) as Revision];
            self.resume = Some((some_keys(&mut state.random), *state.random.pick(&start)));
        }
        let (keys, _) = self.resume.clone().expect("it was just chosen");
        ScriptStep::Ask(Act::Txn(Txn::unconditional(vec![Op::Get { keys, revision: 0, limit: 0 }])))
    }

    /// Opens a watch at the node that has answered `read`.
    fn begin(&mut self, state: &mut ScriptState, read: &Request, nodes: &mut [SimulatedNode]) {
        let SimulatedNode { running: Some(running), incarnation, .. } = &mut nodes[read.node] else { return };
        let (Outcome::Done { revision, .. }, Some((keys, start))) = (&read.outcome, self.resume.clone()) else {
            return;
        };
        let store = &running.driver.applied().machine;
        if store.revision() < *revision {
            return;
        }
        running.dispatcher.remove(state.number);
        running.dispatcher.advance(&Arc::new(running.driver.applied().clone()));
        let cursor = store.watch(translate::range(&keys), start);
        let batches =
            Vec::from_iter((start == 0).then(|| Batch { at: state.now, events: Vec::new(), next: cursor.next }));
        let Request { node, user, begin, .. } = *read;
        state.history.watches.push(Watch { node, user, begin, keys, start, previous: true, batches, compacted: None });
        self.open = Some((*incarnation, cursor));
    }

    /// Takes one batch. Returns whether the watch has shown all that the node has.
    fn poll(
        &mut self,
        state: &mut ScriptState,
        node: &mut SimulatedNode,
        mut cursor: Cursor,
        event_log: &mut EventLog,
    ) -> bool {
        let (Some(running), Some(watch)) = (&mut node.running, state.history.watches.last_mut()) else { return false };
        let before = cursor.next;
        let poll = running
            .dispatcher
            .resume(state.number, translate::caller(state.user), &mut cursor)
            .expect("it began with a state");
        count_if(event_log, cursor.next > before, MOVED);
        let store = &poll.state.machine;
        let polled = poll.run(*state.random.pick(&[0, 100, 1000, 32 << 10]));
        let next = polled.as_ref().ok().map(|batch| (batch.events.len(), batch.cursor.next));
        event_log
            .event(state.now, ("poll", state.number, next), || format!("client {} polls {polled:?}", state.number));
        let batch = match polled {
            Ok(batch) => batch,
            Err(Error::Compacted(oldest)) => {
                event_log.count(COMPACTED);
                watch.compacted = Some(CompactedNotice { at: state.now, oldest: Some(oldest) });
                self.resume = Some((watch.keys.clone(), oldest));
                return false;
            }
            Err(error) => {
                count_if(event_log, error != Error::LevelTooLow && !watch.batches.is_empty(), DENIED);
                return false;
            }
        };
        let is_cut = batch.cursor.next <= store.revision();
        count_if(event_log, is_cut, CUT);
        count_if(event_log, cursor.next > store.revision() + 1, AHEAD);
        // A client resumes after the revision of the progress notification.
        let next = batch.progress.map_or(batch.cursor.next, |progress| progress + 1);
        watch.batches.push(Batch { at: state.now, events: translate::events(&batch), next });
        self.resume = Some((watch.keys.clone(), next));
        if state.random.percent(93) {
            running.dispatcher.wait(state.number, &poll, &batch.cursor);
            self.open = Some((node.incarnation, batch.cursor));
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
    pub(crate) fn observe(&mut self, node: usize, store: &Mvcc, now: Time) {
        let start = self.next.unwrap_or(1);
        if store.released().is_some() || store.revision() < start {
            return;
        }
        self.next = Some(store.revision() + 1);
        let keys = Keys::Prefix(PREFIX.into());
        let watches = &mut self.history.watches;
        let cursor = store.watch(translate::range(&keys), start);
        if watches.last().is_none_or(|last| last.node != node || last.compacted.is_some()) {
            let (batches, compacted) = Default::default();
            watches.push(Watch { node, user: None, begin: now, keys, start, previous: true, batches, compacted });
        }
        let watch = watches.last_mut().expect("there is one");
        match store.poll(&translate::root(), &cursor, usize::MAX) {
            Ok(batch) => {
                watch.batches.push(Batch { at: now, events: translate::events(&batch), next: batch.cursor.next })
            }
            Err(Error::Compacted(oldest)) => {
                watch.compacted = Some(CompactedNotice { at: now, oldest: Some(oldest) });
                self.history.requests.push(translate::read_all(store, node, now, Act::Local));
            }
            Err(error) => panic!("the administrator may watch all keys: {error}"),
        }
    }
}
