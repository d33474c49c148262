//! Reads the records of etcd's write-ahead log (WAL), and recognises a WAL that `etcdutl snapshot
//! restore` has written.

use super::messages::{WalEntry, WalMetadataOrSnapshotMarker, WalRecord, decode};
use paxos_store::EtcdWal;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};

pub(super) const METADATA_RECORD: i64 = 1;
pub(super) const ENTRY_RECORD: i64 = 2;
const HARD_STATE_RECORD: i64 = 3;
const CHECKSUM_RECORD: i64 = 4;
pub(super) const SNAPSHOT_RECORD: i64 = 5;
/// The maximum size of a WAL record that is read, in bytes. It is larger than any request that this
/// store accepts.
const RECORD_BYTES_MAX: u64 = 128 << 20;
/// The maximum number of members that are read from a WAL. No real cluster has this many.
const MEMBERS_MAX: usize = 1024;

/// Returns the WAL segments in `folder`, oldest first.
pub fn wal_files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path());
    let mut paths = Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|it| it == "wal")));
    paths.sort();
    paths
}

/// A running CRC-32C. Each WAL record stores the checksum of all data up to and including its own.
struct RunningCrc32c {
    table: [u32; 256],
    sum: u32,
}

impl RunningCrc32c {
    fn new() -> RunningCrc32c {
        let remainder = |byte| (0..8).fold(byte as u32, |sum, _| (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78));
        RunningCrc32c { table: std::array::from_fn(remainder), sum: 0 }
    }

    fn update(&mut self, bytes: &[u8]) -> u32 {
        self.sum = !bytes.iter().fold(!self.sum, |sum, byte| self.table[(sum as u8 ^ *byte) as usize] ^ (sum >> 8));
        self.sum
    }
}

/// Calls `visit` with the kind and the data of each record. Returns `None` if the segment is
/// damaged, or `visit` returns `None`.
pub(super) fn for_each_wal_record(
    mut segment: impl BufRead,
    mut visit: impl FnMut(i64, &[u8]) -> Option<()>,
) -> Option<()> {
    let mut running = RunningCrc32c::new();
    while !segment.fill_buf().ok()?.is_empty() {
        let mut length = [0; 8];
        segment.read_exact(&mut length).ok()?;
        // The most significant byte of the length field holds the size of the padding.
        let padding = u64::from(std::mem::take(&mut length[7]) & 7);
        let length @ 1.. = u64::from_le_bytes(length) else { break };
        let mut bytes = Vec::new();
        (&mut segment).take(length.min(RECORD_BYTES_MAX) + padding).read_to_end(&mut bytes).ok()?;
        let WalRecord { kind, checksum, data } = decode(bytes.get(..length as usize)?, "").ok()?;
        match kind {
            CHECKSUM_RECORD => running.sum = checksum,
            METADATA_RECORD..=SNAPSHOT_RECORD if running.update(&data) == checksum => visit(kind, &data)?,
            _ => return None,
        }
    }
    // etcd preallocates segments, so only zeros may follow the last record.
    let zeros = [0; 8192];
    let mut rest = [0; 8192];
    while let length @ 1.. = segment.read(&mut rest).ok()? {
        (rest[..length] == zeros[..length]).then_some(())?;
    }
    Some(())
}

/// A member of the etcd cluster that `etcdutl snapshot restore` has created, as listed in its WAL.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoredMember {
    /// The member's etcd ID.
    pub id: u64,
    /// The member's human-readable name, as given with etcd's `--name`.
    #[serde(default)]
    pub name: String,
    /// The URLs at which the other members reach this member.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
}

/// The cluster that an etcd data directory belongs to.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RestoredCluster {
    /// The etcd cluster ID, which etcd derives from the cluster token and the members.
    pub id: u64,
    /// The ID of the member that owns the directory.
    pub own: u64,
    /// All members of the cluster, including the one that owns the directory.
    pub members: Vec<RestoredMember>,
}

impl RestoredCluster {
    /// Reads the cluster from `wal`. Returns `None` unless the WAL is exactly as `etcdutl snapshot
    /// restore` wrote it.
    pub fn from_restored_wal(wal: impl BufRead) -> Option<RestoredCluster> {
        let mut cluster = RestoredCluster::default();
        let mut found = EtcdWal::default();
        for_each_wal_record(wal, |kind, data| {
            match kind {
                METADATA_RECORD => {
                    WalMetadataOrSnapshotMarker { first: cluster.own, second: cluster.id } = decode(data, "").ok()?
                }
                ENTRY_RECORD => {
                    let entry: WalEntry = decode(data, "").ok()?;
                    let change: WalEntry = decode(&entry.data, "").ok()?;
                    let WalEntry { first: entry_kind, second: term, third: index, .. } = entry;
                    // Entry kind 1 is a membership change, and change kind 0 adds a member.
                    let adds_member = entry_kind == 1 && change.second == 0;
                    found.entries.push((term, index, adds_member));
                    cluster.members.push(serde_json::from_slice(&change.data).ok()?);
                }
                HARD_STATE_RECORD => {
                    found.committed = decode::<WalEntry>(data, "").map(|it| (it.first, it.third)).ok()?
                }
                _ => found.snapshot = decode::<WalMetadataOrSnapshotMarker>(data, "").ok()?.first,
            }
            (cluster.members.len() <= MEMBERS_MAX).then_some(())
        })?;
        (found.is_freshly_restored() && cluster.members.iter().any(|member| member.id == cluster.own))
            .then_some(cluster)
    }
}
