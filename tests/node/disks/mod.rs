//! Tests nodes on disks that are small, full or damaged.

pub(crate) mod damaged_stores;
pub(crate) mod full_disks;
pub(crate) mod mount_namespace;
pub(crate) mod small_store;
