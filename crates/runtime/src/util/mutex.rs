//! A mutex that a panic does not poison, so that a failed node can still report and shut down.

use std::sync::{MutexGuard, PoisonError};

/// Wraps the standard mutex, and ignores poisoning. The mutex of `parking_lot` is no alternative:
/// it is not `RefUnwindSafe`, and the public types that contain this mutex must keep that trait.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Mutex(std::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
