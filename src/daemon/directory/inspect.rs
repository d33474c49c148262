//! Inspects the data directories before a start or a recovery, so that
//! [`paxos_storage::planner`] can decide what to do with them. Nothing is written.

use super::etcd_files::{EtcdData, EtcdDirectory};
use super::origin::{ORIGIN_FILE, RecoveryOrigin, find_successor_of_source, find_unmarked_successor};
use super::survivor::{OldStore, Settings};
use crate::StoredOf;
use paxos_consensus::replica::settings::Settings as ClusterSettings;
use paxos_runtime::cluster::recovery::{digest, retirement_marker_checksum};
use paxos_runtime::cluster::retirement::{REPLACED_STORE_DIRECTORY_PREFIX, Successor};
use paxos_runtime::storage::disk::peek_with_optional_lock;
use paxos_runtime::storage::identity::Identity;
use paxos_runtime::storage::location::{LOST_AND_FOUND, check_no_broken_link, is_same_mount};
use paxos_runtime::storage::{
    BOOTSTRAP_FILE, ETCD_SUBDIRECTORY, STORE_FILE, has_no_earlier_store_files, is_in_use, lock_for_reading,
};
use paxos_runtime::transport::peer_disk_ids::was_ever_started;
use paxos_runtime::transport::predecessors::PredecessorFile;
use paxos_runtime::util::private_files::is_temporary_file_name;
use paxos_storage::planner::{DataDirectoryState, NewStoreContents, Request, Source};
use paxos_store::Mvcc;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name of a marker file in etcd's `member` directory. The file exists if the last start had
/// `--force-new-cluster`.
pub(super) const FORCE_NEW_CLUSTER_MARKER_FILE: &str = "forced";

/// The directories that a start or a recovery reads and changes.
pub struct StorePaths {
    /// The directory of the node's existing store, which a recovery reads and replaces.
    pub store: PathBuf,
    /// The directory in which a recovery builds the store of the new cluster.
    pub new: PathBuf,
    /// The etcd data directory that contains the directories `store` and `new`. Only set for a
    /// start of `paxos-etcd`.
    pub etcd: Option<EtcdDirectory>,
}

impl From<EtcdDirectory> for StorePaths {
    fn from(etcd: EtcdDirectory) -> StorePaths {
        StorePaths { store: etcd.path.join(ETCD_SUBDIRECTORY), new: etcd.member.join("paxos.new"), etcd: Some(etcd) }
    }
}

/// What [`inspect_data_directory`] found in the data directories: the input for the planner
/// (`facts`), and the stores and etcd files that it has read or locked.
pub struct DataDirectoryInspection {
    pub paths: StorePaths,
    pub old: Option<OldStore>,
    pub etcd: Option<EtcdData>,
    pub(crate) built: Option<RecoveredStoreInfo>,
    pub(crate) facts: DataDirectoryState,
    /// The directory that has replaced the store, if the store is retired.
    pub(crate) successor: Option<Successor>,
    /// Describes the link of [`DataDirectoryState::has_broken_link`].
    pub(super) broken_link: Option<String>,
    pub(super) request: Request,
}

/// The identity and the cluster settings of a new store that an earlier recovery has built
/// completely.
pub(crate) struct RecoveredStoreInfo {
    pub(crate) identity: Identity,
    pub(crate) settings: Option<Arc<ClusterSettings>>,
}

