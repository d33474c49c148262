//! The names that LMDB gives to its files.

/// The data file.
pub(super) const FILE: &str = "data.mdb";
/// The table of readers.
pub(super) const READERS: &str = "lock.mdb";
