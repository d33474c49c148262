//! Keeps a peer that has lost its data from voting, and detects a change in the number of nodes.
//!
//! A node whose disk was wiped or swapped has lost its votes, so it is not safe to let it vote as
//! before. Every store has a unique identity, which reveals such a change. At first contact with a
//! peer, each node *pins* (remembers) the identity of the peer's store. If the peer later presents
//! another identity, it is rejected until an operator declares it replaced.
//!
//! Even then, the new store is pinned only once its votes cannot cause the loss of a chosen value:
//! see [`crate::cluster::replacement`]. Nodes also register their store identities in the
//! replicated log, and a new registration updates the pin.
//!
//! The number of nodes is remembered because it determines the size of a majority. Data that was
//! written in a cluster of one size must not be used in a cluster of another size.
//!
//! The pins and the number of nodes are kept in a file in the data directory. Losing that file
//! would disable both checks. So it has a checksum, and a missing file is an error unless this
//! node's store has never been used.

use super::arrivals::Arrivals;
use super::refused_stores::{Reason, RefusedStores};
use super::roster::Roster;
use super::versions::PeerVersions;
use crate::storage::identity::StoreId;
use crate::telemetry::log_throttle;
use crate::tls::Tls;
use crate::util::private_files::NewFile;
use crate::util::strict_json::{Object, present};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The name of the file in a node's data directory.
pub const FILE: &str = "peers.json";

/// What an operator can do if the file is damaged or missing.
const REMEDY: &str = "It says how many nodes the cluster has, and which store each peer has. Bring it back as it was, or replace this node as \
    one that lost its disk. If no peer has ever lost or changed its disk, you may instead write a new file, where N is the number of \
    nodes in the cluster: {\"nodes\": N, \"stores\": {}}";

/// The store ID that is recorded for a replaced peer until its new store is admitted. Older
/// releases read this placeholder as an ordinary ID. They also refuse the peer, because no real
/// store has this ID.
const EXPECTED: StoreId = StoreId(0);
/// The placeholder for a peer whose next store is admitted at once. Without an entry, the peer's
/// old store would be pinned again from the log.
const ANY: StoreId = StoreId(u128::MAX);

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Known {
    nodes: u64,
    stores: BTreeMap<u64, StoreId>,
    /// The CRC-32 of the other fields, in hexadecimal. Missing in files of early versions, and in
    /// files that were written by hand.
    #[serde(default, deserialize_with = "present")]
    checksum: Option<String>,
}

impl Known {
    fn new(nodes: u64) -> Known {
        Known { nodes, stores: BTreeMap::new(), checksum: None }
    }

    /// The checksum that the other fields have.
    fn sum(&self) -> String {
        let content = serde_json::to_vec(&(self.nodes, &self.stores)).expect("it has a form in JSON");
        format!("{:08x}", crc32fast::hash(&content))
    }

    fn read(bytes: &[u8]) -> Result<Known, String> {
        let Object::<Known>(known) = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        match &known.checksum {
            Some(told) if *told != known.sum() => {
                Err(format!("its checksum is {told:?}, but its content has {:?}", known.sum()))
            }
            _ => Ok(known),
        }
    }
}

/// The pinned stores, and the file that keeps them.
#[derive(Debug)]
pub struct Pins {
    file: Option<PathBuf>,
    known: Mutex<Known>,
    /// The new stores of replaced peers that have introduced themselves and are not admitted yet.
    newcomers: watch::Sender<BTreeMap<u64, StoreId>>,
    /// The stores that are refused at present, which the operator is told.
    #[doc(hidden)]
    pub refused: Arc<RefusedStores>,
    /// What the peers have said about their versions.
    #[doc(hidden)]
    pub versions: Arc<PeerVersions>,
    /// Which peers have connected.
    pub(super) arrivals: Arrivals,
    /// Who the peers are.
    #[doc(hidden)]
    pub roster: Roster,
    /// How connections are encrypted, if they are.
    pub(crate) tls: Option<Arc<Tls>>,
}

impl Pins {
    /// Reads the pins from `directory`. Without a directory, pins last as long as the process.
    ///
    /// Fails if the file belongs to a cluster with another number of nodes, if it is damaged, or if
    /// it is missing although `used` says that this node's store already holds data.
    pub fn open(directory: Option<&Path>, nodes: u64, used: bool) -> Result<Pins, String> {
        Pins::read(directory, nodes, used, false)
    }

