//! Names the clusters that are restored or recovered from another cluster's data, and tells from
//! the names which cluster descends from which.
//!
//! Such a cluster needs a name of its own, so that it and the old one refuse each other. But a
//! member of `paxos-etcd` that loses its disk knows only etcd's token, and must still be fenced by
//! its peers. So the new name begins with the name that is derived from the token.

/// The length of the longest name, in bytes.
pub const CLUSTER_NAME_MAX: usize = 64;
const RESTORED: &str = "+restored-";
/// The number of bytes of the old name that fit into every new name.
const STEM_MAX: usize = CLUSTER_NAME_MAX - RESTORED.len() - 16;
/// A recovery appends a dash and this many hexadecimal digits to the cluster name.
const RECOVERED_DIGITS: usize = 8;
/// The number of bytes of the old name that fit before the suffix of a recovery.
const KEPT_MAX: usize = CLUSTER_NAME_MAX - 1 - RECOVERED_DIGITS;

fn truncate(name: &str, bytes: usize) -> &str {
    &name[..name.floor_char_boundary(bytes)]
}

/// Whether `token` can be used as a cluster name unchanged. Long names with the same beginning
/// would be truncated to one name, and a name such as `prod-20261230` would look like a recovery of
/// `prod`.
pub fn is_unambiguous(token: &str) -> bool {
    token.len() <= STEM_MAX && !token.contains(RESTORED) && lineage(token).nth(1).is_none()
}

/// The name of a cluster that is restored from a snapshot by members with this `token`. `id`
/// identifies the members and the snapshot.
pub fn restored(token: &str, id: u64) -> String {
    format!("{}{RESTORED}{id:016x}", truncate(token, STEM_MAX))
}

/// Splits a name that [`restored`] has made into the token and the ID. A later recovery may have
/// truncated the ID. Returns `None` for the recovery of a token that ends in `+restored`, whose
/// suffix has too few digits.
fn split_restored(name: &str) -> Option<(&str, &str)> {
    let (token, rest) = name.split_once(RESTORED)?;
    let id = rest.split('-').next()?;
    (id.len() == 16 || token.len() + RESTORED.len() + id.len() == KEPT_MAX).then_some((token, id))
}

/// Yields `name`, and then each earlier name from which a recovery may have derived it.
fn lineage(name: &str) -> impl Iterator<Item = &str> {
    let is_suffix = |text: &str| text.len() == RECOVERED_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    std::iter::successors(Some(name), move |name| {
        name.rsplit_once('-').filter(|(_, suffix)| is_suffix(suffix)).map(|(before, _)| before)
    })
}

/// The part of the name `old` that a recovery keeps. Earlier suffixes are dropped whole, because a
/// truncated suffix would no longer be recognised.
fn stem_for_recovery(old: &str) -> &str {
    lineage(old).find(|name| name.len() <= KEPT_MAX).unwrap_or_else(|| truncate(old, KEPT_MAX))
}

/// A new name for a cluster that is recovered from `old`, with a `random` suffix.
pub fn recovered(old: &str, random: u32) -> String {
    format!("{}-{random:0RECOVERED_DIGITS$x}", stem_for_recovery(old))
}

/// Whether the cluster `name` descends from a cluster called `first`, by a restore or by
/// recoveries.
pub fn descends_from(name: &str, is_recovered: bool, first: &str) -> bool {
    if let Some((token, _)) = split_restored(name) {
        return token == truncate(first, STEM_MAX);
    }
    is_recovered && lineage(name).skip(1).any(|earlier| earlier == stem_for_recovery(first))
}

/// Whether two cluster names descend from the same original name.
pub fn are_related(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| split_restored(name).map(|(token, _)| token).or(lineage(name).last()));
    one == other
}

/// Whether two clusters have the same token, but were restored from different snapshots or with
/// different members.
pub fn are_different_restores(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(split_restored);
    one.zip(other).is_some_and(|(one, other)| one.0 == other.0 && one.1 != other.1)
}
