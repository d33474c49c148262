//! `/txn`: parses transactions from JSON, executes them, and writes their results.

use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use super::keys::idempotency_key;
use super::ranges::{RangeQuery, write_range_result_as_json};
use super::records::{
    check_records_are_text, parse_key_range, streamed_response_with_revision, write_record, write_records,
};
use super::request::HttpRequest;
use super::response::HandlerResult;
use crate::api::body::ResponseBody;
use crate::service::{Consistency, DeferredRecords, Error, PagedRecords, Service};
use paxos_runtime::util::strict_json::{Object, present};
use paxos_store::limits::DEPTH_MAX;
use paxos_store::{
    Compare, Delete, LeaseId, Operation, OperationResponse, Put, Relation, RequestLimits, Revision, Target, Txn,
    TxnResponse,
};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TxnBody {
    compare: Vec<Object<CompareBody>>,
    success: Vec<OperationBody>,
    failure: Vec<OperationBody>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CompareBody {
    #[serde(deserialize_with = "present")]
    key: Option<String>,
    #[serde(deserialize_with = "present")]
    prefix: Option<String>,
    #[serde(deserialize_with = "present")]
    end: Option<String>,
    op: String,
    #[serde(deserialize_with = "present")]
    val: Option<String>,
    #[serde(deserialize_with = "present")]
    version: Option<i64>,
    #[serde(deserialize_with = "present")]
    create_revision: Option<Revision>,
    #[serde(deserialize_with = "present")]
    mod_revision: Option<Revision>,
    #[serde(deserialize_with = "present")]
    lease: Option<LeaseId>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum OperationBody {
    Get(Box<Object<RangeQuery>>),
    Put(Object<PutBody>),
    Delete(Object<DeleteBody>),
    Txn(Object<TxnBody>),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PutBody {
    key: String,
    #[serde(deserialize_with = "present")]
    val: Option<String>,
    lease: LeaseId,
    previous: bool,
    ignore_value: bool,
    ignore_lease: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct DeleteBody {
    #[serde(deserialize_with = "present")]
    key: Option<String>,
    #[serde(deserialize_with = "present")]
    prefix: Option<String>,
    #[serde(deserialize_with = "present")]
    end: Option<String>,
    previous: bool,
}

impl TxnBody {
    fn to_txn(&self, encoding: KeyValueEncoding) -> Result<Txn, String> {
        let branch = |operations: &[OperationBody]| -> Result<_, String> {
            operations.iter().map(|operation| operation.to_operation(encoding)).collect()
        };
        let compares =
            self.compare.iter().map(|Object(compare)| compare.to_compare(encoding)).collect::<Result<_, _>>()?;
        Ok(Txn { compares, success: branch(&self.success)?, failure: branch(&self.failure)? })
    }
}

impl CompareBody {
    fn to_compare(&self, encoding: KeyValueEncoding) -> Result<Compare, String> {
        let keys = parse_key_range(encoding, self.key.as_deref(), self.prefix.as_deref(), self.end.as_deref())?;
        let relation = match self.op.as_str() {
            "=" => Relation::Equal,
            "!=" => Relation::NotEqual,
            "<" => Relation::Less,
            ">" => Relation::Greater,
            other => return Err(format!("the op of a compare is {other:?}, and must be =, !=, < or >")),
        };
        let target = match (&self.val, self.version, self.create_revision, self.mod_revision, self.lease) {
            (Some(val), None, None, None, None) => Target::Value(encoding.decode("val", val)?),
            (None, Some(version), None, None, None) => Target::Version(version),
            (None, None, Some(revision), None, None) => Target::Create(revision),
            (None, None, None, Some(revision), None) => Target::Mod(revision),
            (None, None, None, None, Some(lease)) => Target::Lease(lease),
            _ => {
                return Err(
                    "a compare must have exactly one of val, version, create_revision, mod_revision and lease as the field to compare".into()
                );
            }
        };
        Ok(Compare { keys, relation, target })
    }
}

impl OperationBody {
    fn to_operation(&self, encoding: KeyValueEncoding) -> Result<Operation, String> {
        Ok(match self {
            OperationBody::Get(get) => Operation::Range(Box::new(get.0.to_range(encoding)?)),
            OperationBody::Put(Object(PutBody { val: None, ignore_value: false, .. })) => {
                return Err("a put must have either val or ignore_value".into());
            }
            OperationBody::Put(Object(put)) => Operation::Put(Put {
                key: encoding.decode("key", &put.key)?,
                value: encoding.decode("val", put.val.as_deref().unwrap_or(""))?,
                lease: put.lease,
                previous: put.previous,
                ignore_value: put.ignore_value,
                ignore_lease: put.ignore_lease,
            }),
            OperationBody::Delete(Object(DeleteBody { key, prefix, end, previous })) => {
                let keys = parse_key_range(encoding, key.as_deref(), prefix.as_deref(), end.as_deref())?;
                Operation::Delete(Delete { keys, previous: *previous })
            }
            OperationBody::Txn(Object(nested)) => Operation::Txn(Box::new(nested.to_txn(encoding)?)),
        })
    }
}

/// Refuses JSON with more objects, or deeper nesting, than a valid transaction can have. This runs
/// before parsing, because the parsed form takes many times the size of the text. The limits are
/// doubled because each operation consists of two JSON objects, as in `{"put": {...}}`.
fn check_object_count_and_depth(json: &str, limits: RequestLimits) -> Result<(), paxos_store::Error> {
    let mut objects = 0;
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'{', false) if depth > 2 * DEPTH_MAX => return Err(paxos_store::Error::TooDeep),
            (b'{', false) if objects > 2 * limits.total_operations_max() => {
                return Err(paxos_store::Error::TooManyOperations);
            }
            (b'{', false) => {
                objects += 1;
                depth += 1;
            }
            (b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

fn parse_transaction(
    request: &HttpRequest,
    encoding: KeyValueEncoding,
    limits: RequestLimits,
) -> Result<Txn, HttpError> {
    let bad = |why| HttpError::new(ErrorCode::BadBody, why);
    check_object_count_and_depth(request.body_text()?, limits).map_err(Error::from)?;
    let Object::<TxnBody>(body) = request.parse_json(r#"{"compare": […], "success": […], "failure": […]}"#)?;
    body.to_txn(encoding).map_err(bad)
}

/// Writes the fields of the response `txn` as JSON, followed by the closing brace.
///
/// Some records are not copied into `txn`; these are read from the store through
/// `deferred_records`. The records of each range read are also added to `range_records`, so that
/// the caller can check that they are valid text.
fn write_txn_response_as_json(
    encoding: KeyValueEncoding,
    txn: TxnResponse,
    deferred_records: &mut DeferredRecords,
    range_records: &mut Vec<PagedRecords>,
    to: &mut ResponseBody,
) -> Result<(), Error> {
    to.push_str(&format!(r#""succeeded":{},"responses":["#, txn.succeeded));
    for (index, response) in txn.responses.into_iter().enumerate() {
        to.push_str(if index == 0 { "{" } else { ",{" });
        match response {
            OperationResponse::Range(mut range) => {
                let records = deferred_records.next_deferred_or_inline(std::mem::take(&mut range.records));
                range_records.push(records.clone());
                to.push_str(r#""get":"#);
                write_range_result_as_json(encoding, &range, records, to);
            }
            OperationResponse::Put { previous: None, .. } => to.push_str(r#""put":{}"#),
            OperationResponse::Put { previous: Some(previous), .. } => {
                to.push_str(r#""put":{"previous":"#);
                write_record(encoding, &previous, to);
                to.push_str("}");
            }
            OperationResponse::Delete { deleted, previous, .. } => {
                to.push_str(&format!(r#""delete":{{"deleted":{deleted}"#));
                let previous = deferred_records.next_deferred_or_inline(previous);
                if !previous.is_empty() {
                    to.push_str(r#","previous":"#);
                    write_records(encoding, previous, to);
                }
                to.push_str("}");
            }
            OperationResponse::Txn(nested) => {
                to.push_str(r#""txn":{"#);
                write_txn_response_as_json(encoding, nested, deferred_records, range_records, to)?;
            }
            _ => {
                return Err(Error::Internal(
                    "the transaction's result has a kind of response that the HTTP API does not support".into(),
                ));
            }
        }
        to.push_str("}");
    }
    to.push_str("]}");
    Ok(())
}

/// `POST /txn`: performs a transaction.
pub(super) async fn transact(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["consistency", "encoding"])?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let consistency = request.consistency()?;
    let txn = parse_transaction(request, encoding, service.request_limits())?;
    let is_read = txn.is_read_only();
    if consistency == Consistency::Local && !is_read {
        return Err(HttpError::new(
            ErrorCode::BadParameter,
            "a transaction that may write cannot use consistency=local",
        ));
    }
    let mut done =
        service.store.transact(&request.context_in_session()?, txn, consistency, idempotency_key(request)?).await?;
    let (txn, mut deferred_records) = std::mem::take(&mut done.value);
    let mut body = ResponseBody::from(format!(r#"{{"revision":{},"#, done.revision).into_bytes());
    let mut range_records = Vec::new();
    write_txn_response_as_json(encoding, txn, &mut deferred_records, &mut range_records, &mut body)?;
    for records in range_records.iter().filter(|_| is_read) {
        check_records_are_text(encoding, records).await?;
    }
    Ok(streamed_response_with_revision(&done, body))
}
