//! Types of the public API that the runtime no longer uses internally, and the public functions
//! that take them.
//!
//! These types cannot change, because library users construct them and match on them. So this
//! module converts them to the internal types, and other modules only re-export them under their
//! released paths.

pub mod config;
pub(crate) mod driver;
mod pins;
pub(crate) mod start;
pub(crate) mod storage;
