//! Keeps a slow reader from pinning an old state.
//!
//! A large answer is made from a state as its client reads. That costs nothing until a compaction
//! frees what only this state still has. Then the rest of the answer is copied into the share of
//! its connection, and the state is dropped. If the rest does not fit, and the client reads nothing
//! for [`UNREAD_MAX`], the answer is given up.

use crate::api::body::{Body, CHUNK_BYTES, Chunks};
use crate::api::shares::{Held, Share};
use crate::service::{Pins, Service};
use bytes::Bytes;
use paxos_runtime::memory::Pressure;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// The time between two looks at an answer that is being read.
const PAUSE: Duration = Duration::from_secs(2);
pub(super) const UNREAD_MAX: Duration = Duration::from_secs(30);
/// While memory is plentiful, an answer may keep so much that the store has let go.
const PINNED_BYTES_MAX: u64 = 16 << 20;

struct Answer(Mutex<Unread>);

struct Unread {
    copied: VecDeque<Bytes>,
    /// What follows `copied`. `None` if the answer is given up.
    rest: Option<Body>,
    /// The length of both.
    bytes: usize,
    held: Option<Held>,
    read_at: Instant,
}

impl Answer {
    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether there was another chunk to copy.
    fn copy_chunk(&self) -> bool {
        let Unread { copied, rest, .. } = &mut *self.lock();
        let chunk = rest.as_mut().filter(|rest| !rest.is_empty()).map(|rest| rest.next_chunk(CHUNK_BYTES));
        // A chunk's buffer may be twice as large as its content.
        chunk.map(|chunk| copied.push_back(Bytes::copy_from_slice(&chunk))).is_some()
    }
}

impl Chunks for Answer {
    fn next_chunk(&self, wanted: usize) -> (Bytes, bool) {
        let Unread { copied, rest: Some(rest), bytes, read_at, .. } = &mut *self.lock() else {
            return (Bytes::new(), true);
        };
        let chunk = copied.pop_front().unwrap_or_else(|| rest.next_chunk(wanted));
        (*bytes, *read_at) = (bytes.saturating_sub(chunk.len()), Instant::now());
        (chunk, !(copied.is_empty() && rest.is_empty()))
    }

    fn is_given_up(&self) -> bool {
        self.lock().rest.is_none()
    }
}

/// Resolves once a compaction may have freed much of the present state, or once `is_needed`.
pub(super) async fn until_outdated(service: &Service, is_needed: impl Fn() -> bool) {
    let mut before = service.extent().await;
    loop {
        sleep(PAUSE).await;
        let pinned = service.extent().await.map_or(0, |now @ ([compacted, _], [history_left, _])| {
            let ([_, revision], [history, keys]) = *before.get_or_insert(now);
            if compacted > revision { history + keys } else { history.saturating_sub(history_left) }
        });
        if is_needed() || pinned > if service.memory().pressure() == Pressure::Low { PINNED_BYTES_MAX } else { 0 } {
            return;
        }
    }
}

/// The same `body`, of about `bytes`, for a client that may read it at any speed.
pub(super) fn for_any_reader(mut body: Body, bytes: usize, service: &Arc<Service>, share: &Arc<Share>) -> Body {
    if body.is_written() {
        return body;
    }
    if let pins @ (Pins::State | Pins::SortingMemory) = body.pins {
        let unread = Unread { copied: VecDeque::new(), rest: Some(body), bytes, held: None, read_at: Instant::now() };
        let answer = Arc::new(Answer(Mutex::new(unread)));
        tokio::spawn(unpin(Arc::downgrade(&answer), pins, service.clone(), share.clone()));
        body = Body::external(answer);
    }
    body.memory = Some(service.memory());
    body.pending = Some(share.pending(bytes).into());
    body
}

async fn unpin(answer: Weak<Answer>, pins: Pins, service: Arc<Service>, share: Arc<Share>) -> Option<()> {
    let begun = Instant::now();
    until_outdated(&service, || answer.strong_count() == 0 || pins.is_awaited(service.memory())).await;
    loop {
        {
            let answer = answer.upgrade()?;
            let mut unread = answer.lock();
            let silence = unread.read_at.elapsed();
            if silence >= PAUSE || begun.elapsed() >= UNREAD_MAX {
                unread.held = share.hold(unread.bytes);
            }
            if unread.held.is_some() {
                break;
            }
            if silence >= if pins.is_awaited(service.memory()) { PAUSE } else { UNREAD_MAX } {
                return unread.rest.take().map(drop);
            }
        }
        sleep(PAUSE).await;
    }
    while answer.upgrade()?.copy_chunk() {
        yield_now().await;
    }
    Some(())
}
