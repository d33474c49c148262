//! The two files in which a node keeps the [`Record`] of its identity.
//!
//! `peers.json` has the layout that every release reads: the disk IDs of the peers, and the number
//! of nodes. That number determines the size of a majority at feature level 0, so the data must not
//! be used with a different number. `identity.json` has the whole record. After a downgrade, an
//! earlier release updates only `peers.json`. So if the files disagree on a disk ID, `peers.json`
//! wins.
//!
//! Without `peers.json`, the node would not notice that a peer has lost its disk. So each file has
//! a checksum, and a missing `peers.json` is an error unless the store has never been used.

use super::peer_disk_ids::{FILE, RECORD_FILE, node_id_from_number};
use crate::errors::Failure;
use crate::storage::identity::StoreId;
use crate::util::private_files::NewFile;
use crate::util::strict_json::{Object, present};
use crate::util::text_file;
use paxos_consensus::identity::{Abandoned, Holder, Origin, PeerDiskId, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// What an operator can do if `peers.json` is damaged or missing.
const PEERS_FILE_REMEDY: &str = "This file records how many nodes the cluster has, and the disk ID of each peer. Restore an \
    exact copy of the file, or replace this node as one that lost its disk. If no peer has ever lost or changed its \
    disk, you may instead write a new file, where N is the number of nodes in the cluster: {\"nodes\": N, \
    \"stores\": {}}";

/// A special disk ID in `peers.json`. It means that the peer lost its disk, and that its new disk
/// is not accepted yet ([`Holder::Expected`]). The first release does not know this meaning, but
/// refuses the peer too, because no real disk has this ID.
const AWAITING_REPLACEMENT_DISK_ID: StoreId = StoreId(0);
/// A special disk ID in `peers.json`. It means that this node accepts the peer whatever disk ID the
/// peer presents ([`Holder::Any`]).
const WILDCARD_DISK_ID: StoreId = StoreId(u128::MAX);

fn disk_id_in_peers_file(holder: Holder) -> StoreId {
    holder.store().map_or(if holder == Holder::Any { WILDCARD_DISK_ID } else { AWAITING_REPLACEMENT_DISK_ID }, StoreId)
}

pub(super) fn checksum(content: &impl Serialize) -> String {
    format!(
        "{:08x}",
        crc32fast::hash(&serde_json::to_vec(content).expect("an identity file should be serializable as JSON"))
    )
}

pub(super) fn verify_checksum(stored: &str, content: &impl Serialize) -> Result<(), String> {
    let sum = checksum(content);
    if stored == sum {
        Ok(())
    } else {
        Err(format!("the file's stored checksum is {stored:?}, but its content has the checksum {sum:?}"))
    }
}

/// The content of `peers.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PeersFile {
    nodes: u64,
    stores: BTreeMap<u64, StoreId>,
    /// The CRC-32 of the other fields, in hexadecimal. Missing in files of early versions, and in
    /// files that were written by hand.
    #[serde(default, deserialize_with = "present")]
    checksum: Option<String>,
}

impl PeersFile {
    fn new(nodes: u64, stores: BTreeMap<u64, StoreId>) -> PeersFile {
        PeersFile { checksum: Some(checksum(&(nodes, &stores))), nodes, stores }
    }

    fn parse_and_verify(bytes: &[u8]) -> Result<PeersFile, String> {
        let Object::<PeersFile>(peers) = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        peers.checksum.as_ref().map_or(Ok(()), |stored| verify_checksum(stored, &(peers.nodes, &peers.stores)))?;
        Ok(peers)
    }
}

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IdentityContent {
    pub(crate) record: Record,
    /// The address of each node, including this one, as configured at this node's last start.
    pub(crate) addresses: BTreeMap<u64, String>,
    /// The old peer addresses that this node no longer dials: see
    /// [`paxos_consensus::identity::Dialer`].
    pub(crate) abandoned: Abandoned,
    /// The version of the binary that last ran on the store. It is saved only if the store can be
    /// repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) opened_by: Option<String>,
    /// Whether a repair is unfinished: `record` already describes the new store that replaces a
    /// damaged one, but that store has not been created yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_store: bool,
}

