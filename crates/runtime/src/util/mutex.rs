//! A mutex that a panic does not poison, so that a failed node can still report and shut down.

use std::sync::{MutexGuard, PoisonError};

/// Unlike that of `parking_lot`, it keeps the released types that contain it `RefUnwindSafe`.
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
