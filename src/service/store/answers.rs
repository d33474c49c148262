//! Serves responses of unlimited size. Their records are not copied out of the store at once, but
//! are fetched page by page as the client reads the response.

use super::calls::Store;
use super::proposals::fail_if_reply_is_error;
use crate::service::request::{Context, Error, RejectionReason, WithRevision};
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, MEMORY_BUDGET_PERMITS, permits_for_bytes};
use paxos_runtime::node::Consistency;
use paxos_store::{Listing, Read, Record, Response, Returned, Txn, TxnResponse};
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
struct SortMemoryBudget {
    free: Semaphore,
    /// Counts the requests that wait for sorting memory. Each waiting request holds a receiver of
    /// this channel, on which nothing is ever sent.
    waiting: watch::Sender<()>,
}

fn shared_sort_memory_budget(memory: Gauge) -> &'static SortMemoryBudget {
    memory.get_or_create_shared_pool(|| SortMemoryBudget {
        free: Semaphore::new(MEMORY_BUDGET_PERMITS),
        waiting: watch::Sender::default(),
    })
}

/// Returns the maximum number of bytes that sorting the records of one response may use.
pub(super) fn sort_memory_bytes_max(memory: Gauge) -> u64 {
    let share_kib = memory.share(shares::SORTING, 1 << 30) as u64 / 1024;
    2 * share_kib * 1024
}

/// A sequence of items that is read page by page. A clone continues from the same position.
pub(crate) trait PageIterator: Clone + Send + Sync + 'static {
    type Item: Clone + Send + Sync;

    /// Returns the next page, or `None` at the end. A page may be empty.
    fn next_page(&mut self) -> Option<Vec<Self::Item>>;

    /// Returns the resources that this sequence keeps in use until it has been read to the end.
    fn pinned_resource(&self) -> MemoryHeldByResponse {
        MemoryHeldByResponse::Nothing
    }
}

/// What a response keeps in memory, besides its own contents, until the client has read the
/// response. Each variant also implies the variants before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemoryHeldByResponse {
    #[default]
    Nothing,
    /// The version of the store that the response is read from. That version stays in memory even
    /// after the node has applied newer writes.
    State,
    /// A part of the node's memory budget for sorting records.
    SortingMemory,
}

impl MemoryHeldByResponse {
    /// Whether another request is waiting for this resource.
    pub(crate) fn is_needed_by_other_request(self, memory: Gauge) -> bool {
        self == MemoryHeldByResponse::SortingMemory && shared_sort_memory_budget(memory).waiting.receiver_count() > 0
    }
}

/// The key-value records that a range read returns, or that a deletion has removed.
#[derive(Clone, Default)]
pub(crate) struct PagedRecords {
    listing: Listing,
    pinned_resource: MemoryHeldByResponse,
    _memory: Option<Arc<SemaphorePermit<'static>>>,
}

impl PagedRecords {
    pub(crate) fn is_empty(&self) -> bool {
        self.listing.remaining_records() == 0
    }
}

impl PageIterator for PagedRecords {
    type Item = Record;

    fn next_page(&mut self) -> Option<Vec<Record>> {
        self.listing.next_page(KEYS_PER_PAGE)
    }

    fn pinned_resource(&self) -> MemoryHeldByResponse {
        self.pinned_resource
    }
}

/// A [`PageIterator`] sequence whose items are already in memory.
#[derive(Clone)]
pub(crate) struct InMemoryPages<T> {
    items: Arc<Vec<T>>,
    /// The index of the first element of `items` that has not been read yet.
    position: usize,
}

impl<T> From<Vec<T>> for InMemoryPages<T> {
    fn from(items: Vec<T>) -> InMemoryPages<T> {
        InMemoryPages { items: Arc::new(items), position: 0 }
    }
}

impl<T: Clone + Send + Sync + 'static> PageIterator for InMemoryPages<T> {
    type Item = T;

    fn next_page(&mut self) -> Option<Vec<T>> {
        let page = self.items[self.position..].chunks(KEYS_PER_PAGE).next()?;
        self.position += page.len();
        Some(page.to_vec())
    }
}

/// The key-value records of a response that have not been copied out of the store yet. There is one
/// list for each range read or deletion, which is read page by page as the response is sent.
#[derive(Default)]
pub(crate) struct DeferredRecords(std::vec::IntoIter<PagedRecords>);

impl DeferredRecords {
    /// Whether the response already contains all its records.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Returns the records of the response's next range read or deletion. Call this once for each
    /// such operation, in order.
    ///
    /// `listed` holds the records that the response itself contains for the operation. They are
    /// returned if no records were left in the store to be read later.
    pub(crate) fn next_deferred_or_inline(&mut self, listed: Vec<Record>) -> PagedRecords {
        self.0.next().unwrap_or_else(|| PagedRecords { listing: listed.into(), ..PagedRecords::default() })
    }

    fn new(listings: Vec<Listing>, memory: Option<SemaphorePermit<'static>>) -> DeferredRecords {
        let pinned_resource =
            if memory.is_some() { MemoryHeldByResponse::SortingMemory } else { MemoryHeldByResponse::State };
        let memory = memory.map(Arc::new);
        DeferredRecords(
            Vec::from_iter(listings.into_iter().map(|listing| PagedRecords {
                listing,
                pinned_resource,
                _memory: memory.clone(),
            }))
            .into_iter(),
        )
    }
}

