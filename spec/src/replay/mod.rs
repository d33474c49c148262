//! `check replay` checks what deployed nodes did. The nodes write their steps to trace files
//! (`node --trace`), and the replay repeats these steps with the same replica code.
//!
//! The replay follows the lines of each node in order. Each input goes to the same handler that the
//! scopes check, in the state that the inputs before it led to. The handler's outputs must equal
//! those in the trace. This shows that the protocol that ran is the one that was checked.
//!
//! The replay follows all nodes side by side. Where a node received a message, the replay waits
//! until it has seen the sender send that message. So the traces become one history, which is
//! checked like a run of a scope:
//!
//! - [`crate::properties::step`] checks each step.
//! - `history.rs` checks what all nodes together have chosen and decided.
//! - `incarnation.rs` checks the boundary between replica and disk: no output may leave before the
//!   state that it depends on is durable, and a node must start from what it has saved.
//!
//! Traces may be incomplete: a file may begin in the middle of a node's run, or a member's files
//! may be missing. Then some messages have no known sender, and some decisions have no known votes.
//! The replay does not check these, and says so.

mod exercised;
mod explore;
mod files;
mod history;
mod incarnation;
mod play;
mod player;
mod search;
mod shown;
#[cfg(test)]
mod tests;
mod time;
mod timeline;
mod verdicts;
mod windows;

/// The name of a replay in the reports, in place of the name of a scope.
pub const NAME: &str = "replay";
/// The number of latest steps in the page of a counterexample, and on stateright's page.
const SHOWN: usize = 128;
/// The number of latest steps that are kept for the Explorer.
const SHOWN_ON_PAGE: usize = 50_000;

pub use explore::Playback;
pub use play::{replay, replay_for_page};
pub use verdicts::{CheckedRule, Replayed, names};
