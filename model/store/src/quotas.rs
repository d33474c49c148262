//! Limits on the size of requests and of the data, from feature level 3 on.
//!
//! Nodes read these limits, and refuse a request before they propose it. Applying an entry depends
//! only on [`RequestLimits::HARD_LIMITS`], which is the same everywhere.
//!
//! Each node declares its memory quota in the log, so the quota applies even while the node is
//! down. The data is limited to what a quorum of the voters can hold, so it may outgrow the other
//! members.

use super::Mvcc;
use super::limits::{OPERATIONS_IN_ALL_MAX, OPERATIONS_MAX, REQUEST_BYTES_MAX};
use crate::coverage::StoreCoveragePoint;
use paxos_consensus::replica::executor::Executor;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum encoding overhead of a request (bytes other than keys and values) that is not
/// counted towards its size limit. This margin ensures that a request which etcd accepts under the
/// same limit is accepted here, too.
pub const REQUEST_OVERHEAD_BYTES_MAX: usize = 256 << 10;
/// The maximum number of nodes whose memory quota and request size limit ([`DeclaredNodeLimits`])
/// the store remembers. If there are more, it forgets the node with the lowest number, which is the
/// oldest.
const NODES_WITH_DECLARED_LIMITS_MAX: usize = 1024;

/// How large a request may be: etcd's `--max-txn-ops` and `--max-request-bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestLimits {
    /// The maximum length of each list in a transaction.
    pub operations: usize,
    /// The maximum total size of the keys and values, in bytes.
    pub bytes: usize,
}

impl Default for RequestLimits {
    fn default() -> RequestLimits {
        RequestLimits { operations: OPERATIONS_MAX, bytes: REQUEST_BYTES_MAX }
    }
}

impl RequestLimits {
    /// The limits that the store enforces when it applies a request. No node may allow more.
    pub const HARD_LIMITS: RequestLimits = RequestLimits { operations: 1 << 16, bytes: 10 << 20 };

    /// Returns the maximum total number of compares and operations in a transaction, including
    /// nested ones.
    pub fn total_operations_max(self) -> usize {
        OPERATIONS_IN_ALL_MAX.max(self.operations.saturating_mul(3))
    }

    /// Whether both limits are at least 1 and at most [`RequestLimits::HARD_LIMITS`].
    pub fn are_valid(self) -> bool {
        let RequestLimits { operations, bytes } = RequestLimits::HARD_LIMITS;
        (1..=operations).contains(&self.operations) && (1..=bytes).contains(&self.bytes)
    }
}

/// The limits that a node announces in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DeclaredNodeLimits {
    /// The node's memory quota, in bytes. `None` if this node puts no limit on the size of the
    /// cluster's data.
    pub memory_bytes: Option<u64>,
    /// The size of the largest request that the node accepts. `None` if it uses the cluster's
    /// setting.
    pub request_bytes: Option<usize>,
}

/// The limits that are replicated through the log: the cluster's request limits, and the memory
/// quota and request size limit of each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Quotas {
    pub(super) requests: RequestLimits,
    /// The limits that each node has declared, ordered by node number. This is a list and not a
    /// map, because the messages between nodes must contain no maps.
    pub(super) declared: Vec<(u64, DeclaredNodeLimits)>,
    pub(super) is_upgraded: bool,
}

fn voter_ids(state: &Executor<Mvcc>) -> impl Iterator<Item = u64> {
    state.settings.iter().flat_map(|it| it.latest().voters()).map(|node| usize::from(node) as u64)
}

impl Mvcc {
    /// Returns the fixed request limits that the store enforces when it applies a request, whatever
    /// the nodes are configured to accept. Returns `None` below feature level 3: see
    /// [`super::Request::validate_with_limits`].
    pub fn hard_request_limits(&self) -> Option<RequestLimits> {
        self.rules().has_request_limits.then_some(RequestLimits::HARD_LIMITS)
    }

    /// Returns the cluster's request limits, which apply at nodes that set none of their own.
    /// Returns `None` below feature level 3.
    pub fn request_limits(&self) -> Option<RequestLimits> {
        self.hard_request_limits().and(Some(self.quotas.requests))
    }

    /// Returns the size of the largest request that any node accepts, in bytes.
    pub fn request_bytes_max(&self) -> usize {
        let declared = self.quotas.declared.iter().filter_map(|(_, declaration)| declaration.request_bytes);
        declared.fold(self.quotas.requests.bytes, usize::max).min(RequestLimits::HARD_LIMITS.bytes)
    }

