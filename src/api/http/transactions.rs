//! `/txn`: transactions.

use super::encoding::Encoding;
use super::errors::{ErrorCode, HttpError};
use super::keys::idempotency_key;
use super::ranges::{Found, Get};
use super::records::{Shown, answer, answer_read, check_text, key_range};
use super::request::HttpRequest;
use super::response::Handled;
use crate::service::{AtRevision, Consistency, Error, Service};
use paxos_model::mvcc::limits::{DEPTH_MAX, OPERATIONS_IN_ALL_MAX};
use paxos_model::mvcc::{
    self, Compare, Delete, LeaseId, Operation, OperationResponse, Put, Record, Relation, Revision, Target, Txn,
    TxnResponse,
};
use paxos_runtime::util::strict_json::{Object, present};
use serde::{Deserialize, Serialize};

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
    Get(Box<Object<Get>>),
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
    fn parse(&self, encoding: Encoding) -> Result<Txn, String> {
        let branch = |operations: &[OperationBody]| -> Result<_, String> {
            operations.iter().map(|operation| operation.parse(encoding)).collect()
        };
        let compares = self.compare.iter().map(|Object(compare)| compare.parse(encoding)).collect::<Result<_, _>>()?;
        Ok(Txn { compares, success: branch(&self.success)?, failure: branch(&self.failure)? })
    }
}

impl CompareBody {
    fn parse(&self, encoding: Encoding) -> Result<Compare, String> {
        let keys = key_range(encoding, [&self.key, &self.prefix, &self.end].map(Option::as_deref))?;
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
            _ => return Err("a compare must have one of val, version, create_revision, mod_revision and lease".into()),
        };
        Ok(Compare { keys, relation, target })
    }
}

impl OperationBody {
    fn parse(&self, encoding: Encoding) -> Result<Operation, String> {
        Ok(match self {
            OperationBody::Get(get) => Operation::Range(Box::new(get.0.parse(encoding)?)),
            OperationBody::Put(Object(PutBody { val: None, ignore_value: false, .. })) => {
                return Err("a put must have val, or ignore_value".into());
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
                let keys = key_range(encoding, [key, prefix, end].map(Option::as_deref))?;
                Operation::Delete(Delete { keys, previous: *previous })
            }
            OperationBody::Txn(Object(nested)) => Operation::Txn(Box::new(nested.parse(encoding)?)),
        })
    }
}

/// Refuses JSON with more objects, or deeper ones, than a transaction can have. Parsed, it would
/// take many times its size. Each operation is two objects, and the transaction is one.
fn check_shape(json: &str) -> Result<(), mvcc::Error> {
    let (mut objects, mut depth, mut is_in_string) = (0, 0_usize, false);
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'{', false) if depth > 2 * DEPTH_MAX => return Err(mvcc::Error::TooDeep),
            (b'{', false) if objects > 2 * OPERATIONS_IN_ALL_MAX => return Err(mvcc::Error::TooManyOperations),
            (b'{', false) => (objects, depth) = (objects + 1, depth + 1),
            (b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

fn parse(request: &HttpRequest, encoding: Encoding) -> Result<Txn, HttpError> {
    let bad = |why| HttpError::new(ErrorCode::BadBody, why);
    let text = text_file::decode(request.body()?).map_err(|why| bad(format!("the body must be JSON: {why}")))?;
    check_shape(&text).map_err(Error::from)?;
    let Object::<TxnBody>(body) = request.json(r#"{"compare": […], "success": […], "failure": […]}"#)?;
    body.parse(encoding).map_err(bad)
}

#[derive(Serialize)]
struct TxnAnswer<'a> {
    /// Only the outermost transaction has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revision>,
    succeeded: bool,
    responses: Vec<OperationAnswer<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum OperationAnswer<'a> {
    Get(Found<'a>),
    Put {
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Shown<'a>>,
    },
    Delete {
        deleted: i64,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        previous: Vec<Shown<'a>>,
    },
    Txn(TxnAnswer<'a>),
}

impl TxnAnswer<'_> {
    fn new(encoding: Encoding, txn: &TxnResponse) -> Result<TxnAnswer<'_>, Error> {
        let responses = txn.responses.iter().map(|response| match response {
            OperationResponse::Range(range) => Ok(OperationAnswer::Get(Found::new(encoding, range))),
            OperationResponse::Put { previous, .. } => {
                Ok(OperationAnswer::Put { previous: previous.as_deref().map(|record| Shown::new(encoding, record)) })
            }
            OperationResponse::Delete { deleted, previous, .. } => {
                Ok(OperationAnswer::Delete { deleted: *deleted, previous: Shown::all(encoding, previous) })
            }
            OperationResponse::Txn(nested) => TxnAnswer::new(encoding, nested).map(OperationAnswer::Txn),
            _ => Err(Error::Internal("a transaction has a response that HTTP cannot show".into())),
        });
        Ok(TxnAnswer { revision: None, succeeded: txn.succeeded, responses: responses.collect::<Result<_, _>>()? })
    }
}

fn to_response(encoding: Encoding, done: &AtRevision<TxnResponse>) -> Handled {
    Ok(answer(done, &TxnAnswer { revision: Some(done.revision), ..TxnAnswer::new(encoding, &done.value)? }))
}

/// The records that the reads of a transaction have found.
fn found(txn: &TxnResponse) -> Box<dyn Iterator<Item = &Record> + '_> {
    Box::new(txn.responses.iter().flat_map(|response| match response {
        OperationResponse::Range(range) => Box::new(range.records.iter()),
        OperationResponse::Txn(nested) => found(nested),
        _ => Box::new([].iter()),
    }))
}

/// `POST /txn`: performs a transaction.
pub(super) async fn transact(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&["consistency", "encoding"])?;
    let (encoding, consistency) = (Encoding::of(request)?, request.consistency()?);
    let txn = parse(request, encoding)?;
    let is_read = txn.is_read_only();
    if consistency == Consistency::Local && !is_read {
        return Err(HttpError::new(ErrorCode::BadParameter, "a transaction that may write cannot be local"));
    }
    let done =
        service.store.transact(&request.context_in_session()?, txn, consistency, idempotency_key(request)?).await?;
    if !is_read {
        return to_response(encoding, &done);
    }
    let bytes = found(&done.value).map(Record::size).sum();
    answer_read(request, bytes, move || {
        check_text(encoding, found(&done.value).flat_map(|record| [&record.key, &record.value]))?;
        to_response(encoding, &done)
    })
    .await
}
