//! Names the clusters that are restored or recovered from another cluster's data, and tells from
//! the names which cluster descends from which.
//!
//! Such a cluster needs a name of its own, so that it and the old cluster refuse each other's
//! connections. But a member of `paxos-etcd` that loses its disk knows only the *token* (etcd's
//! `--initial-cluster-token`), and its peers must still be able to fence it. So the new name begins
//! with the name that is derived from the token, as in `prod+restored-<16 hex digits>` after a
//! restore, or `prod-<8 hex digits>` after a recovery.

/// The maximum length of a cluster name, in bytes.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Separates the token from the ID in the name of a restored cluster.
const RESTORED_SEPARATOR: &str = "+restored-";
/// How many bytes of the old cluster name fit into the name of a restored cluster, before
/// [`RESTORED_SEPARATOR`] and the 16 digits of the ID.
const RESTORED_PREFIX_BYTES_MAX: usize = CLUSTER_NAME_BYTES_MAX - RESTORED_SEPARATOR.len() - 16;
/// A recovery appends a dash and this many hexadecimal digits to the cluster name.
const RECOVERY_SUFFIX_HEX_DIGITS: usize = 8;
/// How many bytes of the old cluster name fit into the name of a recovered cluster, before the dash
/// and the random digits.
const RECOVERED_PREFIX_BYTES_MAX: usize = CLUSTER_NAME_BYTES_MAX - 1 - RECOVERY_SUFFIX_HEX_DIGITS;

fn truncate_at_char_boundary(name: &str, bytes: usize) -> &str {
    &name[..name.floor_char_boundary(bytes)]
}

/// Whether `token` (etcd's `--initial-cluster-token`) can be used as a cluster name unchanged.
/// There are two conditions:
///
/// - The token is short. A restore truncates long names, so two long tokens could end up as the
///   same name.
/// - The token does not look like the name of a restored or recovered cluster. For example,
///   `prod-20261230` would be mistaken for a recovery of `prod`.
pub fn is_usable_as_cluster_name(token: &str) -> bool {
    token.len() <= RESTORED_PREFIX_BYTES_MAX
        && !token.contains(RESTORED_SEPARATOR)
        && name_and_ancestors(token).nth(1).is_none()
}

/// Returns the name for a cluster that is restored from a snapshot. `token` is the cluster token of
/// its members, and `id` identifies the member list and the snapshot.
pub fn restored_cluster_name(token: &str, id: u64) -> String {
    format!("{}{RESTORED_SEPARATOR}{id:016x}", truncate_at_char_boundary(token, RESTORED_PREFIX_BYTES_MAX))
}

/// The parts of a restored cluster's name.
struct RestoredName<'a> {
    /// The members' `--initial-cluster-token`, possibly truncated.
    token: &'a str,
    /// The hexadecimal digits that identify the member list and the snapshot.
    id: &'a str,
}

/// Splits the name of a restored cluster (`<token>+restored-<ID>`) into its parts, or returns
/// `None` for any other name. The ID may be incomplete, because a later recovery can truncate the
/// name. Recovering a cluster that is called `prod+restored` gives a similar name, but its suffix
/// is too short to be taken for an ID.
fn parse_restored_name(name: &str) -> Option<RestoredName<'_>> {
    let (token, rest) = name.split_once(RESTORED_SEPARATOR)?;
    let id = rest.split('-').next()?;
    (id.len() == 16 || token.len() + RESTORED_SEPARATOR.len() + id.len() == RECOVERED_PREFIX_BYTES_MAX)
        .then_some(RestoredName { token, id })
}

/// Yields `name`, and then each earlier name from which a recovery may have derived it.
fn name_and_ancestors(name: &str) -> impl Iterator<Item = &str> {
    let is_suffix =
        |text: &str| text.len() == RECOVERY_SUFFIX_HEX_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    std::iter::successors(Some(name), move |name| {
        name.rsplit_once('-').filter(|(_, suffix)| is_suffix(suffix)).map(|(before, _)| before)
    })
}

/// Returns the beginning of the cluster name `old` to which a recovery appends its suffix. If `old`
/// is too long, the suffixes of earlier recoveries are dropped whole, because a truncated suffix
/// would no longer be recognised.
fn prefix_kept_by_recovery(old: &str) -> &str {
    name_and_ancestors(old)
        .find(|name| name.len() <= RECOVERED_PREFIX_BYTES_MAX)
        .unwrap_or_else(|| truncate_at_char_boundary(old, RECOVERED_PREFIX_BYTES_MAX))
}

/// Returns the name for a cluster that is recovered from the cluster named `old`. The suffix is
/// `random` in hexadecimal.
pub fn recovered_cluster_name(old: &str, random: u32) -> String {
    format!("{}-{random:0RECOVERY_SUFFIX_HEX_DIGITS$x}", prefix_kept_by_recovery(old))
}

/// Whether the cluster called `name` was derived from the cluster called `first`, by a restore or
/// by recoveries. An ordinary name can look like that of a recovered cluster, so the suffix that a
/// recovery appends is considered only if `is_recovered` is true.
pub fn is_derived_cluster_name(name: &str, is_recovered: bool, first: &str) -> bool {
    if let Some(RestoredName { token, .. }) = parse_restored_name(name) {
        return token == truncate_at_char_boundary(first, RESTORED_PREFIX_BYTES_MAX);
    }
    is_recovered && name_and_ancestors(name).skip(1).any(|earlier| earlier == prefix_kept_by_recovery(first))
}

/// Whether two cluster names descend from the same original name.
pub fn have_common_ancestor_cluster(one: &str, other: &str) -> bool {
    let [one, other] =
        [one, other].map(|name| parse_restored_name(name).map(|parts| parts.token).or(name_and_ancestors(name).last()));
    one == other
}

/// Whether the cluster names `one` and `other` belong to restored clusters that have the same
/// `--initial-cluster-token`, but differ in their snapshot or their member list.
pub fn are_mismatched_restore_names(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(parse_restored_name);
    one.zip(other).is_some_and(|(one, other)| one.token == other.token && one.id != other.id)
}
