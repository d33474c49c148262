//! Wakes a thread that takes its inputs from several queues.
//!
//! A blocking channel wakes its receiver while it holds a lock that the receiver needs next, and
//! spins before it sleeps. On few cores both cost more than the work that the thread is woken for.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Ring it after filling a queue. Only one thread may wait for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notifier(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_rung: AtomicBool,
    sleeper: OnceLock<Thread>,
}

impl Notifier {
    pub(super) fn ring(&self) {
        if !self.0.is_rung.swap(true, SeqCst) {
            self.0.sleeper.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Whether it has rung since the last call.
    pub(super) fn take(&self) -> bool {
        self.0.is_rung.swap(false, SeqCst)
    }

    /// Sleeps until it has rung since the last call, for `most` at most. It may return earlier.
    /// Look at all queues afterwards.
    pub(super) fn wait(&self, most: Duration) {
        self.0.sleeper.get_or_init(thread::current);
        if !self.take() {
            thread::park_timeout(most);
            self.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn no_ring_is_missed_whenever_it_comes() {
        let bell = Notifier::default();
        let (ask, asked) = channel();
        let (answer, answers) = channel();
        let heard = bell.clone();
        thread::spawn(move || {
            while asked.try_iter().try_for_each(|number| answer.send(number).ok().filter(|()| number > 0)).is_some() {
                heard.wait(Duration::from_secs(600));
            }
        });
        for number in (0..20_000).rev() {
            ask.send(number).unwrap();
            bell.ring();
            assert_eq!(answers.recv_timeout(Duration::from_secs(60)), Ok(number));
        }
    }
}
