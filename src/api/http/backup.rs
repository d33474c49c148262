//! `/backup` and `/restore`: streams a backup, and restores one part by part.

use super::errors::{ErrorCode, HttpError, StoreCode};
use super::request::HttpRequest;
use super::response::{self, HandlerResult, entry_response, json_response};
use crate::service::backup_format::format2::{Key, Lease, RolesLine, User};
use crate::service::{BackupFormat, BackupSource, Error, RejectionReason, RestoreBatchResult, Service};
use futures_util::stream;
use paxos_consensus::kv::Entry;
use paxos_runtime::node::Consistency;
use paxos_runtime::util::strict_json::Object;
use paxos_store::{Record, Revision};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// The body of a `POST /restore`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RestoreBody {
    /// Keys and values from a backup in format 1, each with its version number.
    Entries(Vec<Object<RestoreEntry>>),
    /// The version number that the HTTP API reports for keys of which the store has no record. This
    /// part of a restore is sent after the keys.
    Floor(u64),
    /// Begins a restore, and raises the store's revision.
    Begin(Object<BeginRestoreBody>),
    /// Leases to grant. They are sent before the keys that are attached to them.
    Leases(Vec<Object<Lease>>),
    /// Keys and values from a backup in format 2, each with its revisions.
    Records(Vec<Object<Key>>),
    /// Restores the users, and ends the restore.
    End(Object<EndRestoreBody>),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BeginRestoreBody {
    revision: Revision,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EndRestoreBody {
    users: Vec<Object<User>>,
    enforced: bool,
    #[serde(default)]
    roles: Option<Object<RolesLine>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoreEntry {
    key: Arc<str>,
    val: Arc<str>,
    ver: u64,
}

/// `GET /backup`: streams a consistent copy of the whole store.
pub(super) async fn backup(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["format", "consistency", "unfinished"])?;
    let bad = |message| HttpError::new(ErrorCode::BadParameter, message);
    let format = match request.number_parameter("format")? {
        None | Some(1) => BackupFormat::Keys,
        Some(2) => BackupFormat::Full,
        Some(other) => return Err(bad(format!("the parameter `format` must be 1 or 2, not {other}"))),
    };
    let is_local = request.consistency()? == Consistency::Local;
    let source = BackupSource { is_local, may_be_unfinished: request.bool_parameter("unfinished")? };
    let backup =
        service.backups.start_backup(&request.context(), format, source).await.map_err(|error| match error {
            Error::Rejected(RejectionReason::InvalidArgument, why) => {
                bad(format!("a backup of format 1 cannot hold this store, since {why}: ask for /backup?format=2"))
            }
            other => other.into(),
        })?;
    let cluster_id = backup.cluster_id;
    let parts = backup.map(|part| {
        let part = part.map_err(|error| error.to_string())?;
        metrics::counter!("paxos_http_sent_bytes_total").increment(part.len() as u64);
        Ok(part)
    });
    Ok(response::with_cluster_id(response::ndjson_response(stream::iter(parts)), cluster_id))
}

/// `GET /restore/status`: reports whether a restore has begun but not finished.
pub(super) async fn restore_status(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    Ok(json_response(200, &json!({"unfinished": service.backups.is_restoring(&request.context()).await?})))
}

/// `POST /restore`: writes one part of a backup.
pub(super) async fn restore(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let expected_shape =
        r#"{"entries": [{"key", "val", "ver"}, …]}, {"floor"}, {"begin"}, {"leases"}, {"records"} or {"end"}"#;
    let body = request.parse_json(expected_shape)?;
    let context = request.context_in_session()?;
    let answer = match body {
        RestoreBody::Entries(entries) => {
            let entry = |Object(RestoreEntry { key, val, ver })| Entry { key, val, ver };
            let entries: Vec<Entry> = entries.into_iter().map(entry).collect();
            return restore_batch_response(service.backups.restore_entries(&context, &entries).await?);
        }
        RestoreBody::Records(keys) => {
            let records = keys.into_iter().map(|Object(Key(record))| record).collect();
            return restore_batch_response(service.backups.restore_records(&context, records).await?);
        }
        RestoreBody::Floor(floor) => json!({"floor": service.backups.restore_version_floor(&context, floor).await?}),
        RestoreBody::Begin(Object(BeginRestoreBody { revision })) => {
            json!({"revision": service.backups.begin_restore(&context, revision).await?})
        }
        RestoreBody::Leases(leases) => {
            service
                .backups
                .restore_leases(&context, leases.iter().map(|Object(lease)| (*lease).into()).collect())
                .await?;
            json!({"leases": leases.len()})
        }
        RestoreBody::End(Object(EndRestoreBody { users, enforced, roles })) => {
            let accounts = users.into_iter().map(|Object(user)| user.into()).collect();
            let roles = roles.map(|Object(roles)| roles.try_into()).transpose();
            let roles = roles.map_err(|why| Error::invalid_argument(format!("the backup {why}")))?.unwrap_or_default();
            json!({"kept": service.backups.finish_restore(&context, accounts, roles, enforced).await?})
        }
    };
    Ok(json_response(200, &answer))
}

fn restore_batch_response(restored: RestoreBatchResult) -> HandlerResult {
    match restored {
        RestoreBatchResult::Done { written, present } => {
            Ok(json_response(200, &json!({"restored": written, "present": present})))
        }
        RestoreBatchResult::Conflict(Record { key, value, ver, .. }) => match key.as_text().zip(value.as_text()) {
            Some((key, val)) => Ok(entry_response(409, &Entry { key: key.into(), val: val.into(), ver })),
            None => {
                let why = "and the key or its value cannot be shown as text; nothing of this request was written";
                let message = format!("the key {key:?} has another value or a greater version ({ver}), {why}");
                Err(HttpError::new(StoreCode::NotText, message))
            }
        },
    }
}
