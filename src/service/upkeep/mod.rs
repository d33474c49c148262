//! The store's background tasks. They expire leases, compact the history, forget deleted keys, and
//! publish this node's name and quotas.
//!
//! Each task acts through the log, as a client of its own node would.

pub(super) mod history;
pub(super) mod labels;
mod lease_quorum;
pub(super) mod leases;
pub(super) mod quotas;
mod tombstones;
