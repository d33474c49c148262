//! The scopes and cases that check the store by itself, without replicas.

mod ages;
mod barriers;
mod bulk;
mod capacity;
mod cases;
mod catalogue;
mod catching_up;
mod generated;
mod laws;
mod lease_quorum;
mod listings;
mod local_backups;
mod operators;
mod outlier_member;
mod owners;
mod quotas;
mod similar_elements;
mod timers;
mod waiting;

pub(crate) use catalogue::SCOPES;
pub(crate) use lease_quorum::SCOPES as LEASE_QUORUM;
pub use paxos_rules_core::store::standalone::*;
