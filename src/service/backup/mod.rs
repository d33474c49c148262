//! Takes backups, and restores them.

mod backups;
mod bbolt;
pub mod etcd_snapshot;
pub mod format;
mod local;
mod restore;
pub(crate) mod revision_jump;

pub(crate) use backups::{BackupFormat, BackupService, BackupSource};
pub use backups::{DirectoryBackup, backup_from_data_directory};
pub(crate) use restore::{RestoreBatchResult, permissions_required_for_restore};
