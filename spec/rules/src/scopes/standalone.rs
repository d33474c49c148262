//! Scopes that the engine does not explore as a system of replicas. Each has its own search
//! function, which visits all the scope's states. Random runs and the Explorer do not support them.

pub mod scope;

pub use scope::{Alone, Found};

use super::{
    anywhere, comparisons, full_disks, full_node_behind, identity_cases, machine, membership, replica_cases, widths,
};

/// The scopes of this kind that release 0.2.0 has. [`all`] lists every one.
pub const ALL: [Alone; 7] = [
    machine::SCOPE,
    comparisons::SCOPE,
    anywhere::SCOPE,
    anywhere::SCOPE_AT_WORK,
    anywhere::SCOPE_OF_TWO_SLOTS,
    anywhere::SCOPE_OF_OWNERS,
    anywhere::SCOPE_TRUNCATED,
];

/// All scopes of this kind.
pub fn all() -> Vec<Alone> {
    let cases = [replica_cases::SCOPE, identity_cases::SCOPE, widths::SCOPE];
    ALL.into_iter()
        .chain(membership::SCOPES)
        .chain(full_disks::SCOPES)
        .chain(full_node_behind::SCOPES)
        .chain(cases)
        .chain(crate::storage::SCOPES.iter().copied())
        .chain(crate::store::standalone::SCOPES.iter().copied())
        .chain(crate::store::LOST_MAJORITY)
        .collect()
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Alone> {
    all().into_iter().find(|alone| alone.name == name)
}
