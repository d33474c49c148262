//! Finds a replica whose applied state has diverged from the others', for example through memory
//! corruption.
//!
//! All replicas take snapshots at the same slots, so they can compare them. After each snapshot,
//! the leader asks all members for a digest of one range of the snapshot's items. The next
//! snapshot's comparison covers the next range.
//!
//! If a quorum agrees on a digest, any replica with a different digest stops. It ignores all
//! further input, and its node reports the reason. Its earlier votes remain valid. If no quorum
//! agrees, nobody stops, and the leader's node reports that.
//!
//! A replica that no longer has, or does not yet have, a snapshot of that slot gives no answer.

use super::executor::Executor;
use super::snapshot_items::SnapshotKeyOf;
use crate::coverage::CoveragePoint;
use crate::encoding::{Digest, EncodingFormat};
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::configuration::Configuration;
use crate::replica::message::Message;
use crate::replica::{Handler, Role};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

/// One digest covers snapshot items that total about this many bytes. A leader computes such a
/// digest in a fraction of a millisecond.
const STATE_BYTES_PER_DIGEST: usize = 64 << 10;

/// The leader's state of one consistency check, in which it compares the members' digests of one
/// range of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct Comparison<S: StateMachine> {
    /// The slot of the snapshots that are compared.
    pub slot: Slot,
    /// The compared range of the snapshot begins after this key. `None` if it begins at the first
    /// key.
    pub after: Option<SnapshotKeyOf<S>>,
    /// The key of the last compared item; `None` if the range reaches the end of the snapshot.
    pub up_to: Option<SnapshotKeyOf<S>>,
    /// The digest of the compared range that each member has reported.
    pub digests: BTreeMap<Id, u64>,
}

impl<S: StateMachine> Comparison<S> {
    /// Returns `Some(true)` if a quorum has reported the same digest, `Some(false)` if no quorum
    /// agrees and some digests differ, and `None` if too few members have answered.
    pub fn has_quorum_agreement(&self, members: &Configuration) -> Option<bool> {
        let mut by_digest: BTreeMap<u64, BTreeSet<Id>> = BTreeMap::new();
        self.digests.iter().for_each(|(node, digest)| _ = by_digest.entry(*digest).or_default().insert(*node));
        let has_quorum = by_digest.values().any(|nodes| members.is_majority(nodes));
        (has_quorum || by_digest.len() > 1).then_some(has_quorum)
    }
}

/// The digest of one range of the state.
struct RangeDigest<Key> {
    hash: u64,
    /// The key of the last item hashed, after which the next range begins. `None` if the range
    /// reached the end of the state.
    up_to: Option<Key>,
}

/// Hashes the items of `state` that follow the key `after`, and stops once it has covered about
/// `STATE_BYTES_PER_DIGEST` bytes. The digest does not depend on the compiler, so nodes from
/// different builds can compare theirs.
fn digest_next_key_range<S: StateMachine>(
    state: &Executor<S>,
    after: Option<&SnapshotKeyOf<S>>,
) -> RangeDigest<SnapshotKeyOf<S>> {
    if const { matches!(S::ENCODING_FORMAT, EncodingFormat::Nameless) } {
        return digest_without_field_names(state, after);
    }
    let mut hasher = FnvHasher::default();
    let mut bytes = 0;
    let mut items = state.pieces(after).peekable();
    while let Some((key, item)) = items.next() {
        bytes += Executor::<S>::piece_bytes(&key, &item);
        // Ignore errors: if JSON cannot express an item, the output stops at the same byte on every
        // replica.
        let _ = serde_json::to_writer(&mut hasher, &(&key, &item));
        if bytes >= STATE_BYTES_PER_DIGEST && items.peek().is_some() {
            return RangeDigest { hash: hasher.0, up_to: Some(key) };
        }
    }
    RangeDigest { hash: hasher.0, up_to: None }
}

/// Like [`digest`], but hashes an encoding without field names, and ends the range by the encoded
/// size instead of an estimated size. So renaming a field or changing a size estimate does not
/// change the digest.
fn digest_without_field_names<S: StateMachine>(
    state: &Executor<S>,
    after: Option<&SnapshotKeyOf<S>>,
) -> RangeDigest<SnapshotKeyOf<S>> {
    let mut digest = Digest::default();
    let mut items = state.pieces(after).peekable();
    let last = items.find(|item| {
        digest.push(&Some(item));
        digest.bytes >= STATE_BYTES_PER_DIGEST
    });
    RangeDigest { hash: digest.hash, up_to: items.peek().and(last).map(|(key, _)| key) }
}

/// The FNV-1a hash. It is not cryptographic, because members are trusted.
struct FnvHasher(u64);

impl Default for FnvHasher {
    fn default() -> Self {
        FnvHasher(0xcbf2_9ce4_8422_2325)
    }
}

