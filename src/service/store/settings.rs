//! The settings that are part of the key-value store's own state: the history limit and the request
//! limits.

use super::calls::Store;
use crate::service::request::{Context, Error, WithRevision};
use paxos_store::{Mvcc, RETAIN_BY_AGE, Request, RequestLimits};
use std::collections::BTreeMap;

/// The name of the setting that limits the size of the history, in MiB. If the setting is 0, the
/// history is limited by age instead.
const HISTORY_MIB_SETTING: &str = "history_mib";
const HISTORY_MIB_MAX: u64 = 1 << 16;
const MAX_TXN_OPS_SETTING: &str = "max_txn_ops";
const MAX_REQUEST_BYTES_SETTING: &str = "max_request_bytes";

/// Returns the settings of `store`, with their values.
pub(crate) fn store_settings(store: &Mvcc) -> BTreeMap<&'static str, u64> {
    let mib = if store.history_bytes_max() == RETAIN_BY_AGE { 0 } else { store.history_bytes_max() >> 20 };
    let RequestLimits { operations, bytes } = store.request_limits().unwrap_or_default();
    [(HISTORY_MIB_SETTING, mib), (MAX_TXN_OPS_SETTING, operations as u64), (MAX_REQUEST_BYTES_SETTING, bytes as u64)]
        .into()
}

/// Returns `value`, or an error that names the setting if `value` is outside `min..=max`.
fn check_bounds(name: &str, value: u64, min: u64, max: u64) -> Result<u64, Error> {
    let why = || Error::invalid_argument(format!("{name} is {value}, and must be between {min} and {max}"));
    if (min..=max).contains(&value) { Ok(value) } else { Err(why()) }
}

impl Store {
    /// Builds the request that applies the `wanted` settings to `store`. Returns `None` if none of
    /// them is a setting of the store.
    pub(in crate::service) fn build_settings_request(
        store: &Mvcc,
        wanted: &BTreeMap<String, u64>,
    ) -> Result<Option<Request>, Error> {
        let limits = [MAX_TXN_OPS_SETTING, MAX_REQUEST_BYTES_SETTING].map(|name| wanted.get(name).copied());
        let (names, count) = match wanted.get(HISTORY_MIB_SETTING) {
            Some(_) => (HISTORY_MIB_SETTING, 1),
            None if limits == [None; 2] => return Ok(None),
            None => ("max_txn_ops and max_request_bytes", limits.iter().flatten().count()),
        };
        // A request must be applied atomically, so it must fit into one log entry. The history
        // limit, the request limits and the cluster's other settings each need a different kind of
        // entry, so they cannot be combined.
        if wanted.len() > count {
            return Err(Error::invalid_argument(format!(
                "{names} cannot be set in the same request as other settings"
            )));
        }
        if let Some(mib) = wanted.get(HISTORY_MIB_SETTING) {
            let mib = check_bounds(HISTORY_MIB_SETTING, *mib, 0, HISTORY_MIB_MAX)?;
            return Ok(Some(Request::SetHistory(if mib == 0 { RETAIN_BY_AGE } else { mib << 20 })));
        }
        let current = store.request_limits().unwrap_or_default();
        let max = RequestLimits::HARD_LIMITS;
        let new = |name, value: Option<u64>, current: usize, max: usize| {
            value.map_or(Ok(current), |value| check_bounds(name, value, 1, max as u64).map(|value| value as usize))
        };
        Ok(Some(Request::LimitRequests(RequestLimits {
            operations: new(MAX_TXN_OPS_SETTING, limits[0], current.operations, max.operations)?,
            bytes: new(MAX_REQUEST_BYTES_SETTING, limits[1], current.bytes, max.bytes)?,
        })))
    }

    /// Executes a request that has no result, such as one from [`Store::build_settings_request`].
    pub(in crate::service) async fn execute_without_result(
        &self,
        context: &Context<'_>,
        request: Request,
    ) -> Result<(), Error> {
        WithRevision::from_empty_reply(self.execute_request(context, request, None).await?).map(drop)
    }
}
