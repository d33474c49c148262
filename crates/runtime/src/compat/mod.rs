//! The released types that have private successors, and the released functions that take them.
//!
//! They are closed: programs match on them and build them. So each is converted here, and other
//! modules only re-export them under their released paths.

pub mod config;
pub(crate) mod driver;
mod pins;
pub(crate) mod start;
pub(crate) mod storage;
