//! Serves responses of unlimited size. Their records are not copied out of the store at once, but
//! are fetched page by page as the client reads the response.

use super::calls::Store;
use crate::service::level::into_read_result;
use crate::service::request::{AtRevision, Context, Error, Rejection};
use paxos_model::mvcc::{self, Listing, Read, Record, Response, Returned, Txn, TxnResponse};
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, ALL_PERMITS, permits_for};
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout_at;

/// A read that visits at most this many keys runs directly in the request's task, so it never waits
/// behind a larger read.
pub(super) const INLINE_READ_KEYS_MAX: usize = 1024;
/// The number of keys or records that are visited to produce one page of a response. That takes a
/// few microseconds.
pub(crate) const KEYS_PER_PAGE: usize = 128;

/// The memory budget for sorting records.
struct SortMemory {
    free: Semaphore,
    /// Counts the requests that wait for sorting memory. Each waiting request holds a receiver of
    /// this channel, on which nothing is ever sent.
    waiting: watch::Sender<()>,
}

fn sort_memory(memory: Gauge) -> &'static SortMemory {
    memory.pool(|| SortMemory { free: Semaphore::new(ALL_PERMITS), waiting: watch::Sender::default() })
}

/// Returns the maximum number of bytes that sorting the records of one response may use.
pub(super) fn sorted_bytes_max(memory: Gauge) -> u64 {
    let share_kib = memory.share(shares::SORTING, 1 << 30) as u64 / 1024;
    2 * share_kib * 1024
}

/// A sequence of items that is read page by page. A clone continues from the same position.
pub(crate) trait Paged: Clone + Send + Sync + 'static {
    type Item: Clone + Send + Sync;

    /// Returns the next page, or `None` at the end. A page may be empty.
    fn next_page(&mut self) -> Option<Vec<Self::Item>>;

    /// Returns the resources that this sequence keeps in use until it has been read to the end.
    fn pinned_resource(&self) -> PinnedResource {
        PinnedResource::Nothing
    }
}

/// The resources that a response keeps in use until the client has read it, in addition to the
/// response's own items. Each variant also implies the variants before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PinnedResource {
    #[default]
    Nothing,
    /// A whole applied state, which stays in memory even after the node has moved on to newer
    /// states.
    State,
    /// A part of the node's memory budget for sorting records.
    SortingMemory,
}

impl PinnedResource {
    /// Whether another request is waiting for this resource.
    pub(crate) fn is_awaited(self, memory: Gauge) -> bool {
        self == PinnedResource::SortingMemory && sort_memory(memory).waiting.receiver_count() > 0
    }
}

/// The records of a range, or the records that a deletion has removed.
#[derive(Clone, Default)]
pub(crate) struct Records {
    listing: Listing,
    pinned_resource: PinnedResource,
    _memory: Option<Arc<SemaphorePermit<'static>>>,
}

impl Records {
    pub(crate) fn is_empty(&self) -> bool {
        self.listing.left() == 0
    }
}

impl Paged for Records {
    type Item = Record;

    fn next_page(&mut self) -> Option<Vec<Record>> {
        self.listing.next_page(KEYS_PER_PAGE)
    }

    fn pinned_resource(&self) -> PinnedResource {
        self.pinned_resource
    }
}

/// A [`Paged`] sequence whose items are already in memory.
#[derive(Clone)]
pub(crate) struct InMemoryPages<T> {
    items: Arc<Vec<T>>,
    /// The index of the first unread item.
    position: usize,
}

impl<T> From<Vec<T>> for InMemoryPages<T> {
    fn from(items: Vec<T>) -> InMemoryPages<T> {
        InMemoryPages { items: Arc::new(items), position: 0 }
    }
}

impl<T: Clone + Send + Sync + 'static> Paged for InMemoryPages<T> {
    type Item = T;

    fn next_page(&mut self) -> Option<Vec<T>> {
        let page = self.items[self.position..].chunks(KEYS_PER_PAGE).next()?;
        self.position += page.len();
        Some(page.to_vec())
    }
}

/// The lists of records that belong to a response but are still in the store: see [`Listing`].
#[derive(Default)]
pub(crate) struct DeferredRecords(std::vec::IntoIter<Records>);

impl DeferredRecords {
    /// Whether the response already contains all its records.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Returns the records of the next range or deletion in the response. If the response deferred
    /// no records, returns `listed`, the records that the response itself contains. Call this once
    /// for each range and deletion, in the order of the operations.
    pub(crate) fn next_or(&mut self, listed: Vec<Record>) -> Records {
        self.0.next().unwrap_or_else(|| Records { listing: listed.into(), ..Records::default() })
    }

    fn new(listings: Vec<Listing>, memory: Option<SemaphorePermit<'static>>) -> DeferredRecords {
        let pinned_resource = if memory.is_some() { PinnedResource::SortingMemory } else { PinnedResource::State };
        let memory = memory.map(Arc::new);
        DeferredRecords(
            Vec::from_iter(listings.into_iter().map(|listing| Records {
                listing,
                pinned_resource,
                _memory: memory.clone(),
            }))
            .into_iter(),
        )
    }
}

