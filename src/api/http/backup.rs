//! `/backup` and `/restore`.

use super::request::HttpRequest;
use super::response::{self, Handled, entry_of, json_of};
use crate::service::{Restored, Service};
use futures_util::stream;
use paxos_model::kv::Entry;
use paxos_runtime::util::strict_json::Object;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// The body of a `POST /restore`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RestoreBody {
    /// Entries to write with their versions.
    Entries(Vec<Object<RestoredEntry>>),
    /// The version that absent keys show. It is restored last.
    Floor(u64),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoredEntry {
    key: Arc<str>,
    val: Arc<str>,
    ver: u64,
}

/// `GET /backup`: streams the whole store as it is at one moment.
pub(super) async fn backup(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&[])?;
    let parts = service.backup(&request.context()).await?.map(|part| {
        let part = part.map_err(|error| error.to_string())?;
        metrics::counter!("paxos_http_sent_bytes_total").increment(part.len() as u64);
        Ok(part)
    });
    Ok(response::stream(stream::iter(parts)))
}

/// `POST /restore`: writes one batch of a backup's entries, or its floor.
pub(super) async fn restore(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&[])?;
    let body = request.json(r#"{"entries": [{"key", "val", "ver"}, …]} or {"floor"}"#)?;
    let context = request.context_in_session()?;
    match body {
        RestoreBody::Entries(entries) => {
            let entry = |Object(RestoredEntry { key, val, ver })| Entry { key, val, ver };
            let entries: Vec<Entry> = entries.into_iter().map(entry).collect();
            Ok(match service.restore_entries(&context, &entries).await? {
                Restored::Done { written, present } => json_of(200, &json!({"restored": written, "present": present})),
                Restored::Conflict(present) => entry_of(409, &present),
            })
        }
        RestoreBody::Floor(floor) => Ok(json_of(200, &json!({"floor": service.restore_floor(&context, floor).await?}))),
    }
}
