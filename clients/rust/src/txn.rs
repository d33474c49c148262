//! Builds and sends transactions. A transaction checks its conditions, and then runs one of two
//! lists of operations. All its writes get the same revision.

use crate::nodes::to_base64;
use crate::records::{Keys, Listing, Record};
use crate::store::{Error, Store};
use serde_json::{Value, json};

/// The comparison operator of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Relation {
    /// The field equals the value.
    Equal,
    /// The field differs from the value.
    NotEqual,
    /// The field is less than the value.
    Less,
    /// The field is greater than the value.
    Greater,
}

/// A condition that must hold for one key, or for every key in a range. For an absent key, all
/// numeric fields count as 0, and every condition on the value is false.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare(Value);

impl Compare {
    fn new(keys: Keys, field: &str, relation: Relation, target: Value) -> Compare {
        let mut fields = keys.fields();
        fields[field] = target;
        fields["op"] = json!(match relation {
            Relation::Equal => "=",
            Relation::NotEqual => "!=",
            Relation::Less => "<",
            Relation::Greater => ">",
        });
        Compare(fields)
    }

    /// Compares [`Record::val`].
    pub fn val(keys: impl Into<Keys>, relation: Relation, val: impl AsRef<[u8]>) -> Compare {
        Compare::new(keys.into(), "val", relation, to_base64(val.as_ref()).into())
    }

    /// Compares [`Record::version`].
    pub fn version(keys: impl Into<Keys>, relation: Relation, version: i64) -> Compare {
        Compare::new(keys.into(), "version", relation, version.into())
    }

    /// Compares [`Record::create_revision`].
    pub fn create_revision(keys: impl Into<Keys>, relation: Relation, revision: i64) -> Compare {
        Compare::new(keys.into(), "create_revision", relation, revision.into())
    }

    /// Compares [`Record::mod_revision`].
    pub fn mod_revision(keys: impl Into<Keys>, relation: Relation, revision: i64) -> Compare {
        Compare::new(keys.into(), "mod_revision", relation, revision.into())
    }

    /// Compares [`Record::lease`].
    pub fn lease(keys: impl Into<Keys>, relation: Relation, lease: i64) -> Compare {
        Compare::new(keys.into(), "lease", relation, lease.into())
    }
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    name: &'static str,
    fields: Value,
    writes: bool,
}

impl Operation {
    /// Reads keys. The read sees the earlier writes of the same transaction.
    pub fn get(keys: impl Into<Keys>) -> Operation {
        Operation { name: "get", fields: keys.into().fields(), writes: false }
    }

    /// Writes a key. An empty value is stored like any other, and does not delete the key.
    pub fn put(key: impl AsRef<[u8]>, val: impl AsRef<[u8]>) -> Operation {
        Operation { name: "put", fields: Keys::from(key).fields(), writes: true }.with("val", to_base64(val.as_ref()))
    }

    /// Writes a key that is deleted when `lease` ends.
    pub fn put_with_lease(key: impl AsRef<[u8]>, val: impl AsRef<[u8]>, lease: i64) -> Operation {
        Operation::put(key, val).with("lease", lease)
    }

    /// Deletes keys.
    pub fn delete(keys: impl Into<Keys>) -> Operation {
        Operation { name: "delete", fields: keys.into().fields(), writes: true }
    }

    /// Runs a nested transaction. Its conditions are checked against the state before the outermost
    /// transaction.
    pub fn txn(txn: &Txn) -> Operation {
        Operation { name: "txn", fields: txn.body(), writes: txn.writes() }
    }

    /// Makes a put or a deletion return the records that it replaces.
    pub fn with_previous(self) -> Operation {
        self.with("previous", true)
    }

    /// Makes a read return only its first `limit` records.
    pub fn with_limit(self, limit: u64) -> Operation {
        self.with("limit", limit)
    }

    /// Makes a read return the keys as they were at `revision`.
    pub fn at_revision(self, revision: i64) -> Operation {
        self.with("revision", revision)
    }

    /// Sets any field that the HTTP API defines for the operation, such as `sort` or
    /// `ignore_lease`.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Operation {
        self.fields[name] = value.into();
        self
    }
}

/// A transaction. It is applied completely or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "`Store::txn` sends a transaction"]
pub struct Txn {
    compares: Vec<Value>,
    success: Vec<Operation>,
    failure: Vec<Operation>,
}

impl Txn {
    /// Creates a transaction with no conditions and no operations.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a condition.
    pub fn when(mut self, compare: Compare) -> Txn {
        self.compares.push(compare.0);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(mut self, operation: Operation) -> Txn {
        self.success.push(operation);
        self
    }

    /// Adds an operation that runs if any condition is false.
    pub fn otherwise(mut self, operation: Operation) -> Txn {
        self.failure.push(operation);
        self
    }

    fn writes(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|operation| operation.writes)
    }

    fn body(&self) -> Value {
        let list = |branch: &[Operation]| {
            branch.iter().map(|operation| json!({operation.name: operation.fields})).collect::<Value>()
        };
        json!({"compare": self.compares, "success": list(&self.success), "failure": list(&self.failure)})
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResult {
    /// The store's revision after the transaction.
    pub revision: i64,
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The result of each operation of the branch that was taken.
    pub responses: Vec<Response>,
}

/// The result of an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// The records that were read.
    Get(Vec<Record>),
    /// A key was written. Holds the previous record, if the key existed and the put used
    /// [`Operation::with_previous`].
    Put(Option<Record>),
    /// Keys were deleted.
    Delete {
        /// The number of deleted keys.
        deleted: u64,
        /// The deleted records, if the deletion used [`Operation::with_previous`].
        previous: Vec<Record>,
    },
    /// The result of a nested transaction.
    Txn(TxnResult),
}

impl TxnResult {
    fn from_json(body: &Value, revision: i64) -> Option<TxnResult> {
        let responses = body["responses"].as_array()?.iter().map(|response| Response::from_json(response, revision));
        Some(TxnResult {
            revision,
            succeeded: body["succeeded"].as_bool()?,
            responses: responses.collect::<Option<_>>()?,
        })
    }
}

impl Response {
    fn from_json(body: &Value, revision: i64) -> Option<Response> {
        let (name, fields) = body.as_object()?.iter().next()?;
        let previous = &fields["previous"];
        Some(match name.as_str() {
            "get" => Response::Get(Listing::from_json(fields)?.records),
            "put" => Response::Put(Record::from_json(previous)),
            "delete" => Response::Delete {
                deleted: fields["deleted"].as_u64()?,
                previous: previous.as_array().into_iter().flatten().map(Record::from_json).collect::<Option<_>>()?,
            },
            "txn" => Response::Txn(TxnResult::from_json(fields, revision)?),
            _ => return None,
        })
    }
}

fn parse_txn_result(body: &Value) -> Option<TxnResult> {
    TxnResult::from_json(body, body["revision"].as_i64()?)
}

impl Store {
    /// Runs a transaction, which is applied at most once. A transaction without writes is sent as a
    /// read.
    pub fn txn(&self, txn: &Txn) -> Result<TxnResult, Error> {
        let mut request = self.client.request("POST", "/txn?encoding=base64", |body| parse_txn_result(body).is_some());
        request.body = txn.body().to_string();
        let body = if txn.writes() { self.client.write(request) } else { self.client.read(request) }?;
        Ok(parse_txn_result(&body).expect("the client has already checked that the body parses"))
    }
}
