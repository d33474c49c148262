//! Adjusts the advice in the cluster's health diagnosis while a member is being replaced: the
//! operator should finish that replacement, not start another one.

use super::ClusterOverview;
use super::findings::Finding;
use super::status::MemberReplacement;

/// The codes of the diagnosed problems for which the advice may be to replace a member.
const REPLACEMENT_FINDING_CODES: [&str; 4] = ["silent", "fenced", "store_refused", "slow_disk"];

pub(super) fn adapt_remedies_to_replacements(overview: &ClusterOverview, findings: &mut [Finding]) {
    let latest = overview.statuses().filter(|it| it.is_neither_removed_nor_fenced()).max_by_key(|it| it.applied);
    for &MemberReplacement { old, new } in
        latest.iter().flat_map(|it| &it.health_samples).flat_map(|it| &it.replacements)
    {
        let has_started = overview.members.iter().any(|it| it.node == new && (it.in_contact || it.status.is_some()));
        let next = if has_started {
            "Wait until the new node has caught up: `kv member list` shows its progress.".into()
        } else {
            format!(
                "Stop node {old} if both nodes have the same address, and start node {new} with the `node join` \
                 command that was printed for it. If node {new} is already running, read its log. To cancel the \
                 replacement, run `kv member remove {new}`."
            )
        };
        let is_affected = |it: &&mut Finding| {
            REPLACEMENT_FINDING_CODES.contains(&it.code) && (it.nodes == [old] || it.nodes == [new] && !has_started)
        };
        for finding in findings.iter_mut().filter(is_affected) {
            finding.remedy = format!("Node {new} is replacing node {old}. {next}");
            // Keep only the first sentence of the detail, which states the cause. The rest is the
            // affected node's own advice. That advice is outdated, because a node that is fenced
            // (barred from voting and serving) does not learn that it is being replaced.
            if finding.code != "silent"
                && let Some(end) = finding.detail.find(". ")
            {
                finding.detail.truncate(end);
            }
        }
    }
}
