//! Tracks the members that run release 0.5, which cannot read every float in a
//! [`Json`](crate::Json). While there is one, such a float gets into no command and no snapshot, so
//! that the member can still catch up.
//!
//! A handshake tells a member's release. The node saves what it has heard, because a member may be
//! down when the node restarts.

use crate::json::FloatFindings;
use crate::ticket::replace_file_with_line;
use paxos_model::replica::settings::Settings;
use paxos_runtime::storage::STORE_FILE;
use paxos_runtime::transport::PeerVersions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

const RELEASES_FILE: &str = "peer-releases.json";

/// The nodes of this process. A replica asks its state machine whether it may take a snapshot, and
/// the machine has no other way to its node.
static ALL: Mutex<Vec<Weak<OlderMembers>>> = Mutex::new(Vec::new());

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct PeerReleases {
    /// Whether an older release made the directory. A peer then counts as older until it is heard.
    was_upgraded: bool,
    is_older: BTreeMap<u64, bool>,
}

struct Knowledge {
    releases: PeerReleases,
    is_saved: bool,
    /// `None` until the node has loaded the cluster's settings.
    cluster_id: Option<u64>,
}

/// What one node knows about the releases of its peers.
pub(crate) struct OlderMembers {
    path: PathBuf,
    number: u64,
    knowledge: Mutex<Knowledge>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OlderMembers {
    /// Call this before the store in `directory` is opened, which may create it.
    pub(crate) fn load(directory: &Path, number: u64) -> Arc<OlderMembers> {
        let path = directory.join(RELEASES_FILE);
        let saved = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let is_saved = saved.is_some();
        let was_upgraded = directory.join(STORE_FILE).exists();
        let releases = saved.unwrap_or(PeerReleases { was_upgraded, ..PeerReleases::default() });
        let knowledge = Mutex::new(Knowledge { releases, is_saved, cluster_id: None });
        let members = Arc::new(OlderMembers { path, number, knowledge });
        let mut all = lock(&ALL);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&members));
        members
    }

    /// Takes note of the latest handshakes with `peers`.
    pub(crate) fn update(&self, peers: impl Iterator<Item = u64>, versions: &PeerVersions, cluster_id: Option<u64>) {
        let mut knowledge = lock(&self.knowledge);
        knowledge.cluster_id = cluster_id;
        for (peer, is_exact) in peers.filter_map(|peer| Some((peer, versions.reads_exact_floats(peer)?))) {
            if knowledge.releases.is_older.insert(peer, !is_exact) != Some(!is_exact) {
                knowledge.is_saved = false;
            }
        }
    }

    /// Saves what has changed. After a failure, as on a full disk, the next call tries again.
    pub(crate) fn save(&self) {
        let releases = {
            let knowledge = lock(&self.knowledge);
            (!knowledge.is_saved).then(|| knowledge.releases.clone())
        };
        if let Some(releases) = releases
            && replace_file_with_line(&self.path, serde_json::json!(releases)).is_ok()
        {
            let mut knowledge = lock(&self.knowledge);
            knowledge.is_saved = knowledge.releases == releases;
        }
    }

    /// Returns one of `members` that may run release 0.5.
    pub(crate) fn find(&self, mut members: impl Iterator<Item = u64>) -> Option<u64> {
        let releases = &lock(&self.knowledge).releases;
        members
            .find(|member| *member != self.number && *releases.is_older.get(member).unwrap_or(&releases.was_upgraded))
    }

    /// Like [`OlderMembers::find`], by the knowledge of this process's nodes in the cluster that
    /// has these `settings`.
    pub(crate) fn find_in_cluster(settings: &Settings) -> Option<u64> {
        let members = || settings.latest().members.keys().map(|member| usize::from(*member) as u64);
        let is_in_cluster =
            |node: &Arc<OlderMembers>| lock(&node.knowledge).cluster_id.is_none_or(|id| id == settings.cluster_id);
        lock(&ALL).iter().filter_map(Weak::upgrade).filter(is_in_cluster).find_map(|node| node.find(members()))
    }
}

/// Fails if there is an `older_member`, and it could not read `value`. `what` names the value.
pub(crate) fn check_is_readable_by(
    older_member: Option<u64>,
    what: impl Fn() -> String,
    value: &impl Serialize,
) -> Result<(), String> {
    let Some(member) = older_member else { return Ok(()) };
    let Some(float) = FloatFindings::of(value).misread_by_0_5 else { return Ok(()) };
    Err(format!(
        "{} has the float {float} inside `Json`, which node {member} would misread: it runs paxos-embed 0.5, or has not been heard since this node was upgraded. Upgrade and start that node, or remove it",
        what()
    ))
}
