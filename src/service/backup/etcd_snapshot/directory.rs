//! Checks whether the `db` file in an etcd data directory contains all writes of its cluster. This
//! module reads the files, and [`EtcdDirectory`] makes the decision.

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use super::messages::{WalEntry, WalMetadataOrSnapshotMarker, decode};
use super::wal::{ENTRY_RECORD, METADATA_RECORD, RestoredCluster, SNAPSHOT_RECORD, for_each_wal_record, wal_files};
use crate::service::backup::bbolt::Reader;
use paxos_store::EtcdDirectory;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

/// The advice for the operator if etcd's `db` file lacks entries that its WAL has. The advice
/// includes writing a key, because etcd 3.4 saves its applied index only when a key is written.
const STOP_CLEANLY_ADVICE: &str =
    "Start etcd on this directory, put any key, stop it cleanly with SIGTERM, and start this member again";

/// The protobuf tags of those fields of etcd's `InternalRaftRequest` that change no key, lease,
/// user or role. These are the request's ID and header, range reads, compactions, alarms, lease
/// checkpoints, logins, reads of users and roles, and updates of the members' versions and
/// attributes.
const READ_ONLY_FIELDS: [u32; 15] = [1, 100, 3, 7, 10, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302];

/// A request of etcd's v2 API. etcd 3.5 also uses such requests to publish its name and version.
#[derive(Message)]
struct V2Request {
    #[prost(string, tag = 2)]
    method: String,
    #[prost(string, tag = 3)]
    path: String,
}

/// Returns whether the `request` in a WAL entry changes no data.
///
/// etcd saves its applied index only on a write or a clean stop. If etcd is killed, the WAL entries
/// of health checks and logins since the last write therefore look unapplied, however old they are.
/// Such entries must not count as missing writes.
fn is_read_only(mut request: &[u8]) -> bool {
    if let Some(V2Request { method, path }) = V2Request::decode(request).ok().filter(|it| !it.method.is_empty()) {
        return matches!(&*method, "SYNC" | "QGET") || path.starts_with("/0/");
    }
    while !request.is_empty() {
        let Ok((tag, kind)) = decode_key(&mut request) else { return false };
        if !READ_ONLY_FIELDS.contains(&tag) || skip_field(kind, tag, &mut request, DecodeContext::default()).is_err() {
            return false;
        }
    }
    true
}

/// Reads etcd's `db` file. Stores the members in `cluster`, and their IDs and the applied index in
/// `found`.
fn read_members_and_applied_index(
    db: &Path,
    cluster: &mut RestoredCluster,
    found: &mut EtcdDirectory,
) -> Result<(), String> {
    let file = File::open(db).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, file) = file.map_err(|error| format!("cannot be read: {error}"))?;
    let db = Reader::open(file, length)?;
    db.for_each_entry("members", &mut |_, value, _| {
        cluster.members.push(
            serde_json::from_slice(value)
                .map_err(|_| "is damaged: an entry in its list of members cannot be parsed")?,
        );
        Ok(())
    })?;
    found.members = cluster.members.iter().map(|member| member.id).collect();
    db.for_each_entry("meta", &mut |key, value, _| {
        if key == b"consistent_index" {
            found.applied = value.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        }
        Ok(())
    })
}

/// Reads etcd's WAL, from the segment that follows the applied index in `found`. Stores the member
/// and cluster IDs in `cluster`, and the indexes of the last entry and the last write in `found`.
/// Returns `None` if entries are damaged or missing.
fn read_wal(segments: &[PathBuf], cluster: &mut RestoredCluster, found: &mut EtcdDirectory) -> Option<()> {
    // A segment is named after its sequence number and its first index.
    let parse_name = |path: &PathBuf| {
        let (sequence, index) = path.file_stem()?.to_str()?.split_once('-')?;
        u64::from_str_radix(sequence, 16).ok().zip(u64::from_str_radix(index, 16).ok())
    };
    let names = segments.iter().map(parse_name).collect::<Option<Vec<_>>>()?;
    let first = names.iter().rposition(|(_, index)| index.saturating_sub(1) <= found.applied)?;
    names[first..].windows(2).all(|pair| pair[0].0.checked_add(1) == Some(pair[1].0)).then_some(())?;
    found.last = names[first].1.saturating_sub(1);
    for segment in &segments[first..] {
        for_each_wal_record(BufReader::new(File::open(segment).ok()?), |kind, data| {
            match kind {
                METADATA_RECORD => {
                    WalMetadataOrSnapshotMarker { first: cluster.own, second: cluster.id } = decode(data, "").ok()?
                }
                ENTRY_RECORD => {
                    let WalEntry { first: kind, third: index, data, .. } = decode(data, "").ok()?;
                    let writes = kind != 0 || !is_read_only(&data);
                    // As in Raft, a WAL entry replaces all earlier entries with the same or a
                    // higher index. So a read-only entry may replace what was the last write.
                    found.last_write = if writes { index } else { found.last_write.min(index.saturating_sub(1)) };
                    found.last = index;
                }
                SNAPSHOT_RECORD => {
                    // If a snapshot's index is above that of the last WAL entry, the snapshot came
                    // from a leader. It may contain writes, so count it as one.
                    let index = decode::<WalMetadataOrSnapshotMarker>(data, "").ok()?.first;
                    if index > found.last {
                        found.last_write = index;
                        found.last = index;
                    }
                }
                _ => {}
            }
            Some(())
        })?;
    }
    found.own = cluster.own;
    Some(())
}

impl RestoredCluster {
    /// Reads the cluster of a stopped etcd member from its `db` file and its `wal` directory. Fails
    /// unless it was the only member, and `db` contains all its writes.
    pub fn from_single_member_files(db: &Path, wal: &Path) -> Result<RestoredCluster, String> {
        let mut cluster = RestoredCluster::default();
        let mut found = EtcdDirectory::default();
        let segments = wal_files(wal);
        read_members_and_applied_index(db, &mut cluster, &mut found)
            .map_err(|why| format!("{} {why}", db.display()))?;
        if segments.is_empty() {
            return Err(format!(
                "{} has no WAL. If etcd keeps its WAL in another directory, set --wal-dir",
                wal.display()
            ));
        }
        read_wal(&segments, &mut cluster, &mut found).ok_or_else(|| {
            format!(
                "the etcd data directory cannot be checked: its WAL is unreadable, incomplete or damaged. \
             {STOP_CLEANLY_ADVICE}"
            )
        })?;
        if found.db_has_all_acked_writes() {
            Ok(cluster)
        } else if found.is_single_member_cluster() || found.members.is_empty() {
            let EtcdDirectory { applied, last, .. } = found;
            Err(format!(
                "the etcd member's db file may lack writes: its db has applied entry {applied}, and its WAL ends \
                 with entry {last}. {STOP_CLEANLY_ADVICE}"
            ))
        } else {
            Err("this etcd member is not the only member of its cluster, and may lag behind the others".into())
        }
    }
}
