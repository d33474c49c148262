//! Takes over an etcd data directory: either one that `etcdutl snapshot restore` created, or that
//! of a single-member cluster. etcd's files determine the initial members, regardless of the flags.
//! Those members load the keys of etcd's `db` file into the new cluster through the replicated log.
//! That file is called the seed.
//!
//! The takeover is one atomic step: a placeholder replaces `member/snap/db`. Before that step,
//! etcd's files have only been hard-linked, so etcd can still run, and a later start begins the
//! takeover again. After that step, etcd fails to start, and a later start resumes from
//! `member/restore`.

use crate::daemon::{files, placeholders};
use crate::etcd_snapshot::{RestoredCluster, wal_files};
use paxos_runtime::options::BootstrapSnapshot;
use paxos_runtime::storage::location::{check_no_broken_link, is_same_file};
use paxos_runtime::util::text_file;
use paxos_storage::planner::EtcdFilesState;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

/// The subdirectory of `member` that holds etcd's `db` file and the list of initial members, until
/// the cluster has loaded the keys from that file.
const RESTORE_DIRECTORY: &str = "restore";
const INITIAL_MEMBERS_FILE: &str = "restore/cluster.json";
/// The subdirectory of `member` that preserves etcd's original files. etcd can use it as a data
/// directory.
const ETCD_ORIGINALS_DIRECTORY: &str = "before-swap";
const ETCD_ORIGINALS_STAGING_DIRECTORY: &str = "before-swap.new";

/// Where an etcd `db` comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DbOrigin {
    /// `etcdutl snapshot restore` wrote the file, and etcd has not run on it.
    Restore,
    /// etcd ran on it as the only member of its cluster.
    OnlyMember,
    /// An earlier start of `paxos-etcd` moved it to `member/restore`.
    EarlierStart,
}

/// The paths of an etcd data directory. `paxos-etcd` keeps all its state below `member`, since
/// operators' procedures for etcd treat that subdirectory as the member's data.
/// `docs/reference/files.md` lists the files.
#[derive(Clone)]
pub struct EtcdDirectory {
    pub path: PathBuf,
    /// The path of the subdirectory `member`, where etcd keeps its `snap` directory.
    pub member: PathBuf,
    /// The folder of etcd's WAL.
    pub wal: PathBuf,
}

/// An etcd `db` file that contains all the writes of its cluster.
pub struct EtcdData {
    pub cluster: RestoredCluster,
    pub db: PathBuf,
    origin: DbOrigin,
    /// A lock on `db` that keeps etcd from starting while `paxos-etcd` converts the directory.
    _lock: File,
}

/// One of etcd's files, and the path at which it is kept as a hard link or a copy.
pub(super) struct PlannedLink {
    pub(super) original: PathBuf,
    link: PathBuf,
}

/// Lists the entries of `folder`, which may be missing.
fn entries_of(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
    };
    entries.map_err(|error| io::Error::new(error.kind(), format!("{} cannot be read: {error}", folder.display())))
}

/// Lists the files in `folder` that contain etcd data. Skips the placeholder files that
/// `paxos-etcd` creates to keep etcd from starting.
fn data_files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = entries_of(folder)?;
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_data = name == "db" || name == "cluster" || name.contains(".wal") || name.contains(".snap");
        is_data && !placeholders::is_placeholder(path)
    });
    Ok(paths)
}

/// Lists etcd's files in its WAL directory. The directory may be a volume that has other files,
/// too.
fn list_etcd_wal_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let preallocated = ["0.tmp", "1.tmp"].map(|name| folder.join(name));
    Ok(data_files_in(folder)?.into_iter().chain(preallocated).filter(|path| path.is_file()).collect())
}

fn read_cluster_from_restored_wal(wal: &Path) -> Option<RestoredCluster> {
    let [segment] = <[PathBuf; 1]>::try_from(wal_files(wal)).ok()?;
    RestoredCluster::from_restored_wal(BufReader::new(File::open(segment).ok()?))
}

/// Locks etcd's `db`. Fails if etcd is running, since etcd holds the same lock.
fn lock_etcd_db(db: &Path, wal: &Path) -> Result<File, String> {
    let file = File::open(db).map_err(|error| format!("{} cannot be read: {error}", db.display()))?;
    // Check the WAL's lock, too: during a defragmentation, etcd briefly releases the `db`, but not
    // the WAL.
    let segment = wal_files(wal).last().and_then(|last| File::open(last).ok());
    let wal_lock = segment.map(|segment| fcntl_lock(&segment, FlockOperation::NonBlockingLockShared));
    match file.try_lock_shared() {
        Ok(()) if !matches!(wal_lock, Some(Err(Errno::AGAIN | Errno::ACCESS))) => Ok(file),
        Ok(()) | Err(TryLockError::WouldBlock) => {
            Err("etcd is still running on this data directory. Stop etcd first".into())
        }
        Err(TryLockError::Error(error)) => Err(format!("{} cannot be locked: {error}", db.display())),
    }
}

