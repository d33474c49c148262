//! Checks the journal, checkpoints and recovery, by running [`paxos_storage`] on a disk that
//! fails.
//!
//! The real state machine writes real sectors with real checksums. Each sector has 32 bytes. The
//! property `commit-survives` compares the recovered value with the committed ones. It reads none
//! of the state machine's own state.
//!
//! | file | job |
//! |---|---|
//! | `disk.rs` | a page cache, a medium and a database, and every result of each action |
//! | `saves.rs` | the values that a replica saves, and when two of them mean the same |
//! | `world.rs` | the steps, and the property |
//! | `words.rs` | descriptions of the steps, for counterexamples |
//! | `search.rs` | the model that stateright searches |
//! | `catalogue.rs` | the scopes |
//! | `operator/` | the planner, under an operator who replaces whole stores |

pub mod catalogue;
pub mod disk;
mod operator;
pub mod saves;
pub mod search;
pub mod words;
pub mod world;

pub use catalogue::SCOPES;
pub use operator::SCOPES as OPERATOR;
