//! The identity of a store: the node and cluster that own it, the version of its disk format, and a
//! random *disk ID* that distinguishes it from other stores.
//!
//! The identity is written when a store is created, and checked whenever the store is opened.

use super::migration::is_unreleased_format;
use crate::host;
use crate::machine::RuntimeMachine;
use crate::{Stored, StoredOf};
use paxos_consensus::replica::durable::Durable;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The version number of the newest disk format. It records the feature level of the store's data
/// in a record of its own. This binary also reads the earlier formats: see `migration/`.
pub const FORMAT: u32 = 11;
/// The disk format of the key-value store, which release 0.6 can open too. It differs from
/// [`FORMAT`] only in that it has no record of the feature level.
pub const KEY_VALUE_FORMAT: u32 = 10;
/// The highest feature level that a key-value store of [`KEY_VALUE_FORMAT`] may hold.
pub(super) const KEY_VALUE_FORMAT_LEVEL: u32 = 5;

/// Whether this binary knows the layout of the disk format `format`.
pub(super) fn is_known_disk_format(format: u32) -> bool {
    format <= FORMAT && !is_unreleased_format(format)
}

/// The disk ID: a random number that a store gets when it is created. If a node's disk is wiped or
/// swapped, the ID changes, which shows its peers that the node has lost its votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreId(pub u128);

impl StoreId {
    /// Generates a new random disk ID.
    pub fn random() -> Self {
        StoreId(host::random())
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
    /// The highest feature level of the data that the store may hold. A state machine that does not
    /// support this level cannot open the store.
    ///
    /// It is stored apart from the other fields, because every release must be able to decode those
    /// in order to say that the format is too new.
    #[serde(skip)]
    pub level: u32,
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
        Identity { format: FORMAT, level: 0, cluster: cluster.to_owned(), node, store: StoreId::random() }
    }

    /// Returns this identity for a store in which the state machine `M` keeps data up to the
    /// feature level `level`.
    pub(crate) fn at_level<M: RuntimeMachine>(self, level: u32) -> Identity {
        if M::IS_KEY_VALUE_STORE && (level..=M::highest_level()).contains(&KEY_VALUE_FORMAT_LEVEL) {
            Identity { format: KEY_VALUE_FORMAT, level: KEY_VALUE_FORMAT_LEVEL, ..self }
        } else {
            Identity { format: FORMAT, level, ..self }
        }
    }

    /// Returns the durable state with which a replica starts if it has never saved anything in this
    /// store.
    pub fn first_value(&self) -> Stored {
        self.initial_durable_state()
    }

    /// Like [`Identity::first_value`], for any state machine.
    pub(crate) fn initial_durable_state<M: RuntimeMachine>(&self) -> StoredOf<M> {
        StoredOf::new(Durable::of_new_store(self.store.0 as u64))
    }
}
