//! The names that LMDB gives to its files.

/// LMDB's data file.
pub(crate) const FILE: &str = "data.mdb";
/// LMDB's reader table, which it calls its lock file.
pub(crate) const READERS: &str = "lock.mdb";
