//! The integration tests of `check`, built as one binary.
//!
//! The tests of the engine and of the rules are here too. In their own crates they would be built
//! with optimisation, which takes far longer than most of them run.

mod agreement;
mod calls;
mod cases;
mod clauses;
mod documentation;
mod engine;
mod explorer;
mod levels;
mod members;
mod readme;
mod rules;
mod varied;
