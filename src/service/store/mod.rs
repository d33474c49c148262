//! The operations on the key-value store: keys, ranges, transactions, leases and sessions.

mod calls;
mod checksum;
mod leases;
mod ranges;
mod reads;
mod sessions;
mod transactions;
mod writes;

pub(crate) use calls::Store;
pub(crate) use ranges::HISTORY_MIB;
pub(crate) use reads::Found;
#[cfg(test)]
pub(crate) use reads::KEYS_PER_PAGE;
