//! Takes over a directory of etcd: one that `etcdutl snapshot restore` has made, or that of a
//! cluster's only member. Its files name the founders, whatever the flags say, and these restore
//! its `db` through the log.
//!
//! One atomic step hands the directory over: a placeholder replaces `member/snap/db`. Before it,
//! etcd's files have only got second names, so etcd can run on, and a later start begins again.
//! After it, etcd fails, and a later start goes on from `member/restore`.

use super::bootstrap::{Bootstrap, name_of_token};
use super::directory::Directory;
use super::flags::Flags;
use super::urls::{self, Url};
use paxos::config::{Seed, cluster_name};
use paxos::daemon::{files, placeholders};
use paxos::etcd_snapshot::{Measure, RestoredCluster, Snapshot, wal_files};
use paxos::model::mvcc::RequestLimits;
use paxos_runtime::memory;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, ErrorKind};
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

pub(crate) struct EtcdData {
    cluster: RestoredCluster,
    db: PathBuf,
    origin: Origin,
    /// Keeps etcd from starting meanwhile.
    _lock: File,
}

/// Where the founders' snapshot is after the takeover.
pub(crate) fn seed(Directory { member, wal, .. }: &Directory) -> Seed {
    let restore = member.join(RESTORE);
    // 0.3.0 keeps the WAL until the restore has ended.
    let is_legacy = restore.exists() && member.join("snap").is_file();
    let wal = wal_files(wal).into_iter().filter(|_| is_legacy);
    Seed { file: restore.join("db"), leftovers: wal.chain([restore]).collect() }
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

impl EtcdData {
    /// `None` if there is nothing to take over. Refuses etcd's data if it may lack writes. Nothing
    /// is written.
    pub(crate) fn find(directory: &Directory) -> Result<Option<EtcdData>, String> {
        let Directory { path, member, wal } = directory;
        let has_data = |folder: &Path| match data_in(folder) {
            Ok(files) => Ok(!files.is_empty()),
            Err(error) => Err(format!("{} cannot be read: {error}", folder.display())),
        };
        let refuse = |why: String| {
            format!(
                "{} holds data of etcd, and is left untouched: {why}. Any cluster can move in by a snapshot: run \
                 `etcdctl snapshot save`, and start on the directory that `etcdutl snapshot restore` makes of it. Or \
                 copy a running etcd with `kv import`: see docs/operate/import.md",
                path.display()
            )
        };
        for folder in ["snap", "wal", "proxy"].map(|name| path.join(name)) {
            if folder.canonicalize().ok() != wal.canonicalize().ok() && has_data(&folder)? {
                return Err(refuse(format!("{} is not where a member with these flags has files", folder.display())));
            }
        }
        let (snap, db, kept) = (member.join("snap"), member.join("snap/db"), seed(directory).file);
        let has_db = db.exists() && !placeholders::is_placeholder(&db);
        if !directory.is_undecided() {
            // etcd cannot have run on a WAL beside a placeholder.
            if has_db || !snap.is_file() && !db.exists() && (has_data(&snap)? || has_data(wal)?) {
                let store = directory.store();
                return Err(refuse(format!("{} has data, too. Move aside what you do not want", store.display())));
            }
            return Ok(None);
        }
        if !has_db && kept.exists() {
            let noted = fs::read(member.join(FOUNDERS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
            let cluster = noted.or_else(|| restored_cluster(wal));
            let cluster = cluster.ok_or_else(|| refuse(format!("member/{FOUNDERS} cannot be read")))?;
            let _lock = lock(&kept, wal).map_err(refuse)?;
            return Ok(Some(EtcdData { cluster, db: kept, origin: Origin::EarlierStart, _lock }));
        }
        if !has_data(&snap)? && !has_data(wal)? && !has_data(&member.join("wal"))? {
            return Ok(None);
        }
        let _lock = lock(&db, wal).map_err(refuse)?;
        let (cluster, origin) = match restored_cluster(wal) {
            Some(cluster) => (cluster, Origin::Restore),
            None => (RestoredCluster::of_only_member(&db, wal).map_err(refuse)?, Origin::OnlyMember),
        };
        Ok(Some(EtcdData { cluster, db, origin, _lock }))
    }

    /// Hands the directory over, or finishes that.
    pub(crate) fn take_over(&self, Directory { path, member, wal }: &Directory) -> io::Result<()> {
        let [snap, restore, aside] = ["snap", RESTORE, UNFINISHED_ASIDE].map(|name| member.join(name));
        if self.origin != Origin::EarlierStart {
            files::remove(&aside)?;
            files::remove(&restore)?;
            files::create_folder(&restore)?;
            files::link(&self.db, &restore.join("db"))?;
        }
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
        placeholders::block_etcd(member)?;
        if aside.exists() {
            let kept = files::unused_name(member, ASIDE);
            files::rename(&aside, &kept)?;
            tracing::info!(path = %kept.display(), "etcd's files are kept aside, as they were before the swap");
        }
        data_in(&snap)?.iter().chain(&files_of_wal(wal)?).try_for_each(|file| files::remove(file))
    }

    /// Reads all of the snapshot, which must fit the node's `limits` and a store of `store_mib`.
    /// Nothing is written.
    pub(crate) fn bootstrap(
        &self,
        flags: &Flags,
        limits: RequestLimits,
        store_mib: usize,
    ) -> Result<Bootstrap, String> {
        let unusable = |why: String| format!("{} {why}. The directory is untouched", self.db.display());
        let file = File::open(&self.db).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (length, file) = file.map_err(|error| unusable(format!("cannot be read: {error}")))?;
        let snapshot = Snapshot::open(file, length).map_err(unusable)?;
        let mut members = Vec::from_iter(&self.cluster.members);
        if self.origin == Origin::Restore && snapshot.applied != members.len() as u64 {
            return Err(unusable("is not the one that `etcdutl snapshot restore` wrote with this WAL".into()));
        }
        let Measure { digest, stored_bytes, footprint } = snapshot.measure(limits).map_err(unusable)?;
        for (flag, needed, most) in [
            ("quota-backend-bytes", stored_bytes, ((store_mib as u64) << 20) / 10 * 9),
            ("memory-max-mib", footprint.quota_needed(), memory::quota()),
        ] {
            if needed >= most {
                let (needed, most) = (needed.div_ceil(1 << 20), most >> 20);
                return Err(unusable(format!(
                    "needs more than {needed} MiB, and --{flag} allows {most} MiB: raise it"
                )));
            }
        }
        members.retain(|member| member.id == self.cluster.own || !flags.is_set("force-new-cluster"));
        members.sort_by_key(|member| &member.name);
        let mut founders = Vec::new();
        for member in &members {
            let own = member.peer_urls.iter().map(|url| Url::parse("initial-cluster", url));
            founders.push((member.name.clone(), urls::joined(&own.collect::<Result<Vec<_>, _>>()?)));
        }
        // Most runbooks restore a single member with the defaults of etcdutl.
        if let ([(_, own)], Some(_)) = (&mut founders[..], flags.given("initial-advertise-peer-urls")) {
            *own = urls::joined(&urls::of(flags, "initial-advertise-peer-urls")?);
        }
        let node = members.iter().position(|member| member.id == self.cluster.own);
        let node = node.ok_or_else(|| unusable("belongs to no member of its cluster".into()))?;
        tracing::info!(members = members.len(), "this node founds a cluster from a snapshot of etcd");
        Ok(Bootstrap {
            // Members that join later know the snapshot only by this name.
            cluster: cluster_name::restored(&name_of_token(flags), self.cluster.id ^ digest),
            node: node as u64,
            peer_urls: founders[node].1.clone(),
            others: members.iter().filter(|it| it.id != self.cluster.own).map(|it| it.name.clone()).collect(),
            founders,
            snapshot: Some(digest),
            ..Bootstrap::default()
        })
    }
}
