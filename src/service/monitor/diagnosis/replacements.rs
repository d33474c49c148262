//! Adjusts the remedies of findings while a member is being replaced: the operator should finish
//! that replacement, not start another one.

use super::ClusterOverview;
use super::findings::Finding;
use super::status::Replacement;

/// The codes of the findings whose remedy may advise replacing a member.
const REPLACEMENT_FINDING_CODES: [&str; 4] = ["silent", "fenced", "store_refused", "slow_disk"];

pub(super) fn revise_remedies(overview: &ClusterOverview, findings: &mut [Finding]) {
    let latest = overview.statuses().filter(|it| it.is_active()).max_by_key(|it| it.applied);
    for &Replacement { old, new } in latest.iter().flat_map(|it| &it.health_samples).flat_map(|it| &it.replacements) {
        let has_started = overview.members.iter().any(|it| it.node == new && (it.in_contact || it.status.is_some()));
        let next = if has_started {
            "Wait until it has caught up: `kv member list` shows that.".into()
        } else {
            format!(
                "Stop node {old} if it has the same address, and start node {new} with the `node join` command that was \
                 printed for it. If it is already running, read its log. To give up, run `kv member remove {new}`."
            )
        };
        let is_affected = |it: &&mut Finding| {
            REPLACEMENT_FINDING_CODES.contains(&it.code) && (it.nodes == [old] || it.nodes == [new] && !has_started)
        };
        for finding in findings.iter_mut().filter(is_affected) {
            finding.remedy = format!("Node {new} is replacing node {old}. {next}");
            // Keep only the first sentence of the detail, which states the cause. The rest is the
            // node's own advice, which is outdated because a fenced node does not know of the
            // replacement.
            if finding.code != "silent"
                && let Some(end) = finding.detail.find(". ")
            {
                finding.detail.truncate(end);
            }
        }
    }
}