impl Write for FnvHasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = bytes.iter().fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Begins to compare the members' snapshots, if this replica leads and has not yet compared its
    /// latest snapshot.
    ///
    /// Nothing is compared at feature level 0, where each node takes its settings from its own
    /// configuration file. Different files can legitimately lead to different states.
    pub(crate) fn start_snapshot_comparison(&mut self) {
        let snapshot = &self.state.durable.snapshot;
        let before = self.state.comparison.as_ref();
        let leads = matches!(self.state.role, Role::Leading(_));
        if !leads || snapshot.level() == 0 || before.is_some_and(|before| before.slot == snapshot.applied) {
            return;
        }
        CoveragePoint::StatesCompared.hit();
        let slot = snapshot.applied;
        let after = before.and_then(|before| before.up_to.clone());
        let RangeDigest { hash: own, up_to } = digest_next_key_range(snapshot, after.as_ref());
        let digests = BTreeMap::from([(self.id, own)]);
        self.state.to_mut().comparison = Some(Comparison { slot, after: after.clone(), up_to, digests });
        for member in self.all_configurations().clone().at(slot).members.keys().filter(|member| **member != self.id) {
            self.out.send(*member, Message::Compare { slot, after: after.clone(), agreed: None });
        }
    }

    /// Handles a leader's `Compare`, if this replica's snapshot is at `slot`. Computes the digest
    /// of the range of snapshot items that follows the key `after`. If `agreed` is `None`, sends
    /// that digest to the leader. Otherwise `agreed` is the digest that a quorum reported, and this
    /// replica stops if its own differs.
    pub(crate) fn on_compare(&mut self, src: Id, slot: Slot, after: Option<SnapshotKeyOf<S>>, agreed: Option<u64>) {
        let snapshot = &self.state.durable.snapshot;
        if snapshot.applied != slot {
            CoveragePoint::ComparedAtOtherSlot.hit();
            return;
        }
        let digest = digest_next_key_range(snapshot, after.as_ref()).hash;
        match agreed {
            None => self.out.send(src, Message::Compared { slot, after, digest }),
            Some(agreed) if agreed != digest => self.state.to_mut().differs = Some(slot),
            Some(_) => {}
        }
    }

    /// Records the digest that member `src` has reported. Once a quorum agrees on a digest, the
    /// leader notifies the members that reported a different one. If the leader's own digest
    /// differs from the quorum's, the leader stops.
    pub(crate) fn on_compared(&mut self, src: Id, slot: Slot, after: Option<SnapshotKeyOf<S>>, digest: u64) {
        let is_asked = |comparison: &Comparison<S>| comparison.slot == slot && comparison.after == after;
        if !matches!(self.state.role, Role::Leading(_)) || !self.state.comparison.as_ref().is_some_and(is_asked) {
            CoveragePoint::ComparedOutdated.hit();
            return;
        }
        let Some(comparison) = &mut self.state.to_mut().comparison else { return };
        comparison.digests.insert(src, digest);
        let digests = comparison.digests.clone();
        let nodes_with =
            |digest: u64| digests.iter().filter(move |(_, other)| **other == digest).map(|(node, _)| *node);
        let configurations = self.all_configurations();
        let configuration = configurations.at(slot);
        let is_agreed = |digest: &&u64| configuration.is_majority(&nodes_with(**digest).collect::<BTreeSet<Id>>());
        let Some(agreed) = digests.values().find(is_agreed).copied() else { return };
        for (node, _) in digests.iter().filter(|(_, digest)| **digest != agreed) {
            if *node == self.id {
                self.state.to_mut().differs = Some(slot);
            } else {
                self.out.send(*node, Message::Compare { slot, after: after.clone(), agreed: Some(agreed) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Command, Kv, Put};

    /// The digests are compared between different builds, so they must never change.
    #[test]
    fn a_digest_covers_a_range_of_items_and_is_stable() {
        let mut state = Executor::<Kv>::default();
        let put = |key: u32| Put { key: format!("k{key:03}").into(), val: "v".repeat(1000).into(), ver: None };
        state.machine.apply(&Command::Write { puts: (0..100).map(put).collect(), atomic: false });
        let RangeDigest { hash: first, up_to } = digest_next_key_range(&state, None);
        let RangeDigest { hash: second, up_to: end } = digest_next_key_range(&state, up_to.as_ref());
        assert!(up_to.is_some() && end.is_none() && first != second);
        assert_eq!(first, FIRST_RANGE_DIGEST);
        state.machine.apply(&Command::Write { puts: vec![put(99)], atomic: false });
        assert_eq!(
            digest_next_key_range(&state, None).hash,
            first,
            "changing an item outside the first range must not change its digest"
        );
        assert_ne!(digest_next_key_range(&state, up_to.as_ref()).hash, second);
    }

    const FIRST_RANGE_DIGEST: u64 = 10_699_510_821_021_986_947;
}
