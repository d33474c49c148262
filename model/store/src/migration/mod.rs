//! What the store needs only for data from below [`LEVEL_MIN`](crate::LEVEL_MIN).
//!
//! No client is served at those feature levels. But an old log still has entries from them, and
//! every replica must apply each entry by the rules of its time. A new cluster also passes through
//! every level, in slot 0. So nothing here may change its effect.
//!
//! | file | job |
//! |---|---|
//! | this one | the levels, and the rules that differ between them |
//! | `commands.rs` | the commands of the store without revisions, and the level of each command |
//! | `raise.rs` | what each step from one level to the next does to the store |
//! | `users.rs` | the users of the store without revisions |

mod commands;
mod raise;
#[cfg(test)]
mod tests;
mod users;

use crate::{Error, FEATURE_LEVEL_5, Mvcc};
use paxos_consensus::kv::Kv;

/// The first feature level at which the store has revisions. Below it, [`Mvcc`] behaves exactly
/// like [`Kv`], with the same snapshot items, replies, sizes and JSON.
pub const FEATURE_LEVEL_2: u32 = 2;
/// The feature level that added lease owners, quotas, alarms, roles and passwords.
pub const FEATURE_LEVEL_3: u32 = 3;
/// From this feature level on, automatically assigned lease IDs depend on the cluster ID.
const FEATURE_LEVEL_4: u32 = 4;

/// The rules that differ between feature levels. At [`LEVEL_MIN`](crate::LEVEL_MIN), all are true.
pub(crate) struct Rules {
    pub(crate) has_revisions: bool,
    /// Whether a write that exceeds the limit of the history by itself stays readable for a while.
    pub(crate) exempts_large_writes: bool,
    pub(crate) leases_have_owners: bool,
    pub(crate) exchanges_lease_ages: bool,
    /// Whether members may declare their limits, and record their names and URLs.
    pub(crate) members_describe_themselves: bool,
    pub(crate) has_alarms: bool,
    pub(crate) has_roles: bool,
    pub(crate) has_request_limits: bool,
    pub(crate) restore_starts_at_clock: bool,
    pub(crate) restore_blocks_clients: bool,
    pub(crate) renews_leases_in_memory: bool,
}

impl Rules {
    pub(crate) fn at(level: u32) -> Rules {
        Rules {
            has_revisions: level >= FEATURE_LEVEL_2,
            exempts_large_writes: level >= FEATURE_LEVEL_3,
            leases_have_owners: level >= FEATURE_LEVEL_3,
            exchanges_lease_ages: level >= FEATURE_LEVEL_3,
            members_describe_themselves: level >= FEATURE_LEVEL_3,
            has_alarms: level >= FEATURE_LEVEL_3,
            has_roles: level >= FEATURE_LEVEL_3,
            has_request_limits: level >= FEATURE_LEVEL_3,
            restore_starts_at_clock: level >= FEATURE_LEVEL_3,
            restore_blocks_clients: level >= FEATURE_LEVEL_3,
            renews_leases_in_memory: level >= FEATURE_LEVEL_5,
        }
    }
}

impl From<Kv> for Mvcc {
    fn from(base: Kv) -> Mvcc {
        let mut store = Mvcc::default();
        store.keyspace.base = base;
        store
    }
}

impl Mvcc {
    /// The rules by which the next entry is applied.
    pub(crate) fn rules(&self) -> Rules {
        Rules::at(self.head.level)
    }

    /// Returns the [`Kv`] that holds all data while the store has no revisions, or else `None`.
    pub fn unmigrated(&self) -> Option<&Kv> {
        (!self.rules().has_revisions).then_some(&self.keyspace.base)
    }

    pub(crate) fn require_revisions(&self) -> Result<(), Error> {
        self.rules().has_revisions.ok_or(Error::LevelTooLow)
    }
}
