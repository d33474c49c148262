//! Sums the sizes of the keys below a prefix, by folder.

use super::calls::Store;
use crate::service::request::{Context, Error, WithRevision};
use paxos_runtime::node::Consistency;
use paxos_store::{Bytes, Caller, KeyRange, Mvcc, Required};
use std::cmp::Reverse;

/// The maximum number of folders and keys in the report.
const USAGE_REPORT_ENTRIES_MAX: usize = 100;
/// The maximum length of a name in the usage report, in bytes after the prefix. Longer names are
/// truncated, and all keys with the same truncated name are reported as one entry.
const REPORTED_NAME_BYTES_MAX: usize = 512;

/// The number and size of the current keys below a prefix. Sizes include both keys and values.
#[derive(Default)]
pub(crate) struct PrefixUsage {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// The largest folders and keys, in descending order of size.
    pub(crate) largest: Vec<UsageEntry>,
}

/// The size of a folder, or of a key that is not in a folder. A folder's name ends at the first `/`
/// after the prefix.
pub(crate) struct UsageEntry {
    pub(crate) name: Bytes,
    pub(crate) is_prefix: bool,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

impl Store {
    /// Returns the number and the size of the keys that begin with `prefix`, and the largest
    /// folders among them. Scans all these keys.
    pub(crate) async fn prefix_usage(
        &self,
        context: &Context<'_>,
        prefix: Bytes,
        consistency: Consistency,
    ) -> Result<WithRevision<PrefixUsage>, Error> {
        let required = Required::Read(KeyRange::prefix(&prefix));
        self.auth.authorize(context, &required, consistency).await?;
        let read = move |store: &Mvcc, caller: &Caller| -> Result<_, Error> {
            store.authorize(caller, &required)?;
            store.check_no_unfinished_restore()?;
            Ok(WithRevision { revision: store.revision(), repeated: false, value: sum_usage_by_folder(store, &prefix) })
        };
        let slot = self.node.run_read_barrier(context.deadline, consistency).await?;
        self.run_blocking_scan(context, slot, read).await?
    }
}

impl PrefixUsage {
    fn keep_largest_entries(&mut self) {
        self.largest.sort_by_key(|part| Reverse(part.bytes));
        self.largest.truncate(USAGE_REPORT_ENTRIES_MAX);
    }
}

/// Sums the sizes of the keys below `prefix`, by folder. The keys are visited in sorted order, so
/// all keys of a folder are adjacent.
fn sum_usage_by_folder(store: &Mvcc, prefix: &[u8]) -> PrefixUsage {
    let mut usage = PrefixUsage::default();
    let keys = KeyRange::prefix(prefix);
    for record in store.records(&keys) {
        let rest = &record.key[prefix.len()..];
        let bytes = (record.key.len() + record.value.len()) as u64;
        let folder = rest.iter().take(REPORTED_NAME_BYTES_MAX).position(|byte| *byte == b'/').map(|slash| slash + 1);
        let cut = folder.or((rest.len() >= REPORTED_NAME_BYTES_MAX).then_some(REPORTED_NAME_BYTES_MAX));
        let name = &record.key[..prefix.len() + cut.unwrap_or(rest.len())];
        usage.keys += 1;
        usage.bytes += bytes;
        match usage.largest.last_mut() {
            Some(part) if *part.name == *name => {
                part.keys += 1;
                part.bytes += bytes;
            }
            _ => {
                if usage.largest.len() == 2 * USAGE_REPORT_ENTRIES_MAX {
                    usage.keep_largest_entries();
                }
                usage.largest.push(UsageEntry { name: name.into(), is_prefix: cut.is_some(), keys: 1, bytes });
            }
        }
    }
    usage.keep_largest_entries();
    usage
}
