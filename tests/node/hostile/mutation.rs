//! Generates test input: random bytes, and random corruptions of valid input.

use paxos_harness::random::Random;

/// Returns up to `length_max` random bytes.
pub(crate) fn random_bytes(random: &mut Random, length_max: u64) -> Vec<u8> {
    (0..random.below(length_max + 1)).map(|_| random.next_u64() as u8).collect()
}

/// Returns `bytes` with up to four random changes.
pub(crate) fn corrupt(random: &mut Random, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.below(5) {
        let at = random.below(bytes.len() as u64 + 1) as usize;
        let end = (at + random.below(16) as usize).min(bytes.len());
        match random.below(7) {
            0 if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
            1 => bytes.truncate(at),
            2 => drop(bytes.drain(at..end)),
            3 => bytes.extend_from_within(at..end),
            4 => drop(bytes.splice(at..at, random_bytes(random, 16))),
            // Such bytes turn numbers and lengths into very large or very small ones.
            5 => bytes[at..end].fill(*random.pick(&[0xff, 0x7f, 0x80, 0])),
            _ => {
                let piece = bytes[at..end].to_vec();
                bytes.splice(at..at, piece.repeat(random.below(4) as usize));
            }
        }
    }
    bytes
}
