//! Tests the parameters that `/kvstore/` has from feature level 2 on: `encoding`, `ttl` and
//! `lease`.

use super::{ask, one_node, send};
use paxos_harness::until;
use serde_json::json;

#[test]
fn binary_keys_and_values_are_shown_only_in_base64() {
    let cluster = one_node();
    let put = |path: &str, body| ask(&cluster, "PUT", path, Some(body));
    let get = |path: &str| ask(&cluster, "GET", path, None);
    // The key `k` in the path, with the value FF.
    let entry = json!({"key": "aw==", "val": "/w==", "ver": 1});
    assert_eq!(put("/kvstore/k?encoding=base64", json!({"key": "aw==", "val": "/w=="})).body, entry);
    assert_eq!(get("/kvstore/k?encoding=base64").body, entry);
    let refused = get("/kvstore/k");
    assert!(refused.status == 406 && refused.body.to_string().contains("encoding=base64"), "{refused:?}");
    let conflict = put("/kvstore/k", json!({"val": "v", "ver": 1}));
    assert_eq!((conflict.status, conflict.body), (409, json!({"key": "k", "val_base64": "/w==", "ver": 1})));
    assert_eq!(put("/kvstore/k?encoding=base64", json!({"val": "?"})).body["code"], "bad_body");

    // The key FE.
    let binary = "/kvstore/?encoding=base64&key=%2Fg%3D%3D";
    assert_eq!(put(binary, json!({"val": "dg=="})).body, json!({"key": "/g==", "val": "dg==", "ver": 1}));
    assert_eq!((get("/kvstore/").status, get("/kvstore/?prefix=k").body), (406, json!(["k"])));
    assert_eq!(get("/kvstore/?encoding=base64").body, json!(["aw==", "/g=="]));
    assert_eq!(ask(&cluster, "DELETE", binary, None).body, json!({"key": "/g==", "val": "", "ver": 2}));
    let (head, listed) = send(&cluster, 0, "GET /kvstore/", "", "");
    assert!(listed.body == json!(["k"]) && head.contains("paxos-revision: 4\r\n"), "{head}\n{listed:?}");
}

#[test]
fn a_key_ends_with_its_lease() {
    let cluster = one_node();
    let put = |path: &str| ask(&cluster, "PUT", path, Some(json!({"val": "v"})));
    let lease = put("/kvstore/stays?ttl=3600").body["lease"].as_i64().expect("a lease");
    assert_eq!(put(&format!("/kvstore/too?lease={lease}")).body["lease"], lease);
    assert_eq!(put(&format!("/kvstore/k?lease={}", lease + 1)).body["code"], "lease_not_found");
    for wrong in ["ttl=0", "lease=0", "ttl=1&lease=1", "ttl=9000000001"] {
        assert_eq!(put(&format!("/kvstore/k?{wrong}")).status, 400, "{wrong}");
    }
    assert_eq!(put("/kvstore/k?ttl=2").body["ver"], 1);
    let ended = until("the key to end", || {
        Some(ask(&cluster, "GET", "/kvstore/k?wait_ver_gt=1", None).body).filter(|entry| entry["ver"] == 2)
    });
    assert_eq!(ended["val"], "");
    assert_eq!(ask(&cluster, "GET", "/kvstore/", None).body, json!(["stays", "too"]));
}
