//! The scopes that check the store by itself, without replicas.

mod ages;
mod barriers;
mod catalogue;
pub mod laws;
mod lease_quorum;
mod local_backups;
pub mod owners;
mod renewal_batches;
mod similar_elements;
mod timers;
mod waiting;

pub(crate) use catalogue::SCOPES;
pub(crate) use lease_quorum::SCOPES as LEASE_QUORUM;
pub use paxos_rules::store::standalone::*;
