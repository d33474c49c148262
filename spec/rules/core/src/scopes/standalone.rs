//! Scopes with one property that the engine does not run.

pub mod scope;

pub use scope::{Alone, Found};
