//! Tests the rules of the diagnosis on simulated statuses.

use super::*;
use serde_json::json;

/// Diagnoses a healthy cluster of `count` nodes, led by node 0, after `fault` has modified their
/// statuses. A `null` status means that the node does not respond.
fn diagnose(count: u64, fault: impl Fn(&mut [Value])) -> Diagnosis {
    let each = |of: fn(u64) -> Value| (0..count).map(of).collect::<Vec<_>>();
    let status = |node| {
        json!({
            "node": node, "cluster": "c", "cluster_id": "1", "role": if node == 0 { "leader" } else { "follower" },
            "leader": 0, "ballot": "9.0", "decided": 100, "applied": 100, "uptime_seconds": 60,
            "level": {"present": 2, "supported": 2}, "protocol": {"digest": "a1", "checked": true},
            "members": each(|node| json!({"node": node, "rpc": format!("peer{node}"), "store": "", "votes": true})),
            "vitals": {
                "sync_ms": 1, "decided_earlier": 90, "connected": each(Value::from),
                "peers": each(|node| json!({"node": node})),
            },
        })
    };
    let mut statuses: Vec<Value> = (0..count).map(status).collect();
    fault(&mut statuses);
    let answer = |(node, status): (u64, Value)| {
        let status = if status.is_null() { Err("refused".into()) } else { Ok(status) };
        Answer { node: Some(node), address: format!("host{node}"), status }
    };
    Diagnosis::from_answers((0..).zip(statuses).map(answer).collect())
}

