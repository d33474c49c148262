//! Finds the snapshot items that differ between two states.
//!
//! `==` is not enough for this. It may call `0.0` and `-0.0` equal, or `1.0` and `1.00`, yet
//! readers and the comparison of states between nodes can tell them apart. So encodings are
//! compared, too.

use serde::Serialize;
use std::cmp::Ordering;
use std::mem::take;

/// Compares the encodings of values. It keeps its buffers, since a state can have millions of
/// items.
#[derive(Default)]
struct EncodingComparer {
    buffers: [Vec<u8>; 2],
}

impl EncodingComparer {
    /// A value that cannot be encoded counts as empty.
    fn are_equal<T: Serialize>(&mut self, one: &T, other: &T) -> bool {
        for (buffer, value) in self.buffers.iter_mut().zip([one, other]) {
            buffer.clear();
            *buffer = postcard::serialize_with_flavor(value, take(buffer)).unwrap_or_default();
        }
        self.buffers[0] == self.buffers[1]
    }
}

/// Compares two ordered lists of snapshot items, as
/// [`RuntimeMachine::changes`](super::RuntimeMachine::changes) does by default.
pub fn changed_items<P: Ord + Serialize, I: Eq + Serialize>(
    old: impl Iterator<Item = (P, I)>,
    new: impl Iterator<Item = (P, I)>,
) -> impl Iterator<Item = (P, Option<I>)> {
    let mut old = old.peekable();
    let mut new = new.peekable();
    let mut encodings = EncodingComparer::default();
    std::iter::from_fn(move || {
        loop {
            let order = match (old.peek(), new.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((old, _)), Some((new, _))) => match old.cmp(new) {
                    // The item is stored under another key now, so the old key is removed first.
                    Ordering::Equal if !encodings.are_equal(old, new) => Ordering::Less,
                    order => order,
                },
            };
            match order {
                Ordering::Less => return old.next().map(|(place, _)| (place, None)),
                Ordering::Greater => return new.next().map(|(place, item)| (place, Some(item))),
                Ordering::Equal => {
                    let ((_, before), (place, now)) = old.next().zip(new.next())?;
                    if before != now || !encodings.are_equal(&before, &now) {
                        return Some((place, Some(now)));
                    }
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A number that is compared without its sign.
    #[derive(Clone, Copy, Debug, Eq, Serialize)]
    struct Magnitude(i8);

    impl Ord for Magnitude {
        fn cmp(&self, other: &Self) -> Ordering {
            self.0.abs().cmp(&other.0.abs())
        }
    }

    impl PartialOrd for Magnitude {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl PartialEq for Magnitude {
        fn eq(&self, other: &Self) -> bool {
            self.cmp(other).is_eq()
        }
    }

    #[test]
    fn a_key_or_an_item_that_is_equal_but_has_another_encoding_has_changed() {
        let items = |pairs: [(i8, i8); 3]| pairs.into_iter().map(|(key, item)| (Magnitude(key), Magnitude(item)));
        let changes = changed_items(items([(1, 7), (2, 7), (3, 7)]), items([(1, -7), (-2, 7), (3, 7)]));
        let changes = Vec::from_iter(changes.map(|(key, item)| (key.0, item.map(|item| item.0))));
        assert_eq!(changes, [(1, Some(-7)), (2, None), (-2, Some(7))]);
    }
}
