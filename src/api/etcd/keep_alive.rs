//! etcd's `LeaseKeepAlive`: a stream that renews leases.
//!
//! A stream has two lanes. The first reads the requests, and renews what it can in the memory of a
//! quorum. It passes the rest to the second, which renews through the log. So a renewal that waits
//! for a disk holds up none that does not. Clients tell the responses apart by their lease IDs.

use super::call::{Call, LongLivedCallGuard};
use super::encoding::WireFormat;
use super::inbox::{RequestReceiver, run_unless_interrupted};
use super::messages::{LeaseId, LeaseResponse};
use super::outbox::ResponseSender;
use super::status::{Code, NO_SPACE, Status};
use crate::api::body::ResponseBody;
use crate::service::{Error, RejectionReason};
use futures_util::future::{join_all, try_join};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use paxos_store::limits::LEASE_BATCH_MAX;
use paxos_store::renewal_batch::{RenewalBatch, RenewalVerdict};
use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat_n;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tokio::sync::{Mutex, Notify, mpsc};

/// If a batch of lease renewals is denied for lack of permission, it is split into this many parts,
/// which are retried separately to find the permitted renewals. Splitting in halves would take many
/// more round trips.
const DENIED_RENEWAL_BATCH_SPLIT_COUNT: usize = 32;
/// How many batches of one stream may wait for the voters at a time.
const ROUNDS_IN_FLIGHT_MAX: usize = 4;
/// The backlog of any stream may have this many entries, before the stream is not read further.
const BACKLOG_ENTRIES_OF_ANY_STREAM: usize = 16 << 10;
/// It may have more while those of all streams are fewer than this. Each takes up to 60 bytes.
const BACKLOG_ENTRIES_OF_ALL_STREAMS: usize = 1 << 20;
/// In a backlog of this many entries, the repetitions of any lease share one entry.
const BACKLOG_ENTRIES_IN_ORDER_MAX: usize = 64 << 10;
/// The most renewals of one stream that may wait, counting each repetition.
const BACKLOG_RENEWALS_MAX: usize = 16 << 20;

/// Ends a stream whose node cannot save a renewal. Another node may have space, and clients try one
/// only after `Unavailable`. Waiting here could outlast the lease.
const TOO_FULL_TO_RENEW: Status = Code::Unavailable.with_static_message("the node is too full to save a renewal");

static BACKLOG_ENTRIES: AtomicUsize = AtomicUsize::new(0);

/// What the two lanes of a stream share.
struct KeepAliveStream<'a> {
    call: &'a Call,
    outbox: &'a ResponseSender,
    /// Held while responses are sent. It has the guard from the first response on.
    sending: Mutex<Option<LongLivedCallGuard>>,
    /// Whether the client can send no more requests.
    has_ended: AtomicBool,
    /// Tells the first lane that a renewal was denied for lack of permission.
    denied: Notify,
}

/// Renewals of one lease that one write can answer, because all have arrived before it is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Renewals {
    id: i64,
    count: usize,
}

/// The renewals for which the second lane's queue has no space yet, in the order of their arrival.
///
/// While a disk stalls, Go's client repeats each unanswered renewal twice a second. Repetitions can
/// share one entry, and so one write, at the price of overtaking the responses for other leases.
#[derive(Default)]
struct Backlog {
    entries: VecDeque<BacklogEntry>,
    /// How many renewals each shared entry stands for, by lease.
    shared_counts: BTreeMap<i64, usize>,
    renewals: usize,
}

struct BacklogEntry {
    id: i64,
    is_shared: bool,
}

impl Backlog {
    fn is_full(&self) -> bool {
        let has_many = self.entries.len() >= BACKLOG_ENTRIES_OF_ANY_STREAM;
        has_many && BACKLOG_ENTRIES.load(Relaxed) >= BACKLOG_ENTRIES_OF_ALL_STREAMS
            || self.renewals >= BACKLOG_RENEWALS_MAX
    }

    /// Whether repetitions would soon fill the backlog if each kept an entry of its own.
    fn is_short_of_space(&self) -> bool {
        self.entries.len() >= BACKLOG_ENTRIES_IN_ORDER_MAX
            || BACKLOG_ENTRIES.load(Relaxed) >= BACKLOG_ENTRIES_OF_ALL_STREAMS / 2
    }

    fn push(&mut self, id: i64, is_shared: bool) {
        self.renewals += 1;
        if is_shared {
            let count = self.shared_counts.entry(id).or_default();
            *count += 1;
            if *count > 1 {
                return;
            }
        }
        self.entries.push_back(BacklogEntry { id, is_shared });
        BACKLOG_ENTRIES.fetch_add(1, Relaxed);
    }

    fn pop(&mut self) -> Option<Renewals> {
        let BacklogEntry { id, is_shared } = self.entries.pop_front()?;
        BACKLOG_ENTRIES.fetch_sub(1, Relaxed);
        let count = if is_shared { self.shared_counts.remove(&id)? } else { 1 };
        self.renewals -= count;
        if self.renewals == 0 {
            self.entries.shrink_to_fit();
        }
        Some(Renewals { id, count })
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        BACKLOG_ENTRIES.fetch_sub(self.entries.len(), Relaxed);
    }
}

