//! A directory that `etcdutl snapshot restore` has made. Its WAL names the founders, whatever the
//! flags say, and they restore its `db` through the log.

use super::bootstrap::{Bootstrap, name_of_token};
use super::flags::Flags;
use super::urls::{self, Url};
use paxos::config::cluster_name;
use paxos::etcd_snapshot::{Measure, RestoredCluster, Snapshot};
use paxos::model::mvcc::RequestLimits;
use paxos_runtime::memory;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

pub(crate) struct Restored {
    cluster: RestoredCluster,
    db: PathBuf,
}

/// The files of the WAL in `folder`.
pub(crate) fn wal_files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "wal")).collect()
}

impl Restored {
    /// `None` unless the folder `snap` has a `db`, and `wal` exactly the WAL of a restore.
    pub(crate) fn find(snap: &Path, wal: &Path) -> Option<Restored> {
        let ([wal], db) = (<[PathBuf; 1]>::try_from(wal_files(wal)).ok()?, snap.join("db"));
        let cluster = RestoredCluster::of_wal(BufReader::new(File::open(wal).ok()?))?;
        db.is_file().then_some(Restored { cluster, db })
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
        if snapshot.applied != members.len() as u64 {
            return Err(unusable("is not the one that `etcdutl snapshot restore` wrote with this WAL".into()));
        }
        let Measure { digest, stored_bytes, data_bytes } = snapshot.measure(limits).map_err(unusable)?;
        for (flag, needed, most) in [
            ("quota-backend-bytes", stored_bytes, ((store_mib as u64) << 20) / 10 * 9),
            ("memory-max-mib", 2 * data_bytes, memory::quota()),
        ] {
            if needed >= most {
                let (needed, most) = (needed.div_ceil(1 << 20), most >> 20);
                return Err(unusable(format!(
                    "needs more than {needed} MiB, and --{flag} allows {most} MiB: raise it"
                )));
            }
        }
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
        let node = members.iter().take_while(|member| member.id != self.cluster.own).count();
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
