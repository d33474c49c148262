//! `kv get --prefix`, `kv get --revision` and `kv delete --prefix`.

use super::lock_guard::LockGuards;
use super::output::{self, ErrorExit};
use super::pages::{KeyValueEntry, PageReader, RangeQuery};
use super::records::set_bytes_field;
use paxos_client::nodes::Client;
use serde_json::json;

/// Formats an entry as `kv get` prints it.
fn format_entry(entry: &KeyValueEntry) -> String {
    let mut object = json!({"ver": entry.ver});
    set_bytes_field(&mut object, "key", &entry.key);
    set_bytes_field(&mut object, "val", &entry.val);
    object.to_string()
}

pub(crate) fn get_prefix(client: &Client, prefix: &str, revision: Option<i64>, local: bool) -> Result<(), ErrorExit> {
    let mut pages = PageReader::new(client, RangeQuery { revision, local, ..RangeQuery::for_prefix(prefix) });
    while let Some(page) = pages.next_page()? {
        let lines: Vec<String> = page.iter().map(format_entry).collect();
        output::print_lines(lines.iter().map(String::as_str))?;
        if output::is_stdout_closed() {
            break;
        }
    }
    Ok(())
}

pub(crate) fn get_at_revision(
    client: &Client,
    key: &str,
    revision: i64,
    local: bool,
    raw: bool,
) -> Result<(), ErrorExit> {
    let page = PageReader::new(client, RangeQuery { revision: Some(revision), local, ..RangeQuery::for_key(key) })
        .next_page()?;
    let absent = || KeyValueEntry { key: key.into(), val: Vec::new(), ver: 0, lease: 0 };
    let entry = page.and_then(|mut page| page.pop()).unwrap_or_else(absent);
    if raw {
        output::print_raw(&entry.val)?;
    } else {
        output::print(&format_entry(&entry))?;
    }
    Ok(())
}

/// Deletes all keys with `prefix` in one revision.
pub(crate) fn delete_prefix(client: &Client, guards: &LockGuards, prefix: &str) -> Result<(), ErrorExit> {
    let answer = guards.write_txn(client, &json!({"success": [{"delete": {"prefix": prefix}}]}), false)?;
    let deleted = &answer["responses"][0]["delete"]["deleted"];
    output::print_write_result(&json!({"deleted": deleted, "revision": answer["revision"]}));
    Ok(())
}
