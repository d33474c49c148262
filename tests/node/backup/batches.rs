//! Tests that a restore uses as few requests as the cluster's feature level allows.

use super::whole::{backup_path, save_backup, start_alone};
use super::{entries, path, write_entries};
use crate::kv::proxy::{ProxyAction, is_write, start_proxy};
use paxos_harness::{kv, text};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

#[test]
fn format_1_is_restored_in_large_batches() {
    let written: Vec<_> = (100..170).map(|key| json!({"key": key.to_string(), "val": "v", "ver": 7})).collect();
    let from = start_alone();
    write_entries(&from, &written);
    save_backup(&from, 1);
    let file = PathBuf::from(backup_path(&from));
    assert_eq!(entries(&file), written);

    let to = start_alone();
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
    assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [70]);
    assert_eq!(batches.concat(), written);
}