/// Returns the version of this binary.
pub(crate) fn binary_version() -> String {
    env!("CARGO_PKG_VERSION").into()
}

/// Checks `peers.json` and `identity.json`, and describes the first damage found. `read` returns
/// the content of the file with the given name.
pub(crate) fn find_identity_file_damage(read: impl Fn(&str) -> io::Result<Vec<u8>>) -> Option<String> {
    let check = |name: &str, parse: fn(&[u8]) -> Option<String>| {
        let why = match read(name) {
            Ok(bytes) => parse(&bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => "it is missing".into(),
            Err(error) if error.raw_os_error() == Some(libc::EIO) => error.to_string(),
            // Other errors, such as a lack of file descriptors, do not mean that the file is
            // damaged.
            Err(_) => return None,
        };
        Some(format!("{name}: {why}"))
    };
    check(FILE, |bytes| PeersFile::parse_and_verify(bytes).err())
        .or_else(|| check(RECORD_FILE, |bytes| IdentityJsonFile::parse_and_verify(bytes).err()))
}

impl Default for IdentityContent {
    /// Returns a placeholder with the disk ID 0, which no real store has.
    fn default() -> IdentityContent {
        let record = Record::new(0, Origin::Existing, false, 0);
        IdentityContent {
            record,
            addresses: BTreeMap::new(),
            abandoned: Abandoned::new(),
            opened_by: None,
            awaits_store: false,
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityJsonFile {
    content: IdentityContent,
    checksum: String,
}

impl IdentityJsonFile {
    fn parse_and_verify(bytes: &[u8]) -> Result<IdentityContent, String> {
        let Object(IdentityJsonFile { content, checksum }) =
            serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        verify_checksum(&checksum, &content).map(|()| content)
    }
}

/// The identity files of one data directory.
#[derive(Debug)]
pub(crate) struct IdentityFiles {
    directory: PathBuf,
    /// The current content of `peers.json`.
    peers: PeersFile,
}

impl IdentityFiles {
    pub(crate) fn new(directory: &Path) -> IdentityFiles {
        IdentityFiles { directory: directory.into(), peers: PeersFile::default() }
    }

    /// Reads `peers.json` and `identity.json`.
    ///
    /// `used` says whether the store has been used before. If it has not, a missing `peers.json` is
    /// created. `nodes` is the configured cluster size. It has to equal the size in `peers.json`,
    /// unless `in_log` says that the log defines the membership.
    pub(crate) fn open(&mut self, nodes: u64, used: bool, in_log: bool) -> Result<IdentityContent, Failure> {
        let file = self.directory.join(FILE);
        let path = file.display();
        match text_file::read_bytes(&file) {
            Ok(bytes) => {
                self.peers = PeersFile::parse_and_verify(&bytes)
                    .map_err(|why| Failure::DamagedDiskIds(format!("{path} is damaged: {why}. {PEERS_FILE_REMEDY}")))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && used => {
                return Err(Failure::DamagedDiskIds(format!(
                    "{path} is missing, although this data directory has been used before. {PEERS_FILE_REMEDY}"
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let peers = PeersFile::new(nodes, BTreeMap::new());
                self.write_peers_file(peers).map_err(|error| format!("{FILE} cannot be written: {error}"))?;
            }
            Err(error) => return Err(Failure::from_read_error(path, &error, Failure::DamagedDiskIds)),
        }
        if self.peers.nodes != nodes && !in_log {
            return Err(format!(
                "this data directory was used in a cluster of {} nodes, and the configuration has {nodes}: the members \
                 of a cluster cannot be changed by editing its configuration. Configure all nodes as they were, \
                 or specify another data directory",
                self.peers.nodes
            )
            .into());
        }
        if let Err(error) = self.write_peers_file(PeersFile::new(self.peers.nodes, self.peers.stores.clone())) {
            tracing::warn!(%error, "{FILE} has no checksum, and rewriting the file with a checksum failed");
        }
        let mut content = self.read_identity_file()?.unwrap_or_default();
        for (node, store) in &self.peers.stores {
            let holder = match *store {
                AWAITING_REPLACEMENT_DISK_ID => Holder::Expected,
                WILDCARD_DISK_ID => Holder::Any,
                StoreId(store) => Holder::Met(store),
            };
            let pin = content
                .record
                .peer_disk_ids
                .entry(node_id_from_number(*node))
                .or_insert_with(|| PeerDiskId::new(holder));
            if disk_id_in_peers_file(pin.holder) != *store {
                *pin = PeerDiskId::new(holder);
            }
        }
        Ok(content)
    }

    /// Returns the cluster size that `peers.json` records. The size is 0 if this node was not an
    /// initial member, but joined an existing cluster.
    pub(crate) fn read_recorded_cluster_size(&self) -> Result<u64, String> {
        let file = self.directory.join(FILE);
        let path = file.display();
        let bytes = text_file::read_bytes(&file).map_err(|error| format!("{path} cannot be read: {error}"))?;
        Ok(PeersFile::parse_and_verify(&bytes)
            .map_err(|why| format!("{path} is damaged: {why}. {PEERS_FILE_REMEDY}"))?
            .nodes)
    }

    /// Reads `identity.json`. Returns `None` if the file does not exist, which is the case if only
    /// releases that predate this file have used the data directory.
    pub(crate) fn read_identity_file(&self) -> Result<Option<IdentityContent>, Failure> {
        let file = self.directory.join(RECORD_FILE);
        let path = file.display();
        let bytes = match text_file::read_bytes(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| Failure::from_read_error(&path, &error, Failure::NeedsReplacement))?,
        };
        IdentityJsonFile::parse_and_verify(&bytes).map(Some).map_err(|why| {
            Failure::NeedsReplacement(format!(
                "{path} is damaged: {why}. This file records whether this node may vote. Restore an exact copy of \
                 the file, or replace this node as one that lost its disk"
            ))
        })
    }

    /// Writes and syncs `identity.json`, then `peers.json`. The order matters when a peer's disk is
    /// replaced. Only `identity.json` stores the slot below which the lost disk may have voted, and
    /// that slot has to be durable before the new disk ID takes effect.
    pub(crate) fn write_identity_and_peers_files(&mut self, content: &IdentityContent) -> io::Result<()> {
        self.write_identity_file(content)?;
        let peer_disk_ids = content.record.peer_disk_ids.iter();
        let stores = peer_disk_ids.map(|(node, pin)| (usize::from(*node) as u64, disk_id_in_peers_file(pin.holder)));
        self.write_peers_file(PeersFile::new(self.peers.nodes, stores.collect()))
    }

    pub(crate) fn write_identity_file(&self, content: &IdentityContent) -> io::Result<()> {
        self.write_file(RECORD_FILE, &IdentityJsonFile { checksum: checksum(content), content: content.clone() })
    }

    /// Writes `peers.json` and `identity.json` for a new store, which knows no peer disk IDs.
    /// `nodes` is the number of nodes in the configuration file.
    pub(crate) fn write_for_new_store(&mut self, nodes: u64, content: &IdentityContent) -> io::Result<()> {
        self.write_peers_file(PeersFile::new(nodes, BTreeMap::new()))?;
        self.write_identity_file(content)
    }

    fn write_peers_file(&mut self, peers: PeersFile) -> io::Result<()> {
        if peers != self.peers {
            self.write_file(FILE, &peers)?;
            self.peers = peers;
        }
        Ok(())
    }

    fn write_file(&self, name: &str, content: &impl Serialize) -> io::Result<()> {
        let mut new = NewFile::in_data_directory(&self.directory.join(name))?;
        new.write_all(serde_json::to_string_pretty(content)?.as_bytes())?;
        new.finish(true)
    }
}
