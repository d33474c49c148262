//! Tests that `VecMap` and `VecSet` behave like `BTreeMap` and `BTreeSet`. The rules and the
//! reference store rely on that.

use paxos_spec::rules::collections::{VecMap, VecSet};
use std::collections::{BTreeMap, BTreeSet};

/// Every list of up to five keys out of four.
fn insertions() -> impl Iterator<Item = Vec<u32>> {
    (0..=5)
        .flat_map(|length| (0..1 << (2 * length)).map(move |keys| (0..length).map(|at| keys >> (2 * at) & 3).collect()))
}

/// Evaluates the expression on a copy of each collection. The results and the copies must be equal.
macro_rules! alike {
    ($ours:ident, $standard:ident, |$it:ident| $call:expr) => {{
        let mut $it = $ours.clone();
        let ours = (format!("{:?}", $call), format!("{:?}", &mut $it));
        let mut $it = $standard.clone();
        assert_eq!(ours, (format!("{:?}", $call), format!("{:?}", &mut $it)), "{}", stringify!($call));
    }};
}

#[test]
fn a_map_acts_like_the_standard_one() {
    for keys in insertions() {
        let entries = keys.into_iter().zip(10..);
        let mut ours = VecMap::from_iter(entries.clone());
        let mut standard = BTreeMap::from_iter(entries);
        alike!(ours, standard, |map| (map.len(), map.is_empty(), Vec::from_iter(&map), Vec::from_iter(map.clone())));
        alike!(ours, standard, |map| (Vec::from_iter(map.keys()), Vec::from_iter(map.values())));
        for key in [2, 0, 3, 1] {
            alike!(ours, standard, |map| (map.get(&key), map.contains_key(&key)));
            alike!(ours, standard, |map| map.get_mut(&key));
            alike!(ours, standard, |map| map.insert(key, 0));
            alike!(ours, standard, |map| map.remove(&key));
            alike!(ours, standard, |map| map.retain(|other, _| *other != key));
            assert_eq!(ours.get_or_insert_with(key, || 1), standard.entry(key).or_insert(1));
            alike!(ours, standard, |map| map[&key]);
        }
    }
}

#[test]
fn a_set_acts_like_the_standard_one() {
    for keys in insertions() {
        let ours = VecSet::from_iter(keys.clone());
        let standard = BTreeSet::from_iter(keys);
        assert_eq!(ours, VecSet::from_iter(standard.clone()), "the order of insertion does not matter");
        for key in 0..4 {
            alike!(ours, standard, |set| (set.contains(&key), set.insert(key)));
            alike!(ours, standard, |set| set.remove(&key));
            alike!(ours, standard, |set| set.retain(|other| *other != key));
        }
    }
}