/// The result of renewing a batch in memory.
struct Round {
    answers: Vec<ResponseBody>,
    /// The leases that must be renewed through the log.
    rest: Vec<i64>,
}

pub(super) async fn keep_alive(
    call: &Call,
    inbox: &mut RequestReceiver,
    outbox: &ResponseSender,
) -> Result<(), Status> {
    outbox.send_headers()?;
    let stream = KeepAliveStream {
        call,
        outbox,
        sending: Mutex::default(),
        has_ended: AtomicBool::default(),
        denied: Notify::new(),
    };
    let (to_log, queue) = mpsc::channel(LEASE_BATCH_MAX);
    let (ended, denial) = try_join(stream.renew_in_memory(inbox, to_log), stream.renew_through_log(queue)).await?;
    denial.map_or(ended, Err)
}

impl KeepAliveStream<'_> {
    async fn send(&self, answers: Vec<ResponseBody>) -> Result<(), Status> {
        let mut long_lived = self.sending.lock().await;
        if long_lived.is_none() {
            *long_lived = Some(self.call.mark_long_lived()?);
        }
        self.outbox.send_encoded_messages(answers).await
    }

    /// Runs the first lane. Returns how the requests have ended, once all are answered or passed
    /// on.
    async fn renew_in_memory(
        &self,
        inbox: &mut RequestReceiver,
        to_log: mpsc::Sender<Renewals>,
    ) -> Result<Result<(), Status>, Status> {
        let mut rounds = FuturesOrdered::new();
        let mut backlog = Backlog::default();
        let mut ended = None;
        let mut is_denied = false;
        loop {
            let may_read = ended.is_none() && rounds.len() < ROUNDS_IN_FLIGHT_MAX && !backlog.is_full();
            tokio::select! {
                biased;
                Some(Round { answers, rest }) = rounds.next(), if !rounds.is_empty() => {
                    for id in rest {
                        if backlog.renewals > 0 || to_log.try_send(Renewals { id, count: 1 }).is_err() {
                            backlog.push(id, self.should_share_entry(&backlog, id));
                        }
                    }
                    if !answers.is_empty() {
                        self.send(answers).await?;
                    }
                }
                Ok(permit) = to_log.reserve(), if backlog.renewals > 0 => {
                    if let Some(renewals) = backlog.pop() {
                        permit.send(renewals);
                    }
                }
                first = inbox.receive(), if may_read => {
                    // A client that does not read its responses must not get to send more.
                    drop(self.sending.lock().await);
                    let (ids, end) = self.read_batch(first, inbox);
                    ended = end;
                    if !ids.is_empty() {
                        // Boxed, so that the future of an idle stream stays small.
                        rounds.push_back(Box::pin(self.run_round(ids)));
                    }
                }
                () = self.denied.notified(), if may_read && !is_denied => is_denied = true,
                // After a denial, process only the renewals that have already arrived.
                () = async {}, if may_read && is_denied => ended = Some(Ok(())),
                else => return Ok(ended.unwrap_or(Ok(()))),
            }
        }
    }

    /// Whether the waiting renewals of the lease `id` should share one write. Those of a short
    /// lease do, or they would go on renewing it long after its holder has died.
    fn should_share_entry(&self, backlog: &Backlog, id: i64) -> bool {
        let store = &self.call.service().store;
        backlog.is_short_of_space() || store.is_short_lease(id) == Some(true)
    }

    /// Returns the IDs of `first` and of the requests that have arrived after it. A client sends
    /// the renewals of all its leases together. Also returns how the requests have ended, if they
    /// have.
    fn read_batch(
        &self,
        first: Result<Option<LeaseId>, Status>,
        inbox: &mut RequestReceiver,
    ) -> (Vec<i64>, Option<Result<(), Status>>) {
        let mut ids = Vec::new();
        let mut next = Some(first);
        while let Some(Ok(Some(LeaseId { id }))) = next {
            ids.push(id);
            next = if ids.len() < LEASE_BATCH_MAX { inbox.receive().now_or_never() } else { None };
        }
        if !ids.is_empty() {
            self.call.postpone_token_expiry();
        }
        self.has_ended.store(next.is_some() || inbox.has_ended(), Relaxed);
        (ids, next.map(|last| last.map(drop)))
    }

    async fn run_round(&self, ids: Vec<i64>) -> Round {
        let renewed = self.call.service().store.renew_leases_in_memory(&self.call.context(), &ids).await;
        let mut round = Round { answers: Vec::new(), rest: Vec::new() };
        let mut header = None;
        for (id, ttl) in ids.into_iter().zip(renewed.value) {
            match ttl {
                Some(ttl) => {
                    let header = header.get_or_insert_with(|| self.call.response_header(renewed.revision)).clone();
                    round.answers.push(self.outbox.format().encode(&LeaseResponse { header, id, ttl }));
                }
                None => round.rest.push(id),
            }
        }
        round
    }

    /// Runs the second lane, until the first has ended. Returns the error of a denied renewal.
    async fn renew_through_log(&self, mut queue: mpsc::Receiver<Renewals>) -> Result<Option<Status>, Status> {
        let call = self.call;
        let mut refusal = None;
        while let Some(first) = queue.recv().await {
            let batch = self.collect_batch(first, &mut queue).await;
            // Stop retrying once the client has closed its side of the stream. Such a client waits
            // for one answer, as in a unary call, so a partitioned node must fail early enough for
            // the client to try another node.
            let should_retry = || !self.has_ended.load(Relaxed);
            let renew = || renew_batch(call, &batch, self.outbox.format());
            // Boxed, so that the future of an idle stream stays small.
            let renewed = Box::pin(call.retry_on_transient_errors(should_retry, renew)).await;
            let (answers, denial) =
                renewed.map_err(|error| if error == NO_SPACE { TOO_FULL_TO_RENEW } else { error })?;
            if denial.is_some() {
                refusal = denial;
                self.denied.notify_one();
            }
            let mut answers = answers.into_iter().flat_map(|(answer, count)| repeat_n(answer, count)).peekable();
            while answers.peek().is_some() {
                self.send(answers.by_ref().take(LEASE_BATCH_MAX).collect()).await?;
            }
        }
        Ok(refusal)
    }

    /// Returns `first` and the renewals after it that share its log slot.
    async fn collect_batch(&self, first: Renewals, queue: &mut mpsc::Receiver<Renewals>) -> Vec<Renewals> {
        let mut batch = vec![first];
        let delay_of = |id| self.call.service().store.add_renewal_to_batch(id, self.call.context().deadline);
        let mut delay = delay_of(first.id);
        while batch.len() < LEASE_BATCH_MAX {
            let next = match (queue.try_recv(), &mut delay) {
                (Ok(next), _) => Some(next),
                (Err(_), Some(delay)) => match run_unless_interrupted(|| delay.wait(), queue.recv()).await {
                    // The stream has ended. The batch is still shared with other streams.
                    Some(None) => {
                        delay.wait().await;
                        None
                    }
                    next => next.flatten(),
                },
                (Err(_), None) => None,
            };
            let Some(next) = next else { break };
            batch.push(next);
            // The store may delay a renewal (see `add_renewal_to_batch`). If it does not delay this
            // one, stop delaying the whole batch, because the responses must stay in order.
            delay = delay.filter(|_| delay_of(next.id).is_some());
        }
        batch
    }
}

