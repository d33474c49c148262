//! Standalone scopes: each has one property, and runs its own search instead of the engine.

mod method;
pub mod scope;

pub use method::Method;
pub use scope::{Found, StandaloneScope};
