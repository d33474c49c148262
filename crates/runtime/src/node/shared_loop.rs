//! Lets the thread that receives an input run the node loop itself.
//!
//! Waking the actor thread costs more than a small step. So while the loop is idle, a client's
//! thread, the peer thread or the disk thread runs a [quick](super::driver::quick) step itself. It
//! never waits for the loop: if another thread is running the loop, the input is queued.

use super::channels::{Input, Signals};
use super::driver::timers::now;
use super::event_loop::EventLoop;
use crate::machine::Hosted;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

#[derive(Default)]
pub(super) struct SharedLoop<M: Hosted> {
    /// `None` before the loop starts and after it ends. A panic in any thread that holds the lock
    /// poisons it, and so ends the node.
    pub(super) event_loop: Mutex<Option<EventLoop<M>>>,
    pub(super) signals: Arc<Signals>,
}

/// Exclusive access to the idle loop, for handling one quick input.
pub(super) struct IdleLoopGuard<'a, M: Hosted> {
    guard: MutexGuard<'a, Option<EventLoop<M>>>,
    signals: &'a Signals,
    now: Instant,
}

impl<M: Hosted> SharedLoop<M> {
    /// Locks the loop if it is idle and no other thread holds it. Never blocks.
    pub(super) fn try_lock_idle(&self) -> Option<IdleLoopGuard<'_, M>> {
        let guard = self.event_loop.try_lock().ok()?;
        let now = now();
        guard.as_ref()?.is_idle_for_quick_input(now).then(|| IdleLoopGuard { guard, signals: &self.signals, now })
    }
}

impl<M: Hosted> IdleLoopGuard<'_, M> {
    /// Handles `input`, and wakes the actor thread if work remains.
    pub(super) fn run(self, input: Input<M>) {
        let IdleLoopGuard { mut guard, signals, now } = self;
        if guard.as_mut().is_some_and(|event_loop| event_loop.run_one(input, now)) {
            drop(guard);
            signals.actor.ring();
        }
    }
}
