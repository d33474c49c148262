//! Keeps empty disks from forming a second cluster.
//!
//! A node with an empty disk cannot tell a first start from a lost disk. So it accepts no peer
//! until every other initial member has recorded its disk ID:
//!
//! 1. It notes each member's disk ID in memory. A later handshake overwrites the note, so a
//!    directory that is wiped during a failed first attempt blocks nothing.
//! 2. Once it has heard every member, it records all their disk IDs in one write.
//! 3. Once every member's handshake has named this disk, it accepts its peers.
//!
//! A disk records one disk for each node number. So while one of the disks that formed a cluster
//! exists, step 3 never ends for an empty disk under the number of another.
//!
//! If the cluster exists already, its current members take the place of the initial ones. A node
//! skips these steps if the operator has said that the cluster is new, with `node init`,
//! `--bootstrap-with-all=false` or a restored snapshot.

use super::{HandshakeMessage, History, Holder, Identity, Known, Origin, PeerDiskId, Runs, StoreNumber, View};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// How far a node has got with the three steps. None of this is saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Bootstrap {
    heard: BTreeMap<Id, HeardMember>,
    is_complete: bool,
}

/// What a member said in its latest handshake.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HeardMember {
    store: StoreNumber,
    runs: Runs,
    has_recorded_this_disk: bool,
    /// See [`HandshakeMessage::members`].
    members: Vec<Id>,
}

/// The members for which a node with an empty disk waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedMembers {
    /// The members that the node has not heard, or that have refused it.
    pub absent: BTreeSet<Id>,
    /// The members that the node has heard, and that have not recorded its disk yet.
    pub unconfirmed: BTreeSet<Id>,
    /// Whether this node and the members that it has heard are a majority.
    pub is_majority_present: bool,
}

impl Identity {
    /// Returns the members for which this node waits before it accepts any peer, or `None` if it
    /// does not wait.
    pub fn awaited_members(&self, view: &View) -> Option<AwaitedMembers> {
        if !self.awaits_members(view) || self.is_excluded() {
            return None;
        }
        let heard = &self.bootstrap.heard;
        let required = self.required_members(view);
        let (present, absent): (BTreeSet<Id>, BTreeSet<Id>) =
            required.iter().partition(|node| heard.contains_key(node));
        let is_majority_present = present.len() >= absent.len();
        let unconfirmed = present.into_iter().filter(|node| !heard[node].has_recorded_this_disk).collect();
        Some(AwaitedMembers { absent, unconfirmed, is_majority_present })
    }

    /// Forgets the handshake of `peer`, which no longer answers at its address, unless its disk ID
    /// is recorded already. The peer may come back with another disk.
    pub fn forget_absent_member(&mut self, peer: Id) {
        if !self.record.peer_disk_ids.contains_key(&peer) {
            self.bootstrap.heard.remove(&peer);
        }
    }

    /// Whether this node has recorded the disk IDs of at least half of the `nodes` nodes in a
    /// configuration file, counting itself. Otherwise the remaining nodes could bootstrap a second
    /// cluster from that file.
    pub fn has_met_majority_of(&self, nodes: usize) -> bool {
        let is_known = |node: &Id| *node == self.node || self.record.peer_disk_ids.contains_key(node);
        2 * (0..nodes).map(Id::from).filter(is_known).count() >= nodes
    }

    /// Whether this node has not finished the three steps, although it must take them.
    pub(super) fn awaits_members(&self, view: &View) -> bool {
        let may_be_lost_disk = self.record.origin == Origin::Implicit && view.history == History::Empty;
        // A node records the starts of a peer only when it accepts that peer. So after a restart,
        // they show that step 3 is done.
        let was_accepted =
            |node: Id| self.record.peer_disk_ids.get(&node).is_some_and(|pin| pin.runs.latest().is_some());
        may_be_lost_disk
            && !view.is_restored
            && !view.bootstraps_with_majority
            && !self.bootstrap.is_complete
            && !self.other_initial_members(view).all(was_accepted)
    }

    /// Takes the steps that the handshake of `peer` allows. The caller has checked that neither
    /// node is fenced, and that neither disputes the other's disk.
    pub(super) fn continue_bootstrap(&mut self, peer: &HandshakeMessage, view: &View) {
        let evidence = &peer.disk_evidence;
        let is_initial = |node: &Id| usize::from(*node) < view.file;
        if !is_initial(&peer.node) && !self.required_members(view).contains(&peer.node) {
            return;
        }
        let member = HeardMember {
            store: peer.store,
            runs: evidence.runs.clone(),
            has_recorded_this_disk: matches!(evidence.of_receiver, Known::Pinned { .. }),
            members: if is_initial(&peer.node) { peer.members.clone() } else { Vec::new() },
        };
        self.bootstrap.heard.insert(peer.node, member);
        let Some(awaited) = self.awaited_members(view).filter(|awaited| awaited.absent.is_empty()) else { return };
        let is_complete = awaited.unconfirmed.is_empty();
        for (node, member) in self.bootstrap.heard.iter().filter(|(node, _)| is_initial(node)) {
            let pin =
                self.record.peer_disk_ids.entry(*node).or_insert_with(|| PeerDiskId::new(Holder::Met(member.store)));
            if is_complete {
                pin.runs.clone_from(&member.runs);
            }
        }
        if is_complete {
            self.bootstrap = Bootstrap { heard: BTreeMap::new(), is_complete };
        }
    }

    fn other_initial_members(&self, view: &View) -> impl Iterator<Item = Id> {
        (0..view.file).map(Id::from).filter(|node| *node != self.node)
    }

    /// The members that must record this disk: all that any peer lists, or else the initial ones.
    fn required_members(&self, view: &View) -> BTreeSet<Id> {
        let listed = self.bootstrap.heard.values().flat_map(|member| &member.members);
        let current: BTreeSet<Id> = listed.copied().filter(|node| *node != self.node).collect();
        if current.is_empty() { self.other_initial_members(view).collect() } else { current }
    }
}
