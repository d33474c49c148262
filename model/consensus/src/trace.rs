//! The format of traces. A running node can record its steps in a trace, so that `check replay` can
//! verify them later. [`mod@line`] defines the lines of a trace file, and [`mod@file`] the file
//! names.
//!
//! The types that describe a step come from the crate `actor-step`, which is independent of Paxos.

pub mod file;
pub mod line;

pub use actor_step::{Input, OutputOf, Step, step};
