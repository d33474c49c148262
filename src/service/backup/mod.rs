//! Takes backups, and restores them.

mod backups;
pub mod format;
mod restore;

pub(crate) use backups::{BackupFormat, Backups};
pub(crate) use restore::{Restored, required_to_restore};
