//! The operations on the key-value store: keys, ranges, transactions, leases and sessions.

mod answers;
mod calls;
mod checksum;
mod leases;
mod memory_check;
mod proposals;
mod ranges;
mod reads;
mod renewals;
mod sessions;
mod settings;
mod transactions;
mod usage;
mod writes;

pub(crate) use answers::{
    DeferredRecords, InMemoryPages, KEYS_PER_PAGE, MemoryHeldByResponse, PageIterator, PagedRecords,
};
pub(crate) use calls::Store;
pub(super) use proposals::fail_if_reply_is_error;
pub(crate) use reads::KeyReadResult;
pub(crate) use settings::store_settings;
