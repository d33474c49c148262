//! Decides which peers may talk to this node.
//!
//! Two nodes introduce themselves to each other with a [`Hello`] before they exchange messages.
//! Each checks that the other is a member of the same cluster, and still has the store that it had
//! at first contact (see `pins.rs`). While membership still comes from the configuration files and
//! not from the log, the files of both nodes must also list the same number of nodes.

use super::address_book::AddressBook;
use super::codec::{Hello, PROTOCOL};
use super::pins::Pins;
use super::rejection::Rejection;
use super::roster::{Standing, Told};
use super::versions::Versions;
use stateright::actor::Id;

impl AddressBook {
    /// Checks an introduction with all that follows it. Notes what the peer tells of itself.
    pub(super) fn check_all(
        &self,
        hello: &Hello,
        (versions, told): (Versions, &Told),
        pins: &Pins,
    ) -> Result<Id, Rejection> {
        // Before anything is remembered of the peer.
        // A new store cannot know a level that this node does not, unless it has founded a cluster
        // with other new stores. Or this node lags: then it admits the store once it has caught up.
        let has_founded = told.cluster_id != 0 && !pins.roster.is_in_log() && pins.is_replaced(hello.from);
        if has_founded || pins.roster.is_foreign(told) {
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