impl EtcdDirectory {
    /// Returns the path in `member/restore` of the etcd `db` file from which the new cluster loads
    /// its keys, and the files to delete once the keys are loaded.
    pub fn seed(&self) -> BootstrapSnapshot {
        let restore = self.member.join(RESTORE_DIRECTORY);
        // If release 0.3.0 began this restore, etcd's WAL is still there, and must be deleted once
        // the restore has finished.
        let is_legacy = restore.exists() && self.member.join("snap").is_file();
        let wal = wal_files(&self.wal).into_iter().filter(|_| is_legacy);
        BootstrapSnapshot { file: restore.join("db"), leftovers: wal.chain([restore]).collect() }
    }

    /// Locks the etcd `db` file that an earlier start has moved to `member/restore`, and reads the
    /// initial members that belong to it.
    pub fn open_moved_etcd_db(&self) -> Result<EtcdData, String> {
        let recorded = text_file::read_bytes(self.member.join(INITIAL_MEMBERS_FILE))
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let cluster = recorded.or_else(|| read_cluster_from_restored_wal(&self.wal));
        let cluster = cluster
            .ok_or_else(|| self.migration_refusal_message(&format!("member/{INITIAL_MEMBERS_FILE} cannot be read")))?;
        let db = self.seed().file;
        let _lock = lock_etcd_db(&db, &self.wal).map_err(|why| self.migration_refusal_message(&why))?;
        Ok(EtcdData { cluster, db, origin: DbOrigin::EarlierStart, _lock })
    }

    /// Returns whether a placeholder keeps etcd from starting.
    pub(super) fn is_blocked(&self) -> bool {
        self.member.join("snap").is_file() || placeholders::is_placeholder(&self.member.join("snap/db"))
    }

    /// Returns the directories that [`EtcdData::link_db_into_restore_directory`] replaces.
    pub(super) fn link_directories(&self) -> [PathBuf; 2] {
        [ETCD_ORIGINALS_STAGING_DIRECTORY, RESTORE_DIRECTORY].map(|name| self.member.join(name))
    }

    /// Lists etcd's data files that are still in their original places.
    pub(super) fn original_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = data_files_in(&self.member.join("snap"))?;
        files.retain(|file| !file.is_dir());
        files.extend(list_etcd_wal_files(&self.wal)?);
        // `--wal-dir` may name the directory `snap`.
        files.sort();
        files.dedup();
        Ok(files)
    }

    /// Fails if etcd's data may be behind a symbolic link whose target is missing. The WAL alone is
    /// no reason: a member that starts empty does not use it.
    pub(super) fn check_no_broken_link(&self) -> Result<(), String> {
        let db = self.member.join("snap/db");
        check_no_broken_link(&db)?;
        if db.exists() && !self.is_blocked() { check_no_broken_link(&self.wal) } else { Ok(()) }
    }

    pub(super) fn migration_refusal_message(&self, why: &str) -> String {
        format!(
            "{} holds data of etcd, and is left untouched: {why}. To migrate any etcd cluster, use a snapshot: run \
             `etcdctl snapshot save`, and start on the directory that `etcdutl snapshot restore` makes of it. Or \
             copy a running etcd with `kv import`: see docs/operate/import.md",
            self.path.display()
        )
    }

    /// Determines whether the directory has etcd's data files, the placeholder files that keep etcd
    /// from starting, or neither. Fails if etcd's files may lack some writes of their cluster.
    ///
    /// `has_store` says that `paxos-etcd` already has its own store in the directory. In that case
    /// etcd's files are only detected, not read.
    pub(super) fn inspect_etcd_files(&self, has_store: bool) -> Result<(EtcdFilesState, Option<EtcdData>), String> {
        let EtcdDirectory { path, member, wal } = self;
        let has_data = |folder: &Path| match data_files_in(folder) {
            Ok(files) => Ok(!files.is_empty()),
            Err(error) => Err(error.to_string()),
        };
        let refuse = |why: String| self.migration_refusal_message(&why);
        let snap = member.join("snap");
        for folder in ["snap", "wal", "proxy"].map(|name| path.join(name)) {
            if !is_same_file(&folder, wal) && !is_same_file(&folder, &snap) && has_data(&folder)? {
                return Err(refuse(format!(
                    "{} has etcd files, but with the given --data-dir and --wal-dir, etcd would not keep its files there",
                    folder.display()
                )));
            }
        }
        let db = member.join("snap/db");
        let is_blocked = self.is_blocked();
        let without_data = if is_blocked { EtcdFilesState::Blocked } else { EtcdFilesState::Absent };
        if has_store {
            // The WAL does not count as data if a placeholder file keeps etcd from starting,
            // because etcd cannot have written to the WAL since that file was created.
            let has_files = !is_blocked && (has_data(&snap)? || has_data(wal)?);
            return Ok((if has_files { EtcdFilesState::Data } else { without_data }, None));
        }
        if (is_blocked || !db.exists()) && self.seed().file.exists() {
            // An earlier start has already moved etcd's `db` to `member/restore`. If release 0.3.0
            // did that, it renamed `snap` and left behind the WAL of a restored snapshot. etcd has
            // never run on that WAL, so the WAL does not count as data.
            return Ok((
                if read_cluster_from_restored_wal(wal).is_some() { EtcdFilesState::Blocked } else { without_data },
                None,
            ));
        }
        if !has_data(&snap)? && !has_data(wal)? && !has_data(&member.join("wal"))? {
            return Ok((without_data, None));
        }
        let _lock = lock_etcd_db(&db, wal).map_err(refuse)?;
        let (cluster, origin) = match read_cluster_from_restored_wal(wal) {
            Some(cluster) => (cluster, DbOrigin::Restore),
            None => (RestoredCluster::from_single_member_files(&db, wal).map_err(refuse)?, DbOrigin::OnlyMember),
        };
        Ok((EtcdFilesState::Data, Some(EtcdData { cluster, db, origin, _lock })))
    }
}

