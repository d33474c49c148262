//! Standalone scopes: each has one property, and runs its own search instead of the engine.

pub mod scope;

pub use scope::{Alone, Found};
