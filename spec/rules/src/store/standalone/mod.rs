//! The scopes and cases that check the store by itself, without replicas.

mod ages;
mod barriers;
mod bulk;
mod capacity;
mod cases;
mod catalogue;
mod generated;
mod listings;
mod local_backups;
mod odd_member;
mod operators;
mod owners;
mod quotas;
mod several;
mod timers;
mod waiting;

pub(crate) use catalogue::SCOPES;
pub use paxos_rules_core::store::standalone::*;
