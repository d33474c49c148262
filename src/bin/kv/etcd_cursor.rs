//! Chooses the range of each page that `kv import` reads from etcd.
//!
//! etcd counts all keys in a requested range, regardless of the limit. If every range reached to
//! the end of the key space, an import would therefore take quadratic time. So each range covers
//! only the keys that share a prefix, measured in bits, with the start of the range.
//!
//! After a full page, the prefix is made slightly shorter than the common prefix of that page's
//! keys, so that the next range holds a few pages. Whenever a range has no more keys, the prefix is
//! shortened further, so that a gap between keys takes few requests to cross.

use paxos_store::{KeyRange, Record};

/// How much wider the next key range is than the range that a full page of keys has just covered,
/// in bits of key prefix. Each bit doubles the width.
const RANGE_WIDENING_BITS_AFTER_FULL_PAGE: usize = 4;

/// The position of the import in etcd's key space.
pub(super) struct RangeCursor {
    start: Vec<u8>,
    /// How many leading bits the keys of the next range share with `start`.
    prefix_bits: usize,
    /// By how many bits to shorten the range's key prefix when the range has no more keys. The
    /// amount doubles each time, so that the ranges widen quickly across a gap between keys.
    widening_bits: usize,
}

impl RangeCursor {
    /// Creates a cursor before the first key.
    pub(super) fn new() -> RangeCursor {
        RangeCursor { start: vec![0], prefix_bits: 0, widening_bits: 1 }
    }

    /// Returns the range to request for the next page.
    pub(super) fn next_page_range(&self) -> KeyRange {
        let mut prefix = self.start.clone();
        prefix.resize(self.prefix_bits.div_ceil(8), 0);
        let unused_bits = 8 * prefix.len() - self.prefix_bits;
        if let Some(last) = prefix.last_mut() {
            *last |= (1 << unused_bits) - 1;
        }
        KeyRange { key: self.start.clone().into(), end: KeyRange::prefix(&prefix).end }
    }

    /// Returns the cursor for the next request, or `None` if all keys have been read. `page` is
    /// etcd's answer for [`RangeCursor::next_page_range`], and `has_more` says whether that range
    /// has further keys.
    pub(super) fn advance_past_page(self, page: &[Record], has_more: bool) -> Option<RangeCursor> {
        if let Some((first, last)) = page.first().zip(page.last()).filter(|_| has_more) {
            let prefix_bits =
                common_prefix_bits(&first.key, &last.key).saturating_sub(RANGE_WIDENING_BITS_AFTER_FULL_PAGE);
            return Some(RangeCursor { start: [&last.key[..], &[0]].concat(), prefix_bits, widening_bits: 1 });
        }
        let start = self.next_page_range().end.to_vec();
        let prefix_bits = self.prefix_bits.saturating_sub(self.widening_bits);
        (start != [0]).then_some(RangeCursor { start, prefix_bits, widening_bits: 2 * self.widening_bits })
    }
}

fn common_prefix_bits(first: &[u8], second: &[u8]) -> usize {
    let bytes = first.iter().zip(second).take_while(|(first, second)| first == second).count();
    let differing = first.get(bytes).zip(second.get(bytes));
    8 * bytes + differing.map_or(0, |(first, second)| (first ^ second).leading_zeros() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work that a simulated etcd did to serve an import.
    #[derive(Debug, PartialEq)]
    struct ImportCost {
        requests: usize,
        /// The number of keys that etcd had to count, summed over all requests.
        counted: usize,
    }

    /// Reads all `keys` from a simulated etcd, in pages of at most `limit` keys.
    fn simulate_import(mut keys: Vec<Vec<u8>>, limit: usize) -> ImportCost {
        keys.sort();
        keys.dedup();
        let records: Vec<_> = keys.into_iter().map(|key| Record { key: key.into(), ..Record::default() }).collect();
        let mut next = Some(RangeCursor::new());
        let mut read = Vec::new();
        let mut requests = 0;
        let mut counted = 0;
        while let Some(cursor) = next {
            let range = cursor.next_page_range();
            let rest = &records[records.partition_point(|record| record.key < range.key)..];
            let count = rest.partition_point(|record| range.contains(&record.key));
            let page = &rest[..count.min(limit)];
            read.extend_from_slice(page);
            requests += 1;
            counted += count;
            next = cursor.advance_past_page(page, count > limit);
        }
        assert!(read == records, "{} of {} keys were read", read.len(), records.len());
        ImportCost { requests, counted }
    }

    #[test]
    fn every_key_is_read_once() {
        let bytes = [0, 1, 0x7f, 0x80, 0xfe, 0xff];
        let longer = |keys: &Vec<Vec<u8>>| {
            Some(keys.iter().flat_map(|key| bytes.map(|byte| [&key[..], &[byte]].concat())).collect())
        };
        let keys: Vec<_> = std::iter::successors(Some(vec![Vec::new()]), longer).skip(1).take(4).flatten().collect();
        for (step, limit) in [(1, 1), (1, 2), (1, 7), (5, 1), (5, 3), (37, 2), (2000, 1)] {
            simulate_import(keys.iter().step_by(step).cloned().collect(), limit);
        }
        assert_eq!(simulate_import(Vec::new(), 1), ImportCost { requests: 1, counted: 0 });
    }

    #[test]
    fn requests_and_counted_keys_are_in_proportion_to_the_keys() {
        const KEYS: usize = 50_000;
        const LIMIT: usize = 50;
        fn scattered(number: u64) -> u64 {
            number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
        }
        let kinds: [fn(u64) -> Vec<u8>; 4] = [
            |number| format!("key/{number:012}").into(),
            |number| format!("{number}").into(),
            |number| scattered(number).to_be_bytes().into(),
            |number| format!("/registry/pods/team-{}/web-{:x}", number % 70, scattered(number)).into(),
        ];
        for (kind, key) in kinds.into_iter().enumerate() {
            let ImportCost { requests, counted } = simulate_import((0..KEYS as u64).map(key).collect(), LIMIT);
            // If every range reached to the end of the key space, etcd would count each key 500
            // times.
            assert!(requests <= 3 * KEYS / LIMIT && counted <= 50 * KEYS, "kind {kind}: {requests}, {counted}");
        }
    }
}
