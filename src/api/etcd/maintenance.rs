//! etcd's `Maintenance` service (status, alarms, hashes, leader transfer, defragmentation and
//! snapshots), and gRPC's health check.

use super::call::{Call, member_id};
use super::cluster::client_visible_members;
use super::inbox::{RequestReceiver, run_unless_interrupted};
use super::messages::{
    AlarmMember, AlarmRequest, AlarmResponse, Empty, HashResponse, HealthRequest, HealthResponse, MoveLeaderRequest,
    RevisionRequest, SnapshotResponse, StatusResponse,
};
use super::outbox::ResponseSender;
use super::slow_reader::{CLIENT_READ_STALL_TIMEOUT, wait_for_large_compaction};
use super::status::{Code, SERVER_STOPPED, Status};
use super::{ETCD_CLUSTER_VERSION, VERSION};
use crate::service::{Consistency, MemberState};
use paxos_store::{Alarm, AlarmKind, Revision};
use sha2::{Digest, Sha256};
use tokio::time::sleep;

const ALARM_ACTION_GET: i32 = 0;
const ALARM_ACTION_ACTIVATE: i32 = 1;
/// All kinds of alarms, in the order of [`AlarmKind`].
const ALARM_KINDS: [EtcdAlarm; 2] = [
    EtcdAlarm { kind: AlarmKind::NoSpace, number: 1, name: "NOSPACE" },
    EtcdAlarm { kind: AlarmKind::Corrupt, number: 2, name: "CORRUPT" },
];
const HEALTH_STATUS_SERVING: i32 = 1;
/// Maximum number of snapshot bytes in one message.
const SNAPSHOT_MESSAGE_BYTES_MAX: usize = 32 << 10;

/// A kind of alarm, with its enum value and its name in etcd's API.
struct EtcdAlarm {
    kind: AlarmKind,
    number: i32,
    name: &'static str,
}

pub(super) async fn status(call: &Call, _: Empty) -> Result<StatusResponse, Status> {
    let service = call.service();
    let own = call.service().monitor.node_number();
    let summary = service.monitor.status_summary(&call.context()).await?;
    let members = client_visible_members(call, Consistency::Local).await?;
    let replica = summary.replica;
    let describe = |alarm: Alarm| format!("memberID:{} alarm:{} ", alarm.member, ALARM_KINDS[alarm.kind as usize].name);
    let alarm = active_alarms(call).await?.1.into_iter().map(describe);
    let no_leader = replica.leader.is_none().then(|| "etcdserver: no leader".to_owned());
    Ok(StatusResponse {
        header: call.response_header(summary.revision),
        version: VERSION.into(),
        db_size: summary.database_bytes as i64,
        db_size_in_use: summary.database_bytes as i64,
        leader: replica.leader.map_or(0, |leader| member_id(usize::from(leader) as u64)),
        raft_index: replica.decided,
        raft_applied_index: replica.applied,
        raft_term: service.leader.term(),
        errors: no_leader.into_iter().chain(alarm).collect(),
        is_learner: members.iter().any(|member| member.node == own && member.member_state != MemberState::Voter),
        storage_version: ETCD_CLUSTER_VERSION.into(),
        db_size_quota: summary.quota_bytes as i64,
        downgrade_info: Some(Empty {}),
    })
}

/// Answers gRPC's standard health check. As in etcd, it shows only that the process is serving
/// requests.
pub(super) async fn health(_: &Call, request: HealthRequest) -> Result<HealthResponse, Status> {
    if request.service.is_empty() {
        Ok(HealthResponse { status: HEALTH_STATUS_SERVING })
    } else {
        Err(Code::NotFound.with_static_message("unknown service"))
    }
}

/// Returns the store's revision and the active alarms. While this node is out of disk space or
/// memory, they include a `NOSPACE` alarm for it.
async fn active_alarms(call: &Call) -> Result<(Revision, Vec<Alarm>), Status> {
    let monitor = &call.service().monitor;
    let (revision, mut alarms) = monitor.alarms(&call.context()).await?;
    let own = Alarm { member: member_id(monitor.node_number()), kind: AlarmKind::NoSpace };
    alarms.extend((monitor.is_out_of_disk_or_memory() && !alarms.contains(&own)).then_some(own));
    Ok((revision, alarms))
}

