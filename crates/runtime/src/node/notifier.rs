//! Wakes a thread that takes its inputs from several queues.
//!
//! This replaces a blocking channel, which has two costs: it wakes its receiver while holding a
//! lock that the receiver needs next, and its receiver spins before it sleeps. On a host with few
//! cores, each costs more than the work for which the thread is woken.

use crate::host;
use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// A wake-up signal for a thread that consumes several queues. A producer calls
/// [`Notifier::notify`] after it adds an item to a queue. Only one thread may wait for the signal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notifier(Arc<NotifierState>);

#[derive(Debug, Default)]
struct NotifierState {
    is_notified: AtomicBool,
    waiter: OnceLock<Waiter>,
}

/// The thread that waits for a [`Notifier`].
#[derive(Debug)]
enum Waiter {
    Real(Thread),
    Simulated(Waker),
}

impl Notifier {
    pub(super) fn notify(&self) {
        if !self.0.is_notified.swap(true, SeqCst) {
            match self.0.waiter.get() {
                Some(Waiter::Real(thread)) => thread.unpark(),
                Some(Waiter::Simulated(task)) => task.wake_by_ref(),
                None => {}
            }
        }
    }

    /// Clears the signal, and returns whether it was set.
    pub(super) fn take_notification(&self) -> bool {
        self.0.is_notified.swap(false, SeqCst)
    }

    /// Sleeps until the signal is set, for at most `timeout`. Clears the signal, and returns
    /// whether it was set. This may return early, so check all queues afterwards.
    ///
    /// A real thread blocks in this call: see [`Thread`](super::thread::Thread).
    pub(super) async fn wait(&self, timeout: Duration) -> bool {
        if host::is_simulated() {
            return Box::pin(tokio::time::timeout(timeout, self.notified())).await.is_ok();
        }
        self.0.waiter.get_or_init(|| Waiter::Real(thread::current()));
        if self.take_notification() {
            return true;
        }
        thread::park_timeout(timeout);
        self.take_notification()
    }

    fn notified(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            self.0.waiter.get_or_init(|| Waiter::Simulated(cx.waker().clone()));
            if self.take_notification() { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::mpsc::channel;

    #[test]
    fn no_signal_is_missed_whenever_it_comes() {
        let notifier = Notifier::default();
        let (request_sender, requests) = channel();
        let (answer, answers) = channel();
        let waiting_end = notifier.clone();
        thread::spawn(move || {
            while requests.try_iter().try_for_each(|number| answer.send(number).ok().filter(|()| number > 0)).is_some()
            {
                waiting_end.wait(Duration::from_secs(600)).now_or_never();
            }
        });
        for number in (0..20_000).rev() {
            request_sender.send(number).unwrap();
            notifier.notify();
            assert_eq!(answers.recv_timeout(Duration::from_secs(60)), Ok(number));
        }
    }
}