    /// Whether the store already had data when it was upgraded to feature level 3. Such data may
    /// exceed the memory quotas, which do not apply at lower feature levels.
    pub fn has_pre_quota_data(&self) -> bool {
        self.quotas.is_upgraded
    }

    /// Returns the memory quota and the request size limit that `node` has last declared in the
    /// log. Both are `None` if it has declared nothing.
    pub fn declared_node_limits(&self, node: u64) -> DeclaredNodeLimits {
        self.quotas
            .declared
            .iter()
            .find(|(declarer, _)| *declarer == node)
            .map(|(_, declaration)| *declaration)
            .unwrap_or_default()
    }

    pub(super) fn record_declared_node_limits(&mut self, node: u64, declaration: DeclaredNodeLimits) {
        let declared = &mut Arc::make_mut(&mut self.quotas).declared;
        declared.retain(|(declarer, _)| *declarer != node);
        declared.push((node, declaration));
        declared.sort_unstable();
        if declared.len() > NODES_WITH_DECLARED_LIMITS_MAX {
            declared.remove(0);
        }
    }

    /// Returns the approximate disk space that the current keys need, in bytes.
    pub fn current_keys_disk_bytes(&self) -> u64 {
        self.keyspace.totals.bytes
    }

    /// Returns the memory quota of `node`, or `u64::MAX` if it has declared none.
    fn declared_memory_quota(&self, node: u64) -> u64 {
        self.declared_node_limits(node).memory_bytes.unwrap_or(u64::MAX)
    }

    /// Returns the cluster's memory quota: the largest quota that all voters of some quorum reach.
    /// For three voters with 1, 2 and 4 GiB, it is 2 GiB. Returns `None` if there is no limit.
    pub fn cluster_memory_quota(state: &Executor<Mvcc>) -> Option<u64> {
        let mut quotas = smallvec::SmallVec::<u64, 9>::from_iter(
            voter_ids(state).map(|node| state.machine.declared_memory_quota(node)),
        );
        quotas.sort_unstable();
        StoreCoveragePoint::QuotaOfQuorum.hit_if(quotas.first() != quotas.last());
        quotas.get(state.settings.as_ref()?.latest().may_fail()).copied().filter(|quota| *quota < u64::MAX)
    }

    /// Whether `node` has too little memory for the cluster's data. This is the case if the keys
    /// and leases fill the node's memory quota, and the cluster's larger quota lets them grow
    /// further.
    pub fn is_node_short_of_memory(state: &Executor<Mvcc>, node: u64) -> bool {
        let node_quota = state.machine.declared_memory_quota(node);
        StoreCoveragePoint::MemberFilled.hit_if(state.machine.memory_footprint().data >= node_quota / 2);
        state.machine.memory_footprint().is_at_data_memory_limit(node_quota)
            && Mvcc::cluster_memory_quota(state).is_none_or(|quota| node_quota < quota)
    }

    /// Whether `learner` has enough memory to become a voter.
    ///
    /// If the cluster has a memory quota, the learner must first have announced its own quota in
    /// the log. That is not required in a cluster that was upgraded from feature level 2.
    pub fn has_memory_to_become_voter(state: &Executor<Mvcc>, learner: u64) -> bool {
        let will_declare = !state.machine.has_pre_quota_data() && Mvcc::cluster_memory_quota(state).is_some();
        let is_unknown = will_declare && state.machine.declared_memory_quota(learner) == u64::MAX;
        StoreCoveragePoint::LearnerUndeclared.hit_if(is_unknown);
        !is_unknown && !Mvcc::is_node_short_of_memory(state, learner)
    }

    /// Returns the voters other than `leader` whose memory quota exceeds `quota`. A leader that is
    /// out of memory may transfer the leadership to one of them.
    pub fn voters_with_more_memory(state: &Executor<Mvcc>, leader: u64, quota: u64) -> Vec<u64> {
        StoreCoveragePoint::LargerVotersSought.hit();
        voter_ids(state).filter(|node| *node != leader && state.machine.declared_memory_quota(*node) > quota).collect()
    }

    /// Returns the value of [`Mvcc::data_memory_bytes`] at which the cluster's memory quota is
    /// full, and writes that add data are refused.
    pub fn data_bytes_at_full_quota(state: &Executor<Mvcc>) -> Option<u64> {
        Mvcc::cluster_memory_quota(state).map(|quota| state.machine.memory_footprint().data_memory_max(quota))
    }

    /// Whether the cluster's memory quota is full, so that writes that add data must be refused.
    pub fn is_memory_quota_exhausted(state: &Executor<Mvcc>) -> bool {
        Mvcc::data_bytes_at_full_quota(state).is_some_and(|limit| state.machine.data_memory_bytes() >= limit)
    }
}
