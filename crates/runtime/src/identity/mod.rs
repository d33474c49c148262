//! Checks that a node and its peers have the right data directories and belong to the same cluster.
//!
//! The rules are in [`paxos_consensus::identity`]. This module stores the evidence, applies the
//! rules at each handshake, and explains their verdicts.

pub(crate) mod address_book;
pub(crate) mod advice;
pub(crate) mod arrivals;
pub(crate) mod explanation;
pub(crate) mod handshake;
pub(crate) mod identity_files;
pub(crate) mod other_clusters;
pub mod peer_disk_ids;
pub(crate) mod positions_file;
pub mod predecessors;
pub(crate) mod refused_stores;
pub(crate) mod roster;
pub(crate) mod verification;
