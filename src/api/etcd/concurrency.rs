//! etcd's `Lock` and `Election` services, built on the transactions in [`paxos_store::lock`].

use super::call::Call;
use super::inbox::RequestReceiver;
use super::kv;
use super::messages::{
    CampaignRequest, CampaignResponse, DeleteRangeRequest, HeaderResponse, LeaderKey, LeaderRequest, LeaderResponse,
    LockResponse, ProclaimRequest, UnlockRequest,
};
use super::outbox::ResponseSender;
use super::status::{Code, OUTCOME_UNKNOWN, REVISION_COMPACTED, Status};
use super::watch_requests::wait_for_read_barrier;
use crate::api::body::to_shared_bytes;
use crate::service::{Consistency, DeferredRecords, Error, EventOptions, PageIterator, PolledEvents, WithRevision};
use paxos_runtime::host;
use paxos_store::lock::{self, LockStatus};
use paxos_store::{Bytes, KeyRange, OperationResponse, Range, Record, Revision, Txn, TxnResponse};
use tokio::sync::oneshot;

/// If a `Lock` or `Campaign` request names no lease, the node grants one with this TTL, in seconds.
const DEFAULT_LEASE_TTL_SECONDS: i64 = 60;
/// Maximum number of attempts to delete the key of a client that has given up waiting for a lock or
/// an election. Without a quorum, each attempt lasts one request timeout.
const LEAVE_QUEUE_ATTEMPTS_MAX: usize = 12;
const LEADER_FIELD_MISSING_ERROR: Status = Code::Unknown.with_static_message("\"leader\" field must be provided");

/// Returns all records of the next range result in a response. If the response left them out to be
/// read later, they come from `deferred_records`. Otherwise they are the records in `listed`. Use
/// this only for ranges with few records.
fn collect_records(deferred_records: &mut DeferredRecords, listed: Vec<Record>) -> Vec<Record> {
    let mut records = deferred_records.next_deferred_or_inline(listed);
    std::iter::from_fn(|| records.next_page()).flatten().collect()
}

/// Executes `txn`, and reads all records of its results into memory. Use this only if the
/// transaction's ranges return few records; they may still scan many keys.
async fn execute_txn_and_collect(call: &Call, txn: Txn) -> Result<WithRevision<TxnResponse>, Status> {
    let done = call.service().store.transact(&call.context(), txn, Consistency::Linearizable, None).await?;
    let WithRevision { revision, repeated, value: (mut value, mut deferred_records) } = done;
    for response in &mut value.responses {
        if let OperationResponse::Range(paxos_store::RangeResponse { records, .. })
        | OperationResponse::Delete { previous: records, .. } = response
        {
            *records = collect_records(&mut deferred_records, std::mem::take(records));
        }
    }
    Ok(WithRevision { revision, repeated, value })
}

