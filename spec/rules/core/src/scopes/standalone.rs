//! Standalone scopes: each has one property, and runs its own search instead of the engine.

mod method;
pub mod scope;

#[doc(hidden)]
pub use method::{ListedScope, Method};
pub use scope::{Alone, Found};
