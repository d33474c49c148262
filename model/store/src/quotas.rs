//! How large requests and the data may be, from feature level 3 on.
//!
//! Nodes read these limits, and refuse a request before they propose it. Applying an entry depends
//! only on [`RequestLimits::CEILING`], which is the same everywhere.
//!
//! Each node declares its memory quota in the log, so it counts also while the node is down. The
//! data is limited to what a quorum of the voters can hold, and may outgrow the other members.

use super::limits::{OPERATIONS_IN_ALL_MAX, OPERATIONS_MAX, REQUEST_BYTES_MAX};
use super::{LEVEL_3, Mvcc};
use crate::coverage::StorePoint;
use paxos_consensus::replica::executor::Executor;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most bytes of a request that don't count, since they are neither keys nor values. So no
/// request is too large here that etcd takes with the same limits.
pub const FRAMING_BYTES_MAX: usize = 256 << 10;
/// The most nodes whose declarations are kept. Those with the lowest numbers are the oldest.
const DECLARATIONS_MAX: usize = 1024;

/// How large a request may be: etcd's `--max-txn-ops` and `--max-request-bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestLimits {
    /// The most entries in each list of a transaction.
    pub operations: usize,
    /// The most bytes of keys and values.
    pub bytes: usize,
}

impl Default for RequestLimits {
    fn default() -> RequestLimits {
        RequestLimits { operations: OPERATIONS_MAX, bytes: REQUEST_BYTES_MAX }
    }
}

impl RequestLimits {
    /// What the store applies, and so the most that a node may allow.
    pub const CEILING: RequestLimits = RequestLimits { operations: 1 << 16, bytes: 10 << 20 };

    /// The most compares and operations of a transaction and all that are nested in it.
    pub fn operations_in_all(self) -> usize {
        OPERATIONS_IN_ALL_MAX.max(self.operations.saturating_mul(3))
    }

    /// Whether a node may have these limits.
    pub fn are_valid(self) -> bool {
        let RequestLimits { operations, bytes } = RequestLimits::CEILING;
        (1..=operations).contains(&self.operations) && (1..=bytes).contains(&self.bytes)
    }
}

/// What a node says about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Declaration {
    /// Its memory quota, unless that is not to limit the data.
    pub memory_bytes: Option<u64>,
    /// The size of the largest request that it takes, unless it goes by the cluster's setting.
    pub request_bytes: Option<usize>,
}

/// What the store keeps of this.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Quotas {
    pub(super) requests: RequestLimits,
    /// In the order of the nodes. No message between nodes holds a map.
    pub(super) declared: Vec<(u64, Declaration)>,
    pub(super) is_upgraded: bool,
}

fn voters(state: &Executor<Mvcc>) -> impl Iterator<Item = u64> {
    state.settings.iter().flat_map(|it| it.latest().voters()).map(|node| usize::from(node) as u64)
}

impl Mvcc {
    /// The limits within which requests are applied: see [`super::Request::validate_within`].
    #[doc(hidden)]
    pub fn ceiling(&self) -> Option<RequestLimits> {
        (self.head.level >= LEVEL_3).then_some(RequestLimits::CEILING)
    }

    /// The limits of the nodes that have none of their own. `None` below feature level 3.
    #[doc(hidden)]
    pub fn request_limits(&self) -> Option<RequestLimits> {
        self.ceiling().and(Some(self.quotas.requests))
    }

    /// The size of the largest request that any node takes.
    #[doc(hidden)]
    pub fn request_bytes_max(&self) -> usize {
        let declared = self.quotas.declared.iter().filter_map(|(_, it)| it.request_bytes);
        declared.fold(self.quotas.requests.bytes, usize::max).min(RequestLimits::CEILING.bytes)
    }

    /// Whether the store was in use before feature level 3, when no quota limited its memory.
    #[doc(hidden)]
    pub fn is_upgraded(&self) -> bool {
        self.quotas.is_upgraded
    }

    /// What `node` has last declared.
    #[doc(hidden)]
    pub fn declaration(&self, node: u64) -> Declaration {
        self.quotas.declared.iter().find(|it| it.0 == node).map(|it| it.1).unwrap_or_default()
    }

    pub(super) fn declare(&mut self, node: u64, declaration: Declaration) {
        let declared = &mut Arc::make_mut(&mut self.quotas).declared;
        declared.retain(|it| it.0 != node);
        declared.push((node, declaration));
        declared.sort_unstable();
        if declared.len() > DECLARATIONS_MAX {
            declared.remove(0);
        }
    }

    /// About the disk space that the present keys need, in bytes.
    #[doc(hidden)]
    pub fn present_bytes(&self) -> u64 {
        self.keyspace.present[1]
    }

    /// The memory quota of `node`. One that has declared none limits nothing.
    fn memory_of(&self, node: u64) -> u64 {
        self.declaration(node).memory_bytes.unwrap_or(u64::MAX)
    }

    /// The largest memory quota that each voter of some quorum has.
    #[doc(hidden)]
    pub fn memory_quota(state: &Executor<Mvcc>) -> Option<u64> {
        let mut quotas =
            smallvec::SmallVec::<[u64; 9]>::from_iter(voters(state).map(|node| state.machine.memory_of(node)));
        quotas.sort_unstable();
        StorePoint::QuotaOfQuorum.hit_if(quotas.first() != quotas.last());
        quotas.get(state.settings.as_ref()?.latest().may_fail()).copied().filter(|quota| *quota < u64::MAX)
    }

    /// Whether the data is too large for `node`, which has less memory than a quorum.
    #[doc(hidden)]
    pub fn has_outgrown(state: &Executor<Mvcc>, node: u64) -> bool {
        let own = state.machine.memory_of(node);
        StorePoint::MemberFilled.hit_if(state.machine.footprint().data >= own / 2);
        state.machine.footprint().fills(own) && Mvcc::memory_quota(state).is_none_or(|quota| own < quota)
    }

    /// Whether `learner` is known to have the memory of a voter. Every node declares a quota,
    /// unless the store is upgraded.
    #[doc(hidden)]
    pub fn may_promote(state: &Executor<Mvcc>, learner: u64) -> bool {
        let will_declare = !state.machine.is_upgraded() && Mvcc::memory_quota(state).is_some();
        let is_unknown = will_declare && state.machine.memory_of(learner) == u64::MAX;
        StorePoint::LearnerUndeclared.hit_if(is_unknown);
        !is_unknown && !Mvcc::has_outgrown(state, learner)
    }

    /// The voters to which `leader` may hand over when it has used up its memory `quota`.
    #[doc(hidden)]
    pub fn larger_voters(state: &Executor<Mvcc>, leader: u64, quota: u64) -> Vec<u64> {
        StorePoint::LargerVotersSought.hit();
        voters(state).filter(|node| *node != leader && state.machine.memory_of(*node) > quota).collect()
    }

    /// The [`Mvcc::data_bytes`] from which values are refused, under the quorum's quota.
    #[doc(hidden)]
    pub fn data_bytes_max(state: &Executor<Mvcc>) -> Option<u64> {
        Mvcc::memory_quota(state).map(|quota| state.machine.footprint().data_max(quota))
    }

    /// Whether values must be refused.
    #[doc(hidden)]
    pub fn lacks_memory(state: &Executor<Mvcc>) -> bool {
        Mvcc::data_bytes_max(state).is_some_and(|most| state.machine.data_bytes() >= most)
    }
}
