//! Keeps the copies of a cluster from calling the original.
//!
//! A copy's log has the original's addresses. If a node starts with a new address for itself *and*
//! for each peer in its configuration, the whole cluster has moved or was copied. The node then
//! *abandons* the old addresses: it calls one only if its configuration or the peer names it.

use super::pins::id;
use paxos_model::replica::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};

type Addresses = BTreeMap<u64, String>;

/// The addresses that node `own` abandons if it starts with those of `file`, after a start with
/// those of `last`.
pub(super) fn abandoned(
    own: u64,
    file: &Addresses,
    last: &Addresses,
    log: Option<&Settings>,
) -> BTreeSet<(u64, String)> {
    let is_removed = |node: &u64| log.is_some_and(|log| !log.latest().members.contains_key(&id(*node)));
    let registered = log.into_iter().flat_map(|settings| &settings.registered);
    let log: Addresses = registered
        .filter(|(_, known)| !known.rpc.is_empty())
        .map(|(node, known)| (usize::from(*node) as u64, known.rpc.to_string()))
        .collect();
    let is_new = |node: &u64| {
        let before = last.get(node).or(log.get(node));
        before.is_some() && before != file.get(node) && log.get(node) != file.get(node)
    };
    // A member that was removed may have kept its line in the file.
    let peers: Vec<_> = file.keys().filter(|node| **node != own && !is_removed(node)).collect();
    if !is_new(&own) || peers.is_empty() || !peers.into_iter().all(is_new) {
        return BTreeSet::new();
    }
    let old = log.iter().chain(last).filter(|(node, address)| **node != own && file.get(node) != Some(address));
    old.map(|(node, address)| (*node, address.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_abandoned_only_if_all_peers_move_with_the_node() {
        let file = |all: [&str; 3]| (0..).zip(all.map(str::to_owned)).collect::<Addresses>();
        let after = |new| abandoned(0, &file(new), &file(["a", "b", "c"]), None).into_iter().collect::<Vec<_>>();
        assert_eq!(after(["x", "b", "c"]), []);
        assert_eq!(after(["a", "y", "z"]), []);
        assert_eq!(after(["x", "y", "c"]), []);
        assert_eq!(after(["x", "y", "z"]), [(1, "b".to_owned()), (2, "c".to_owned())]);
    }
}
