//! Answers of any size. Their records stay in the store until the client takes them.

use super::calls::Store;
use crate::service::level::result_of_read;
use crate::service::request::{AtRevision, Context, Error, Rejection};
use paxos_model::mvcc::{self, Listing, Read, Record, Response, Returned, Txn, TxnResponse};
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, ALL_PERMITS, permits_for};
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout_at;

/// A read of up to so many keys is answered in its own task, and waits for no larger one.
pub(super) const FEW_VISITS: usize = 1024;
/// How many keys or records a page visits, which takes some microseconds.
pub(crate) const PAGE_VISITS: usize = 128;

/// The memory for records that are sorted.
struct Sorting {
    free: Semaphore,
    /// Has a receiver for each request that waits for it.
    waiting: watch::Sender<()>,
}

fn sorting(memory: Gauge) -> &'static Sorting {
    memory.pool(|| Sorting { free: Semaphore::new(ALL_PERMITS), waiting: watch::Sender::default() })
}

/// The most memory for sorting the records of one answer.
pub(super) fn sorted_bytes_max(memory: Gauge) -> u64 {
    (memory.share(shares::SORTING, 1 << 30) as u64) >> 10 << 11
}

/// Something that is read page by page. A clone goes on from the same place.
pub(crate) trait Paged: Clone + Send + Sync + 'static {
    type Item: Clone + Send + Sync;

    /// The next items, or `None` at the end. A page may be empty.
    fn next_page(&mut self) -> Option<Vec<Self::Item>>;

    fn pins(&self) -> Pins {
        Pins::Nothing
    }
}

/// What an answer keeps until it is read, beside its own items. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pins {
    #[default]
    Nothing,
    /// A whole state, which the store may have replaced since.
    State,
    SortingMemory,
}

impl Pins {
    /// Whether another request waits for it.
    pub(crate) fn is_awaited(self, memory: Gauge) -> bool {
        self == Pins::SortingMemory && sorting(memory).waiting.receiver_count() > 0
    }
}

/// The records of a range, or the previous ones of a deletion.
#[derive(Clone, Default)]
pub(crate) struct Records {
    listing: Listing,
    pins: Pins,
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
        self.listing.next_page(PAGE_VISITS)
    }

    fn pins(&self) -> Pins {
        self.pins
    }
}

/// Items that are in memory already.
#[derive(Clone)]
pub(crate) struct Listed<T>(Arc<Vec<T>>, usize);

impl<T> From<Vec<T>> for Listed<T> {
    fn from(items: Vec<T>) -> Listed<T> {
        Listed(Arc::new(items), 0)
    }
}

impl<T: Clone + Send + Sync + 'static> Paged for Listed<T> {
    type Item = T;

    fn next_page(&mut self) -> Option<Vec<T>> {
        let page = self.0[self.1..].chunks(PAGE_VISITS).next()?;
        self.1 += page.len();
        Some(page.to_vec())
    }
}

/// What a response has left in the store: see [`Listing`].
#[derive(Default)]
pub(crate) struct Stored(std::vec::IntoIter<Records>);

impl Stored {
    /// Whether the response has all its records itself.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// The records of the next range or deletion, whose response has those that are `listed`. Call
    /// this for each, in the order of the operations.
    pub(crate) fn next_or(&mut self, listed: Vec<Record>) -> Records {
        self.0.next().unwrap_or_else(|| Records { listing: listed.into(), ..Records::default() })
    }

    fn of(listings: Vec<Listing>, memory: Option<SemaphorePermit<'static>>) -> Stored {
        let pins = if memory.is_some() { Pins::SortingMemory } else { Pins::State };
        let memory = memory.map(Arc::new);
        Stored(
            Vec::from_iter(listings.into_iter().map(|listing| Records { listing, pins, _memory: memory.clone() }))
                .into_iter(),
        )
    }
}

impl Store {
    /// Answers `read`. The result of the answer is no error.
    pub(super) async fn ask(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, Stored), Error> {
        self.gate.admit_to(context, consistency, || read.required()).await?;
        self.node.vitals().operations.add_read(&read);
        let is_quick = match &read {
            Read::Get(_) | Read::Lease { keys: false, .. } => true,
            // A read at an old revision visits all later records of the key.
            Read::Range(range) => range.keys.is_one() && range.revision <= 0,
            _ => false,
        };
        if is_quick {
            return Ok((self.gate.query(context, read, consistency).await?.0, Stored::default()));
        }
        Box::pin(self.ask_state(context, read, consistency)).await
    }

