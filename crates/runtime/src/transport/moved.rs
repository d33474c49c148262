//! Keeps the copies of a cluster from calling the original.
//!
//! A copy's log has the original's addresses. If a node starts with a new address for itself *and*
//! for each peer in its configuration, the whole cluster has moved or was copied. The node then
//! *abandons* the old addresses: it calls one only if its configuration or the peer names it.
//!
//! Two kinds of node cannot tell by themselves: a new member, and a node that has moved and whose
//! configuration names no peer. They take the abandoned addresses from the peers that call them,
//! and the latter waits for such a call before it calls the addresses in its log.

use super::pins::id;
use paxos_model::replica::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};

type Addresses = BTreeMap<u64, String>;
/// Node numbers, each with the [`digest`] of an address.
pub(super) type Abandoned = BTreeSet<(u64, u32)>;

/// So many abandoned addresses fit into a handshake.
pub(super) const ABANDONED_MAX: usize = 128;

pub(super) fn digest(address: &str) -> u32 {
    crc32fast::hash(address.as_bytes())
}

/// What has moved since the last start of a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Moved {
    /// Not the node, or not all of its peers.
    NotAll,
    /// The node, and its configuration names no peer.
    Unknown,
    /// The node and all its peers, away from these addresses.
    All(Abandoned),
}

/// Node `own` starts with the addresses of `file`, after a start with those of `last`.
pub(super) fn since_last_start(own: u64, file: &Addresses, last: &Addresses, log: Option<&Settings>) -> Moved {
    // A member that was removed may have kept its line in the file.
    let is_peer = |node: &&u64| **node != own && log.is_none_or(|log| log.latest().members.contains_key(&id(**node)));
    let registered = log.into_iter().flat_map(|settings| &settings.registered);
    let log: Addresses = registered
        .filter(|(_, known)| !known.rpc.is_empty())
        .map(|(node, known)| (usize::from(*node) as u64, known.rpc.to_string()))
        .collect();
    let is_new = |node: &u64| {
        let before = last.get(node).or(log.get(node));
        before.is_some() && before != file.get(node) && log.get(node) != file.get(node)
    };
    let mut peers = file.keys().filter(is_peer).peekable();
    if is_new(&own) && peers.peek().is_none() {
        return Moved::Unknown;
    }
    if !is_new(&own) || !peers.all(is_new) {
        return Moved::NotAll;
    }
    let old = log.iter().chain(last).filter(|(node, address)| file.get(node) != Some(address));
    Moved::All(old.map(|(node, address)| (*node, digest(address))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_abandoned_only_if_all_peers_move_with_the_node() {
        let file = |all: &str| (0..).zip(all.chars().map(String::from)).collect::<Addresses>();
        let moved = |old, new| since_last_start(0, &file(new), &file(old), None);
        for new in ["abc", "xbc", "ayz", "xyc"] {
            assert_eq!(moved("abc", new), Moved::NotAll, "{new}");
        }
        assert_eq!(moved("ab", "xy"), Moved::All([(0, digest("a")), (1, digest("b"))].into()));
        assert_eq!([moved("a", "x"), moved("a", "a")], [Moved::Unknown, Moved::NotAll]);
    }
}
