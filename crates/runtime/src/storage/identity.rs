//! The identity of a store: the node and cluster that own it, the version of its disk format, and a
//! random ID that tells it from other stores.
//!
//! The identity is written when a store is created, and checked whenever the store is opened.

use crate::machine::Hosted;
use crate::{Stored, StoredOf};
use paxos_model::mvcc::{DRAFT, NEWEST_LEVEL};
use paxos_model::replica::durable::Durable;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The latest released disk format. This program also reads all earlier ones except format 5, which was
/// never released. Format 2 added snapshots, format 3 the journal, and format 4 the splitting of
/// long records. Formats up to 4 do not store the cluster's settings. Format 7 has the tables of
/// format 6, with entries and items of feature level 2, and its journal is a ring. Format 8 has
/// entries and items of feature level 3, and a checksum in every sector of its journal. Format 9
/// has the same layout, and feature level 4.
pub const FORMAT: u32 = 9;
/// The format of a draft is this many times its later number, plus the draft: 8007 became 8.
pub(super) const DRAFT_FACTOR: u32 = 1000;
/// Versions between two releases wrote this format. Its settings have another layout.
pub(super) const FORMAT_UNRELEASED: u32 = 5;
/// The format of a store until the feature level is raised. Programs of the first release read it.
pub const FORMAT_AT_LEVEL_0: u32 = 4;

/// The format of a store that holds something of this feature level.
pub(super) const fn format_at(level: u32) -> u32 {
    match level {
        0 => FORMAT_AT_LEVEL_0,
        1 => 6,
        2 => 7,
        3 => 8,
        4.. => 9,
    }
}

const _: () = {
    let format = format_at(NEWEST_LEVEL);
    let draft = if format > DRAFT_FACTOR { format % DRAFT_FACTOR } else { 0 };
    assert!(format > format_at(NEWEST_LEVEL - 1), "a new feature level needs a format of its own");
    assert!(draft == DRAFT, "the format of the newest feature level must name its draft");
};

/// Whether this program knows the layout of a store with this format.
pub(super) fn is_known(format: u32) -> bool {
    format <= FORMAT || format == format_at(NEWEST_LEVEL)
}

/// A random number that a store gets when it is created. If a node's disk is wiped or swapped, the
/// number changes, which tells its peers that the node has lost its votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreId(pub u128);

impl StoreId {
    /// Draws a new number.
    pub fn random() -> Self {
        StoreId(rand::random())
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Reads the number as [`fmt::Display`] writes it.
impl std::str::FromStr for StoreId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(StoreId)
    }
}

impl fmt::Debug for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The identity of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format of the store.
    pub format: u32,
    /// The name of the cluster.
    pub cluster: String,
    /// The number of the node in its cluster.
    pub node: u64,
    /// The number of the store.
    pub store: StoreId,
}

impl Identity {
    /// The identity of a new store.
    pub fn new(cluster: &str, node: u64) -> Self {
        Identity { format: FORMAT_AT_LEVEL_0, cluster: cluster.to_owned(), node, store: StoreId::random() }
    }

    /// What a replica begins with that has never saved anything in this store.
    pub fn first_value(&self) -> Stored {
        self.first_value_of()
    }

    /// The same for a machine of one's own.
    pub(crate) fn first_value_of<M: Hosted>(&self) -> StoredOf<M> {
        StoredOf::new(Durable::of_new_store(self.store.0 as u64))
    }
}
