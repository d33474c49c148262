//! Keeps a copied cluster from dialing the original.
//!
//! A copy's log has the original's addresses. If a node starts with a new address for itself *and*
//! for each peer in its configuration, the whole cluster has moved or was copied. The node then
//! *abandons* the old addresses: it dials one only if its configuration or the peer names it.
//!
//! Two kinds of node cannot tell by themselves: a new member, and a node that has moved and whose
//! configuration names no peer. Both adopt the abandoned addresses of the peers that dial them. The
//! moved node also waits to be dialed before it dials the addresses in its log.

use super::History;
use crate::coverage::LaterPoint;
use crate::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// The address of each node number.
pub type Addresses = BTreeMap<u64, String>;
/// Node numbers, each with a digest of an address.
pub type Abandoned = BTreeSet<(u64, u32)>;

/// The most abandoned addresses that a handshake carries.
pub const ABANDONED_MAX: usize = 128;

/// Which of the addresses in its log a node dials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Calling {
    abandoned: Abandoned,
    /// Whether the node abandons what its peers have abandoned.
    follows_peers: bool,
    /// Whether it waits for a peer to dial it before it dials any address from the log.
    awaits_call: bool,
    /// Whether only a call ends that wait, and not the listening time.
    needs_call: bool,
}

impl Calling {
    /// Starts node `own`, with the addresses in its configuration `file` and the settings in its
    /// `log`. Updates what the node must save: the addresses of its `last` start, and the
    /// `abandoned` ones. Also returns whether all nodes have moved.
    pub fn start(
        (own, file): (u64, Addresses),
        (last, abandoned): (&mut Addresses, &mut Abandoned),
        (history, log): (History, Option<&Settings>),
    ) -> (Calling, bool) {
        let registered = log.into_iter().flat_map(|settings| &settings.registered);
        let in_log: Addresses = registered
            .filter(|(_, known)| !known.rpc.is_empty())
            .map(|(node, known)| (usize::from(*node) as u64, known.rpc.to_string()))
            .collect();
        let is_new = |node: &u64| {
            let before = last.get(node).or(in_log.get(node));
            before.is_some() && before != file.get(node) && in_log.get(node) != file.get(node)
        };
        // A member that was removed may have kept its line in the file.
        let is_member = |node: u64| log.is_none_or(|log| log.latest().members.contains_key(&Id::from(node as usize)));
        let mut peers = file.keys().filter(|node| **node != own && is_member(**node)).peekable();
        let awaits_call = is_new(&own) && peers.peek().is_none();
        let have_all_moved = is_new(&own) && !awaits_call && peers.all(is_new);
        if have_all_moved {
            abandoned.extend(in_log.iter().chain(&*last).map(|(node, address)| (*node, digest(address))));
        }
        abandoned.retain(|(node, old)| file.get(node).is_none_or(|address| digest(address) != *old));
        // A restart must not end the wait.
        if !awaits_call {
            *last = file;
        }
        let follows_peers = awaits_call || history == History::Blank;
        (Calling { abandoned: abandoned.clone(), follows_peers, awaits_call, needs_call: false }, have_all_moved)
    }

    /// Call this at the start if only the operator changes the address of node `own`, as in etcd.
    /// Its peers then dial it after a move, so without a call it may be a copy.
    #[doc(hidden)]
    pub fn require_dial_after_move(&mut self, own: Id, log: &Settings) {
        let has_run = |node: &Id| log.registration(*node).is_some_and(|known| !known.store.is_empty());
        self.needs_call = log.latest().members.keys().any(|node| *node != own && has_run(node));
    }

    /// Whether the node dials no address from the log yet.
    #[doc(hidden)]
    pub fn awaits_call(&self) -> bool {
        self.awaits_call
    }

    /// A peer was admitted. Returns whether that ends the wait; the node must then save its
    /// address.
    #[doc(hidden)]
    pub fn was_called(&mut self) -> bool {
        LaterPoint::MovedNodeCalled.hit_if(self.needs_call && self.awaits_call);
        self.needs_call && std::mem::take(&mut self.awaits_call)
    }

    /// Whether the node dials `node` at the `address` that its log has.
    pub fn calls(&self, node: u64, address: &str) -> bool {
        !self.awaits_call && !self.abandoned.contains(&(node, digest(address)))
    }

    /// What the node tells its peers in a handshake.
    pub fn told(&self) -> Abandoned {
        self.abandoned.iter().take(ABANDONED_MAX).copied().collect()
    }

    /// Adopts the addresses that an admitted peer has abandoned. Returns whether any is new; the
    /// node must then save them.
    pub fn follow(&mut self, told: &Abandoned) -> bool {
        let before = self.abandoned.len();
        if self.follows_peers && before < ABANDONED_MAX {
            self.abandoned.extend(told);
        }
        self.abandoned.len() > before
    }

    /// The admitted peer `node` says that it is at `address`, where it may have moved back. Returns
    /// whether the node had abandoned that address, which it must then save.
    pub fn met_at(&mut self, node: u64, address: &str) -> bool {
        self.abandoned.remove(&(node, digest(address)))
    }

    /// All that the node must save after [`Calling::follow`] or [`Calling::met_at`].
    pub fn abandoned(&self) -> &Abandoned {
        &self.abandoned
    }

    /// Call this once the node has run for longer than peers take to dial it. Returns whether that
    /// ends a wait.
    pub fn listened(&mut self) -> bool {
        !self.needs_call && std::mem::take(&mut self.awaits_call)
    }
}

/// FNV-1a. The result is sent in handshakes and saved, so the function must not change.
fn digest(address: &str) -> u32 {
    address.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
