//! Makes `paxos-etcd` behave as deployment tools expect of etcd's process: etcd's files exist, the
//! process reports readiness once it serves, and it exits when its member is removed.

use super::{placeholders, service_manager};
use crate::server::Server;
use crate::service::LifecyclePhase;
use paxos_runtime::host;
use paxos_runtime::node::Status;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

/// How long a removed member keeps running, so that the client that removed it can finish.
const REMOVED_MEMBER_EXIT_DELAY: Duration = Duration::from_secs(1);

/// Creates stand-ins for `member/snap/db` and `member/wal`, by which tools recognise an etcd
/// member. A failure, as on a full disk, is only logged: the member can run without these files,
/// and the next start tries again.
async fn create_etcd_placeholder_files(data: &Path) {
    let member = data.parent().unwrap_or(data).to_owned();
    if let Ok(Err(error)) = host::spawn_blocking(move || placeholders::create(&member)).await {
        tracing::warn!(%error, "cannot create member/snap/db and member/wal, the placeholders by which \
         etcd's tools recognise a member's data directory");
    }
}

/// Notifies the service manager once the member serves clients, or waits for a minority of the
/// initial members. Once the member has applied the level at which it serves, also creates
/// stand-ins for `member/snap/db` and `member/wal`, which etcd's tools look for. Never returns.
async fn announce_readiness(
    mut phase: watch::Receiver<LifecyclePhase>,
    mut status: watch::Receiver<Status>,
    data: &Path,
) {
    let has_level = |status: &Status| status.level >= paxos_store::LEVEL_MIN;
    // A deployment tool may start the last initial members only once the first ones are ready.
    let has_started =
        |phase: &LifecyclePhase| matches!(phase, LifecyclePhase::Serving | LifecyclePhase::AwaitingMembers);
    tokio::select! {
        _ = status.wait_for(has_level) => {}
        _ = phase.wait_for(has_started) => {}
    }
    let has_level_at_start = has_level(&status.borrow());
    if has_level_at_start {
        create_etcd_placeholder_files(data).await;
    }
    if phase.wait_for(has_started).await.is_ok() {
        service_manager::notify(service_manager::READY_NOTIFICATION);
    }
    if !has_level_at_start && status.wait_for(has_level).await.is_ok() {
        create_etcd_placeholder_files(data).await;
    }
    pending().await
}

/// Returns a future that resolves when this `paxos-etcd` member has been removed from its cluster
/// and the process should exit. In the `node` binary, the future never resolves.
///
/// While it waits, the future reports readiness to the service manager. It also creates stand-ins
/// for etcd's files beside the data directory `data`.
pub(super) fn wait_until_member_removed(server: &Server, data: PathBuf) -> impl Future<Output = ()> + use<> {
    let phase = server.phase.clone();
    let status = server.status();
    async move {
        let Some(mut phase) = phase else { return pending().await };
        let announced = announce_readiness(phase.clone(), status, &data);
        tokio::select! {
            () = announced => {}
            Ok(_) = phase.wait_for(|phase| *phase == LifecyclePhase::Removed) => {}
        }
        tokio::time::sleep(REMOVED_MEMBER_EXIT_DELAY).await;
    }
}
