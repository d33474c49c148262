//! The identity of a store: the node and cluster that own it, the version of its disk format, and a
//! random *disk ID* that distinguishes it from other stores.
//!
//! The identity is written when a store is created, and checked whenever the store is opened.

use crate::machine::Hosted;
use crate::{Stored, StoredOf};
use paxos_model::mvcc::{FEATURE_LEVEL_DRAFT_VERSION, NEWEST_LEVEL};
use paxos_model::replica::durable::Durable;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The version number of the latest released disk format. This binary also reads all earlier
/// formats, except format 5.
///
/// - Format 2 added snapshots.
/// - Format 3 added the journal (the write-ahead log).
/// - Format 4 splits long records in two, to save pages.
/// - Format 5 was never released.
/// - Format 6 stores the cluster's settings.
/// - Format 7 can hold data of feature level 2, and its journal is a ring buffer.
/// - Format 8 can hold data of feature level 3, and has a checksum in every journal sector.
/// - Format 9 can hold data of feature level 4. Its layout is that of format 8.
/// - Format 10 can hold data of feature level 5. Its layout is that of format 8.
pub const FORMAT: u32 = 10;
/// The factor in the version number of a disk format that is still in development. Each draft of
/// such a format is numbered `format * DRAFT_FORMAT_MULTIPLIER + draft`. For example, 8007 was
/// draft 7 of format 8.
pub(super) const DRAFT_FORMAT_MULTIPLIER: u32 = 1000;
/// Disk format 5, which only unreleased versions wrote. It encodes the cluster's settings
/// differently from the released formats, so it is refused.
pub(super) const UNRELEASED_DISK_FORMAT: u32 = 5;
/// The disk format of a new store, until the cluster's feature level is raised above 0. Even the
/// first release can read this format.
pub const FORMAT_AT_LEVEL_0: u32 = 4;

/// The disk format that is needed to store data of feature level `level`.
pub(super) const fn format_for_feature_level(level: u32) -> u32 {
    match level {
        0 => FORMAT_AT_LEVEL_0,
        1 => 6,
        2 => 7,
        3 => 8,
        4 => 9,
        5.. => 10,
    }
}

const _: () = {
    let format = format_for_feature_level(NEWEST_LEVEL);
    let draft = if format > DRAFT_FORMAT_MULTIPLIER { format % DRAFT_FORMAT_MULTIPLIER } else { 0 };
    assert!(
        format > format_for_feature_level(NEWEST_LEVEL - 1),
        "`format_for_feature_level` should give the newest feature level a higher disk format than the previous level"
    );
    assert!(
        draft == FEATURE_LEVEL_DRAFT_VERSION,
        "the draft number in the newest feature level's disk format (see `format_for_feature_level`) should equal `FEATURE_LEVEL_DRAFT_VERSION`"
    );
};

/// Whether this binary knows the layout of the disk format `format`.
pub(super) fn is_known_disk_format(format: u32) -> bool {
    format <= FORMAT || format == format_for_feature_level(NEWEST_LEVEL)
}

/// The disk ID: a random number that a store gets when it is created. If a node's disk is wiped or
/// swapped, the ID changes, which shows its peers that the node has lost its votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreId(pub u128);

impl StoreId {
    /// Generates a new random disk ID.
    pub fn random() -> Self {
        StoreId(rand::random())
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Parses the hexadecimal form that [`fmt::Display`] writes.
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

/// Identifies a node's store on disk: the cluster and node that own it, its format version and its
/// disk ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The version of the disk format.
    pub format: u32,
    /// The name of the cluster.
    pub cluster: String,
    /// The ID of the node in its cluster.
    pub node: u64,
    /// The disk ID: a random number, chosen when the store was created, that distinguishes it from
    /// all other stores.
    pub store: StoreId,
}

impl Identity {
    /// Creates the identity of a new store for node `node` of `cluster`, with a random disk ID.
    pub fn new(cluster: &str, node: u64) -> Self {
        Identity { format: FORMAT_AT_LEVEL_0, cluster: cluster.to_owned(), node, store: StoreId::random() }
    }

    /// Returns the durable state with which a replica starts if it has never saved anything in this
    /// store.
    pub fn first_value(&self) -> Stored {
        self.initial_durable_state()
    }

    /// Like [`Identity::first_value`], for any state machine.
    pub(crate) fn initial_durable_state<M: Hosted>(&self) -> StoredOf<M> {
        StoredOf::new(Durable::of_new_store(self.store.0 as u64))
    }
}
