//! Helpers that know nothing of a node.

pub mod private_files;
pub mod strict_json;
