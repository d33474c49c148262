//! Static variables of which each simulated process has its own copy.

use super::Process;
use std::any::Any;
use std::sync::OnceLock;

/// A lazily created static value. Simulated nodes share one real process, but not this value.
pub struct PerProcess<T> {
    real: OnceLock<T>,
    create: fn() -> T,
}

impl<T: Any + Send + Sync> PerProcess<T> {
    /// Declares a value that `create` makes on its first use.
    pub const fn new(create: fn() -> T) -> PerProcess<T> {
        PerProcess { real: OnceLock::new(), create }
    }

    /// Returns the value of the caller's process.
    pub fn get(&'static self) -> &'static T {
        match Process::current() {
            Some(process) => process.static_value(std::ptr::from_ref(self).addr(), self.create),
            None => self.real.get_or_init(self.create),
        }
    }
}