/// Waits until one of `keys` changes after `revision`. Also returns if the history after `revision`
/// has been compacted, since a change may then have been missed.
async fn wait_for_key_change(call: &Call, keys: KeyRange, revision: Revision) -> Result<(), Status> {
    let mut group = call.service().watches.new_watch_group();
    let confirmed = call.service().watches.read_barrier(&call.context()).await?;
    group.add(&call.context(), None, confirmed, keys, revision + 1, EventOptions::default()).await?;
    match group.next_events().await.events {
        Ok(_) | Err(Error::Store(paxos_store::Error::Compacted(_))) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Waits until `own`, this client's key, is the oldest key in the queue of the lock or election
/// `name`, which makes the client the holder. Returns a revision at which that was true.
async fn wait_until_first_in_queue(call: &Call, name: &[u8], own: &Record) -> Result<Revision, Status> {
    loop {
        let seen = execute_txn_and_collect(call, lock::read_predecessor_txn(name, own)).await?;
        let [predecessor_key, own_key] = match lock::status_from_response(own, seen.value) {
            LockStatus::Won => return Ok(seen.revision),
            LockStatus::Lost => return Err(Code::Unknown.with_static_message("mutex: session is expired")),
            LockStatus::Wait(keys) => keys.map(KeyRange::one),
        };
        tokio::select! {
            changed = wait_for_key_change(call, predecessor_key, seen.revision) => changed?,
            changed = wait_for_key_change(call, own_key, seen.revision) => changed?,
        }
    }
}

/// The result of acquiring a lock or winning an election.
struct LockAcquisition {
    /// A revision at which the client held the lock or was the leader.
    revision: Revision,
    /// The record of the key that represents the client in the queue of the lock or election.
    own: Record,
}

type LockAcquisitionResult = Result<LockAcquisition, Status>;

/// Joins the queue of a lock or an election, waits to become the holder, and sends the outcome to
/// `answer`. Deletes the client's key from the queue if the wait fails, or if the client has gone
/// away (the receiver of `answer` is dropped).
async fn compete_for_lock(call: Call, request: CampaignRequest, mut answer: oneshot::Sender<LockAcquisitionResult>) {
    let own =
        match call.retry_on_transient_errors(|| !answer.is_closed(), || create_contender_key(&call, &request)).await {
            Ok(own) => own,
            Err(error) => return drop(answer.send(Err(error))),
        };
    call.mark_authorized();
    let won = tokio::select! {
        won = call.retry_on_transient_errors(|| true, || wait_until_first_in_queue(&call, &request.name, &own)) => Some(won),
        () = answer.closed() => None,
    };
    if let Some(Ok(revision)) = won {
        if answer.send(Ok(LockAcquisition { revision, own: own.clone() })).is_err() {
            leave_queue(&call, &request.name, &own).await;
        }
        return;
    }
    leave_queue(&call, &request.name, &own).await;
    if let Some(Err(error)) = won {
        let _ = answer.send(Err(error));
    }
}

/// Creates the key that represents the client in the queue of the lock or election, and returns its
/// record.
async fn create_contender_key(call: &Call, request: &CampaignRequest) -> Result<Record, Status> {
    let lease = match request.lease {
        0 => call.service().store.grant_lease(&call.context(), 0, DEFAULT_LEASE_TTL_SECONDS, None).await?.value.id,
        lease => lease,
    };
    let entered =
        execute_txn_and_collect(call, lock::join_lock_queue_txn(&request.name, lease, request.value[..].into()))
            .await?;
    lock::first_record_of_last_range(entered.value).ok_or(OUTCOME_UNKNOWN)
}

/// Removes the client from the queue of the lock or election `name`, by deleting its key `own`.
async fn leave_queue(call: &Call, name: &[u8], own: &Record) {
    let txn = lock::leave_lock_queue_txn(name, own);
    // If all attempts fail, the key is deleted when its lease expires.
    let attempt = || async {
        call.service()
            .store
            .transact(&call.context_without_deadline(), txn.clone(), Consistency::Linearizable, None)
            .await
    };
    let mut attempts = 1..LEAVE_QUEUE_ATTEMPTS_MAX;
    let _ = call.retry_on_transient_errors(|| attempts.next().is_some(), attempt).await;
}

async fn acquire_lock_or_leadership(call: &Call, request: CampaignRequest) -> LockAcquisitionResult {
    let (answer, answered) = oneshot::channel();
    let _long_lived = call.mark_long_lived()?;
    // Use a separate task, so that the client's key is removed from the queue even if the client
    // cancels the call.
    host::spawn(compete_for_lock(call.clone(), request, answer));
    answered.await.unwrap_or(Err(OUTCOME_UNKNOWN))
}

pub(super) async fn lock(call: &Call, request: CampaignRequest) -> Result<LockResponse, Status> {
    let LockAcquisition { revision, own } =
        acquire_lock_or_leadership(call, CampaignRequest { value: bytes::Bytes::new(), ..request }).await?;
    Ok(LockResponse { header: call.response_header(revision), key: to_shared_bytes(own.key) })
}

pub(super) async fn unlock(call: &Call, UnlockRequest { key }: UnlockRequest) -> Result<HeaderResponse, Status> {
    Ok(HeaderResponse {
        header: Some(kv::delete_range(call, DeleteRangeRequest { key, ..Default::default() }).await?.header),
    })
}

pub(super) async fn campaign(call: &Call, request: CampaignRequest) -> Result<CampaignResponse, Status> {
    let name = request.name.clone();
    let LockAcquisition { revision, own } = acquire_lock_or_leadership(call, request).await?;
    let leader = LeaderKey { name, key: to_shared_bytes(own.key), rev: own.create_revision, lease: own.lease };
    Ok(CampaignResponse { header: call.response_header(revision), leader: Some(leader) })
}

pub(super) async fn proclaim(call: &Call, request: ProclaimRequest) -> Result<HeaderResponse, Status> {
    let leader = request.leader.ok_or(LEADER_FIELD_MISSING_ERROR)?;
    let key = Bytes::from(&leader.key[..]);
    let done =
        execute_txn_and_collect(call, lock::proclaim_txn(&key, leader.rev, leader.lease, request.value[..].into()))
            .await?;
    let response = HeaderResponse { header: call.response_header(done.revision) };
    if done.value.succeeded { Ok(response) } else { Err(Code::Unknown.with_static_message("election: not leader")) }
}

pub(super) async fn resign(call: &Call, request: ProclaimRequest) -> Result<HeaderResponse, Status> {
    let leader = request.leader.ok_or(LEADER_FIELD_MISSING_ERROR)?;
    let key = Bytes::from(&leader.key[..]);
    let done = execute_txn_and_collect(call, lock::resign_txn(&key, leader.rev)).await?;
    Ok(HeaderResponse { header: call.response_header(done.revision) })
}

/// The leader of an election, if it has one.
struct ElectionLeader {
    leader: Option<Record>,
    /// The store's current revision.
    revision: Revision,
}

/// Returns the record of the leader of the election `name` at `revision` (0 means the latest), and
/// the store's current revision.
async fn election_leader_at_revision(call: &Call, name: &[u8], revision: Revision) -> Result<ElectionLeader, Status> {
    let first = Range { revision, ..lock::lock_holder_query(name) };
    // A local read suffices for a past revision, whose content never changes.
    let consistency = if revision > 0 { Consistency::Local } else { Consistency::Linearizable };
    let found = call.service().store.range(&call.context(), first, consistency).await?;
    let (range, mut deferred_records) = found.value;
    Ok(ElectionLeader { leader: collect_records(&mut deferred_records, range.records).pop(), revision: found.revision })
}

pub(super) async fn leader(call: &Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let ElectionLeader { leader, revision } = election_leader_at_revision(call, &request.name, 0).await?;
    let leader = leader.ok_or(Code::Unknown.with_static_message("election: no leader"))?;
    Ok(LeaderResponse { header: call.response_header(revision), kv: Some(leader.into()) })
}

/// Implements etcd's `Observe` call: sends a message each time the election gets a new leader, or
/// the leader changes its value with `Proclaim`.
pub(super) async fn observe(call: &Call, inbox: &mut RequestReceiver, outbox: &ResponseSender) -> Result<(), Status> {
    let LeaderRequest { name } = inbox.receive_single_request().await?;
    let mut last_sent = None;
    loop {
        // If the observer fell so far behind that its next events were compacted, start again from
        // the current leader.
        match Box::pin(stream_election_leaders(call, &name, &mut last_sent, outbox)).await {
            Err(error) if error == REVISION_COMPACTED => {}
            ended => return ended,
        }
    }
}

async fn stream_election_leaders(
    call: &Call,
    name: &[u8],
    last_sent: &mut Option<Record>,
    outbox: &ResponseSender,
) -> Result<(), Status> {
    let mut group = call.service().watches.new_watch_group();
    let confirmed = wait_for_read_barrier(call).await?;
    let mut revision = group
        .add(&call.context(), None, confirmed, lock::contender_keys(name), 0, EventOptions::default())
        .await?
        .revision;
    let mut leader =
        call.retry_on_transient_errors(|| true, || election_leader_at_revision(call, name, revision)).await?.leader;
    call.mark_authorized();
    let _long_lived = call.mark_long_lived()?;
    outbox.send_headers()?;
    let mut pages = None::<PolledEvents>;
    let mut events = Vec::new().into_iter();
    loop {
        if leader.is_some() && leader != *last_sent {
            outbox
                .send(LeaderResponse { header: call.response_header(revision), kv: leader.clone().map(Into::into) })
                .await?;
            last_sent.clone_from(&leader);
        }
        let Some(paxos_store::Event { record, .. }) = events.next() else {
            match pages.as_mut().and_then(PageIterator::next_page) {
                Some(page) => events = page.into_iter(),
                None => pages = Some(group.next_events().await.events?),
            }
            continue;
        };
        if lock::may_change_holder(leader.as_ref(), revision, &record) {
            revision = record.mod_revision;
            leader = call
                .retry_on_transient_errors(|| true, || election_leader_at_revision(call, name, revision))
                .await?
                .leader;
        }
    }
}
