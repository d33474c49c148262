//! Fills a new cluster with the data of a snapshot file that its initial members found in their
//! data directories. This initial restore is called *seeding*.
//!
//! The leader writes the snapshot through the log, and a new leader resumes an interrupted restore.
//! The state machine allows seeding only once: see [`Mvcc::has_finished_initial_load`].

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use super::cluster::ClusterAdmin;
use crate::service::backup::BackupService;
use crate::service::backup::etcd_snapshot::EtcdSnapshot;
use crate::service::node::{AppliedState, Node};
use crate::service::request::{Caller, Context, Credentials};
use paxos_runtime::host;
use paxos_runtime::node::WaitMode;
use paxos_runtime::options::BootstrapSnapshot;
use paxos_runtime::telemetry::log_throttle;
use paxos_store::limits::{LEASE_BATCH_MAX, RESTORE_BATCH_MAX};
use paxos_store::{Mvcc, Record, Request, Response, Restore};
use std::fs::{self, File};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The timeout for writing one part of the snapshot.
const RESTORE_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum total size of the snapshot's records that are restored with one request, in bytes.
const RESTORE_REQUEST_BYTES_MAX: usize = 512 << 10;
/// How often [`wait_until_ready_for_clients`] checks whether the node is stopping, or is barred
/// from voting and serving (fenced). The function has to poll, because it is not notified of either
/// event.
const STOP_OR_FENCE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a failed restore is retried. It is also the timeout for reading the applied
/// state.
const RESTORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long, from the start of the restore, the node makes clients wait for the restore to finish.
/// After that time it accepts connections, and refuses requests until the restore has finished.
const CLIENT_WAIT_FOR_RESTORE_MAX: Duration = Duration::from_secs(5);

/// Returns the node's applied state, or `None` if it is not available in time.
async fn applied_state_with_timeout(node: &Node) -> Option<AppliedState> {
    node.applied_state(node.deadline_after(RESTORE_RETRY_INTERVAL), 0).await.ok()
}

