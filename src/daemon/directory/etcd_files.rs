//! Takes over a directory of etcd: one that `etcdutl snapshot restore` has made, or that of a
//! cluster's only member. Its files name the founders, whatever the flags say, and these restore
//! its `db` through the log.
//!
//! One atomic step hands the directory over: a placeholder replaces `member/snap/db`. Before it,
//! etcd's files have only got second names, so etcd can run on, and a later start begins again.
//! After it, etcd fails, and a later start goes on from `member/restore`.

use crate::daemon::{files, placeholders};
use crate::etcd_snapshot::{RestoredCluster, wal_files};
use paxos_model::storage::planner::EtcdFiles;
use paxos_runtime::options::Seed;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The folder in `member` with the `db` and the founders, until the cluster has the data.
const RESTORE: &str = "restore";
const FOUNDERS: &str = "restore/cluster.json";
/// The folder in `member` that keeps etcd's files. It is a data directory for etcd.
const ASIDE: &str = "before-swap";
const UNFINISHED_ASIDE: &str = "before-swap.new";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Restore,
    OnlyMember,
    /// An earlier start has taken the directory over.
    EarlierStart,
}

/// etcd's data directory. All our state is below `member`, since that is the folder which runbooks
/// move, copy and erase. `docs/reference/files.md` lists the files.
#[derive(Clone)]
pub struct EtcdDirectory {
    pub path: PathBuf,
    /// Its folder `member`.
    pub member: PathBuf,
    /// The folder of etcd's WAL.
    pub wal: PathBuf,
}

/// A `db` that has all the writes of its cluster.
pub struct EtcdData {
    pub cluster: RestoredCluster,
    pub db: PathBuf,
    origin: Origin,
    /// Keeps etcd from starting meanwhile.
    _lock: File,
}

/// The files in `folder` in which etcd has data.
fn data_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
        files => files?.map(|file| Ok(file?.path())).collect::<io::Result<_>>()?,
    };
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_data = name == "db" || name == "cluster" || name.contains(".wal") || name.contains(".snap");
        is_data && !placeholders::is_placeholder(path)
    });
    Ok(paths)
}

/// All of etcd's files in the folder of its WAL, which may be a volume with other files.
fn files_of_wal(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let preallocated = ["0.tmp", "1.tmp"].map(|name| folder.join(name));
    Ok(data_in(folder)?.into_iter().chain(preallocated).filter(|path| path.is_file()).collect())
}

fn restored_cluster(wal: &Path) -> Option<RestoredCluster> {
    let [segment] = <[PathBuf; 1]>::try_from(wal_files(wal)).ok()?;
    RestoredCluster::of_wal(BufReader::new(File::open(segment).ok()?))
}

/// Takes the lock that etcd holds on its `db`.
fn lock(db: &Path, wal: &Path) -> Result<File, String> {
    let file = File::open(db).map_err(|error| format!("{} cannot be read: {error}", db.display()))?;
    // A defragmentation releases the `db` for a moment, but not the WAL.
    let segment = wal_files(wal).last().and_then(|last| File::open(last).ok());
    let of_wal = segment.map(|segment| fcntl_lock(&segment, FlockOperation::NonBlockingLockShared));
    match file.try_lock_shared() {
        Ok(()) if !matches!(of_wal, Some(Err(Errno::AGAIN | Errno::ACCESS))) => Ok(file),
        Ok(()) | Err(TryLockError::WouldBlock) => Err("etcd is still running on it. Stop etcd first".into()),
        Err(TryLockError::Error(error)) => Err(format!("{} cannot be locked: {error}", db.display())),
    }
}

impl EtcdDirectory {
    /// Where the founders' snapshot is after the takeover.
    pub fn seed(&self) -> Seed {
        let restore = self.member.join(RESTORE);
        // 0.3.0 keeps the WAL until the restore has ended.
        let is_legacy = restore.exists() && self.member.join("snap").is_file();
        let wal = wal_files(&self.wal).into_iter().filter(|_| is_legacy);
        Seed { file: restore.join("db"), leftovers: wal.chain([restore]).collect() }
    }

