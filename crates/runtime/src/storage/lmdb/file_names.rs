//! The names that LMDB gives to its files.

/// LMDB's data file.
pub(crate) const DATA_FILE: &str = "data.mdb";
/// The file of LMDB's reader table. LMDB calls it the lock file.
pub(crate) const READER_TABLE_FILE: &str = "lock.mdb";
