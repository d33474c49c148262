//! Takes point-in-time backups of the cluster's state, in this store's formats or as etcd
//! snapshots.

use super::etcd_snapshot::EtcdSnapshotExport;
use super::format::{CHUNK_BYTES, Parts, check_store_fits_format_1};
use super::local::LocalBackups;
use crate::service::auth::{AuditLog, Authorizer};
use crate::service::node::Node;
use crate::service::request::{Context, Error, RejectionReason, UnavailableReason};
use crate::service::store::{Store, store_settings};
use paxos_consensus::replica::executor::Executor;
use paxos_runtime::host;
use paxos_runtime::node::{Consistency, cluster_settings};
use paxos_store::{KeyRange, Mvcc, Required};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::timeout_at;

/// The maximum number of backups that one node streams at a time. Each backup holds a copy of the
/// state that shares memory with the live state. So entries that are overwritten meanwhile cannot
/// be freed until the client has read the backup.
const CONCURRENT_BACKUPS_MAX: usize = 2;

/// The format of a backup, which determines what it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupFormat {
    /// Format 1: the keys with their values and versions.
    Keys,
    /// Backup format 2: the keys with their values, plus revisions, leases, settings and users.
    Full,
}

/// Options that say which state a backup may be taken from. By default, a quorum must confirm that
/// the state is current, and no restore may be in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BackupSource {
    /// Whether to back up this node's applied state as it is, without confirmation from a quorum.
    pub(crate) is_local: bool,
    /// Whether the backup may be taken while a restore is unfinished, although the data is then
    /// incomplete.
    pub(crate) may_be_unfinished: bool,
}

/// A backup that is being streamed. Yields the chunks of its file.
pub(crate) struct Backup {
    /// The ID of the cluster.
    pub(crate) cluster_id: Option<u64>,
    parts: Parts,
    stop: watch::Receiver<bool>,
    _permit: OwnedSemaphorePermit,
}

impl Iterator for Backup {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if *self.stop.borrow() {
            return Some(Err(UnavailableReason::Stopping.into_error("the node stops")));
        }
        self.parts.next().map(Ok)
    }
}

/// A writer that sends each written buffer to a channel, and blocks while the channel is full.
struct ChannelWriter(host::BlockingSender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The operations that take and restore backups.
pub(crate) struct BackupService {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) store: Arc<Store>,
    /// Limits the number of concurrent backups to [`CONCURRENT_BACKUPS_MAX`]. Each backup holds one
    /// permit.
    permits: Arc<Semaphore>,
    pub(in crate::service) local: LocalBackups,
}

/// A snapshot in etcd's format that is being streamed.
pub(crate) struct EtcdSnapshotStream {
    /// The snapshot's length in bytes.
    pub(crate) length: u64,
    pub(crate) parts: mpsc::Receiver<Vec<u8>>,
}

impl BackupService {
    pub(crate) fn new(
        node: Arc<Node>,
        auth: Arc<Authorizer>,
        audit: Arc<AuditLog>,
        store: Arc<Store>,
    ) -> BackupService {
        let permits = Arc::new(Semaphore::new(CONCURRENT_BACKUPS_MAX));
        let local = LocalBackups::new(node.clone());
        BackupService { node, auth, audit, store, permits, local }
    }

    /// Returns whether the maximum number of backups is in progress.
    pub(crate) fn is_at_concurrency_limit(&self) -> bool {
        self.permits.available_permits() == 0
    }

