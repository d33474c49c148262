//! The thresholds of storage for fault injection. [`Config`] can gain no field, so the choice is
//! stored in the first element of [`Config::details`].

use super::{Config, NodeDetails};
use crate::memory::headroom;
use paxos_model::storage::Limits;

impl Config {
    /// The same configuration with a journal that grows, wraps around and takes checkpoints within
    /// a few dozen commits, if `is_small` is set.
    #[doc(hidden)]
    pub fn with_small_journal(mut self, is_small: bool) -> Config {
        self.details.resize_with(self.details.len().max(1), NodeDetails::default);
        self.details[0].has_small_journal = is_small;
        self
    }

    pub(crate) fn storage_limits(&self) -> Limits {
        if self.details.first().is_some_and(|details| details.has_small_journal) {
            Limits::SMALL
        } else {
            Limits { ring_max: Limits::SHIPPED.ring_max.min(headroom::journal_bytes_max()), ..Limits::SHIPPED }
        }
    }
}
