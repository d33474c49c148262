//! The state machines whose traces can be replayed: `Kv`, the store below feature level 2, and
//! `Mvcc`, the store of level 2. The format number of a trace identifies the one that its node ran.

use super::shown::{ReplayedStep, Steps};
use paxos_model::kv::Kv;
use paxos_model::mvcc::Mvcc;
use paxos_rules::recorded::Recorded;
use std::collections::VecDeque;

pub(super) trait Traced: Recorded + From<Kv> {
    /// Returns the legacy store, or `None` from feature level 2 on.
    fn released(&self) -> Option<&Kv>;

    fn keep(shown: VecDeque<ReplayedStep<Self>>) -> Steps;
}

impl Traced for Kv {
    fn released(&self) -> Option<&Kv> {
        Some(self)
    }

    fn keep(shown: VecDeque<ReplayedStep<Kv>>) -> Steps {
        Steps::Kv(shown)
    }
}

impl Traced for Mvcc {
    fn released(&self) -> Option<&Kv> {
        Mvcc::released(self)
    }

    fn keep(shown: VecDeque<ReplayedStep<Mvcc>>) -> Steps {
        Steps::Mvcc(shown)
    }
}
