//! Recognises the WAL that `etcdutl snapshot restore` writes, and reads its members.

use super::messages::{Numbers, WalEntry, WalRecord, decode};
use paxos_model::mvcc::EtcdWal;
use serde::Deserialize;
use std::io::{BufRead, Read};

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;
/// All records of a restored WAL take less.
const RECORDS_BYTES_MAX: u64 = 1 << 20;

/// A member of a restored cluster.
#[derive(Debug, Deserialize)]
pub struct RestoredMember {
    /// etcd's ID for it.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its URLs for peers.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
}

/// What `etcdutl snapshot restore` was told.
#[derive(Debug, Default)]
pub struct RestoredCluster {
    /// etcd's ID of the cluster, which follows from its token and its members.
    pub id: u64,
    /// The ID of the member that the directory is for.
    pub own: u64,
    /// All members.
    pub members: Vec<RestoredMember>,
}

impl RestoredCluster {
    /// `None` unless `wal` is exactly that of a restore.
    pub fn of_wal(mut wal: impl BufRead) -> Option<RestoredCluster> {
        let (mut cluster, mut found) = (RestoredCluster::default(), EtcdWal::default());
        let mut records = (&mut wal).take(RECORDS_BYTES_MAX);
        loop {
            let mut length = [0; 8];
            records.read_exact(&mut length).ok()?;
            // The highest byte has the padding.
            let padding = usize::from(std::mem::take(&mut length[7]) & 7);
            let Some(length) = Some(u64::from_le_bytes(length)).filter(|length| *length > 0) else { break };
            let mut bytes = vec![0; length.min(RECORDS_BYTES_MAX) as usize + padding];
            records.read_exact(&mut bytes).ok()?;
            let WalRecord { kind, data } = decode(&bytes[..length as usize], "").ok()?;
            match kind {
                METADATA => {
                    (cluster.own, cluster.id) = decode::<Numbers>(&data, "").map(|it| (it.first, it.second)).ok()?
                }
                ENTRY => {
                    let entry: WalEntry = decode(&data, "").ok()?;
                    let change: WalEntry = decode(&entry.data, "").ok()?;
                    found.entries.push((entry.second, entry.third, (entry.first, change.second) == (1, 0)));
                    cluster.members.push(serde_json::from_slice(&change.data).ok()?);
                }
                HARD_STATE => found.committed = decode::<WalEntry>(&data, "").map(|it| (it.first, it.third)).ok()?,
                SNAPSHOT => found.snapshot = decode::<Numbers>(&data, "").ok()?.first,
                CHECKSUM => {}
                _ => return None,
            }
        }
        while let rest = wal.fill_buf().ok()?
            && let length @ 1.. = rest.len()
        {
            rest.iter().all(|byte| *byte == 0).then_some(())?;
            wal.consume(length);
        }
        (found.is_of_restore() && cluster.members.iter().any(|member| member.id == cluster.own)).then_some(cluster)
    }
}