/// Renews leases through the log. Returns the responses for the permitted renewals, each with how
/// often it is to be sent, and an error if any renewal was denied.
async fn renew_batch(
    call: &Call,
    batch: &[Renewals],
    format: WireFormat,
) -> Result<(Vec<(ResponseBody, usize)>, Option<Status>), Status> {
    let context = &call.context();
    let mut renewals = RenewalBatch::new(batch.iter().map(|it| it.id).collect());
    let mut denial = None;
    while let parts = renewals.take_due_parts()
        && !parts.is_empty()
    {
        let writes = parts.iter().map(|part| call.service().store.renew_leases(context, part.leases.clone(), None));
        let results = join_all(writes).await;
        for (part, result) in parts.into_iter().zip(results) {
            match result {
                Ok(renewed) => renewals.record_renewed(part, renewed.revision, renewed.value),
                Err(error @ Error::Rejected(RejectionReason::Denied, _)) => {
                    denial.get_or_insert(error);
                    renewals.record_denied(part, DENIED_RENEWAL_BATCH_SPLIT_COUNT);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    let mut headers = BTreeMap::new();
    let answers = batch.iter().zip(renewals.verdicts()).filter_map(|(&Renewals { id, count }, verdict)| {
        let RenewalVerdict { revision, ttl } = (*verdict)?;
        let header = headers.entry(revision).or_insert_with(|| call.response_header(revision)).clone();
        Some((format.encode(&LeaseResponse { header, id, ttl: ttl.unwrap_or(0) }), count))
    });
    Ok((answers.collect(), denial.filter(|_| renewals.ends_with_denial()).map(Status::from)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass_through_backlog(ids: &[i64], is_shared: impl Fn(i64) -> bool) -> Vec<(i64, usize)> {
        let mut backlog = Backlog::default();
        ids.iter().for_each(|&id| backlog.push(id, is_shared(id)));
        let popped = std::iter::from_fn(|| backlog.pop()).map(|Renewals { id, count }| (id, count)).collect();
        assert!(backlog.shared_counts.is_empty() && backlog.renewals == 0);
        popped
    }

    #[test]
    fn renewals_that_share_no_entry_keep_their_order() {
        let ids = [9, 9, 9, 1, 5, 1];
        assert_eq!(pass_through_backlog(&ids, |_| false), ids.map(|id| (id, 1)));
    }

    #[test]
    fn shared_repetitions_take_the_place_of_the_first() {
        assert_eq!(pass_through_backlog(&[1, 9, 1, 9, 5, 9], |id| id == 9), [(1, 1), (9, 3), (1, 1), (5, 1)]);
    }
}