    /// The seed that an earlier start has left.
    pub fn read_seed(&self) -> Result<EtcdData, String> {
        let noted = fs::read(self.member.join(FOUNDERS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let cluster = noted.or_else(|| restored_cluster(&self.wal));
        let cluster = cluster.ok_or_else(|| self.refusal(&format!("member/{FOUNDERS} cannot be read")))?;
        let db = self.seed().file;
        let _lock = lock(&db, &self.wal).map_err(|why| self.refusal(&why))?;
        Ok(EtcdData { cluster, db, origin: Origin::EarlierStart, _lock })
    }

    pub(super) fn refusal(&self, why: &str) -> String {
        format!(
            "{} holds data of etcd, and is left untouched: {why}. Any cluster can move in by a snapshot: run \
             `etcdctl snapshot save`, and start on the directory that `etcdutl snapshot restore` makes of it. Or \
             copy a running etcd with `kv import`: see docs/operate/import.md",
            self.path.display()
        )
    }

    /// What is in the place of etcd's files. Fails if they may lack writes. Beside a store they are
    /// not read.
    pub(super) fn inspect(&self, has_store: bool) -> Result<(EtcdFiles, Option<EtcdData>), String> {
        let EtcdDirectory { path, member, wal } = self;
        let has_data = |folder: &Path| match data_in(folder) {
            Ok(files) => Ok(!files.is_empty()),
            Err(error) => Err(format!("{} cannot be read: {error}", folder.display())),
        };
        let refuse = |why: String| self.refusal(&why);
        for folder in ["snap", "wal", "proxy"].map(|name| path.join(name)) {
            if folder.canonicalize().ok() != wal.canonicalize().ok() && has_data(&folder)? {
                return Err(refuse(format!("{} is not where a member with these flags has files", folder.display())));
            }
        }
        let snap = member.join("snap");
        let db = member.join("snap/db");
        let is_blocked = snap.is_file() || placeholders::is_placeholder(&db);
        let without_data = if is_blocked { EtcdFiles::Blocked } else { EtcdFiles::Absent };
        if has_store {
            // etcd cannot have run on a WAL beside a placeholder.
            let has_files = !is_blocked && (has_data(&snap)? || has_data(wal)?);
            return Ok((if has_files { EtcdFiles::Data } else { without_data }, None));
        }
        if (is_blocked || !db.exists()) && self.seed().file.exists() {
            // 0.3.0 decides by renaming `snap`, beside a WAL on which etcd has never run.
            return Ok((if restored_cluster(wal).is_some() { EtcdFiles::Blocked } else { without_data }, None));
        }
        if !has_data(&snap)? && !has_data(wal)? && !has_data(&member.join("wal"))? {
            return Ok((without_data, None));
        }
        let _lock = lock(&db, wal).map_err(refuse)?;
        let (cluster, origin) = match restored_cluster(wal) {
            Some(cluster) => (cluster, Origin::Restore),
            None => (RestoredCluster::of_only_member(&db, wal).map_err(refuse)?, Origin::OnlyMember),
        };
        Ok((EtcdFiles::Data, Some(EtcdData { cluster, db, origin, _lock })))
    }
}

impl EtcdData {
    /// Whether the files are as `etcdutl snapshot restore` has left them.
    pub fn is_restored(&self) -> bool {
        self.origin == Origin::Restore
    }

    /// The space that the takeover frees for the store. The WAL of a restore is not kept.
    pub(super) fn freed_bytes(&self, directory: &EtcdDirectory) -> u64 {
        let freed = wal_files(&directory.wal).into_iter().filter(|_| self.is_restored());
        let device = directory.member.metadata().ok().map(|it| it.dev());
        let freed = freed.filter_map(|file| file.metadata().ok()).filter(|file| Some(file.dev()) == device);
        freed.map(|file| file.blocks() * 512).sum()
    }

    pub(super) fn link_seed(&self, EtcdDirectory { path, member, wal }: &EtcdDirectory) -> io::Result<()> {
        let [snap, restore, aside] = ["snap", RESTORE, UNFINISHED_ASIDE].map(|name| member.join(name));
        files::remove(&aside)?;
        files::remove(&restore)?;
        files::create_folder(&restore)?;
        files::link(&self.db, &restore.join("db"))?;
        files::write(&member.join(FOUNDERS), &serde_json::to_vec(&self.cluster)?)?;
        if self.origin == Origin::OnlyMember {
            files::link(&snap, &aside.join("member/snap"))?;
            files::create_folder(&aside.join("member/wal"))?;
            for file in files_of_wal(wal)? {
                files::link(&file, &aside.join("member/wal").join(file.file_name().unwrap_or_default()))?;
            }
            if path.join("fixtures").exists() {
                files::link(&path.join("fixtures"), &aside.join("fixtures"))?;
            }
        }
        Ok(())
    }

    pub(super) fn clear(&self, EtcdDirectory { member, wal, .. }: &EtcdDirectory) -> io::Result<()> {
        // After 0.3.0, only the WAL has the founders.
        files::write(&member.join(FOUNDERS), &serde_json::to_vec(&self.cluster)?)?;
        let aside = member.join(UNFINISHED_ASIDE);
        if aside.exists() {
            let kept = files::unused_name(member, ASIDE);
            files::rename(&aside, &kept)?;
            tracing::info!(path = %kept.display(), "etcd's files are kept aside, as they were before the swap");
        }
        data_in(&member.join("snap"))?.iter().chain(&files_of_wal(wal)?).try_for_each(|file| files::remove(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wal_on_another_file_system_frees_no_space_for_the_store() {
        let wal = tempfile::tempdir().unwrap();
        let wal = wal.path();
        let db = wal.join("0.wal");
        fs::write(&db, [1; 8192]).unwrap();
        let _lock = File::open(&db).unwrap();
        let data = EtcdData { cluster: RestoredCluster::default(), db, origin: Origin::Restore, _lock };
        let freed = |member: &Path| {
            data.freed_bytes(&EtcdDirectory { path: member.into(), member: member.into(), wal: wal.into() })
        };
        assert!(freed(wal) > 0);
        assert_eq!(freed(Path::new("/dev")), 0);
    }
}