impl EtcdData {
    /// Returns whether the files are unchanged since `etcdutl snapshot restore` wrote them.
    pub fn is_restored(&self) -> bool {
        self.origin == DbOrigin::Restore
    }

    /// Lists the files that [`EtcdData::link_db_into_restore_directory`] links or copies.
    pub(super) fn planned_links(&self, directory: &EtcdDirectory) -> io::Result<Vec<PlannedLink>> {
        let EtcdDirectory { path, member, wal } = directory;
        let mut links = vec![PlannedLink { original: self.db.clone(), link: directory.seed().file }];
        if self.origin != DbOrigin::OnlyMember {
            return Ok(links);
        }
        for (folder, files) in [
            ("member/snap", entries_of(&member.join("snap"))?),
            ("member/wal", list_etcd_wal_files(wal)?),
            ("fixtures/client", entries_of(&path.join("fixtures/client"))?),
            ("fixtures/peer", entries_of(&path.join("fixtures/peer"))?),
        ] {
            let folder = member.join(ETCD_ORIGINALS_STAGING_DIRECTORY).join(folder);
            // etcd creates no subdirectories here. A volume may have some, such as `lost+found`.
            for original in files.into_iter().filter(|file| file.is_file() && *file != self.db) {
                links.push(PlannedLink { link: folder.join(original.file_name().unwrap_or_default()), original });
            }
        }
        Ok(links)
    }

    /// Hard-links the `db` into `member/restore`. For a single-member cluster, also links all of
    /// etcd's files into a directory that preserves them. Files on another mount are copied.
    pub(super) fn link_db_into_restore_directory(&self, directory: &EtcdDirectory) -> io::Result<()> {
        let member = &directory.member;
        directory.link_directories().iter().try_for_each(|it| files::remove(it))?;
        for PlannedLink { original, link } in self.planned_links(directory)? {
            files::hard_link_or_copy(&original, &link)?;
        }
        if self.origin == DbOrigin::OnlyMember {
            // Link the seed instead of the original, so that the `db` is copied at most once.
            let preserved = member.join(ETCD_ORIGINALS_STAGING_DIRECTORY).join("member/snap/db");
            files::hard_link_or_copy(&directory.seed().file, &preserved)?;
        }
        files::write(&member.join(INITIAL_MEMBERS_FILE), &serde_json::to_vec(&self.cluster)?)
    }

    /// Deletes etcd's data files from their original places. Call this after a placeholder file has
    /// replaced etcd's `db`, so that etcd can no longer start on this directory.
    pub(super) fn remove_original_files(&self, directory: &EtcdDirectory) -> io::Result<()> {
        let member = &directory.member;
        // If release 0.3.0 began to convert this etcd directory, only the WAL lists the initial
        // members. Save the list before the WAL is deleted.
        files::write(&member.join(INITIAL_MEMBERS_FILE), &serde_json::to_vec(&self.cluster)?)?;
        let aside = member.join(ETCD_ORIGINALS_STAGING_DIRECTORY);
        if aside.exists() {
            let kept = files::find_unused_path(member, ETCD_ORIGINALS_DIRECTORY);
            files::rename_durably(&aside, &kept)?;
            tracing::info!(path = %kept.display(), "etcd's original files are preserved in this directory");
        }
        directory.original_files()?.iter().try_for_each(|file| files::remove(file))
    }
}
