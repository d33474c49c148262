//! `kv keys`: lists keys without their values.

use super::output::{self, ErrorExit};
use super::pages::{PageReader, RangeQuery};
use super::refusals::RejectionReason;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::{Client, encode, with};
use paxos_client::{Error, HistoryError};
use serde_json::Value;

/// The maximum number of attempts to list the keys. An attempt fails if the cluster compacts the
/// revision that is being listed before the last page is read.
const LISTING_ATTEMPTS_MAX: u32 = 3;

pub(crate) fn run(client: &Client, prefix: &str, start: &str, limit: Option<u64>) -> Result<(), ErrorExit> {
    let mut query = RangeQuery { limit: limit.unwrap_or(u64::MAX), keys_only: true, ..RangeQuery::for_prefix(prefix) };
    query.start = query.start.max(start.into());
    if query.is_empty() {
        // No key can match, but send a request anyway, so that a user without permission gets an
        // error. Use the legacy route `/kvstore/`, because `/range` would treat a limit of 0 as
        // unlimited.
        return Ok(print_keys_by_legacy_route(client, prefix, start, limit)?);
    }
    let keys = match fetch_all_keys(client, &query) {
        Ok(keys) => keys,
        Err(Error::Wrong(why) | Error::NotDone(why)) if server_lacks_range_route(&why) => {
            return Ok(print_keys_by_legacy_route(client, prefix, start, limit)?);
        }
        Err(error) => return Err(error.into()),
    };
    let keys: Result<Vec<&str>, _> = keys.iter().map(|key| str::from_utf8(key)).collect();
    Ok(output::print_lines(keys.map_err(|_| ErrorExit::new(2, output::NOT_UTF8_MESSAGE))?)?)
}

pub(super) fn server_lacks_range_route(why: &str) -> bool {
    RejectionReason::LevelTooLow.matches_error_message(why) || RejectionReason::UnknownRoute.matches_error_message(why)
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

/// Prints the keys that the legacy route `/kvstore/` lists. Below feature level 2, it is the only
/// route for listing. It omits keys with empty values, but those cannot exist below level 2.
fn print_keys_by_legacy_route(client: &Client, prefix: &str, start: &str, limit: Option<u64>) -> Result<(), Failure> {
    let mut path = format!("/kvstore/?prefix={}&start={}", encode(prefix), encode(start));
    if let Some(limit) = limit {
        path = with(&path, &format!("limit={limit}"));
    }
    let keys = client.read(client.request("GET", &path, answer::is_listing))?;
    output::print_lines(keys.as_array().into_iter().flatten().filter_map(Value::as_str))
}
