//! The names of clusters that are made from the data of another.
//!
//! Such a cluster needs a name of its own, so that it and the old one refuse each other. But a
//! member of `paxos-etcd` that loses its disk knows only etcd's token, and must still be fenced by
//! its peers. So the name begins with the one that the token gives.

use super::CLUSTER_NAME_MAX;

const RESTORED: &str = "+restored-";
/// So much of the old name fits into every new one, in bytes.
const STEM_MAX: usize = CLUSTER_NAME_MAX - RESTORED.len() - 16;
/// A recovery appends a dash and so many hexadecimal digits.
const RECOVERED_DIGITS: usize = 8;

fn cut(name: &str, bytes: usize) -> &str {
    &name[..name.floor_char_boundary(bytes)]
}

/// Whether `token` can be a cluster's name as it is. Longer names that begin alike would count as
/// one, and a name such as `prod-20261230` would pass for a recovery of `prod`.
pub fn is_unambiguous(token: &str) -> bool {
    token.len() <= STEM_MAX && !token.contains(RESTORED) && lineage(token).nth(1).is_none()
}

/// The name of the cluster that members with this `token` restore. `id` stands for the members
/// and the snapshot.
pub fn restored(token: &str, id: u64) -> String {
    format!("{}{RESTORED}{id:016x}", cut(token, STEM_MAX))
}

/// `name`, and then the names from which recoveries may have made it.
fn lineage(name: &str) -> impl Iterator<Item = &str> {
    let is_suffix = |text: &str| text.len() == RECOVERED_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
    std::iter::successors(Some(name), move |name| {
        name.rsplit_once('-').filter(|(_, suffix)| is_suffix(suffix)).map(|(before, _)| before)
    })
}

/// What a recovery keeps of the name `old`. A cut within an earlier suffix would end the lineage.
fn kept(old: &str) -> &str {
    let bytes_max = CLUSTER_NAME_MAX - 1 - RECOVERED_DIGITS;
    lineage(old).find(|name| name.len() <= bytes_max).unwrap_or_else(|| cut(old, bytes_max))
}

/// A new name for a cluster that is recovered from `old`.
pub fn recovered(old: &str) -> String {
    format!("{}-{:0RECOVERED_DIGITS$x}", kept(old), rand::random::<u32>())
}

/// Whether [`recovered`] gives such a name to what is made from `cluster`.
pub fn is_named_after(name: &str, cluster: &str) -> bool {
    let before = name.rsplit_once('-').map(|(before, _)| before);
    before.is_some_and(|before| !before.is_empty() && cluster.starts_with(before))
}

/// Whether the cluster `name` came from one called `first`, by a restore or by recoveries.
pub(crate) fn descends_from(name: &str, is_recovered: bool, first: &str) -> bool {
    if let Some((token, _)) = name.split_once(RESTORED) {
        return token == cut(first, STEM_MAX);
    }
    is_recovered && lineage(name).skip(1).any(|earlier| earlier == kept(first))
}

/// Whether two clusters have come from one name.
pub(crate) fn are_related(one: &str, other: &str) -> bool {
    let [one, other] =
        [one, other].map(|name| name.split_once(RESTORED).map(|(token, _)| token).or(lineage(name).last()));
    one == other
}

pub(crate) fn are_different_restores(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| lineage(name).last()?.split_once(RESTORED));
    one.zip(other).is_some_and(|(one, other)| one.0 == other.0 && one.1 != other.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_looks_like_a_derived_name_is_ambiguous() {
        assert!(["prod", "prod-2026", "prod-202612301", "prod+restored"].into_iter().all(is_unambiguous));
        let derived = ["prod-20261230".into(), recovered("prod"), restored("prod", 1), "t".repeat(STEM_MAX + 1)];
        assert!(!derived.iter().any(|token| is_unambiguous(token)));
    }

    #[test]
    fn no_number_of_recoveries_hides_the_token() {
        for token in (1..=CLUSTER_NAME_MAX).map(|bytes| "t".repeat(bytes)) {
            for mut old in [token.clone(), restored(&token, 1)] {
                for _ in 0..20 {
                    let name = recovered(&old);
                    assert!(name.len() <= CLUSTER_NAME_MAX && is_named_after(&name, &old), "{name}");
                    assert!(descends_from(&name, true, &token), "{name}");
                    old = name;
                }
            }
        }
    }

    #[test]
    fn a_cluster_descends_from_its_token_and_from_no_other() {
        for token in ["prod", "prod-0123abcd", &"é".repeat(32)] {
            let (restored, twice) = (restored(token, u64::MAX), recovered(&recovered(token)));
            for (name, is_recovered) in [(&restored, false), (&recovered(&restored), true), (&twice, true)] {
                assert!(name.len() <= CLUSTER_NAME_MAX && descends_from(name, is_recovered, token), "{name}");
                assert!(["pro", "prod-2", "fresh"].iter().all(|other| !descends_from(name, is_recovered, other)));
            }
            assert!(!descends_from(&twice, false, token));
        }
        assert!(!descends_from(&restored("prod", 1), false, &restored("prod", 2)));
        let [long, alike] = [1, 2].map(|last| format!("{last:x>55}"));
        assert!(!descends_from(&recovered(&long), true, &alike));
    }
}
