//! How large a request may be at this node. [`Config`] can gain no field, so it is stored in the
//! first element of [`Config::details`]. The command line sets it, and no file has it.

use super::{Config, NodeDetails};
use paxos_model::mvcc::RequestLimits;

/// The limits that a node has in place of the cluster's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnLimits {
    /// Stands for `max_txn_ops`.
    pub operations: Option<usize>,
    /// Stands for `max_request_bytes`.
    pub bytes: Option<usize>,
}

impl OwnLimits {
    /// The limits in force at a node of a cluster with these `settings`.
    pub fn over(self, settings: RequestLimits) -> RequestLimits {
        let RequestLimits { operations, bytes } = RequestLimits::CEILING;
        RequestLimits {
            operations: self.operations.unwrap_or(settings.operations).min(operations),
            bytes: self.bytes.unwrap_or(settings.bytes).min(bytes),
        }
    }
}

impl Config {
    /// The limits of requests that this node has of its own.
    #[doc(hidden)]
    pub fn own_limits(&self) -> OwnLimits {
        self.details.first().map(|details| details.own_limits).unwrap_or_default()
    }

    /// The same configuration with other [`Config::own_limits`].
    #[doc(hidden)]
    pub fn with_own_limits(mut self, limits: OwnLimits) -> Config {
        self.details.resize_with(self.details.len().max(1), NodeDetails::default);
        self.details[0].own_limits = limits;
        self
    }
}
