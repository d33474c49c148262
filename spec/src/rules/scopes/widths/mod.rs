//! Checks that no rule depends on how many bits a number has.
//!
//! The other scopes count from 0, because their checkers read the log from its first slot. Real
//! nodes have random incarnations, and eventually reach large slots. This scope therefore runs
//! everything twice: with slots, ballots, incarnations and all other counters near [`NARROW`], and
//! with the same counters near [`WIDE`]. Both runs must give the same results, apart from that
//! offset. The numbers lie on both sides of `WIDE`, where every shorter integer type wraps around.
//!
//! This does not show that a result is right, only that what holds for small numbers also holds for
//! large ones.

mod identity;
mod replicas;

use super::probe::Tally;
use super::standalone::{Method, StandaloneScope};
use crate::rules::engine::Random;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

pub(super) const SCOPE: StandaloneScope = StandaloneScope {
    name: "wide-numbers",
    description: "Replicas and the rules of identity act on numbers of 61 bits as they do on small ones.",
    bounds: "4 replicas in 24 seeded runs of 1,000 steps, and 4,000 seeded handshakes; each near 2^10 and near 2^61",
    method: Method::Seeded,
    default: true,
    property: "same-when-wide",
    explore: || Tally::run(|tally| replicas::runs(tally).and_then(|()| identity::handshakes(tally))),
};

/// Both are multiples of the slots between two snapshots.
const NARROW: u64 = 1 << 10;
const WIDE: u64 = 1 << 61;

/// Generates the random inputs of the narrow or the wide run. Both generate the same inputs,
/// relative to their own `middle`.
struct InputGenerator {
    random: Random,
    middle: u64,
}

impl InputGenerator {
    fn both(run: u64) -> [InputGenerator; 2] {
        [NARROW, WIDE].map(|middle| InputGenerator { random: Random::new(1, run), middle })
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_below(bound as usize) as u64
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.next_below(all.len())].clone()
    }
}

/// A hasher that records its input: the 64-bit numbers, and everything else as bytes.
#[derive(Default)]
struct RecordingHasher {
    numbers: Vec<u64>,
    others: Vec<u8>,
}

impl Hasher for RecordingHasher {
    fn write_u64(&mut self, number: u64) {
        self.numbers.push(number);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.others.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        0
    }
}

/// Fails unless the results of both sides are the same, but for the offset.
fn compare<T: Hash + Debug>(results: &[T; 2]) -> Result<(), String> {
    let [narrow, wide] = results.each_ref().map(|result| {
        let mut parts = RecordingHasher::default();
        result.hash(&mut parts);
        parts
    });
    // The only large numbers of the narrow run are digests. They are computed from the small
    // numbers, so they may differ.
    let is_same = |(narrow, wide): (&u64, &u64)| {
        narrow == wide || *narrow > u32::MAX.into() || *narrow + (WIDE - NARROW) == *wide
    };
    let has_same_shape = narrow.others == wide.others && narrow.numbers.len() == wide.numbers.len();
    if has_same_shape && narrow.numbers.iter().zip(&wide.numbers).all(is_same) {
        return Ok(());
    }
    Err(format!("near {NARROW} the result is\n{:?}\nbut near {WIDE} it is\n{:?}", results[0], results[1]))
}