pub(super) async fn alarm(call: &Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    call.service().monitor.wait_for_latest_alarm_changes(&call.context()).await?;
    let (revision, mut alarms) = active_alarms(call).await?;
    let kind = ALARM_KINDS.iter().find(|it| it.number == request.alarm).map(|it| it.kind);
    if request.action == ALARM_ACTION_GET {
        alarms.retain(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
    } else {
        let named = kind.map(|kind| Alarm { member: request.member_id, kind });
        let is_raised = request.action == ALARM_ACTION_ACTIVATE;
        if let Some(alarm) = named {
            call.service().monitor.set_alarm(&call.context(), alarm, is_raised).await?;
        }
        // The `NOSPACE` alarm of a full node cannot be cleared until the node has free space.
        let persists =
            |alarm: &Alarm| alarm.kind == AlarmKind::NoSpace && call.service().monitor.is_out_of_disk_or_memory();
        alarms = named.into_iter().filter(|alarm| is_raised || alarms.contains(alarm) && !persists(alarm)).collect();
    }
    let to_message =
        |alarm: Alarm| AlarmMember { member_id: alarm.member, alarm: ALARM_KINDS[alarm.kind as usize].number };
    Ok(AlarmResponse { header: call.response_header(revision), alarms: alarms.into_iter().map(to_message).collect() })
}

pub(super) async fn hash(call: &Call, _: Empty) -> Result<HashResponse, Status> {
    Ok(HashResponse { compact_revision: 0, hash_revision: 0, ..hash_kv(call, RevisionRequest::default()).await? })
}

pub(super) async fn hash_kv(call: &Call, request: RevisionRequest) -> Result<HashResponse, Status> {
    if call.service().uses_etcd_flags() {
        call.service().monitor.authorize_hash_request(&call.context()).await?;
    }
    let consistency = call.service().consistency_for_etcd_local_rpc(&call.context()).await;
    let found = call.service().store.checksum(&call.context(), request.revision, consistency).await?;
    let hash = found.value.hash;
    let compact_revision = found.value.compacted;
    let hash_revision = if request.revision > 0 { request.revision } else { found.revision };
    Ok(HashResponse { header: call.response_header(found.revision), hash, compact_revision, hash_revision })
}

pub(super) async fn move_leader(call: &Call, request: MoveLeaderRequest) -> Result<Empty, Status> {
    let service = call.service();
    let context = call.context();
    service.users.check_administrator(&context).await?;
    if service.monitor.status_summary(&context).await?.replica.role != "leader" {
        return Err(Code::FailedPrecondition.with_static_message("etcdserver: not leader"));
    }
    let members = client_visible_members(call, Consistency::Local).await?;
    let to = members.iter().find(|it| member_id(it.node) == request.target_id && it.member_state == MemberState::Voter);
    let to = to.ok_or(Code::FailedPrecondition.with_static_message("etcdserver: bad leader transferee"))?;
    service.cluster.move_leader(&context, Some(to.node)).await?;
    Ok(Empty {})
}

pub(super) async fn defragment(call: &Call, _: Empty) -> Result<Empty, Status> {
    let consistency = call.service().consistency_for_etcd_local_rpc(&call.context()).await;
    call.service().store.defragment(&call.context(), consistency).await?;
    Ok(Empty {})
}

fn snapshot_stream_message(blob: Vec<u8>, remaining_bytes: u64) -> SnapshotResponse {
    SnapshotResponse { remaining_bytes, blob: blob.into(), version: ETCD_CLUSTER_VERSION.into() }
}

/// Sends one message of a snapshot stream.
///
/// A snapshot in progress keeps a whole version of the store in memory, and only a few may be in
/// progress at a time. So if the client reads nothing for [`CLIENT_READ_STALL_TIMEOUT`], the
/// snapshot is aborted in either of two cases:
///
/// - the store has been compacted meanwhile;
/// - the limit on concurrent backups is reached.
async fn send_snapshot_part(
    call: &Call,
    outbox: &ResponseSender,
    blob: Vec<u8>,
    remaining_bytes: u64,
) -> Result<(), Status> {
    call.mark_authorized();
    let wait_until_reader_stalled = || async {
        let _pending = call.share.track_pending_message(call.share.pools.reservable_bytes());
        tokio::join!(
            sleep(CLIENT_READ_STALL_TIMEOUT),
            wait_for_large_compaction(call.service(), || call.service().backups.is_at_concurrency_limit())
        );
    };
    let sent =
        run_unless_interrupted(wait_until_reader_stalled, outbox.send(snapshot_stream_message(blob, remaining_bytes)))
            .await;
    sent.unwrap_or_else(|| Err(outbox.abort()))
}

/// Streams a snapshot in etcd's format, followed by its SHA-256.
pub(super) async fn snapshot(call: &Call, inbox: &mut RequestReceiver, outbox: &ResponseSender) -> Result<(), Status> {
    let Empty {} = inbox.receive_single_request().await?;
    let snapshot = call.service().backups.stream_etcd_snapshot(&call.context()).await?;
    let mut remaining_bytes = snapshot.length;
    let mut parts = snapshot.parts;
    let mut sum = Sha256::new();
    while remaining_bytes > 0 {
        let part = parts.recv().await.ok_or(SERVER_STOPPED)?;
        sum.update(&part);
        for blob in part.chunks(SNAPSHOT_MESSAGE_BYTES_MAX) {
            remaining_bytes -= blob.len() as u64;
            send_snapshot_part(call, outbox, blob.to_vec(), remaining_bytes).await?;
        }
    }
    outbox.send(snapshot_stream_message(sum.finalize().to_vec(), remaining_bytes)).await
}