/// Waits until the node should accept clients: the restore of the initial snapshot has finished, or
/// has run for [`CLIENT_WAIT_FOR_RESTORE_MAX`]. Requests that arrived earlier would only be
/// refused: see [`Mvcc::check_initial_load_finished`].
pub(crate) async fn wait_until_ready_for_clients(node: &Node) {
    let mut status = node.status().clone();
    let mut restoring_since = None;
    while node.deployment.serving.seed.is_some() && node.fence_reason().is_none() && !*node.stop.borrow() {
        if let Some(state) = applied_state_with_timeout(node).await
            && (state.machine.has_finished_initial_load()
                || state.machine.is_restoring()
                    && restoring_since.get_or_insert_with(Instant::now).elapsed()
                        >= node.timeouts().add_request_latency(CLIENT_WAIT_FOR_RESTORE_MAX))
        {
            return;
        }
        if timeout(STOP_OR_FENCE_POLL_INTERVAL, status.changed()).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

/// Restores the initial snapshot into the cluster whenever this node is the leader, until some
/// leader has finished the restore. Then deletes the files that were kept only for the restore.
pub(crate) async fn restore_bootstrap_snapshot(cluster: Arc<ClusterAdmin>, backups: Arc<BackupService>) {
    let node = &cluster.node;
    let Some(BootstrapSnapshot { file, leftovers }) = &node.deployment.serving.seed else { return };
    let mut status = node.status().clone();
    while !applied_state_with_timeout(node).await.is_some_and(|state| state.machine.has_finished_initial_load()) {
        if status.borrow().role != "leader" || !node.has_passed_gate() {
            if status.changed().await.is_err() {
                return;
            }
        } else if let Err(why) = restore_snapshot(&cluster, &backups, File::open(file)).await {
            log_throttle::warn(
                "the snapshot is not restored yet",
                "snapshot",
                format!(
                    "{}: {why}. If a quota is used up, raise it and restart the node: the restore will resume",
                    file.display()
                ),
            );
            sleep(RESTORE_RETRY_INTERVAL).await;
        }
    }
    if applied_state_with_timeout(node)
        .await
        .is_some_and(|state| state.machine.revision() < node.deployment.store.revision_jump.floor)
    {
        tracing::warn!(
            "the restored store's revision is below --revision-floor. Pass --revision-floor to all members, and \
             restore the snapshot again"
        );
    }
    for path in leftovers.iter().filter(|path| path.exists()) {
        if let Err(error) = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
            tracing::warn!(%error, path = %path.display(), "the snapshot's files could not be removed after the restore");
        }
    }
}

/// Sends the snapshot's records that `store` lacks to the channel `parts`, in batches.
///
/// They are sent in the order of their revisions, in which the store keeps them. That fills its
/// pages completely.
///
/// Deleted keys are sent last, because garbage-collecting their tombstones raises the version that
/// absent keys report. That version could then exceed the version of a record that is not restored
/// yet, and writing that record would fail with a conflict.
fn send_missing_records(
    snapshot: &EtcdSnapshot,
    store: &Mvcc,
    bytes_max: usize,
    parts: &host::BlockingSender<Restore>,
) -> Result<(), String> {
    let send = |records| {
        parts.send(Restore::Records(records)).map_err(|_| {
            "stopped reading the snapshot, because an earlier batch of its keys could not be written".to_owned()
        })
    };
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut add = |record: Record| {
        bytes += record.size();
        if batch.len() == RESTORE_BATCH_MAX || bytes > bytes_max && !batch.is_empty() {
            send(std::mem::take(&mut batch))?;
            bytes = record.size();
        }
        batch.push(record);
        Ok::<(), String>(())
    };
    snapshot
        .for_each_record_by_revision(|record| if store.get(&record.key) == record { Ok(()) } else { add(record) })?;
    send(batch)
}

/// Writes the snapshot in `file` to the cluster, in this order: the revision, the leases, the keys,
/// the version that absent keys report (the floor), the settings and the users.
async fn restore_snapshot(
    cluster: &ClusterAdmin,
    backups: &BackupService,
    file: std::io::Result<File>,
) -> Result<(), String> {
    let node = &cluster.node;
    let caller = Caller::new(Credentials::InitialMember);
    let context = || Context {
        caller: &caller,
        deadline: node.deadline_after(RESTORE_REQUEST_TIMEOUT),
        waiter: WaitMode::FixedDeadline,
        session: None,
    };
    let (length, file) = file.and_then(|file| Ok((file.metadata()?.len(), file))).map_err(|error| error.to_string())?;
    let snapshot =
        host::spawn_blocking(move || EtcdSnapshot::open(file, length)).await.map_err(|error| error.to_string())??;
    let preamble = snapshot.preamble.clone();
    let leases = Vec::from_iter(snapshot.leases.clone());
    let write = async |part| match &cluster.store.execute_request(&context(), Request::Restore(part), None).await {
        _ if node.status().borrow().role != "leader" => {
            Err("this node is no longer the leader; the next leader continues the restore".to_owned())
        }
        Ok(returned) if matches!(returned.result, Ok(Response::Conflict(_))) => {
            Err("the store already has keys that conflict with those of the snapshot".into())
        }
        result => result.as_ref().map(drop).map_err(ToString::to_string),
    };
    backups.begin_restore(&context(), preamble.revision).await.map_err(|error| error.to_string())?;
    let bytes_max = node.request_limits().bytes.min(RESTORE_REQUEST_BYTES_MAX);
    for leases in leases.chunks(LEASE_BATCH_MAX) {
        write(Restore::Leases(leases.to_vec())).await?;
    }
    let (sender, mut parts) = host::blocking_channel(1);
    let store = applied_state_with_timeout(node).await.map(|state| state.machine.clone()).unwrap_or_default();
    let reading = host::spawn_blocking(move || send_missing_records(&snapshot, &store, bytes_max, &sender));
    while let Some(part) = parts.recv().await {
        write(part).await?;
    }
    reading.await.map_err(|error| error.to_string())??;
    write(Restore::Floor(preamble.floor)).await?;
    for setting in preamble.settings {
        if let Err(error) = cluster.change_settings(&context(), &[setting.clone()].into()).await {
            tracing::warn!(%error, name = setting.0, "a cluster setting from the snapshot could not be restored");
        }
    }
    let accounts = preamble.accounts;
    let roles = preamble.roles;
    let enforced = preamble.enforced;
    backups.finish_restore(&context(), accounts, roles, enforced).await.map_err(|error| error.to_string())?;
    tracing::info!(revision = preamble.revision, "the snapshot is restored");
    Ok(())
}
