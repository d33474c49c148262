//! Lets the thread that receives an input run the node loop itself.
//!
//! Waking the actor thread, which normally runs the loop, costs more than handling a small input.
//! So while the loop is idle, a client's thread, the peer thread or the disk thread handles a
//! [small input](super::driver::quick) itself. Such a thread never waits for the loop: if another
//! thread is running the loop, it queues the input.

use super::channels::{NodeLoopInput, NodeThreadSignals};
use super::event_loop::EventLoop;
use crate::host::now;
use crate::machine::RuntimeMachine;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

/// The node loop behind a lock, so that any thread can run it, and the signals that wake its
/// threads.
#[derive(Default)]
pub(super) struct SharedLoop<M: RuntimeMachine> {
    /// `None` before the loop starts and after it ends. A panic in any thread that holds the lock
    /// poisons it, and so ends the node.
    pub(super) event_loop: Mutex<Option<EventLoop<M>>>,
    pub(super) signals: Arc<NodeThreadSignals>,
}

/// Exclusive access to the idle node loop, for handling one small input on the calling thread.
pub(super) struct IdleLoopGuard<'a, M: RuntimeMachine> {
    guard: MutexGuard<'a, Option<EventLoop<M>>>,
    signals: &'a NodeThreadSignals,
    now: Instant,
}

impl<M: RuntimeMachine> SharedLoop<M> {
    /// Locks the node's event loop if the loop is idle and no other thread holds its lock. Never
    /// blocks.
    pub(super) fn try_lock_idle(&self) -> Option<IdleLoopGuard<'_, M>> {
        let guard = self.event_loop.try_lock().ok()?;
        let now = now();
        guard.as_ref()?.can_handle_input_inline(now).then(|| IdleLoopGuard { guard, signals: &self.signals, now })
    }
}

impl<M: RuntimeMachine> IdleLoopGuard<'_, M> {
    /// Handles `input`, and wakes the actor thread if work remains.
    pub(super) fn handle_input(self, input: NodeLoopInput<M>) {
        let IdleLoopGuard { mut guard, signals, now } = self;
        if guard.as_mut().is_some_and(|event_loop| event_loop.handle_input_inline(input, now)) {
            drop(guard);
            signals.actor.notify();
        }
    }
}
