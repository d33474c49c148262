//! Reads a snapshot in etcd's format, and writes the data directory that `etcdutl snapshot restore`
//! makes of it, as far as `paxos-etcd` reads that. The suite `etcd` tests the real tool.

use super::cluster::Member;
use crate::workload::protobuf::{Message, message};
use serde_json::json;
use std::{fs, io};

const SHA_256_BYTES: usize = 32;
const PAGE_BYTES: usize = 4096;
/// The size of a bbolt page's header, and of each element of a leaf.
const HEADER_BYTES: usize = 16;
/// Where a bbolt file has the number of the page that lists its buckets.
const ROOT_PAGE_OFFSET: usize = 32;
const BRANCH_PAGE: usize = 1;
const CLUSTER_ID: i64 = 0xe7cd;

// The kinds of records in etcd's write-ahead log.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const SNAPSHOT: i64 = 5;

/// Writes the directory of `member`, in a new cluster of `members`.
pub(super) fn restore_snapshot(snapshot: &[u8], member: &Member, members: &[Member]) -> io::Result<()> {
    let id = |member: &Member| 100 + member.index as i64;
    let mut records = vec![(METADATA, message().with_number(1, id(member)).with_number(2, CLUSTER_ID))];
    for (index, listed) in (1..).zip(members) {
        let urls = [format!("http://{}", listed.peer_address())];
        let description = json!({"id": id(listed), "name": format!("m{}", listed.index), "peerURLs": urls});
        let addition = message().with_number(3, id(listed)).with(4, description.to_string());
        records.push((ENTRY, message().with_number(1, 1).with_number(2, 1).with_number(3, index).with(4, addition)));
    }
    let last_index = members.len() as i64;
    records.push((HARD_STATE, message().with_number(1, 1).with_number(3, last_index)));
    records.push((SNAPSHOT, message().with_number(1, last_index).with_number(2, 1)));

    let [snap, wal] = ["member/snap", "member/wal"].map(|name| member.machine.directory().join(name));
    fs::create_dir_all(&snap)?;
    fs::create_dir_all(&wal)?;
    let mut db = snapshot[..snapshot.len() - SHA_256_BYTES].to_vec();
    set_applied_index(&mut db, last_index);
    fs::write(snap.join("db"), db)?;
    fs::write(wal.join("0000000000000000-0000000000000000.wal"), encode_wal(records))
}

/// Reads a little-endian number of `length` bytes.
fn number_at(bytes: &[u8], offset: usize, length: usize) -> usize {
    bytes[offset..offset + length].iter().rfold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Returns the keys and values of a leaf of a bbolt file.
fn read_leaf(db: &[u8], page: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let page = &db[page * PAGE_BYTES..];
    let read_element = |position: usize| {
        let element = &page[position * HEADER_BYTES..];
        let [offset, key_bytes, value_bytes] = [4, 8, 12].map(|field| number_at(element, field, 4));
        let (key, value) = element[offset..offset + key_bytes + value_bytes].split_at(key_bytes);
        (key.to_vec(), value.to_vec())
    };
    (1..=number_at(page, 10, 2)).map(read_element).collect()
}

/// Returns the keys and values below a page, in order.
fn read_tree(db: &[u8], page: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let bytes = &db[page * PAGE_BYTES..];
    if number_at(bytes, 8, 2) != BRANCH_PAGE {
        return read_leaf(db, page);
    }
    (1..=number_at(bytes, 10, 2))
        .flat_map(|child| read_tree(db, number_at(bytes, child * HEADER_BYTES + 8, 8)))
        .collect()
}

/// Returns the number of the root page of a bucket. Our snapshots have no inline buckets.
fn find_bucket(db: &[u8], name: &str) -> usize {
    let buckets = read_leaf(db, number_at(db, ROOT_PAGE_OFFSET, 8));
    let (_, bucket) = buckets.iter().find(|(it, _)| it == name.as_bytes()).expect("a snapshot has all buckets");
    number_at(bucket, 0, 8)
}

pub(super) fn read_bucket(db: &[u8], name: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    read_tree(db, find_bucket(db, name))
}

/// Adds `consistent_index` to the bucket `meta`. In our snapshots that bucket is one leaf with
/// plenty of free space, and its other keys come later.
fn set_applied_index(db: &mut [u8], index: i64) {
    let page = find_bucket(db, "meta");
    let mut entries = read_leaf(db, page);
    entries.insert(0, (b"consistent_index".to_vec(), index.to_be_bytes().to_vec()));
    let mut elements = Vec::new();
    let mut data = Vec::new();
    for (key, value) in &entries {
        let offset = entries.len() * HEADER_BYTES - elements.len() + data.len();
        elements.extend([0, offset, key.len(), value.len()].into_iter().flat_map(|field| (field as u32).to_le_bytes()));
        data.extend(key.iter().chain(value));
    }
    let page = &mut db[page * PAGE_BYTES..];
    page[10] = entries.len() as u8;
    page[HEADER_BYTES..][..elements.len() + data.len()].copy_from_slice(&[elements, data].concat());
}

/// Each record has the CRC-32C of all data up to its own, and follows its length.
fn encode_wal(records: Vec<(i64, Message)>) -> Vec<u8> {
    let shift_out_byte = |sum: u32| (0..8).fold(sum, |sum, _| (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78));
    let mut checksum = 0_u32;
    let mut wal = Vec::new();
    for (kind, data) in records {
        checksum = !data.0.iter().fold(!checksum, |sum, byte| shift_out_byte(sum ^ u32::from(*byte)));
        let record = message().with_number(1, kind).with_number(2, checksum.into()).with(3, data);
        wal.extend((record.0.len() as u64).to_le_bytes());
        wal.extend(record.0);
    }
    wal
}