/// Returns whether `data` holds a store. Files that a failed start wrote before it created the
/// store do not count, nor does the `lost+found` of a new volume.
pub fn has_store(data: &Path) -> bool {
    let precedes_store = |file: fs::DirEntry| {
        let name = file.file_name();
        name == BOOTSTRAP_FILE || name == LOST_AND_FOUND || is_temporary_file_name(&name)
    };
    match fs::read_dir(data) {
        Ok(mut files) => !files.all(|it| it.is_ok_and(precedes_store)),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Examines the directories in `paths`, and returns what the planner needs to know to plan
/// `request`. Fails if a file on which the plan depends cannot be read.
pub fn inspect_data_directory(
    request: Request,
    paths: StorePaths,
    settings: &Settings,
) -> Result<DataDirectoryInspection, String> {
    let store = &paths.store;
    let mut successor = Successor::find(store);
    let mut facts = DataDirectoryState {
        has_store: has_store(store),
        is_in_use: is_in_use(store),
        uses_seed: settings.uses_seed,
        ..DataDirectoryState::default()
    };
    let built;
    (facts.new, built) = inspect_new_store(&paths, facts.has_store, settings)?;
    let mut etcd = None;
    let mut broken_link = None;
    if let Some(directory) = &paths.etcd {
        if !facts.has_store {
            let checked = [store, &paths.new].into_iter().try_for_each(|path| check_no_broken_link(path));
            broken_link = checked.and_then(|()| directory.check_no_broken_link()).err();
        }
        facts.has_broken_link = broken_link.is_some();
        if !facts.has_broken_link {
            (facts.etcd, etcd) = directory.inspect_etcd_files(facts.has_store)?;
        }
        // A link to another mount could be renamed, but the new store would then be on the wrong
        // disk. A link to an empty directory is in the way of the new store.
        facts.is_store_immovable =
            store.exists() && (!is_same_mount(store, &directory.member) || store.is_symlink() && !facts.has_store);
        facts.has_seed = directory.seed().file.exists();
        facts.had_force_flag = directory.member.join(FORCE_NEW_CLUSTER_MARKER_FILE).exists();
    }
    if !facts.has_store && paths.new.exists() {
        facts.set_aside = store.parent().map(find_replaced_stores).unwrap_or_default();
    }
    let read = || check_no_broken_link(store).and_then(|()| settings.read_old_store(store));
    let old = match request {
        // A recovered node must start even without the directory that it was recovered from. That
        // disk may be gone, or the new store may have been moved to the old path.
        Request::StartRecovered => {
            let warn = |why: &String| {
                tracing::warn!(
                    why,
                    "the survivor's old directory, from which this node was recovered, cannot be read, so it is not \
                     marked as retired. It may have writes that were made after the recovery"
                )
            };
            let old = facts.has_store.then(read).and_then(|old| old.inspect_err(warn).ok());
            old.filter(|old| built.as_ref().is_none_or(|it| it.identity.store != old.identity.store))
        }
        _ if facts.is_in_use || !request.needs_to_read_store(facts.had_force_flag) => None,
        Request::Start { .. } if !store.join(STORE_FILE).exists() => None,
        Request::Start { .. } | Request::Recover { .. } => Some(read()?),
    };
    if let (Request::Recover { .. }, None, Some(old)) = (request, &successor, &old) {
        successor = find_unmarked_successor(old, &paths.new).or_else(|| find_successor_of_source(store));
    }
    facts.is_retired = successor.is_some();
    facts.survivor = old.as_ref().map(|old| old.facts.clone());
    Ok(DataDirectoryInspection { paths, old, etcd, built, facts, successor, broken_link, request })
}

/// Determines the state of the new store's directory: absent, unfinished, built or in use.
fn inspect_new_store(
    paths: &StorePaths,
    has_store: bool,
    settings: &Settings,
) -> Result<(NewStoreContents, Option<RecoveredStoreInfo>), String> {
    let new = &paths.new;
    let is_forced = paths.etcd.is_some();
    if is_forced && new.is_symlink() && !new.exists() {
        // A broken link has no data, but it is in the way of the new store.
        return Ok((NewStoreContents::Unfinished, None));
    }
    if !new.exists() || !is_forced && has_no_earlier_store_files(new) {
        return Ok((NewStoreContents::Absent, None));
    }
    let disk = PredecessorFile::open(new).get().survivor_disk_ids().first().copied();
    let origin = RecoveryOrigin::read(new);
    let used = Ok((NewStoreContents::Used { from: disk }, None));
    let unfinished = Ok((NewStoreContents::Unfinished, None));
    // `--force-new-cluster` writes `bootstrap.json` last, so a new store without that file is
    // unfinished.
    if is_forced && !new.join(BOOTSTRAP_FILE).exists() {
        return unfinished;
    }
    let has_run = was_ever_started(new) != Ok(false);
    let has_source = origin.as_ref().is_some_and(|it| it.source.is_some());
    // Report the new directory as used, without reading its store, if a `paxos-etcd` start already
    // has a store, if another process has the directory open, or if a node has run on it and its
    // source is not recorded. The planner needs no more detail in these cases.
    if is_forced && has_store || is_in_use(new) || has_run && !has_source {
        return used;
    }
    if !new.join(STORE_FILE).exists() {
        return if origin.is_some() && !has_run { unfinished } else { used };
    }
    let (identity, stored) = match read_stored_state(new) {
        // A node has already run on this store, which is damaged or empty. Do not fail: the node
        // must still start, so that it can repair the store from its peers.
        Err(_) | Ok((_, None)) if has_run => return used,
        read => read?,
    };
    let Some(stored) = stored else { return unfinished };
    let Some(disk) = disk.filter(|_| is_forced || new.join(ORIGIN_FILE).exists()) else { return used };
    let RecoveryOrigin { source, command, jump, .. } = origin.unwrap_or_default();
    let facts = NewStoreContents::Built {
        // Releases up to 0.4.0 did not record how far the old node's log went. But a store that
        // they built begins with the old node's decided slot and votes, so derive the position from
        // the new store.
        from: source.unwrap_or_else(|| Source::from_state(disk, &stored, retirement_marker_checksum(&paths.store))),
        command: digest(command.as_bytes()),
        has_same_options: jump == Some((settings.jump.prefers_14_digits, settings.jump.floor)),
        has_run,
    };
    Ok((facts, Some(RecoveredStoreInfo { identity, settings: stored.snapshot.settings.clone() })))
}

fn read_stored_state(data: &Path) -> Result<(Identity, Option<StoredOf<Mvcc>>), String> {
    peek_with_optional_lock(data, lock_for_reading(data).as_ref()).map_err(|error| error.to_string())
}

/// Returns the disk ID and the log position of each old store that `--force-new-cluster` has moved
/// to a `before-recovery` directory in `member`. Skips stores that cannot be read.
fn find_replaced_stores(member: &Path) -> Vec<Source> {
    let folders = fs::read_dir(member).into_iter().flatten().flatten();
    let folders = folders.filter(|it| it.file_name().to_string_lossy().starts_with(REPLACED_STORE_DIRECTORY_PREFIX));
    let stores = folders.filter_map(|folder| read_stored_state(&folder.path()).ok());
    stores.map(|(identity, stored)| Source::from_state(identity.store.0, &stored.unwrap_or_default(), None)).collect()
}
