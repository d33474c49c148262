//! Lets a running node whose disk has gone back ask its peers for a repair.
//!
//! Unlike a damaged node, it keeps its store open while it asks. So `kv doctor` can still tell how
//! far its data goes, which matters if no majority is left to repair it.

use super::repair::{self, explain_repair_obstacle};
use crate::host;
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::storage::set_aside;
use paxos_consensus::identity::repair::Damage;
use paxos_consensus::identity::{Fence, Record};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a node checks whether the operator has removed what prevents its repair.
const OBSTACLE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a starting node waits for the first answers of its peers.
const FIRST_DIALS_TIMEOUT: Duration = Duration::from_secs(1);

fn is_fenced_as_copy(peer_disk_ids: &PeerDiskIds) -> bool {
    matches!(peer_disk_ids.fence(), Some(Fence::Copy { .. }))
}

/// Returns whether the peers of a starting node find that its disk has gone back. If they could
/// repair it, first waits briefly until the node has dialed each of them once.
pub async fn is_found_at_start(peer_disk_ids: &PeerDiskIds) -> bool {
    let is_repairable = peer_disk_ids.lock().identity.record().is_repairable;
    if is_repairable {
        let mut dials = peer_disk_ids.first_dials.subscribe();
        let have_ended = dials.wait_for(|dials| !dials.is_empty() && dials.values().all(|has_ended| *has_ended));
        let _ = timeout(FIRST_DIALS_TIMEOUT, have_ended).await;
    }
    is_fenced_as_copy(peer_disk_ids)
}

/// Makes the node in the directory `data` ask for a repair in its handshakes. An error says why it
/// may not. `is_enabled` says whether the operator allows repairs.
pub fn ask_for_repair(peer_disk_ids: &PeerDiskIds, data: &Path, is_enabled: bool) -> Result<(), String> {
    // The peers demote this node before it moves any file, so check now that it can.
    set_aside::check_can_move_aside(data)
        .map_err(|why| format!("No repair begins, because the node's files cannot be set aside: {why}"))?;
    let damage = Damage {
        may_repair: is_enabled,
        has_files_aside: set_aside::has_files_aside(data),
        is_new_version: false,
        second_store_fits: set_aside::has_space_for_second_store(data),
    };
    peer_disk_ids
        .apply_identity_rule(|identity, _| identity.ask_for_repair_of_copy(damage, host::random()))
        .map_err(explain_repair_obstacle)?;
    tracing::warn!("the data directory has gone back, so this node asks its peers for a repair");
    Ok(())
}

/// Waits until the peers have registered the disk for which this node asks. Returns the identity
/// record of that disk.
pub async fn wait_for_grant(peer_disk_ids: &PeerDiskIds) -> Record {
    repair::wait_for_grant(&mut peer_disk_ids.successor.subscribe()).await
}

/// Waits until the node is fenced as a copy, has asked for a repair, and has been granted one. The
/// caller then stops the node, and passes the result to [`repair::save_successor`].
pub async fn wait_for_repair(peer_disk_ids: Arc<PeerDiskIds>, data: PathBuf, is_enabled: bool) -> Record {
    let mut changes = peer_disk_ids.admission.subscribe();
    while !is_fenced_as_copy(&peer_disk_ids) {
        let _ = changes.changed().await;
    }
    let mut logged = None;
    loop {
        let task_pins = peer_disk_ids.clone();
        let data = data.clone();
        match host::spawn_blocking(move || ask_for_repair(&task_pins, &data, is_enabled)).await {
            Ok(Ok(())) => return wait_for_grant(&peer_disk_ids).await,
            Ok(Err(why)) if logged.as_ref() != Some(&why) => tracing::warn!("{}", logged.insert(why)),
            _ => {}
        }
        sleep(OBSTACLE_POLL_INTERVAL).await;
    }
}
