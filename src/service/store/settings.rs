//! The settings that the store keeps itself: the limits of its history and of requests.

use super::calls::Store;
use crate::service::level::{require_request_limits, revision_of};
use crate::service::request::{AtRevision, Context, Error};
use paxos_model::mvcc::{BY_AGE, Mvcc, Request, RequestLimits};
use std::collections::BTreeMap;

/// The name of the setting that limits the history. With 0 it is kept by age.
const HISTORY_MIB: &str = "history_mib";
const HISTORY_MIB_MAX: u64 = 1 << 16;
const MAX_TXN_OPS: &str = "max_txn_ops";
const MAX_REQUEST_BYTES: &str = "max_request_bytes";

/// The settings that `store` has at its feature level.
pub(crate) fn settings_of(store: &Mvcc) -> BTreeMap<&'static str, u64> {
    let mib = if store.history_bytes_max() == BY_AGE { 0 } else { store.history_bytes_max() >> 20 };
    let history = revision_of(store).and(Some((HISTORY_MIB, mib)));
    let limits =
        store.request_limits().map(|it| [(MAX_TXN_OPS, it.operations as u64), (MAX_REQUEST_BYTES, it.bytes as u64)]);
    history.into_iter().chain(limits.into_iter().flatten()).collect()
}

fn between(name: &str, value: u64, least: u64, most: u64) -> Result<u64, Error> {
    let why = || Error::invalid(format!("{name} is {value}, and must be between {least} and {most}"));
    if (least..=most).contains(&value) { Ok(value) } else { Err(why()) }
}

impl Store {
    /// The request that sets what is `wanted` in `store`, or `None` if that is no setting of it.
    pub(in crate::service) fn request_to_set(
        store: &Mvcc,
        wanted: &BTreeMap<String, u64>,
    ) -> Result<Option<Request>, Error> {
        let limits = [MAX_TXN_OPS, MAX_REQUEST_BYTES].map(|name| wanted.get(name).copied());
        let (names, count) = match wanted.get(HISTORY_MIB) {
            Some(_) => (HISTORY_MIB, 1),
            None if limits == [None; 2] => return Ok(None),
            None => ("max_txn_ops and max_request_bytes", limits.iter().flatten().count()),
        };
        // Each is another kind of entry in the log, and a request is done whole or not at all.
        if wanted.len() > count {
            return Err(Error::invalid(format!("{names} must be set in a request of its own")));
        }
        if let Some(mib) = wanted.get(HISTORY_MIB) {
            let mib = between(HISTORY_MIB, *mib, store.ceiling().map_or(1, |_| 0), HISTORY_MIB_MAX)?;
            return Ok(Some(Request::SetHistory(if mib == 0 { BY_AGE } else { mib << 20 })));
        }
        let present = require_request_limits(store, names)?;
        let most = RequestLimits::CEILING;
        let new = |name, value: Option<u64>, present: usize, most: usize| {
            value.map_or(Ok(present), |value| between(name, value, 1, most as u64).map(|value| value as usize))
        };
        Ok(Some(Request::LimitRequests(RequestLimits {
            operations: new(MAX_TXN_OPS, limits[0], present.operations, most.operations)?,
            bytes: new(MAX_REQUEST_BYTES, limits[1], present.bytes, most.bytes)?,
        })))
    }

    /// Does a request of [`Store::request_to_set`].
    pub(in crate::service) async fn set(&self, context: &Context<'_>, request: Request) -> Result<(), Error> {
        AtRevision::done(self.call(context, request, None).await?).map(drop)
    }
}
