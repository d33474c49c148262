//! Decides which peers may talk to this node.
//!
//! Two nodes introduce themselves to each other with a [`Hello`] before they exchange messages.
//! Each checks that the other is a member of the same cluster, and still has the store that it had
//! at first contact (see `pins.rs`). While membership still comes from the configuration files and
//! not from the log, the files of both nodes must also list the same number of nodes.

use super::codec::{Hello, PROTOCOL};
use super::pins::Pins;
use super::roster::{Standing, Told};
use super::versions::Versions;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::fmt;

/// How this node introduces itself, and where its peers are.
#[derive(Clone, Debug)]
pub struct AddressBook {
    /// This node's introduction. The field `to` is set anew for each peer.
    pub me: Hello,
    /// The address of each other member, as `host:port`, by the member's number.
    pub addresses: BTreeMap<u64, String>,
}

/// Why an introduction was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The sender speaks another version of the protocol, which is given here.
    Protocol(u16),
    /// The sender belongs to another cluster, with this name.
    Cluster(String),
    /// The configurations have different numbers of nodes: first the sender's, then the receiver's.
    Members(u64, u64),
    /// The sender wants to talk to another node, with this number.
    Recipient(u64),
    /// The sender gives this number, which is no peer of the receiver.
    Sender(u64),
    /// The sender, which has this number, has another store than at first contact.
    Store(u64),
    /// The two nodes share no protocol version. The flag is true if the sender of the `Hello`
    /// speaks the older versions. The string is the program version of the receiver, which rejects
    /// the `Hello`.
    Versions(bool, String),
    /// The sender of the `Hello` does not support the cluster's feature level. The number is that
    /// level. The string is the program version of the receiver, which rejects the `Hello`.
    Level(u32, String),
    /// The sender, which has this number, was removed from the cluster.
    Removed(u64),
    /// The sender belongs to another cluster that has the same name.
    Namesake(String),
    /// The certificate of the sender does not name this node.
    Certificate(u64),
}

impl Rejection {
    /// The reason's name, as a label of metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Rejection::Protocol(_) => "protocol",
            Rejection::Cluster(_) => "cluster",
            Rejection::Members(..) => "members",
            Rejection::Recipient(_) => "recipient",
            Rejection::Sender(_) => "sender",
            Rejection::Store(_) => "store",
            Rejection::Versions(..) => "protocol",
            Rejection::Level(..) => "level",
            Rejection::Removed(_) => "removed",
            Rejection::Namesake(_) => "cluster",
            Rejection::Certificate(_) => "certificate",
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rejection::Protocol(version) => {
                write!(f, "the sender speaks version {version} of the protocol, and the receiver does not")
            }
            Rejection::Cluster(name) => {
                write!(f, "the sender belongs to cluster {name:?}, and the receiver to another one")
            }
            Rejection::Members(theirs, ours) => {
                write!(f, "the sender's configuration has {theirs} nodes, and the receiver's has {ours}")
            }
            Rejection::Recipient(node) => {
                write!(f, "the sender wants to talk to node {node}, and the receiver is another one")
            }
            Rejection::Sender(node) => {
                write!(f, "the sender says that it is node {node}, which is no peer of the receiver")
            }
            Rejection::Versions(true, version) => {
                write!(
                    f,
                    "the binary of the sender is too old for the receiver: install version {version} or later there"
                )
            }
            Rejection::Versions(false, version) => {
                write!(
                    f,
                    "the receiver runs version {version}, which is too old for the sender: upgrade the receiver first"
                )
            }
            Rejection::Level(level, version) => write!(
                f,
                "the cluster has feature level {level}, which the binary of the sender does not support: install version {version} or later there"
            ),
            Rejection::Namesake(name) => {
                write!(f, "the sender belongs to another cluster, which is called {name:?}, too")
            }
            Rejection::Certificate(node) => {
                write!(f, "the sender says that it is node {node}, and its certificate names neither that nor its host")
            }
            Rejection::Removed(node) => write!(
                f,
                "node {node} was removed from the cluster, and can be switched off. To come back it needs a new number and an empty data \
                 directory: see `kv member add`"
            ),
            Rejection::Store(node) => write!(
                f,
                "node {node} has another store than before: its disk was wiped, swapped or not mounted. If it was replaced, \
                 `kv member replace {node} HOST:PORT` gives it a new number. Or, if both nodes are in the configuration file, stop the one that \
                 refuses it, run `node replace` there, and start that node again. It then admits the store as soon as nothing can be lost"
            ),
        }
    }
}

impl AddressBook {
    /// Checks an introduction with all that follows it. Notes what the peer tells of itself.
    pub(super) fn check_all(
        &self,
        hello: &Hello,
        (versions, told): (Versions, &Told),
        pins: &Pins,
    ) -> Result<Id, Rejection> {
        // Before anything is remembered of the peer.
        if pins.roster.is_foreign(told) {
            return Err(Rejection::Namesake(hello.cluster.clone()));
        }
        let src = self.check(hello, pins)?;
        pins.versions.admit(hello.from, versions)?;
        pins.roster.told(hello.from, told, self);
        if versions != Versions::RELEASED {
            pins.versions.note_snapshot_every_max(hello.from, told.snapshot_every_max);
        }
        Ok(src)
    }

    /// Checks a peer's `Hello`, and returns the peer's node number. At first contact, this also
    /// pins (remembers) the identity of the peer's store.
    pub fn check(&self, hello: &Hello, pins: &Pins) -> Result<Id, Rejection> {
        if hello.protocol != PROTOCOL {
            return Err(Rejection::Protocol(hello.protocol));
        }
        if hello.cluster != self.me.cluster {
            return Err(Rejection::Cluster(hello.cluster.clone()));
        }
        if hello.nodes != self.me.nodes && !pins.roster.is_in_log() {
            return Err(Rejection::Members(hello.nodes, self.me.nodes));
        }
        if hello.to != self.me.from {
            return Err(Rejection::Recipient(hello.to));
        }
        match pins.roster.standing(hello.from, self) {
            Standing::Stranger => return Err(Rejection::Sender(hello.from)),
            Standing::Removed => return Err(Rejection::Removed(hello.from)),
            // Nobody needs it any more, since it has lost what it had stored.
            Standing::Peer
                if pins.roster.is_leaving(hello.from)
                    && pins.known(hello.from).is_some_and(|known| known != hello.store) =>
            {
                return Err(Rejection::Removed(hello.from));
            }
            // Its store is pinned once the log names the node.
            Standing::MayBeNew if pins.known(hello.from).is_none() => {}
            Standing::MayBeNew | Standing::Peer if pins.admit(hello.from, hello.store) => {}
            Standing::MayBeNew | Standing::Peer => return Err(Rejection::Store(hello.from)),
        }
        Ok(Id::from(hello.from as usize))
    }

    /// Explains why this node rejected an introduction. For a refused store, includes the remedy.
    pub(super) fn explain(&self, rejection: &Rejection, pins: &Pins) -> String {
        let refused = match rejection {
            Rejection::Store(peer) => pins.refused.of_peers(self.me.from).into_iter().find(|(node, _)| node == peer),
            _ => None,
        };
        refused.map_or_else(|| rejection.to_string(), |(_, why)| why)
    }
}
