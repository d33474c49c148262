//! Tests snapshots of a machine as one item.

#![allow(clippy::disallowed_types, reason = "users' machines may have them")]

use crate::{Hosted, StateMachine, WholeState, broken_law};
use paxos_consensus::encoding::Digest;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{Hash, Hasher};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Owners(HashMap<u8, u8>);

impl Hash for Owners {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.len().hash(state);
    }
}

impl StateMachine for Owners {
    type Command = (u8, u8);
    type Reply = Option<u8>;
    type Query = u8;
    type Answer = Option<u8>;

    crate::snapshot_whole_state!();

    fn apply(&mut self, (key, owner): &(u8, u8)) -> Option<u8> {
        self.0.insert(*key, *owner)
    }

    fn query(&self, key: &u8) -> Option<u8> {
        self.0.get(key).copied()
    }
}

impl Hosted for Owners {
    const NAME: &'static str = "owners";
}

#[test]
fn the_whole_state_survives_a_snapshot() {
    assert_eq!(broken_law::<Owners>(&[(1, 2), (2, 3), (1, 0)]), None);
}

#[test]
fn a_digest_tells_states_apart_but_not_the_orders_of_a_hash_map() {
    let digest = |owner_of: fn(u8) -> u8, keys: u8| {
        let state = Owners((0..keys).map(|key| (key, owner_of(key))).collect());
        Vec::from_iter(state.items(None)).serialize(Digest::default()).unwrap().hash
    };
    assert_eq!(digest(|key| key, 100), digest(|key| key, 100));
    assert_ne!(digest(|key| key, 100), digest(|key| 99 - key, 100));
    assert_ne!(digest(|_| 0, 1), digest(|_| 0, 0));
}

#[test]
fn a_digest_sees_the_order_of_a_list_but_not_that_of_a_hash_set() {
    fn digest(state: impl Serialize) -> u64 {
        WholeState(state).serialize(Digest::default()).unwrap().hash
    }
    assert_ne!(digest(vec![1, 2]), digest(vec![2, 1]));
    assert_ne!(digest(VecDeque::from([1, 2])), digest(VecDeque::from([2, 1])));
    let sets = || vec![HashSet::<u8>::from_iter(0..100)];
    assert_eq!(digest(sets()), digest(sets()));
}
