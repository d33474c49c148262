//! Makes the order in which simulated tasks run repeat.
//!
//! A `watch` channel of tokio wakes its receivers in a random order, which no seed controls. So the
//! tasks that one poll wakes are collected, and passed on to tokio in the order of their keys.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Wake, Waker};

thread_local! {
    /// `None` unless a simulated task is being polled.
    static WOKEN: RefCell<Option<Vec<Arc<OrderedWaker>>>> = const { RefCell::new(None) };
}

struct OrderedWaker {
    /// The task's machine, and its number there.
    key: (IpAddr, u64),
    of_tokio: Waker,
}

impl Wake for OrderedWaker {
    fn wake(self: Arc<Self>) {
        let is_collected = WOKEN.try_with(|woken| woken.borrow_mut().as_mut().map(|woken| woken.push(self.clone())));
        if is_collected != Ok(Some(())) {
            self.of_tokio.wake_by_ref();
        }
    }
}

/// Returns the waker for the task with this `key`, in place of `of_tokio`.
pub(super) fn ordered(key: (IpAddr, u64), of_tokio: &Waker) -> Waker {
    Arc::new(OrderedWaker { key, of_tokio: of_tokio.clone() }).into()
}

/// Runs `work`, and then wakes in order the tasks that it has woken.
pub(super) fn waking_in_order<T>(work: impl FnOnce() -> T) -> T {
    /// Wakes them also after a panic.
    struct WakeAll;
    impl Drop for WakeAll {
        fn drop(&mut self) {
            let mut woken = WOKEN.take().unwrap_or_default();
            woken.sort_by_key(|waker| waker.key);
            woken.iter().for_each(|waker| waker.of_tokio.wake_by_ref());
        }
    }
    let is_outermost = WOKEN.try_with(|woken| woken.borrow().is_none()) == Ok(true);
    let _wake_all = is_outermost.then(|| {
        WOKEN.set(Some(Vec::new()));
        WakeAll
    });
    work()
}
