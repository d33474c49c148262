//! Detects a leader whose round trip to a quorum is much longer than another voter's would be.

use super::findings::{Finding, Severity};
use super::{ClusterOverview, MemberOverview};

/// Moving the leadership is advised only if it shortens the leader's round trip to a quorum by at
/// least this many milliseconds, and also halves it. A smaller difference may be due to a busy CPU.
const ROUND_TRIP_GAIN_MS_MIN: f64 = 20.0;

/// Returns the round trip between two members. Load only inflates a measurement, so the smaller of
/// the two directions is used. Returns `None` if either direction is too busy to measure.
fn round_trip_between_ms(one: &MemberOverview, other: &MemberOverview) -> Option<f64> {
    let measured = |from: &MemberOverview, to: &MemberOverview| {
        let distances = &from.status.as_ref()?.health_samples.as_ref()?.reading.distances_ms;
        distances.iter().find(|(node, _)| *node == to.node).map(|(_, ms)| *ms)
    };
    Some(measured(one, other)?.min(measured(other, one)?))
}

pub(super) fn check_leader_distance(overview: &ClusterOverview) -> Option<Finding> {
    let working = || overview.voters().filter(|voter| voter.in_contact && !voter.lags);
    let to_quorum_ms = |voter: &MemberOverview, unknown: f64| {
        let peers = working().filter(|peer| peer.node != voter.node);
        let mut distances = Vec::from_iter(peers.map(|peer| round_trip_between_ms(voter, peer).unwrap_or(unknown)));
        distances.sort_by(f64::total_cmp);
        distances.get(overview.quorum_size().checked_sub(2)?).copied()
    };
    // Advise a move only if it certainly helps. So assume that an unmeasured link is fast for the
    // current leader, and slow for any voter that could replace it.
    let leader = working().find(|voter| Some(voter.node) == overview.leader)?;
    let present_ms = to_quorum_ms(leader, 0.0)?;
    let leader = leader.node;
    let candidates = working().filter_map(|voter| Some((voter.node, to_quorum_ms(voter, f64::INFINITY)?)));
    let (best, best_ms) = candidates.min_by(|a, b| a.1.total_cmp(&b.1))?;
    (present_ms >= best_ms + best_ms.max(ROUND_TRIP_GAIN_MS_MIN)).then(|| Finding {
        severity: Severity::Note,
        code: "far_leader",
        nodes: vec![leader],
        title: format!("the leader, node {leader}, is far from its peers"),
        detail: format!(
            "the leader's round trip to a majority takes {present_ms:.0} ms, but from node {best} it takes \
             {best_ms:.0} ms"
        ),
        remedy: format!(
            "Move the leadership with `kv leader move {best}`, unless most clients are near node {leader}."
        ),
    })
}
