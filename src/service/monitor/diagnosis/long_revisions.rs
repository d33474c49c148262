//! Finds revisions that are too long for some etcd clients to represent exactly.

use super::ClusterOverview;
use super::findings::{Finding, Severity};
use paxos_store::RevisionBumpOptions;

pub(super) fn check_revision_digit_count(overview: &ClusterOverview) -> Option<Finding> {
    // Check only nodes that run `paxos-etcd`. With the `node` binary, every restore produces a
    // revision of more than 14 digits by default.
    let of_etcd = overview.statuses().filter(|status| status.node_setup().is_paxos_etcd());
    let revision = of_etcd.filter_map(|status| status.revision).max()?;
    (revision >= RevisionBumpOptions::FIRST_15_DIGIT_REVISION).then(|| Finding {
        severity: Severity::Note,
        code: "long_revisions",
        nodes: Vec::new(),
        title: "revisions have more than 14 digits".into(),
        detail: format!(
            "the revision is {revision}. Lua clients, such as APISIX, round numbers this large, so their watches miss writes and \
             their compares fail"
        ),
        remedy: format!(
            "If you have such clients, copy the keys to a new cluster with `etcdctl make-mirror`, and restart the \
             clients there. To restore a snapshot that has shorter revisions, add `--revision-floor={revision}`."
        ),
    })
}
