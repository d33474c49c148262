//! The names of clusters that are made from the data of another, and which descends from which.
//!
//! Such a cluster needs a name of its own, so that it and the old one refuse each other. But a
//! member of `paxos-etcd` that loses its disk knows only etcd's token, and must still be fenced by
//! its peers. So the name begins with the one that the token gives.

/// The length of the longest name, in bytes.
pub const CLUSTER_NAME_MAX: usize = 64;
const RESTORED: &str = "+restored-";
/// So much of the old name fits into every new one, in bytes.
const STEM_MAX: usize = CLUSTER_NAME_MAX - RESTORED.len() - 16;
/// A recovery appends a dash and so many hexadecimal digits.
const RECOVERED_DIGITS: usize = 8;
/// So much of the old name fits before them, in bytes.
const KEPT_MAX: usize = CLUSTER_NAME_MAX - 1 - RECOVERED_DIGITS;

fn truncate(name: &str, bytes: usize) -> &str {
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
    format!("{}{RESTORED}{id:016x}", truncate(token, STEM_MAX))
}

/// The token and the ID in a name that has come from [`restored`]. A recovery may have cut the ID.
/// The recovery of a token that ends in `+restored` has too few digits.
fn split_restored(name: &str) -> Option<(&str, &str)> {
    let (token, rest) = name.split_once(RESTORED)?;
    let id = rest.split('-').next()?;
    (id.len() == 16 || token.len() + RESTORED.len() + id.len() == KEPT_MAX).then_some((token, id))
}

/// `name`, and then the names from which recoveries may have made it.
fn lineage(name: &str) -> impl Iterator<Item = &str> {
    let is_suffix = |text: &str| text.len() == RECOVERED_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
    std::iter::successors(Some(name), move |name| {
        name.rsplit_once('-').filter(|(_, suffix)| is_suffix(suffix)).map(|(before, _)| before)
    })
}

/// What a recovery keeps of the name `old`. A cut within an earlier suffix would end the lineage.
fn stem_for_recovery(old: &str) -> &str {
    lineage(old).find(|name| name.len() <= KEPT_MAX).unwrap_or_else(|| truncate(old, KEPT_MAX))
}

/// A new name for a cluster that is recovered from `old`, with a `random` suffix.
pub fn recovered(old: &str, random: u32) -> String {
    format!("{}-{random:0RECOVERED_DIGITS$x}", stem_for_recovery(old))
}

/// Whether the cluster `name` came from one called `first`, by a restore or by recoveries.
pub fn descends_from(name: &str, is_recovered: bool, first: &str) -> bool {
    if let Some((token, _)) = split_restored(name) {
        return token == truncate(first, STEM_MAX);
    }
    is_recovered && lineage(name).skip(1).any(|earlier| earlier == stem_for_recovery(first))
}

/// Whether two clusters have come from one name.
pub fn are_related(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| split_restored(name).map(|(token, _)| token).or(lineage(name).last()));
    one == other
}

/// Whether two clusters of one token have restored different snapshots, or with different members.
pub fn are_different_restores(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(split_restored);
    one.zip(other).is_some_and(|(one, other)| one.0 == other.0 && one.1 != other.1)
}