impl Store {
    /// Authorizes and executes `read`. If the store rejects the read, its error is returned as
    /// `Err`, so the field `result` of a returned [`Returned`] is always `Ok`.
    pub(super) async fn execute_read(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, DeferredRecords), Error> {
        self.auth.check_permissions_early(context, consistency, || read.required()).await?;
        self.node.gauges().operations.count_read(&read);
        let is_point_read = match &read {
            Read::Get(_) | Read::Lease { keys: false, .. } => true,
            // A read at an old revision is not a cheap point read, because it visits all later
            // records of the key.
            Read::Range(range) => range.keys.is_one() && range.revision <= 0,
            _ => false,
        };
        if is_point_read {
            return Ok((self.query(context, read, consistency).await?.0, DeferredRecords::default()));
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
        self.check_request_limits(context, |limits| read.validate_with_limits(limits)).await?;
        let state = self.node.state_at_consistency(context, consistency).await?;
        let slot = state.applied;
        let caller = self.auth.caller_for_state_machine(context, &state);
        if matches!(read, Read::Range(_) | Read::Txn(_))
            && let Some(returned) = state.machine.read_with_visit_limit(&caller, &read, INLINE_READ_KEYS_MAX)
        {
            return Ok((fail_if_reply_is_error(Arc::new(returned))?, DeferredRecords::default()));
        }
        drop(state);
        let (returned, listings) = self
            .run_blocking_scan(context, slot, move |store, caller| store.read_with_paged_listings(caller, &read))
            .await?;
        Ok((
            fail_if_reply_is_error(Arc::new(returned))?,
            self.sort_listings(context, listings, sort_memory_bytes_max(self.node.memory_gauge())).await?,
        ))
    }

    /// Sorts those lists of records in `listings` for which the client asked for an order other
    /// than by key. Waits until memory for sorting is available. Fails if sorting needs more than
    /// `bytes_max` bytes.
    async fn sort_listings(
        &self,
        context: &Context<'_>,
        mut listings: Vec<Listing>,
        bytes_max: u64,
    ) -> Result<DeferredRecords, Error> {
        let SortMemoryBudget { free, waiting } = shared_sort_memory_budget(self.node.memory_gauge());
        let bytes = listings.iter().map(Listing::sort_memory_bytes).sum::<usize>();
        if bytes == 0 {
            return Ok(DeferredRecords::new(listings, None));
        }
        if bytes as u64 > bytes_max {
            return Err(paxos_store::Error::ReplyTooLarge(bytes_max).into());
        }
        // A small sort does not reserve sorting memory, so a request for the first few keys does
        // not wait behind a request for all keys.
        let is_small = bytes <= 2 * INLINE_READ_KEYS_MAX * size_of::<Record>();
        let share = sort_memory_bytes_max(self.node.memory_gauge()) as usize / 2;
        let permits = if is_small { 0 } else { permits_for_bytes(bytes, share) };
        let timed_out = |_| {
            Error::read_failed(
                "timed out waiting for memory to sort the results: other requests are using the \
                 memory reserved for sorting",
            )
        };
        let memory = match permits {
            0 => None,
            _ => {
                let _waiter = waiting.subscribe();
                timeout_at(context.latest_deadline(), free.acquire_many(permits)).await.map_err(timed_out)?.ok()
            }
        };
        let sort = move |_: &_, _: &_| {
            listings.iter_mut().for_each(Listing::load_and_sort_if_needed);
            DeferredRecords::new(listings, memory)
        };
        self.run_blocking_scan(context, 0, sort).await
    }

    /// Completes the response to the executed transaction `txn`. The state machine has left the
    /// records out of the `abridged` response, so this method reads them from the history.
    pub(super) async fn fill_in_omitted_records(
        &self,
        context: &Context<'_>,
        txn: Txn,
        abridged: WithRevision<TxnResponse>,
    ) -> Result<WithRevision<(TxnResponse, DeferredRecords)>, Error> {
        let WithRevision { revision, repeated, value: mut response } = abridged;
        let expand = move |store: &paxos_store::Mvcc, caller: &paxos_store::Caller| {
            store.read_omitted_records(caller, &txn, revision, &mut response).map(|listings| (response, listings))
        };
        // The write may have used up the deadline, so allow extra time for reading the records.
        let context = &Context {
            deadline: context.deadline.max(tokio::time::Instant::now())
                + crate::service::node::INTERNAL_OPERATION_TIMEOUT,
            ..context.clone()
        };
        let expanded = async {
            let (response, listings) = self.run_blocking_scan(context, 0, expand).await??;
            // Allow twice the usual memory for sorting. Keys may have been added since
            // `check_memory_needs` estimated the need, and the write has already been executed, so
            // it can no longer be refused.
            Ok((
                response,
                self.sort_listings(context, listings, 2 * sort_memory_bytes_max(self.node.memory_gauge())).await?,
            ))
        };
        match expanded.await {
            Ok(value) => Ok(WithRevision { revision, repeated, value }),
            Err(error @ Error::Rejected(RejectionReason::IdempotencyKeyReused, _)) => Err(error),
            // The write was executed, so this failure must not look like a refusal to the client.
            Err(error) => Err(Error::unknown_write_outcome(&format!(
                "the transaction was executed, but the records for the response could not be read ({error})"
            ))),
        }
    }
}

/// Converts the store's reply `returned` to a typed result, and pairs that result with `deferred`,
/// the records that remain to be read from the store. `pick` extracts the value from the expected
/// variant of [`Response`].
pub(super) fn with_deferred_records<T>(
    returned: Arc<Returned>,
    deferred: DeferredRecords,
    pick: impl FnOnce(Response) -> Result<T, Response>,
) -> Result<WithRevision<(T, DeferredRecords)>, Error> {
    WithRevision::from_reply(returned, |response| pick(response).map(|value| (value, deferred)))
}
