//! `kv put` and `kv delete` of one key under `kv lock`.
//!
//! A write to `/kvstore/` cannot depend on another key. So these commands use a transaction, and
//! print the entry that `/kvstore/` would have returned.

use super::cli::PutOptions;
use super::lock_guard::{GuardedFailure, LockGuards};
use super::output::{self, ErrorExit};
use super::records::set_bytes_field;
use paxos::KEY_MAX;
use paxos_client::Store;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, to_base64};
use paxos_consensus::kv::VERSION_MAX;
use serde_json::{Value, json};
use std::time::Duration;

/// Sets `key` to `val`, or deletes it if `val` is empty.
pub(crate) fn write(
    store: &Store,
    guards: &LockGuards,
    key: &str,
    val: &[u8],
    options: &PutOptions,
) -> Result<(), ErrorExit> {
    // A transaction would accept these.
    if key.len() > KEY_MAX {
        return Err(Failure::Usage(format!("the key is longer than {KEY_MAX} bytes")).into());
    }
    if options.lease == Some(0) {
        return Err(Failure::Usage("the ID of a lease cannot be 0".into()).into());
    }
    let (ver, lease) =
        if val.is_empty() { (delete(store.client(), guards, key)?, 0) } else { put(store, guards, key, val, options)? };
    let mut entry = json!({"key": key, "ver": ver});
    set_bytes_field(&mut entry, "val", val);
    if options.ttl.is_some() || options.lease.is_some() {
        entry["lease"] = lease.into();
    }
    output::print_write_result(&entry);
    Ok(())
}

/// Returns the key's new version and its lease.
fn put(
    store: &Store,
    guards: &LockGuards,
    key: &str,
    val: &[u8],
    options: &PutOptions,
) -> Result<(u64, i64), ErrorExit> {
    let granted = options.ttl.map(|ttl| store.grant(Duration::from_secs(ttl))).transpose()?;
    let lease = granted.or(options.lease).unwrap_or(0);
    let key = to_base64(key.as_bytes());
    let txn = json!({"success": [
        {"put": {"key": key, "val": to_base64(val), "lease": lease}},
        {"get": {"key": key, "keys_only": true}},
    ]});
    let answer = guards.write_txn(store.client(), &txn, true);
    if let (Some(unused), Err(GuardedFailure::Stopped(_))) = (granted, &answer) {
        // If this fails, the lease expires by itself.
        let _ = store.revoke(unused);
    }
    Ok((version_read(&answer?["responses"][1]).unwrap_or_default(), lease))
}

/// Returns the key's new version.
fn delete(client: &Client, guards: &LockGuards, key: &str) -> Result<u64, ErrorExit> {
    let before = client.read(super::base64_key_request(client, "GET", key))?["ver"].as_u64().unwrap_or_default();
    let encoded = to_base64(key.as_bytes());
    let txn = json!({"success": [{"get": {"key": encoded, "keys_only": true}}, {"delete": {"key": encoded}}]});
    if let Some(deleted) = version_read(&guards.write_txn(client, &txn, true)?["responses"][0]) {
        return Ok((deleted + 1).min(VERSION_MAX));
    }
    // Deleting an absent key raises its version, which a transaction does not do. This request
    // removes no value, because any write since `before` makes it a conflict.
    let mut request = client.key_request("DELETE", key);
    request.add_parameter(&format!("ver={}", (before + 1).min(VERSION_MAX)));
    match client.write(request) {
        Ok(entry) => Ok(entry["ver"].as_u64().unwrap_or_default()),
        Err(Failure::Conflict(_)) => Ok(before),
        Err(failure) => Err(failure.into()),
    }
}

/// Returns the version of the key that the `response` to a read has found.
fn version_read(response: &Value) -> Option<u64> {
    response["get"]["records"][0]["ver"].as_u64()
}
