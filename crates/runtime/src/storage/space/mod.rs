//! Disk space: how much a store may use, how much it reserves, and how a full disk is detected.

pub(crate) mod budget;
pub(crate) mod estimates;
pub(crate) mod etcd_quota;
pub(crate) mod full_disk;
pub(crate) mod item_pages;
pub(crate) mod reserve;