impl Store {
    /// Authorizes and executes `read`. A failure is returned as `Err`, so the `result` in the reply
    /// is always `Ok`.
    pub(super) async fn execute_read(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, DeferredRecords), Error> {
        self.gate.preauthorize(context, consistency, || read.required()).await?;
        self.node.health_samples().operations.add_read(&read);
        let is_point_read = match &read {
            Read::Get(_) | Read::Lease { keys: false, .. } => true,
            // A read at an old revision is not a cheap point read, because it visits all later
            // records of the key.
            Read::Range(range) => range.keys.is_one() && range.revision <= 0,
            _ => false,
        };
        if is_point_read {
            return Ok((self.gate.query(context, read, consistency).await?.0, DeferredRecords::default()));
        }
        Box::pin(self.execute_scan(context, read, consistency)).await
    }

    /// Executes a read that may visit many keys, for a caller that is already authorized.
    async fn execute_scan(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, DeferredRecords), Error> {
        self.gate.require_revisions(context).await?;
        self.gate.check_limits(context, |limits| read.validate_within(limits)).await?;
        let state = self.node.confirmed_state(context, consistency).await?;
        let slot = state.applied;
        let caller = self.auth.store_caller_in_state(context, &state);
        if matches!(read, Read::Range(_) | Read::Txn(_))
            && let Some(returned) = state.machine.read_bounded(&caller, &read, INLINE_READ_KEYS_MAX)
        {
            return Ok((into_read_result(Arc::new(returned))?, DeferredRecords::default()));
        }
        drop(state);
        let (returned, listings) =
            self.scan(context, slot, move |store, caller| store.read_lazily(caller, &read)).await?;
        Ok((
            into_read_result(Arc::new(returned))?,
            self.sort_listings(context, listings, sorted_bytes_max(self.node.memory())).await?,
        ))
    }

    /// Sorts the `listings` that need an order other than by key. Waits until memory for sorting is
    /// available, and fails if more than `bytes_max` is needed.
    async fn sort_listings(
        &self,
        context: &Context<'_>,
        mut listings: Vec<Listing>,
        bytes_max: u64,
    ) -> Result<DeferredRecords, Error> {
        let SortMemory { free, waiting } = sort_memory(self.node.memory());
        let bytes = listings.iter().map(Listing::sort_bytes).sum::<usize>();
        if bytes == 0 {
            return Ok(DeferredRecords::new(listings, None));
        }
        if bytes as u64 > bytes_max {
            return Err(mvcc::Error::ReplyTooLarge(bytes_max).into());
        }
        // A small sort needs no permits, so a request for the first few keys does not wait behind a
        // request for all of them.
        let is_small = bytes <= 2 * INLINE_READ_KEYS_MAX * size_of::<Record>();
        let share = sorted_bytes_max(self.node.memory()) as usize / 2;
        let permits = if is_small { 0 } else { permits_for(bytes, share) };
        let timed_out =
            |_| Error::read_failed("timed out waiting for memory to sort the results, which other requests are using");
        let memory = match permits {
            0 => None,
            _ => {
                let _waiter = waiting.subscribe();
                timeout_at(context.latest_deadline(), free.acquire_many(permits)).await.map_err(timed_out)?.ok()
            }
        };
        let sort = move |_: &_, _: &_| {
            listings.iter_mut().for_each(Listing::sort);
            DeferredRecords::new(listings, memory)
        };
        self.scan(context, 0, sort).await
    }

    /// Completes the response to the executed transaction `txn`. The state machine has left the
    /// records out of the `abridged` response, so this method reads them from the history.
    pub(super) async fn expand_abridged(
        &self,
        context: &Context<'_>,
        txn: Txn,
        abridged: AtRevision<TxnResponse>,
    ) -> Result<AtRevision<(TxnResponse, DeferredRecords)>, Error> {
        let AtRevision { revision, repeated, value: mut response } = abridged;
        let expand = move |store: &mvcc::Mvcc, caller: &mvcc::Caller| {
            store.expand(caller, &txn, revision, &mut response).map(|listings| (response, listings))
        };
        // The write may have used up the deadline, so allow extra time for reading the records.
        let context = &Context {
            deadline: context.deadline.max(tokio::time::Instant::now()) + crate::service::node::INTERNAL_TIMEOUT,
            ..context.clone()
        };
        let expanded = async {
            let (response, listings) = self.scan(context, 0, expand).await??;
            // Allow twice the usual memory for sorting. Keys may have been added since
            // `check_memory_needs` estimated the need, and the write has already been executed, so
            // it can no longer be refused.
            Ok((response, self.sort_listings(context, listings, 2 * sorted_bytes_max(self.node.memory())).await?))
        };
        match expanded.await {
            Ok(value) => Ok(AtRevision { revision, repeated, value }),
            Err(error @ Error::Rejected(Rejection::IdempotencyKeyReused, _)) => Err(error),
            // The write was executed, so this failure must not look like a refusal to the client.
            Err(error) => {
                Err(Error::write_unknown(&format!("the records for the response could not be read ({error})")))
            }
        }
    }
}

/// Extracts the typed result from the reply `returned` with `pick`, as [`AtRevision::from_reply`]
/// does. Pairs that result with `deferred`, the response's records that are still in the store.
pub(super) fn with_deferred_records<T>(
    returned: Arc<Returned>,
    deferred: DeferredRecords,
    pick: impl FnOnce(Response) -> Result<T, Response>,
) -> Result<AtRevision<(T, DeferredRecords)>, Error> {
    AtRevision::from_reply(returned, |response| pick(response).map(|value| (value, deferred)))
}