    /// The same for a read that may visit many keys.
    async fn ask_state(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, Stored), Error> {
        self.gate.require_revisions(context).await?;
        self.gate.check_limits(context, |limits| read.validate_within(limits)).await?;
        let state = self.node.confirmed_state(context, consistency).await?;
        let slot = state.applied;
        let caller = self.auth.caller_in(context, &state);
        if matches!(read, Read::Range(_) | Read::Txn(_))
            && let Some(returned) = state.machine.read_bounded(&caller, &read, FEW_VISITS)
        {
            return Ok((result_of_read(Arc::new(returned))?, Stored::default()));
        }
        drop(state);
        let (returned, listings) =
            self.scan(context, slot, move |store, caller| store.read_lazily(caller, &read)).await?;
        Ok((
            result_of_read(Arc::new(returned))?,
            self.sorted(context, listings, sorted_bytes_max(self.node.memory())).await?,
        ))
    }

    /// Sorts those of `listings` that are not in the order of their keys, once there is memory.
    async fn sorted(&self, context: &Context<'_>, mut listings: Vec<Listing>, bytes_max: u64) -> Result<Stored, Error> {
        let Sorting { free, waiting } = sorting(self.node.memory());
        let bytes = listings.iter().map(Listing::sort_bytes).sum::<usize>();
        if bytes == 0 {
            return Ok(Stored::of(listings, None));
        }
        if bytes as u64 > bytes_max {
            return Err(mvcc::Error::ReplyTooLarge(bytes_max).into());
        }
        // The first few of many keys need not wait for a client that wants all.
        let is_small = bytes <= 2 * FEW_VISITS * size_of::<Record>();
        let share = sorted_bytes_max(self.node.memory()) as usize / 2;
        let permits = if is_small { 0 } else { permits_for(bytes, share) };
        let late = |_| Error::read_failed("other sorted listings have the memory");
        let memory = match permits {
            0 => None,
            _ => {
                let _waits = waiting.subscribe();
                timeout_at(context.limit(), free.acquire_many(permits)).await.map_err(late)?.ok()
            }
        };
        let sort = move |_: &_, _: &_| {
            listings.iter_mut().for_each(Listing::sort);
            Stored::of(listings, memory)
        };
        self.scan(context, 0, sort).await
    }

    /// Finds the records that the `abridged` response to `txn` has left in the history.
    pub(super) async fn expand(
        &self,
        context: &Context<'_>,
        txn: Txn,
        abridged: AtRevision<TxnResponse>,
    ) -> Result<AtRevision<(TxnResponse, Stored)>, Error> {
        let AtRevision { revision, repeated, value: mut response } = abridged;
        let expand = move |store: &mvcc::Mvcc, caller: &mvcc::Caller| {
            store.expand(caller, (&txn, revision), &mut response).map(|listings| (response, listings))
        };
        // The write has taken its own time.
        let context = &Context {
            deadline: context.deadline.max(tokio::time::Instant::now()) + crate::service::node::OWN_TIMEOUT,
            ..context.clone()
        };
        let expanded = async {
            let (response, listings) = self.scan(context, 0, expand).await??;
            // Keys may have been added since they were counted, and it is too late to refuse.
            Ok((response, self.sorted(context, listings, 2 * sorted_bytes_max(self.node.memory())).await?))
        };
        match expanded.await {
            Ok(value) => Ok(AtRevision { revision, repeated, value }),
            Err(error @ Error::Rejected(Rejection::IdempotencyKeyReused, _)) => Err(error),
            // No client may take this for a refusal.
            Err(error) => Err(Error::write_unknown(&format!("the records of the answer cannot be read ({error})"))),
        }
    }
}

/// Takes the result out of an answer, as [`AtRevision::of`] does.
pub(super) fn with_stored<T>(
    (returned, stored): (Arc<Returned>, Stored),
    pick: impl FnOnce(Response) -> Result<T, Response>,
) -> Result<AtRevision<(T, Stored)>, Error> {
    AtRevision::of(returned, |response| pick(response).map(|value| (value, stored)))
}
