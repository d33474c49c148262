//! Estimates how much of the memory quota a command of [`Mvcc`](paxos_store::Mvcc) takes once
//! it is applied. Admission uses this to limit the writes in flight.

use paxos_store::{Command, MemoryFootprint, Operation, Record, Request, extra_memory_to_delete_key};

/// The bytes of memory that the record of a deleted key occupies until old revisions are compacted.
/// A long key needs more: see [`deletion_record_memory_bytes`].
pub const MEMORY_BYTES_PER_DELETED_KEY: u64 = 512;

/// Returns the bytes of memory that the record of deleting `key` occupies until old revisions are
/// compacted.
pub fn deletion_record_memory_bytes(key: &[u8]) -> u64 {
    MEMORY_BYTES_PER_DELETED_KEY + extra_memory_to_delete_key(key)
}

/// Returns how many bytes of values fit into `memory_bytes`. A [`MemoryFootprint`] counts a quarter
/// more than the size of a value.
pub(super) fn value_bytes_in_memory(memory_bytes: u64) -> u64 {
    memory_bytes / 5 * 4
}

/// Returns the most memory that `command` adds: as if every put of every branch created a key.
///
/// That is far too much for overwrites, so the estimate may delay a write, but must not refuse one.
pub(super) fn added_footprint(command: &Command) -> MemoryFootprint {
    let mut footprint = MemoryFootprint::default();
    let mut add_key = |key: &[u8], value: &[u8]| {
        let bytes = (key.len() + value.len()) as u64;
        footprint.add_memory_of_record(&Record::default());
        footprint.data += bytes + bytes.div_ceil(4);
        footprint.deletion += extra_memory_to_delete_key(key);
    };
    match command {
        Command::Write { puts, .. } => puts.iter().for_each(|put| add_key(put.key.as_bytes(), put.val.as_bytes())),
        Command::Call(call) => match &call.request {
            Request::Write(write) => add_key(&write.key, &write.value),
            Request::Txn(txn) => {
                for operation in txn.all_operations() {
                    if let Operation::Put(put) = operation {
                        add_key(&put.key, &put.value);
                    }
                }
            }
            Request::Grant { .. } => footprint.add_memory_of_leases(1),
            _ => {}
        },
        _ => {}
    }
    footprint
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_store::{Bytes, Call, Caller, Put, Txn};

    /// Returns a transaction whose puts are in the second branch of a nested one.
    fn nested_puts(count: usize, key_bytes: usize, value_bytes: usize) -> Command {
        let put = Put { key: vec![1; key_bytes].into(), value: vec![2; value_bytes].into(), ..Put::default() };
        let inner = Txn { failure: vec![Operation::Put(put); count], ..Txn::default() };
        let txn = Txn { success: vec![Operation::Txn(inner.into())], ..Txn::default() };
        Call::new(Caller::InitialMember, Request::Txn(txn)).into()
    }

    #[test]
    fn a_put_counts_as_the_store_will_count_its_key() {
        for (key_bytes, value_bytes) in [(4, 0), (4, 32), (400, 0), (100_000, 4), (8, 100_000)] {
            let key = Bytes::from(vec![1; key_bytes]);
            let value = Bytes::from(vec![2; value_bytes]);
            let record = Record { key, value, ..Record::default() };
            let mut stored = MemoryFootprint::default();
            (0..10).for_each(|_| stored.add_memory_of_record(&record));
            assert_eq!(added_footprint(&nested_puts(10, key_bytes, value_bytes)), stored);
        }
    }
}
