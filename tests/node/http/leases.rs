//! Tests how leases are granted, renewed, revoked and expired.

use super::watches::Watch;
use super::{ask, code, expect_ok, field_of_each, one_node, send};
use paxos_harness::until;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

#[test]
fn a_lease_is_granted_shown_renewed_and_revoked_with_its_keys() {
    let cluster = one_node();
    let granted = json!({"lease": -7, "ttl": 600});
    assert_eq!(expect_ok(&cluster, "POST", "/leases", Some(json!({"ttl": 600, "id": -7}))), granted);
    assert_eq!(code(&ask(&cluster, "POST", "/leases", Some(json!({"ttl": 9, "id": -7})))), "lease_exists");
    let grant_once = || send(&cluster, 0, "POST /leases", "idempotency-key: once\r\n", r#"{"ttl": 600}"#).1.body;
    let chosen = grant_once();
    assert_eq!(grant_once(), chosen);
    assert_eq!(expect_ok(&cluster, "GET", "/leases", None), json!({"leases": [-7, chosen["lease"]]}));
    let puts = ["a", "b"].map(|key| json!({"put": {"key": key, "val": "v", "lease": -7}}));
    expect_ok(&cluster, "POST", "/txn", Some(json!({"success": puts})));
    let remaining = |shown: Value| shown["remaining"].as_u64().expect("a number");
    until("time to pass", || (remaining(expect_ok(&cluster, "GET", "/leases/-7", None)) < 600).then_some(()));
    assert_eq!(expect_ok(&cluster, "PUT", "/leases/-7", None), granted);
    let shown = expect_ok(&cluster, "GET", "/leases/-7?keys=true", None);
    assert_eq!(json!([shown["lease"], shown["ttl"], shown["keys"]]), json!([-7, 600, ["a", "b"]]));
    assert!((500..=600).contains(&remaining(shown)));
    assert_eq!(
        expect_ok(&cluster, "GET", "/leases/-7?keys=true&encoding=base64", None)["keys"],
        json!(["YQ==", "Yg=="])
    );
    assert_eq!(code(&ask(&cluster, "PUT", "/leases/-7", Some(json!({"ttl": 5})))), "bad_body");
    assert_eq!(expect_ok(&cluster, "DELETE", "/leases/-7", None), json!({"lease": -7, "revision": 3}));
    assert_eq!(expect_ok(&cluster, "GET", "/range?prefix=", None)["count"], 0);
    for method in ["GET", "PUT", "DELETE"] {
        assert_eq!(code(&ask(&cluster, method, "/leases/-7", None)), "lease_not_found");
        assert_eq!(code(&ask(&cluster, method, "/leases/seven", None)), "bad_parameter");
    }
    for wrong in [json!({}), json!({"ttl": -1}), json!({"ttl": 1.5}), json!({"ttl": u64::MAX})] {
        assert!(matches!(ask(&cluster, "POST", "/leases", Some(wrong)).status, 400 | 413));
    }
}

#[test]
fn a_lease_ends_its_ttl_after_the_last_renewal_and_its_keys_go_in_one_revision() {
    let cluster = one_node();
    // On a slow machine the lease may end before its renewal.
    let (mut watch, renewed) = until("a renewal in time", || {
        let lease = expect_ok(&cluster, "POST", "/leases", Some(json!({"ttl": 3})))["lease"].clone();
        let puts = ["a", "b"].map(|key| json!({"put": {"key": key, "val": "v", "lease": lease}}));
        let attached = ask(&cluster, "POST", "/txn", Some(json!({"success": puts}))).body["revision"].as_i64()?;
        let path = format!("/leases/{lease}");
        until("a second to pass", || {
            (ask(&cluster, "GET", &path, None).body["remaining"].as_u64() < Some(2)).then_some(())
        });
        let renewed = Instant::now();
        (ask(&cluster, "PUT", &path, None).status == 200)
            .then(|| (Watch::open(&cluster, 0, &format!("prefix=&revision={}", attached + 1)), renewed))
    });
    let events = watch.events(2);
    assert!(renewed.elapsed() >= Duration::from_secs(3), "{:?}", renewed.elapsed());
    assert_eq!(field_of_each(&events, "type"), json!(["delete", "delete"]));
    assert_eq!(events[0]["mod_revision"], events[1]["mod_revision"]);
    assert_eq!(expect_ok(&cluster, "GET", "/leases", None), json!({"leases": []}));
}
