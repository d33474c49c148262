//! The process around a node, for `node` and `paxos-etcd`: its log, signals and allocator, and the
//! loop that starts and stops it. The binaries turn their flags into calls of this module.
//!
//! This module is not part of the library's public API.

pub mod allocator;
pub mod commands;
pub mod config_file;
pub mod dev;
pub mod directory;
pub mod etcd;
mod etcd_member;
pub mod files;
pub mod log;
mod migration;
pub mod output;
pub mod placeholders;
pub mod serve;
mod service_manager;
pub mod signals;
pub mod spare_bootstrap;
mod started_with;

pub use started_with::was_guarded;
