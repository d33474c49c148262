//! Tests that a restore uses as few requests as the cluster's feature level allows.

use super::{entries, path, write_entries};
use crate::kv::proxy::{ProxyAction, is_write, start_proxy};
use paxos::RESTORE_MAX;
use paxos_harness::{Cluster, kv, text, until};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

#[test]
fn format_1_is_restored_in_large_batches_from_feature_level_2_on() {
    let at_level = |level: u64| {
        let cluster = Cluster::started(1, &[("initial_feature_level", json!(level))]);
        until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
        cluster
    };
    let written: Vec<_> = (100..170).map(|key| json!({"key": key.to_string(), "val": "v", "ver": 7})).collect();
    let from = at_level(1);
    let too_many = json!({"entries": written[..=RESTORE_MAX]});
    let refused = until("an answer", || {
        from.ask(0, "POST", "/restore", Some(too_many.clone())).filter(|answer| answer.status != 503)
    });
    assert_eq!((refused.status, &refused.body["code"]), (413, &json!("too_large")));
    write_entries(&from, &written);
    let file = from.directory.path().join("backup");
    assert_eq!(kv(&from.http_addresses, &["backup", path(&file)]).0, 0);
    assert_eq!(entries(&file), written);

    for (level, expected) in [(1, &[32, 32, 6][..]), (2, &[70])] {
        let to = at_level(level);
        let batches = Arc::new(Mutex::new(Vec::new()));
        let seen = batches.clone();
        let proxy = start_proxy(&to.http_addresses[0], move |request| {
            if is_write(request) {
                let body: Value = serde_json::from_str(text(request).lines().last().expect("a body")).expect("JSON");
                seen.lock().expect("no thread panicked").extend(body["entries"].as_array().cloned());
            }
            ProxyAction::Forward
        });
        let (status, out, err) = kv(&[proxy], &["restore", path(&file)]);
        assert!(status == 0 && out.contains(r#""restored":70"#), "{status} {out} {err}");
        let mut batches = batches.lock().expect("no thread panicked");
        // A request may have been repeated.
        batches.dedup();
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), expected, "at level {level}");
        assert_eq!(batches.concat(), written);
    }
}
