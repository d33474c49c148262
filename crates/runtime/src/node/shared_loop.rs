//! Lets the thread that has an input run the node loop itself.
//!
//! Waking the actor thread costs more than a small step. So while the loop is quiet, the thread of
//! a lone client, of the peers or of the disk takes a [quick](super::driver::quick) step in its
//! place. It never waits for the loop: if another thread runs it, the input is queued.

use super::channels::{Input, Signals};
use super::driver::timers::now;
use super::event_loop::EventLoop;
use crate::machine::Hosted;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

#[derive(Default)]
pub(super) struct SharedLoop<M: Hosted> {
    /// `None` before the start and after the end. A panic in any thread poisons it, and so ends
    /// the node.
    pub(super) event_loop: Mutex<Option<EventLoop<M>>>,
    pub(super) signals: Arc<Signals>,
}

/// The right to handle one quick input.
pub(super) struct Quiet<'a, M: Hosted>(MutexGuard<'a, Option<EventLoop<M>>>, &'a Signals, Instant);

impl<M: Hosted> SharedLoop<M> {
    pub(super) fn if_quiet(&self) -> Option<Quiet<'_, M>> {
        let guard = self.event_loop.try_lock().ok()?;
        let now = now();
        guard.as_ref()?.is_quiet(now).then(|| Quiet(guard, &self.signals, now))
    }
}

impl<M: Hosted> Quiet<'_, M> {
    pub(super) fn run(self, input: Input<M>) {
        let Quiet(mut guard, signals, now) = self;
        if guard.as_mut().is_some_and(|event_loop| event_loop.run_one(input, now)) {
            drop(guard);
            signals.actor.ring();
        }
    }
}
