//! `kv list`, `kv txn` and `kv compact`, and how records are printed.

use super::json_lines::LineFormatter;
use super::lock_guard::{LockGuards, is_txn_answer};
use super::output::{self, ErrorExit};
use super::refusals::RejectionReason;
use super::value::{self, FileInput};
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, to_base64};
use paxos_client::{Error, Event, Record, Store};
use paxos_runtime::util::strict_json::Once;
use paxos_runtime::util::text_file;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;

/// The maximum number of bytes that are read for a transaction. Nodes have a much lower limit.
const TXN_BYTES_MAX: usize = 16 << 20;

/// Stores `bytes` in the JSON `object`: in the field `name` if they are UTF-8, and otherwise as
/// base64 in the field `{name}_base64`.
pub(crate) fn set_bytes_field(object: &mut Value, name: &str, bytes: &[u8]) {
    match str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = to_base64(bytes).into(),
    }
}

fn record_to_json(record: &Record) -> Value {
    let Record { ver, create_revision, mod_revision, version, lease, .. } = record;
    let mut object = json!({
        "ver": ver,
        "create_revision": create_revision,
        "mod_revision": mod_revision,
        "version": version,
        "lease": lease,
    });
    set_bytes_field(&mut object, "key", &record.key);
    set_bytes_field(&mut object, "val", &record.val);
    object
}

/// Converts an event to the JSON that is printed.
pub(crate) fn event_to_json(event: &Event) -> Value {
    let mut object = record_to_json(&event.record);
    object["type"] = if event.deleted { "delete" } else { "put" }.into();
    if let Some(previous) = &event.previous {
        object["previous"] = record_to_json(previous);
    }
    object
}

pub(crate) fn print_records_with_prefix(
    store: &Store,
    prefix: &str,
    revision: Option<i64>,
    print_revision: bool,
) -> Result<(), ErrorExit> {
    let listing = match revision {
        Some(revision) => store.list_at(prefix, revision)?,
        None => store.list(prefix)?,
    };
    let first = print_revision.then(|| json!({"revision": listing.revision}));
    let mut formatter = LineFormatter::default();
    let mut lines = formatter.push(first.into_iter().chain(listing.records.iter().map(record_to_json)));
    lines.extend(formatter.finish());
    Ok(output::print_lines(lines.iter().map(String::as_str))?)
}

/// Returns whether all operations of a transaction are reads.
fn is_read_only(txn: &Value) -> bool {
    let mut operations = ["success", "failure"].iter().filter_map(|branch| txn[branch].as_array()).flatten();
    operations.all(|operation| {
        operation.get("put").is_none() && operation.get("delete").is_none() && is_read_only(&operation["txn"])
    })
}

/// Any JSON in which no object has a field twice.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a field is given twice")]
#[expect(dead_code, reason = "the value is only parsed")]
enum Unambiguous {
    Object(Once<Unambiguous>),
    List(Vec<Unambiguous>),
    Text(String),
    Number(f64),
    Flag(Option<bool>),
}

pub(crate) fn run_txn(client: &Client, guards: &LockGuards, file: &Path, base64: bool) -> Result<(), ErrorExit> {
    let FileInput { name, bytes } = value::read_input(file, TXN_BYTES_MAX)?;
    let wrong = |why: String| Failure::Usage(format!("{name} does not contain a valid transaction: {why}"));
    if bytes.len() > TXN_BYTES_MAX {
        return Err(wrong(format!("the input is longer than {TXN_BYTES_MAX} bytes")).into());
    }
    let text = text_file::decode(&bytes).map_err(wrong)?;
    value::check_json_value_count(&text).map_err(wrong)?;
    let txn: Value = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    let path = if base64 { "/txn?encoding=base64" } else { "/txn" };
    let mut request = client.request("POST", path, is_txn_answer);
    // Send the original text for the node to validate: the parsed value would hide a duplicate
    // field.
    request.body = text;
    let result = if is_read_only(&txn) {
        let result = client.read(request)?;
        output::print(&result.to_string())?;
        result
    } else {
        let result = if guards.is_empty() {
            client.write(request)?
        } else {
            // The guards are added to the parsed value, so the node does not see the original text.
            serde_json::from_str::<Unambiguous>(&request.body).map_err(|error| wrong(error.to_string()))?;
            guards.write_txn(client, &txn, base64)?
        };
        output::print_write_result(&result);
        result
    };
    if result["succeeded"] == true {
        Ok(())
    } else {
        Err(ErrorExit::new(
            3,
            "a condition does not hold (a comparison was false), so the transaction ran its \"failure\" \
             operations",
        ))
    }
}

pub(crate) fn compact(store: &Store, revision: i64) -> Result<(), ErrorExit> {
    match store.compact(revision) {
        // The history is already compacted that far, which counts as success.
        Err(Error::Wrong(why)) if RejectionReason::Compacted.matches_error_message(&why) => {}
        done => done?,
    }
    output::print_write_result(&json!({"compacted": revision}));
    Ok(())
}
