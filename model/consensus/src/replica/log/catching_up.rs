//! Lets a full node catch up, although its disk cannot take what it has missed.
//!
//! The node may have missed more values than fit, and then their deletes. Or it needs a snapshot,
//! and has no space for two states. Decided entries need no save, and neither does a snapshot: the
//! others have them. So a full node takes both in memory
//! ([`crate::replica::inputs::Measurements::is_full`]).
//!
//! It casts no vote meanwhile, since that would save all of it. It stays full until its store says
//! that the applied state alone fits in place of the stored one. Its next save stores that.

use super::durable::Durable;
use super::snapshot::Arriving;
use crate::machine::StateMachine;

/// Whether `value` has a snapshot, or a part of one, to which the log of `stored` does not lead.
pub fn has_skipped<S: StateMachine>(stored: &Durable<S>, value: &Durable<S>) -> bool {
    let progress = |arriving: &Arriving<S>| (arriving.executor.applied, arriving.after.clone());
    value.first() > stored.decided || value.arriving.as_ref().map(progress) != stored.arriving.as_ref().map(progress)
}