fn codes(diagnosis: &Diagnosis) -> String {
    diagnosis.findings.iter().map(|finding| finding.code).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_fault_has_its_finding_and_no_other() {
    let loss = |round| json!({"ms_ago": 2, "kind": "leader_lost", "ballot": format!("{round}.0"), "text": ""});
    // These newer events push the leader losses out of the displayed list.
    let newer =
        (0..LISTED_EVENTS_MAX).map(|number| json!({"ms_ago": 1, "kind": "unknown", "text": number.to_string()}));
    let losses = |count: u32| (0..count).map(loss).chain(newer.clone()).collect::<Value>();
    for (node, path, value, wanted, survives) in [
        (1, "applied", json!(90), "", 1),
        (1, "applied", json!(89), "lagging", 0),
        (1, "role", json!("leader"), "two_leaders", 1),
        (1, "cluster_id", json!("2"), "two_clusters", 1),
        (1, "other_clusters", json!([{"address": "elsewhere", "cluster_id": "2"}]), "stranger", 1),
        (1, "other_clusters", json!([{"address": "peer2", "cluster_id": "2"}]), "", 1),
        (1, "cluster_id", Value::Null, "", 1),
        (1, "leader", Value::Null, "cut_off", 0),
        (1, "fenced", json!("why"), "fenced", 0),
        (1, "full", json!(true), "store_full", 1),
        (1, "file_system", json!({"id": 1, "free_bytes": 0, "nearly_full": true}), "disk_nearly_full", 1),
        (1, "decided", json!("text"), "unreachable", 1),
        (1, "refuses", json!([{"node": 2, "why": ""}]), "store_refused", 1),
        (1, "level supported", json!(3), "upgrade", 1),
        (1, "version", json!("9"), "upgrade", 1),
        (1, "protocol digest", json!("b2"), "protocols", 1),
        (1, "protocol digest", json!("unknown"), "", 1),
        (1, "protocol checked", json!(false), "unchecked", 1),
        (0, "vitals", Value::Null, "", 1),
        (0, "vitals peers", json!([{"node": 1, "round_trip_ms": 150}]), "cut_off slow_link", 0),
        (1, "vitals sync_ms", json!(50), "slow_disk", 1),
        (1, "vitals damage", json!("why"), "store_damaged", 1),
        (1, "vitals has_files_aside", json!(true), "repaired", 1),
        (1, "vitals disk_error", json!("why"), "disk_error", 1),
        (1, "vitals connected", json!([0]), "broken_link", 1),
        (1, "vitals takes_certificates", json!(true), "admits_everybody", 1),
        (1, "vitals exposed", json!(true), "no_tls no_users", 1),
        (1, "vitals certificate", json!({"days": 31, "file": "ca"}), "", 1),
        (1, "vitals certificate", json!({"days": 30, "file": "ca"}), "certificate", 1),
        (1, "vitals certificate_error", json!("why"), "certificate_files", 1),
        (1, "vitals limits", json!({"leases": {"used": 800, "max": 1000}}), "", 1),
        (1, "vitals limits", json!({"leases": {"used": 801, "max": 1000}}), "near_limit", 1),
        (1, "vitals limits", json!({"of_a_newer_release": {"used": 9, "max": 10}}), "near_limit", 1),
        (1, "vitals limits", json!({"memory": {"used": 801, "max": null}}), "", 1),
        (1, "vitals events", losses(5), "", 1),
        (1, "vitals events", losses(6), "elections", 1),
    ] {
        let found = diagnose(3, |all| *path.split(' ').fold(&mut all[node], |it, name| &mut it[name]) = value.clone());
        assert_eq!((&*codes(&found), found.survives), (wanted, Some(survives)), "{path}: {value}");
        assert_eq!(found.healthy, matches!(wanted, "" | "unchecked" | "repaired"));
    }
}

#[test]
fn a_limit_is_reported_once_for_all_nodes_and_not_beside_the_finding_that_it_is_full() {
    let near = |name: &str, fault: fn(&mut [Value])| {
        diagnose(3, |all| {
            for (status, used) in all.iter_mut().zip([10, 95, 85]) {
                status["vitals"]["limits"][name] = json!({"used": used, "max": 100});
            }
            fault(all);
        })
    };
    let found = near("leases", |_| ());
    assert_eq!((&*codes(&found), &*found.findings[0].nodes), ("near_limit", &[1, 2][..]));
    assert_eq!(found.findings[0].title, "95% of the limit on leases is used");
    let one_full = near("disk", |all| all[1]["full"] = true.into());
    assert_eq!((&*codes(&one_full), &*one_full.findings[1].nodes), ("store_full near_limit", &[2][..]));
    let at_limit =
        near("memory", |all| all[1]["memory"] = json!({"full": true, "data_bytes": 9, "data_limit_bytes": 9}));
    assert_eq!(codes(&at_limit), "memory_full");
    let short = near("memory", |all| all[1]["memory"] = json!({"full": true, "data_bytes": 8, "data_limit_bytes": 9}));
    assert_eq!(codes(&short), "memory_full near_limit");
}

#[test]
fn when_nodes_refuse_each_other_the_one_outside_the_quorum_is_blamed() {
    let refusal = |node: u64| json!([{"node": node, "why": ""}]);
    let named = |by_leader: Value| {
        let found = diagnose(3, |all| {
            all[0]["refuses"] = by_leader.clone();
            all[2]["refuses"] = refusal(0);
            all[2]["leader"] = Value::Null;
        });
        let of_stores = found.findings.into_iter().filter(|it| ["store_refused", "two_clusters"].contains(&it.code));
        of_stores.map(|it| (it.code, it.nodes)).collect::<Vec<_>>()
    };
    assert_eq!(named(refusal(2)), [("two_clusters", vec![2])]);
    assert_eq!(named(json!([])), [("store_refused", vec![0])]);
}

#[test]
fn a_refusal_by_a_fenced_node_or_of_a_former_member_is_no_finding() {
    let refusal = |node: u64| json!([{"node": node, "why": ""}]);
    assert_eq!(codes(&diagnose(3, |all| (all[2]["refuses"], all[2]["fenced"]) = (refusal(0), "why".into()))), "fenced");
    assert!(diagnose(3, |all| all[0]["refuses"] = refusal(7)).healthy);
}

#[test]
fn the_remedy_warns_against_erasing_a_fenced_majority_with_data() {
    for (fenced, applied, warns) in [(2, 9, true), (1, 9, false), (2, 0, false)] {
        let fence = |status: &mut Value| (status["fenced"], status["applied"]) = ("why".into(), applied.into());
        let found = diagnose(3, |all| all[3 - fenced..].iter_mut().for_each(fence));
        assert_eq!(found.findings.iter().any(|it| it.remedy.contains("Erase nothing")), warns, "{fenced} {applied}");
    }
}

#[test]
fn the_summary_counts_only_working_voters() {
    assert_eq!(diagnose(5, |_| ()).summary, "Healthy. Survives 2 more failures. All nodes run the checked protocol.");
    assert_eq!(codes(&diagnose(4, |_| ())), "even_voters");
    let repairing = diagnose(3, |all| all.iter_mut().for_each(|status| status["members"][2]["votes"] = false.into()));
    assert!(repairing.findings[0].remedy.starts_with("Wait while a learner"));
    let without_learner = diagnose(4, |all| {
        all.iter_mut().for_each(|status| status["members"][3]["votes"] = false.into());
        all[3] = Value::Null;
        all[0]["vitals"]["peers"][3]["silent"] = true.into();
    });
    assert_eq!(
        without_learner.summary,
        "Not healthy: node 3 is silent. Survives 1 more failure. All nodes that answer run the checked protocol."
    );
    let killed = diagnose(3, |all| (all[2], all[0]["vitals"]["connected"]) = (Value::Null, json!([1])));
    assert_eq!((&*codes(&killed), killed.survives), ("silent", Some(0)));
    assert!(
        diagnose(3, |all| (all[2]["uptime_seconds"], all[0]["vitals"]["peers"]) = (0.into(), json!([{"node": 1}])))
            .healthy
    );
    let undecided =
        diagnose(3, |all| all.iter_mut().for_each(|it| (it["role"], it["leader"]) = ("candidate".into(), Value::Null)));
    assert!(undecided.findings[0].remedy.starts_with("Enough voters are running"));
    let alone = diagnose(3, |all| (all[0], all[1], all[2]["leader"]) = Default::default());
    assert_eq!((&*codes(&alone), alone.survives), ("no_quorum silent silent", None));
    assert_eq!(diagnose(3, |all| all.fill(Value::Null)).summary, "Not healthy: no node reports its status.");
}

#[test]
fn no_node_is_blamed_without_evidence() {
    let at_fenced = diagnose(3, |all| (all[0], all[1], all[2]["fenced"]) = (Value::Null, Value::Null, "why".into()));
    assert_eq!(
        (&*codes(&at_fenced), &*at_fenced.summary),
        ("fenced no_answer", "Not healthy: node 2 is fenced (and 1 more).")
    );
    assert_eq!(codes(&diagnose(3, |all| all[..2].fill(Value::Null))), "unreachable unreachable");
    let trips = json!([{"node": 1, "heartbeat_ms": 300}, {"node": 2, "heartbeat_ms": 300}]);
    let with_resend = |ms: u32| {
        diagnose(3, |all| (all[0]["vitals"]["peers"], all[0]["vitals"]["resend_ms"]) = (trips.clone(), ms.into()))
    };
    assert_eq!(with_resend(50).findings[0].title, "the network of node 0 is slow");
    assert!(with_resend(900).healthy);
}

#[test]
fn a_saturated_or_distant_link_is_named_with_its_direction() {
    let with = |link: Value| diagnose(3, |all| all[2]["vitals"]["peers"][1]["link"] = link.clone());
    assert_eq!(codes(&with(json!({"utilization": 0.5, "round_trip_ms": 30}))), "");
    let saturated = with(json!({"utilization": 0.9, "round_trip_ms": 300}));
    assert!(saturated.summary.starts_with("Not healthy: the link from node 2 to node 1 is saturated. "));
    let distant = with(json!({"round_trip_ms": 300}));
    assert_eq!((distant.healthy, &*distant.findings[0].detail), (true, "node 2 to node 1: 300 ms"));
}

#[test]
fn a_few_slots_are_no_lag_in_a_slow_cluster() {
    let at =
        |slot: u64| codes(&diagnose(3, |all| (all[0]["allowance_ms"], all[1]["applied"]) = (9000.into(), slot.into())));
    assert_eq!([at(89), at(1)], ["", "lagging"]);
}

#[test]
fn a_leader_is_far_only_if_another_voter_is_much_nearer_to_a_majority() {
    // Builds a cluster with two sites. The nodes with a number lower than `split` are at the first
    // site, and the others are at the second.
    let with = |count: u64, split: u64, within_ms: u32, between_ms: u32| {
        diagnose(count, |all| {
            for (from, status) in (0..).zip(all) {
                let to = |to| json!([to, if (from < split) == (to < split) { within_ms } else { between_ms }]);
                status["vitals"]["distances_ms"] = (0..count).map(to).collect();
            }
        })
    };
    for (far, best) in [(with(3, 1, 2, 30), 1), (with(5, 1, 2, 100), 1), (with(5, 2, 2, 100), 2)] {
        assert_eq!(codes(&far), "far_leader");
        assert!(far.findings[0].remedy.contains(&format!("`kv leader move {best}`")));
    }
    for fine in [with(3, 1, 100, 100), with(3, 1, 70, 100), with(3, 1, 1, 15), with(3, 2, 2, 100), with(5, 3, 2, 100)] {
        assert_eq!(codes(&fine), "");
    }
}

#[test]
fn a_replacement_that_has_begun_is_not_advised_again() {
    for (replacements, is_advised) in [(json!([]), true), (json!([{"old": 3, "new": 4}]), false)] {
        let found = diagnose(5, |all| {
            all.iter_mut().for_each(|it| it["vitals"]["replacements"] = replacements.clone());
            all[0]["vitals"]["connected"] = json!([1, 2]);
            all[3..].fill(Value::Null);
        });
        assert_eq!(codes(&found), "silent silent");
        assert!(found.findings.iter().all(|it| it.remedy.contains("kv member replace") == is_advised), "{found:?}");
    }
}

#[test]
fn another_version_may_have_another_protocol() {
    let found = diagnose(3, |statuses| {
        statuses[1]["version"] = json!("9");
        statuses[1]["protocol"]["digest"] = json!("b2");
    });
    assert_eq!(codes(&found), "upgrade");
}

#[test]
fn a_cluster_below_the_served_level_is_not_told_to_upgrade_node_by_node() {
    let remedy = |present: u32| {
        let level = json!({"present": present, "supported": present + 1});
        let found = diagnose(3, |statuses| statuses.iter_mut().for_each(|status| status["level"] = level.clone()));
        serde_json::to_string(&found.findings).unwrap()
    };
    assert!(remedy(paxos_store::LEVEL_MIN - 1).contains("finish by themselves"));
    assert!(remedy(paxos_store::LEVEL_MIN).contains("kv upgrade finish"));
}
