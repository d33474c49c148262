//! Wakes a thread that takes its inputs from several queues.
//!
//! This replaces a blocking channel, which has two costs: it wakes its receiver while holding a
//! lock that the receiver needs next, and its receiver spins before it sleeps. On a host with few
//! cores, each costs more than the work for which the thread is woken.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// A wake-up signal for a thread that consumes several queues. A producer calls [`Notifier::notify`]
/// after it adds an item to a queue. Only one thread may wait for the signal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notifier(Arc<NotifierState>);

#[derive(Debug, Default)]
struct NotifierState {
    is_rung: AtomicBool,
    waiting_thread: OnceLock<Thread>,
}

impl Notifier {
    pub(super) fn notify(&self) {
        if !self.0.is_rung.swap(true, SeqCst) {
            self.0.waiting_thread.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Clears the signal, and returns whether it was set.
    pub(super) fn take_notification(&self) -> bool {
        self.0.is_rung.swap(false, SeqCst)
    }

    /// Sleeps until the signal is set, for at most `timeout`, and clears the signal. This may
    /// return early, so check all queues afterwards.
    pub(super) fn wait(&self, timeout: Duration) {
        self.0.waiting_thread.get_or_init(thread::current);
        if !self.take_notification() {
            thread::park_timeout(timeout);
            self.take_notification();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
                waiting_end.wait(Duration::from_secs(600));
            }
        });
        for number in (0..20_000).rev() {
            request_sender.send(number).unwrap();
            notifier.notify();
            assert_eq!(answers.recv_timeout(Duration::from_secs(60)), Ok(number));
        }
    }
}