    pub(super) fn acquire_permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        let busy = |_| {
            UnavailableReason::Busy.into_error(format!(
                "this node is already sending {CONCURRENT_BACKUPS_MAX} backups, which is the maximum"
            ))
        };
        self.permits.clone().try_acquire_owned().map_err(busy)
    }

    /// Streams a snapshot in etcd's format, without the trailing SHA-256. Returns its length in
    /// bytes and a channel of chunks, which ends early if the node stops. The snapshot contains
    /// password hashes, so the caller must be allowed to set passwords.
    ///
    /// If the node is configured for it, the snapshot has this node's local state when no quorum
    /// answers. Runbooks for etcd rely on that to rebuild a lost cluster.
    pub(crate) async fn stream_etcd_snapshot(&self, context: &Context<'_>) -> Result<EtcdSnapshotStream, Error> {
        let consistency = match self.node.deployment.store.snapshots_without_quorum {
            true => self.node.strongest_available_consistency(context).await,
            false => Consistency::Linearizable,
        };
        self.auth.authorize(context, &Required::Admin, consistency).await?;
        let permit = self.acquire_permit()?;
        if consistency == Consistency::Local && !self.node.has_passed_gate() {
            let why = "this member has no data and no quorum: take the snapshot from another member";
            return Err(RejectionReason::LevelTooLow.into_error(why));
        }
        // This read fails, even with local consistency, if the node has had no quorum since it
        // started. Such a node may lack writes that it had served before the restart.
        let state = self.auth.read_state_if_authorized(context, &Required::Admin, consistency).await?;
        state.machine.check_no_unfinished_restore()?;
        let is_open = self.node.deployment.store.is_auth_open;
        state.machine.users().authorize_reading_password_hashes(&context.caller.to_store_caller(), is_open)?;
        if consistency == Consistency::Local {
            let revision = state.machine.revision();
            tracing::warn!(
                revision,
                "no quorum answers: the snapshot has this member's own state, and may lack writes that the cluster \
                 has acknowledged"
            );
        }
        let audited =
            self.audit.begin_record(context.caller, "take backup", format!("the state at slot {}", state.applied));
        let (length_sender, length) = oneshot::channel();
        let (sender, parts) = host::blocking_channel(2);
        let store = state.machine.clone();
        let settings = runtime_changeable_settings(&state);
        let is_guarded = self.node.deployment.is_guarded();
        host::spawn_blocking(move || {
            let _permit = permit;
            let export = EtcdSnapshotExport::new(store, settings, is_guarded)?;
            let _ = length_sender.send(export.file_bytes());
            // Writing fails only if the receiver was dropped.
            let mut output = BufWriter::with_capacity(CHUNK_BYTES, ChannelWriter(sender));
            export.write(&mut output).and_then(|_| output.flush())
        });
        let length = length.await.map_err(|_| {
            Error::Internal("the snapshot could not be created: exporting the store in etcd's format failed".into())
        });
        audited.finish_with_result(length).map(|length| EtcdSnapshotStream { length, parts })
    }

    /// Starts a backup. It contains every write that was decided before the call, unless
    /// `source.is_local` is set. The deadline applies only to this call; the caller may take any
    /// time to read the backup.
    ///
    /// Fails with an invalid argument error if `format` is [`BackupFormat::Keys`] and that format
    /// cannot represent some key, its value or its lease, or if users protect the keys.
    pub(crate) async fn start_backup(
        &self,
        context: &Context<'_>,
        format: BackupFormat,
        source: BackupSource,
    ) -> Result<Backup, Error> {
        let required = Required::Read(KeyRange::all());
        let consistency = if source.is_local { Consistency::Local } else { Consistency::Linearizable };
        let waited =
            if source.is_local { self.local.wait_until_backup_allowed(context.deadline).await } else { Ok(()) };
        self.auth.authorize(context, &required, consistency).await?;
        waited?;
        let permit = self.acquire_permit()?;
        // A local backup must work without a quorum, so it skips the read barrier, which waits
        // until this node's state is recent enough. After a restart, that barrier needs a quorum
        // even with local consistency.
        let state = match source.is_local {
            true => self.node.applied_state(context.deadline, 0).await?,
            false => self.node.state_at_consistency(context, consistency).await?,
        };
        self.auth.authorize_with_permissions(context, &required, &state.machine.permissions())?;
        if source.is_local && node_has_no_data(&state) {
            return Err(
                UnavailableReason::NotReady.into_error("this node has no data: take the backup from another node")
            );
        }
        if !source.may_be_unfinished {
            state.machine.check_no_unfinished_restore()?;
        }
        let caller = context.caller.to_store_caller();
        if self.node.deployment.serving.seed.is_some() {
            state.machine.check_initial_load_finished(&caller)?;
        }
        let cluster = self.node.about.cluster.clone();
        let stop = self.node.stop.clone();
        let slot = state.applied;
        let is_guarded = self.node.deployment.is_guarded();
        let file = self.node.deployment.file.clone();
        // Use a blocking thread, because starting a backup can be slow: format 1 first scans every
        // key, and format 2 first scans every lease.
        let begun = host::spawn_blocking(move || {
            let state = Executor::clone(&state).raised_to_lowest_level(&file);
            let cluster_id = state.settings.as_ref().map(|settings| settings.cluster_id).filter(|id| *id != 0);
            let parts = start_backup_of_state(format, &cluster, &state, Some(&caller), is_guarded)?;
            Ok(Backup { cluster_id, parts, stop, _permit: permit })
        });
        match timeout_at(context.deadline, begun).await {
            Ok(Ok(backup)) => self
                .audit
                .begin_record(context.caller, "take backup", format!("the state at slot {slot}"))
                .finish_with_result(backup),
            Ok(Err(error)) if error.is_panic() => {
                Err(Error::Internal("the task that creates the backup has panicked".into()))
            }
            Ok(Err(_)) => {
                Err(UnavailableReason::Stopping.into_error("the node is shutting down; try another endpoint"))
            }
            Err(_) => Err(Error::read_failed("the request timed out while the node was preparing the backup")),
        }
    }
}

/// Returns whether the node has no data. It is not enough to check that no log slot was applied,
/// because imported data exists before the first slot.
fn node_has_no_data(state: &Executor<Mvcc>) -> bool {
    state.applied == 0 && state.settings.is_none()
}

/// Starts a backup of `state`. `caller` is `None` if the backup is read directly from a data
/// directory; no permission is then needed to include the users. `is_guarded` says that the node
/// refuses strangers even while permissions are not enforced.
pub(super) fn start_backup_of_state(
    format: BackupFormat,
    cluster: &str,
    state: &Executor<Mvcc>,
    caller: Option<&paxos_store::Caller>,
    is_guarded: bool,
) -> Result<Parts, Error> {
    let store = state.machine.clone();
    let has_users = store.users().are_enforced();
    match format {
        BackupFormat::Keys => {
            check_store_fits_format_1(&store).map_err(Error::invalid_argument)?;
            Ok(Parts::start_format_1(cluster, state.applied, store, is_guarded))
        }
        BackupFormat::Full => {
            let settings = runtime_changeable_settings(state);
            Ok(Parts::start_format_2(cluster, state.applied, store, settings, caller, is_guarded && !has_users))
        }
    }
}

/// Returns the settings that `PUT /config` can change.
fn runtime_changeable_settings(state: &Executor<Mvcc>) -> BTreeMap<String, u64> {
    let in_log = state.settings.iter().flat_map(|settings| cluster_settings::fields(settings));
    let of_store = store_settings(&state.machine).into_iter().map(|(name, value)| (name.to_owned(), value));
    in_log.filter_map(|(name, value)| Some((name, value.as_u64()?))).chain(of_store).collect()
}
