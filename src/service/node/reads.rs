//! The reads of one consistency that wait for a barrier.

use super::link::State;
use crate::service::request::Error;
use paxos_model::mvcc::Barriers;
use tokio::sync::oneshot;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Reads {
    /// Each with its deadline and the place where it waits.
    pub(super) barriers: Barriers<(Instant, oneshot::Sender<Result<State, Error>>)>,
    pub(super) has_task: bool,
    /// The deadline of the barrier that is under way, and the number of its reads.
    pub(super) under_way: Option<(Instant, usize)>,
    /// The number of those that wait for the next one.
    pub(super) next: usize,
}
