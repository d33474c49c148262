//! Cluster membership and settings. These modules bootstrap a cluster, change its members, settings
//! and feature level, and recover it from a surviving node.

pub mod bootstrap;
pub mod configuration;
pub(super) mod joining;
pub mod level;
pub mod members;
pub mod recovery;
pub mod registration;
mod schedule;
pub mod settings;
mod unlisted;
