//! The names that LMDB gives to its files.

/// The data file.
pub(crate) const FILE: &str = "data.mdb";
/// The table of readers.
pub(crate) const READERS: &str = "lock.mdb";