    /// Like [`Pins::open`], for a node that takes the cluster's members from the replicated log
    /// instead of its configuration file. Does not check the number of nodes recorded in the pins
    /// file.
    pub fn open_in_log(directory: &Path, used: bool) -> Result<Pins, String> {
        Pins::read(Some(directory), 0, used, true)
    }

    fn read(directory: Option<&Path>, nodes: u64, used: bool, in_log: bool) -> Result<Pins, String> {
        let pins = |file, known| Pins {
            file,
            known: Mutex::new(known),
            newcomers: watch::Sender::default(),
            refused: Arc::default(),
            versions: Arc::default(),
            arrivals: Arrivals::default(),
            roster: Roster::default(),
            tls: None,
        };
        let Some(directory) = directory else { return Ok(pins(None, Known::new(nodes))) };
        let file = directory.join(FILE);
        let path = file.display();
        let mut known = match fs::read(&file) {
            Ok(bytes) => Known::read(&bytes).map_err(|why| format!("{path} is damaged: {why}. {REMEDY}"))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound && used => {
                return Err(format!("{path} is missing, although the store beside it was used. {REMEDY}"));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut known = Known::new(nodes);
                write(&file, &mut known).map_err(|error| format!("{FILE} cannot be written: {error}"))?;
                known
            }
            Err(error) => return Err(format!("{path} cannot be read: {error}")),
        };
        if known.nodes != nodes && !in_log {
            return Err(format!(
                "it was used in a cluster of {} nodes, and the configuration has {nodes}: the members of a cluster cannot be changed by \
                 editing its configuration. Configure all nodes as they were, or name another directory",
                known.nodes
            ));
        }
        if known.checksum.is_none()
            && let Err(error) = write(&file, &mut known)
        {
            tracing::warn!(%error, "{FILE} has no checksum, and adding one failed");
        }
        Ok(pins(Some(file), known))
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the peer `node` may connect with the store ID `store`, that is, whether this
    /// is the ID remembered (pinned) for it. At first contact, saves the ID to disk before
    /// returning. A peer that was declared replaced is refused until [`Pins::clear`] is called.
    pub fn admit(&self, node: u64, store: StoreId) -> bool {
        let mut known = self.lock();
        let reason = match known.stores.get(&node).copied() {
            Some(EXPECTED) => {
                self.newcomers.send_if_modified(|newcomers| newcomers.insert(node, store) != Some(store));
                Reason::NotSafeYet
            }
            Some(pinned) if pinned == store => return true,
            None | Some(ANY) if self.pin(&mut known, node, store) => return true,
            None | Some(ANY) => Reason::NotSaved,
            Some(_) => Reason::Unexpected,
        };
        self.refused.refuse(node, reason);
        false
    }

    /// Pins `store`, and saves the file first. Returns false if that fails.
    fn pin(&self, known: &mut Known, node: u64, store: StoreId) -> bool {
        let before = known.stores.insert(node, store);
        if let Err(error) = self.write(known) {
            // Throttle the warning: anybody who claims to be the peer `node` can trigger it again
            // and again.
            let why = format_args!("the store of node {node} cannot be saved, so the node is refused: {error}");
            log_throttle::warn("cannot pin", "pin", why);
            match before {
                Some(before) => known.stores.insert(node, before),
                None => known.stores.remove(&node),
            };
            return false;
        }
        true
    }

    /// The new stores of replaced peers that wait to be admitted.
    pub fn newcomers(&self) -> watch::Receiver<BTreeMap<u64, StoreId>> {
        self.newcomers.subscribe()
    }

    /// Pins the new `store` of a replaced peer, so that it is admitted from now on.
    pub fn clear(&self, node: u64, store: StoreId) {
        let mut known = self.lock();
        // The peer may have lost that store, too, and have come with another one meanwhile.
        let is_latest = self.newcomers.borrow().get(&node) == Some(&store);
        if is_latest && known.stores.get(&node) == Some(&EXPECTED) && self.pin(&mut known, node, store) {
            self.newcomers.send_if_modified(|newcomers| newcomers.remove(&node).is_some());
            self.refused.admit(node);
        }
    }

    /// The pinned store of `node`. None if there is none, or if a new one is expected.
    pub fn known(&self, node: u64) -> Option<StoreId> {
        self.lock().stores.get(&node).copied().filter(|store| ![EXPECTED, ANY].contains(store))
    }

    /// Accepts `store` as the store of the peer `node`, because the log has registered it.
    ///
    /// If another store is already pinned (remembered) for that peer, it is replaced only if
    /// `is_changed`. That flag is true if this node saw the registration change while running. It
    /// is false for the registrations that this node first sees after it starts.
    ///
    /// A peer that was declared replaced keeps its placeholder, unless `store` is the new one with
    /// which it has introduced itself: a node that catches up also sees the old store register.
    ///
    /// Admitting a new store is safe once this node knows every value that the old store may have
    /// helped to choose. Those values precede the new store's registration in the log. This node
    /// has applied the registration, so it has applied them, too.
    pub(super) fn follow_log(&self, node: u64, store: StoreId, is_changed: bool) {
        let mut known = self.lock();
        let pinned = known.stores.get(&node).copied();
        let is_replaced = matches!(pinned, Some(EXPECTED | ANY));
        if is_replaced && self.newcomers.borrow().get(&node) != Some(&store) {
            return;
        }
        if (pinned.is_none() || is_changed) && pinned != Some(store) && self.pin(&mut known, node, store) {
            self.newcomers.send_if_modified(|newcomers| newcomers.remove(&node).is_some());
            self.refused.admit(node);
        }
    }

    /// Whether `node` was declared replaced, and no new store of it is pinned yet.
    pub(super) fn is_replaced(&self, node: u64) -> bool {
        matches!(self.lock().stores.get(&node), Some(&EXPECTED | &ANY))
    }

    /// The peers that were replaced and whose new store is not admitted yet.
    pub fn expected(&self) -> impl Iterator<Item = u64> {
        let stores = self.lock().stores.clone();
        stores.into_iter().filter(|(_, store)| *store == EXPECTED).map(|(node, _)| node)
    }

    /// Makes this node expect a new store of the peer `node`. The peer is refused until
    /// [`Pins::clear`] pins its new store.
    ///
    /// Returns whether this node had a pin for the peer. The peer is refused even if there was
    /// none: it may have sent votes to other nodes, and lost those votes with its old store.
    pub fn expect_new(&self, node: u64) -> io::Result<bool> {
        let mut known = self.lock();
        let was = known.stores.insert(node, EXPECTED).is_some();
        self.write(&mut known)?;
        Ok(was)
    }

    /// Removes the pin of the peer `node`, so that the next store ID that the peer presents is
    /// pinned, whichever store the log names. Returns false if there was no pin.
    pub fn forget(&self, node: u64) -> io::Result<bool> {
        let mut known = self.lock();
        let was = known.stores.insert(node, ANY).is_some_and(|before| before != ANY);
        self.write(&mut known)?;
        Ok(was)
    }

    fn write(&self, known: &mut Known) -> io::Result<()> {
        self.file.as_deref().map_or(Ok(()), |file| write(file, known))
    }
}

/// Writes the file, with its checksum, and syncs it.
fn write(file: &Path, known: &mut Known) -> io::Result<()> {
    known.checksum = Some(known.sum());
    let mut new = NewFile::in_data_directory(file)?;
    new.write_all(serde_json::to_string_pretty(known)?.as_bytes())?;
    new.finish(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHOUT_CHECKSUM: &str = r#"{"nodes": 3, "stores": {"1": 338953138925153547590470800371487866880, "2": 7}}"#;

    fn open(directory: &Path) -> Result<Pins, String> {
        Pins::open(Some(directory), 3, true)
    }

    #[test]
    fn a_file_with_a_flipped_bit_or_a_missing_end_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let pins = Pins::open(Some(directory.path()), 3, false).unwrap();
        assert!(pins.admit(1, StoreId(u128::MAX / 3)) && pins.admit(2, StoreId(7)));
        let whole = fs::read(&file).unwrap();
        assert!(open(directory.path()).is_ok());
        let refused = |bytes: &[u8], what: &str| {
            fs::write(&file, bytes).unwrap();
            let why = open(directory.path()).expect_err(what);
            assert!(why.contains("peers.json is damaged") && why.contains("Bring it back"), "{what}: {why}");
            assert_eq!(fs::read(&file).unwrap(), bytes, "it is left as it is");
        };
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut altered = whole.clone();
                altered[at] ^= 1 << bit;
                refused(&altered, &format!("bit {bit} of byte {at}"));
            }
            refused(&whole[..at], &format!("{at} bytes"));
        }
        fs::write(&file, &whole).unwrap();
        assert!(!open(directory.path()).unwrap().admit(2, StoreId(8)));
    }

    #[test]
    fn a_file_without_a_checksum_is_read_and_gets_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        fs::write(&file, WITHOUT_CHECKSUM).unwrap();
        let other = Pins::open(Some(directory.path()), 5, true).unwrap_err();
        assert!(other.contains("a cluster of 3 nodes, and the configuration has 5"), "{other}");
        assert_eq!(fs::read_to_string(&file).unwrap(), WITHOUT_CHECKSUM);
        let pins = open(directory.path()).unwrap();
        assert!(!pins.admit(2, StoreId(8)) && pins.admit(2, StoreId(7)));
        let rewritten = fs::read_to_string(&file).unwrap();
        assert!(rewritten.contains("\"checksum\": \""), "{rewritten}");
        fs::write(&file, rewritten.replace("\"2\": 7", "\"2\": 8")).unwrap();
        assert!(open(directory.path()).unwrap_err().contains("its checksum is"));
        for bad in [r#"[3, {}]"#, r#"{"nodes": 3, "stores": {}, "checksum": null}"#, r#"{"stores": {}}"#] {
            fs::write(&file, bad).unwrap();
            assert!(open(directory.path()).unwrap_err().contains("is damaged"), "{bad}");
        }
    }

    #[test]
    fn the_new_store_of_a_replaced_peer_waits_until_it_is_cleared() {
        let directory = tempfile::tempdir().unwrap();
        let pins = Pins::open(Some(directory.path()), 3, false).unwrap();
        let [old, new] = [7, 8].map(StoreId);
        assert!(!pins.expect_new(2).unwrap(), "nothing was known");
        assert!(!pins.admit(2, new), "and nothing is pinned before it is cleared");
        assert!(pins.forget(2).unwrap() && pins.admit(2, new));
        assert!(pins.admit(1, old) && !pins.admit(1, new) && pins.expect_new(1).unwrap());
        drop(pins);
        let pins = open(directory.path()).unwrap();
        assert!(!pins.admit(1, new) && !pins.admit(1, new));
        assert_eq!((pins.known(1), pins.expected().collect::<Vec<_>>()), (None, vec![1]));
        assert_eq!(*pins.newcomers().borrow(), BTreeMap::from([(1, new)]));
        pins.clear(1, new);
        assert!(pins.newcomers().borrow().is_empty());
        drop(pins);
        let pins = open(directory.path()).unwrap();
        assert!(pins.admit(1, new) && !pins.admit(1, old));
    }

    #[test]
    fn the_log_does_not_bring_back_the_store_of_a_replaced_peer() {
        let pins = Pins::open(None, 3, false).unwrap();
        let [old, new] = [7, 8].map(StoreId);
        assert!(pins.admit(1, old) && pins.forget(1).unwrap() && !pins.expect_new(2).unwrap());
        for (node, is_changed) in [(1, false), (1, true), (2, false), (2, true)] {
            pins.follow_log(node, old, is_changed);
        }
        assert_eq!((pins.known(1), pins.known(2)), (None, None));
        assert!(pins.admit(1, new) && !pins.admit(1, old) && !pins.admit(2, new));
        pins.follow_log(2, new, true);
        assert!(pins.admit(2, new));
    }

    #[test]
    fn a_missing_file_is_refused_if_the_store_was_used() {
        let directory = tempfile::tempdir().unwrap();
        let why = open(directory.path()).unwrap_err();
        assert!(why.contains("peers.json is missing") && why.contains("Bring it back"), "{why}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(Pins::open(Some(directory.path()), 3, false).is_ok());
        assert!(open(directory.path()).is_ok());
    }
}
