//! Keeps a copied cluster from dialing the original.
//!
//! The log of a copied cluster holds the addresses of the original cluster. If a node starts with a
//! new address for itself *and* for each peer in its configuration file, the whole cluster has
//! moved or was copied. The node then *abandons* the old addresses: it no longer dials them, unless
//! its configuration file lists one again, or the peer itself advertises it.
//!
//! Two kinds of node cannot detect such a move by themselves: a new member, and a node that has
//! moved and whose configuration names no peer. Both adopt the abandoned addresses of the peers
//! that dial them. The moved node also waits to be dialed before it dials the addresses in its log.

use super::History;
use crate::coverage::CoveragePoint;
use crate::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// The peer address of each node, by node number.
pub type Addresses = BTreeMap<u64, String>;
/// Old addresses that a node no longer dials: pairs of a node number and a digest of the address.
pub type Abandoned = BTreeSet<(u64, u32)>;

/// The maximum number of abandoned addresses (old addresses that a node no longer dials) in one
/// handshake.
pub const ABANDONED_MAX: usize = 128;

/// The dialing state of a node: decides which of the peer addresses in its log the node dials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Dialer {
    abandoned: Abandoned,
    /// Whether the node also stops dialing the old addresses that its peers report as abandoned.
    adopts_abandoned_addresses: bool,
    /// Whether the node waits for a peer to dial it before it dials any address from the log.
    awaits_dial: bool,
    /// Whether only an incoming connection ends the wait of `awaits_dial`. If false, the wait also
    /// ends after a timeout: see [`Dialer::listened`].
    only_dial_ends_wait: bool,
}

impl Dialer {
    /// Computes the dialing state when node `own` starts. `file` holds the addresses in the node's
    /// configuration file, and `log` the settings in its log.
    ///
    /// Updates two values that the node must save: `last`, the addresses with which it last
    /// started, and `abandoned`, the old addresses that it no longer dials. The returned `bool`
    /// says whether this node and all its peers have new addresses.
    pub fn start(
        (own, file): (u64, Addresses),
        (last, abandoned): (&mut Addresses, &mut Abandoned),
        (history, log): (History, Option<&Settings>),
    ) -> (Dialer, bool) {
        let registered = log.into_iter().flat_map(|settings| &settings.registered);
        let in_log: Addresses = registered
            .filter(|(_, registration)| !registration.rpc.is_empty())
            .map(|(node, registration)| (usize::from(*node) as u64, registration.rpc.to_string()))
            .collect();
        let has_moved = |node: &u64| {
            let before = last.get(node).or(in_log.get(node));
            before.is_some() && before != file.get(node) && in_log.get(node) != file.get(node)
        };
        // The configuration file may still list a member that was removed.
        let is_member = |node: u64| log.is_none_or(|log| log.latest().members.contains_key(&Id::from(node as usize)));
        let mut peers = file.keys().filter(|node| **node != own && is_member(**node)).peekable();
        let awaits_dial = has_moved(&own) && peers.peek().is_none();
        let have_all_moved = has_moved(&own) && !awaits_dial && peers.all(has_moved);
        if have_all_moved {
            abandoned.extend(in_log.iter().chain(&*last).map(|(node, address)| (*node, address_digest(address))));
        }
        abandoned.retain(|(node, old)| file.get(node).is_none_or(|address| address_digest(address) != *old));
        // While the node waits to be dialed, `last` keeps the old addresses. So after a restart the
        // node detects its move again, and continues to wait.
        if !awaits_dial {
            *last = file;
        }
        let adopts_abandoned_addresses = awaits_dial || history == History::Empty;
        (
            Dialer {
                abandoned: abandoned.clone(),
                adopts_abandoned_addresses,
                awaits_dial,
                only_dial_ends_wait: false,
            },
            have_all_moved,
        )
    }

    /// Makes a node whose address has changed wait without a timeout until a peer dials it. Has no
    /// effect unless a member other than `own` has ever run. Call this at startup if only the
    /// operator can change a member's address, as in etcd. Peers then know the new address and dial
    /// it, so a moved node that nobody dials may be a copy.
    pub fn require_dial_after_move(&mut self, own: Id, log: &Settings) {
        let has_run = |node: &Id| log.registration(*node).is_some_and(|registration| !registration.store.is_empty());
        self.only_dial_ends_wait = log.latest().members.keys().any(|node| *node != own && has_run(node));
    }

    /// Whether the node still waits to be dialed, and so dials no address from its log.
    pub fn awaits_incoming_dial(&self) -> bool {
        self.awaits_dial
    }

    /// Ends the wait of a node that has changed its address and may dial its peers only after one
    /// of them has dialed it. Call this after accepting a peer's handshake. Returns true if the
    /// node was in that wait; the caller must then save the node's new address.
    pub fn end_wait_for_incoming_dial(&mut self) -> bool {
        CoveragePoint::MovedNodeCalled.hit_if(self.only_dial_ends_wait && self.awaits_dial);
        self.only_dial_ends_wait && std::mem::take(&mut self.awaits_dial)
    }

    /// Whether this node may dial `node` at `address`, an address from the log.
    pub fn calls(&self, node: u64, address: &str) -> bool {
        !self.awaits_dial && !self.abandoned.contains(&(node, address_digest(address)))
    }

    /// Returns the abandoned addresses (old addresses that the node no longer dials) to send in a
    /// handshake, at most [`ABANDONED_MAX`].
    pub fn abandoned_to_advertise(&self) -> Abandoned {
        self.abandoned.iter().take(ABANDONED_MAX).copied().collect()
    }

    /// Adds the old addresses that a peer no longer dials (`advertised`) to those that this node
    /// does not dial. Does so only on a node that cannot detect by itself that the cluster has
    /// moved, such as a new member. Returns whether any address was added; the caller must then
    /// save [`Dialer::abandoned`].
    pub fn follow(&mut self, advertised: &Abandoned) -> bool {
        let before = self.abandoned.len();
        if self.adopts_abandoned_addresses && before < ABANDONED_MAX {
            self.abandoned.extend(advertised);
        }
        self.abandoned.len() > before
    }

    /// Allows dialing `node` at `address` again, if that address had been given up as outdated.
    /// Call this when an accepted peer advertises the address as its own, since the peer may have
    /// moved back. Returns whether anything changed; the caller must then save
    /// [`Dialer::abandoned`].
    pub fn met_at(&mut self, node: u64, address: &str) -> bool {
        self.abandoned.remove(&(node, address_digest(address)))
    }

    /// The old addresses that the node no longer dials. The node must save them after
    /// [`Dialer::follow`] or [`Dialer::met_at`] has changed them.
    pub fn abandoned(&self) -> &Abandoned {
        &self.abandoned
    }

    /// Handles the timeout of a moved node's wait for a peer to dial it. Call this once the node
    /// has been up for long enough that its peers would have dialed it. Returns true if this ends
    /// the wait, so that the node may now dial the addresses in its log.
    pub fn listened(&mut self) -> bool {
        !self.only_dial_ends_wait && std::mem::take(&mut self.awaits_dial)
    }
}

/// Hashes `address` with FNV-1a. The result is sent in handshakes and saved, so the function must
/// not change.
fn address_digest(address: &str) -> u32 {
    address.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
