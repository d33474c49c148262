//! Derives cluster names through restores and recoveries, and checks that the relations read from
//! the names match how they were derived.

use super::Tables;
use paxos_consensus::identity::lineage::{
    CLUSTER_NAME_BYTES_MAX, are_mismatched_restore_names, have_common_ancestor_cluster, is_derived_cluster_name,
    is_usable_as_cluster_name, recovered_cluster_name, restored_cluster_name,
};

#[derive(Debug)]
struct Cluster<'a> {
    name: String,
    token: &'a str,
    snapshot: Option<u64>,
    recoveries: u32,
}

/// Returns the clusters that derive from `token` by at most one restore, followed by each number of
/// recoveries in `counts`.
fn family<'a>(token: &'a str, counts: &[u32]) -> Vec<Cluster<'a>> {
    let mut all = Vec::new();
    for snapshot in [None, Some(1), Some(u64::MAX)] {
        let first = snapshot.map_or(token.to_owned(), |id| restored_cluster_name(token, id));
        for &recoveries in counts {
            let name = (0..recoveries).fold(first.clone(), |old, number| recovered_cluster_name(&old, 0xa << number));
            all.push(Cluster { name, token, snapshot, recoveries });
        }
    }
    all
}

pub(super) fn cases(tables: &Tables<'_>) {
    let tokens = ["pro", "prod", "prod-2026", "prod-202612301", "prod-westeuro", "prod+restored"];
    let all = Vec::from_iter(tokens.iter().flat_map(|token| family(token, &[0, 1, 9])));
    for one in &all {
        let is_derived = one.snapshot.is_some() || one.recoveries > 0;
        tables.expect(one, "whether its name can be a token", is_usable_as_cluster_name(&one.name), !is_derived);
        let unproven = is_derived_cluster_name(&one.name, false, one.token);
        tables.expect(one, "whether it descends without predecessors", unproven, one.snapshot.is_some());
        for other in &all {
            let pair = &(one, other);
            let is_related = one.token == other.token;
            tables.expect(
                pair,
                "whether they are related",
                have_common_ancestor_cluster(&one.name, &other.name),
                is_related,
            );
            let differ = is_related && one.snapshot.zip(other.snapshot).is_some_and(|(one, other)| one != other);
            tables.expect(
                pair,
                "whether they are two restores",
                are_mismatched_restore_names(&one.name, &other.name),
                differ,
            );
            let descends = is_derived_cluster_name(&one.name, true, other.token);
            tables.expect(
                pair,
                "whether the first descends from the other's token",
                descends,
                is_related && is_derived,
            );
        }
    }
    for token in (1..=CLUSTER_NAME_BYTES_MAX).map(|bytes| "t".repeat(bytes)).chain(["é".repeat(32)]) {
        tables.expect(&token, "whether it can be a token", is_usable_as_cluster_name(&token), token.len() <= 38);
        for one in family(&token, &[1, 2, 20]) {
            let is_kept = one.name.len() <= CLUSTER_NAME_BYTES_MAX && is_derived_cluster_name(&one.name, true, &token);
            tables.expect(&one, "whether its name fits, and shows its token", is_kept, true);
        }
    }
    let longest = recovered_cluster_name(&"t".repeat(CLUSTER_NAME_BYTES_MAX - 18), 1);
    tables.expect(
        &longest,
        "whether a recovery keeps all of it",
        recovered_cluster_name(&longest, 2).starts_with(&longest),
        true,
    );
    let [long, alike] = [1, 2].map(|last| format!("{last:x>55}"));
    for (name, first) in [
        (recovered_cluster_name(&long, 1), alike),
        (restored_cluster_name("prod", 1), restored_cluster_name("prod", 2)),
    ] {
        tables.expect(&(&name, &first), "whether it descends", is_derived_cluster_name(&name, true, &first), false);
    }
}
