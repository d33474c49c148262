//! `kv keys`: lists keys without their values.

use super::output::{self, ErrorExit};
use super::pages::{PageReader, RangeQuery};
use paxos_client::answer;
use paxos_client::nodes::{Client, encode};
use paxos_client::{Error, HistoryError};

/// The maximum number of attempts to list the keys. An attempt fails if the cluster compacts the
/// revision that is being listed before the last page is read.
const LISTING_ATTEMPTS_MAX: u32 = 3;

pub(crate) fn run(client: &Client, prefix: &str, start: &str, limit: Option<u64>) -> Result<(), ErrorExit> {
    let mut query = RangeQuery { limit: limit.unwrap_or(u64::MAX), keys_only: true, ..RangeQuery::for_prefix(prefix) };
    query.start = query.start.max(start.into());
    if query.is_empty() {
        // No key can match, but send a request anyway, so that a user without permission gets an
        // error. `/range` would treat a limit of 0 as unlimited.
        let path = format!("/kvstore/?prefix={}&limit=0", encode(prefix));
        return Ok(client.read(client.request("GET", &path, answer::is_listing)).map(drop)?);
    }
    let keys = fetch_all_keys(client, &query)?;
    let keys: Result<Vec<&str>, _> = keys.iter().map(|key| str::from_utf8(key)).collect();
    Ok(output::print_lines(keys.map_err(|_| ErrorExit::new(2, output::NOT_UTF8_MESSAGE))?)?)
}

fn fetch_all_keys(client: &Client, query: &RangeQuery) -> Result<Vec<Vec<u8>>, Error> {
    let mut pages = PageReader::new(client, query.clone());
    let mut keys = Vec::new();
    let mut attempt = 1;
    loop {
        match pages.next_page() {
            Ok(Some(page)) => keys.extend(page.into_iter().map(|entry| entry.key)),
            Ok(None) => return Ok(keys),
            Err(HistoryError::Compacted { .. }) if attempt < LISTING_ATTEMPTS_MAX => {
                pages = PageReader::new(client, query.clone());
                keys.clear();
                attempt += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
