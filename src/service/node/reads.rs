//! The reads of one consistency that wait for a barrier.

use super::link::State;
use crate::service::request::Error;
use paxos_model::mvcc::Barriers;
use std::collections::BTreeMap;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// The deadline of a read, and the place where it waits.
type Read = (Instant, oneshot::Sender<Result<State, Error>>);

#[derive(Default)]
pub(super) struct Reads {
    pub(super) barriers: Barriers<Read>,
    /// Whether a task is about to begin the next barrier.
    pub(super) has_task: bool,
    /// Whether the last barrier had several reads, or others waited behind it.
    pub(super) are_shared: bool,
    /// Has a second owner while a lone read passes a barrier of its own.
    pub(super) lone: std::sync::Arc<()>,
    pub(super) last_begun: Option<Instant>,
    /// The deadline of each barrier that is under way, and the number of its reads.
    pub(super) under_way: watch::Sender<BTreeMap<u64, (Instant, usize)>>,
    /// The number of those that wait for the next one.
    pub(super) next: usize,
}

impl Reads {
    /// Returns the number and the deadline of a barrier that begins after this call.
    pub(super) fn begin(&mut self) -> (u64, Instant) {
        let (number, begun) = self.barriers.begin();
        let now = Instant::now();
        let deadline = begun.iter().map(|(deadline, _)| *deadline).max().unwrap_or(now);
        self.under_way.send_modify(|all| _ = all.insert(number, (deadline, begun.len())));
        (self.has_task, self.last_begun, self.next) = (false, Some(now), 0);
        (number, deadline)
    }

    pub(super) fn end(&mut self, number: u64) -> Vec<Read> {
        self.under_way.send_modify(|all| _ = all.remove(&number));
        let served = self.barriers.end(number);
        self.are_shared = served.len() + self.next > 1;
        served
    }
}
