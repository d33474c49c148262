//! `kv get --prefix`, `kv get --revision` and `kv delete --prefix`.

use super::json_lines::{self, LineFormatter};
use super::lock_guard::LockGuards;
use super::output::{self, ErrorExit};
use super::pages::{KeyValueEntry, PageReader, RangeQuery};
use paxos_client::Error;
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::{Value, json};

/// How often `kv get` reads a key that is deleted while it is being read.
const GET_ATTEMPTS_MAX: u32 = 20;

/// Converts an entry to a line of `kv get`.
fn entry_to_json(entry: &KeyValueEntry) -> Value {
    let mut object = json_lines::entry_to_json(entry);
    object["ver"] = entry.ver.into();
    object
}

/// Returns the line of `kv get` for `key`. `read_entry` asks the route `/kvstore/`, which alone has
/// the version of an absent key. But it shows no lease, and shows an absent key like an empty
/// value. So the key is also read as a range.
pub(crate) fn add_lease_or_absence(
    client: &Client,
    key: &str,
    local: bool,
    read_entry: impl Fn() -> Result<Value, Failure>,
) -> Result<Value, Failure> {
    for _ in 0..GET_ATTEMPTS_MAX {
        let mut entry = read_entry()?;
        if entry["ver"] == 0 {
            return Ok(entry);
        }
        let page = PageReader::new(client, RangeQuery { local, ..RangeQuery::for_key(key) }).next_page();
        match page.map(|page| page.into_iter().flatten().next()).map_err(Error::from) {
            Ok(Some(found)) => return Ok(entry_to_json(&found)),
            Ok(None) if entry["val"] != "" => continue,
            Ok(None) => {}
            Err(Error::Wrong(why)) => return Err(Failure::Usage(why)),
            Err(error) => return Err(Failure::Refused(error.to_string())),
        }
        if entry["val"] == "" {
            entry["exists"] = false.into();
        }
        return Ok(entry);
    }
    Err(Failure::Refused("the key is written and deleted faster than it can be read: use `kv get --raw`".into()))
}

pub(crate) fn get_prefix(client: &Client, prefix: &str, revision: Option<i64>, local: bool) -> Result<(), ErrorExit> {
    let mut pages = PageReader::new(client, RangeQuery { revision, local, ..RangeQuery::for_prefix(prefix) });
    let mut formatter = LineFormatter::default();
    while let Some(page) = pages.next_page()? {
        let lines = formatter.push(page.iter().map(entry_to_json));
        output::print_lines(lines.iter().map(String::as_str))?;
        if output::is_stdout_closed() {
            return Ok(());
        }
    }
    Ok(output::print_lines(formatter.finish().as_deref())?)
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
        output::print(&entry_to_json(&entry).to_string())?;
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
