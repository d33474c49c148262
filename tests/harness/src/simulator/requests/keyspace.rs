//! The keys and leases of the generated requests. They are few, so that requests meet, and no other
//! client uses them.

use paxos_store::{Bytes, KeyRange, LeaseId};

/// In order. No other key of a run comes after them, so a range needs no end.
pub(super) const KEYS: [&str; 8] =
    ["~a", "~a/1", "~a/2", "~a/a key that is too long to be stored inline?&=%+", "~b", "~b/1", "~b0", "~c"];
pub(super) const PREFIXES: [&str; 5] = ["~", "~a", "~a/", "~b", "~d"];

/// These outlast the run, unless they are revoked.
const LASTING_LEASES: [LeaseId; 2] = [1 << 60, -7];
/// Only the user with a token, and administrators, grant or use this lease. So its owner never
/// matters.
pub(super) const PRIVATE_LEASE: LeaseId = (1 << 60) + 9;
pub(super) const LEASES: [LeaseId; 6] =
    [LASTING_LEASES[0], LASTING_LEASES[1], (1 << 60) + 1, (1 << 60) + 2, (1 << 60) + 3, PRIVATE_LEASE];

pub(in crate::simulator) fn is_lasting_lease(id: LeaseId) -> bool {
    LASTING_LEASES.contains(&id)
}

/// The first key after all keys of `range`, if there is one.
pub(super) fn end_of(range: &KeyRange) -> Option<Bytes> {
    match *range.end {
        [] => Some([&range.key[..], &[0]].concat().into()),
        [0] => None,
        _ => Some(range.end.clone()),
    }
}
