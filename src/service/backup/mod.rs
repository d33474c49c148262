//! Takes backups, and restores them.

mod backups;
mod bbolt;
mod directory;
pub mod etcd_snapshot;
pub mod format;
mod local;
mod pipe;
mod restore;
pub mod restore_size;
pub(crate) mod revision_jump;
mod stored;

pub(crate) use backups::{BackupFormat, BackupService, BackupSource};
pub use directory::backup_from_data_directory;
pub(crate) use pipe::serve_backup_pipes;
pub(crate) use restore::{RestoreBatchResult, permissions_required_for_restore};
pub use stored::DirectoryBackup;
