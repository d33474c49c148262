//! Idempotency keys. If a request is sent again with the same key, to any node, it gets the first
//! reply and is not executed again.
//!
//! Each user has a separate namespace of keys. A retry is also recognised if the first attempt was
//! applied before its caller became a user, or before all users were removed.

use super::Mvcc;
use super::error::Error;
use super::limits::{REMEMBERED_BYTES_MAX, REMEMBERED_MAX};
use super::permission::Caller;
use super::record::{Record, Revision};
use super::request::{Request, Response};
use super::txn::TxnResponse;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The ID under which the idempotency keys of anonymous callers are stored. A user's keys are
/// stored under the user's serial number, which is at least 1.
const ANONYMOUS_OWNER: u64 = 0;

/// The idempotency key of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// A cryptographic hash of the key that the client sent.
    pub name: (u64, u64),
    /// A checksum of the request. A retry must have the same checksum.
    pub checksum: u32,
}

/// The remembered result of a request that was executed with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Remembered {
    owner: u64,
    key: IdempotencyKey,
    revision: Revision,
    /// The response to send again if the request is retried. For a [`Request::Write`], the record's
    /// key and value are omitted, because the retry supplies them again.
    response: Response,
}

impl Remembered {
    pub(super) fn encoded_size(&self) -> usize {
        self.response.size() + 48
    }
}

/// The remembered results of requests with idempotency keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IdempotencyTable {
    /// The remembered results, keyed by each request's serial number. The oldest request comes
    /// first.
    pub(super) requests: OrdMap<u64, Arc<Remembered>>,
    /// Finds a request's serial number by the ID of the user who sent it and the hash of its
    /// idempotency key.
    serials: OrdMap<(u64, (u64, u64)), u64>,
}

impl IdempotencyTable {
    pub(super) fn insert(&mut self, serial: u64, request: Arc<Remembered>) {
        self.serials.insert((request.owner, request.key.name), serial);
        self.requests.insert(serial, request);
    }

    fn get(&self, owner: u64, key: &IdempotencyKey) -> Option<&Remembered> {
        self.requests.get(self.serials.get(&(owner, key.name))?).map(|request| &**request)
    }

    /// Forgets the requests with serial numbers up to `until`, and then the oldest ones until at
    /// most [`REMEMBERED_MAX`] remain.
    pub(super) fn forget_requests_up_to_serial(&mut self, until: u64) {
        while let Some((serial, oldest)) = self.requests.get_min().cloned()
            && (serial <= until || self.requests.len() > REMEMBERED_MAX)
        {
            self.requests.remove(&serial);
            self.serials.remove(&(oldest.owner, oldest.key.name));
        }
    }
}

impl Mvcc {
    /// Returns the serial number of the oldest request whose idempotency key is remembered.
    pub fn oldest_remembered(&self) -> Option<u64> {
        self.remembered.requests.get_min().map(|(serial, _)| *serial)
    }

    /// Returns the ID under which the idempotency keys of `caller` are stored.
    pub(super) fn idempotency_owner(&self, caller: &Caller) -> u64 {
        self.users.user_of(caller).or(self.users.former_user_of(caller)).map_or(ANONYMOUS_OWNER, |user| user.serial)
    }

    /// Returns the revision and the response of an earlier attempt of `request`, if one was
    /// executed.
    pub(super) fn find_earlier_attempt(
        &self,
        caller: &Caller,
        key: &IdempotencyKey,
        request: &Request,
    ) -> Result<Option<(Revision, Response)>, Error> {
        let own = self.remembered.get(self.idempotency_owner(caller), key);
        if own.is_some_and(|own| own.key != *key) {
            return Err(Error::IdempotencyKeyReused);
        }
        // Also look among the idempotency keys of anonymous callers, because the first attempt may
        // have been applied before the caller became a user. A different checksum there is no
        // error, since another client may have used the same key.
        let earlier = own.or(self.remembered.get(ANONYMOUS_OWNER, key).filter(|earlier| earlier.key == *key));
        Ok(earlier.map(|Remembered { revision, response, .. }| match (response, request) {
            (Response::Written(record), Request::Write(write)) => {
                let record = Record { key: write.key.clone(), value: write.value.clone(), ..record.clone() };
                (*revision, Response::Written(record))
            }
            _ => (*revision, response.clone()),
        }))
    }

    /// Stores the `response` for retries with the same idempotency `key`. A write that failed on a
    /// version conflict or a condition is not stored, so its retry is executed again. For a large
    /// transaction, only whether its compares succeeded is stored.
    pub(super) fn remember_response(&mut self, owner: u64, key: IdempotencyKey, response: &Response) {
        let response = match response {
            Response::Conflict(_) | Response::ConditionFailed(_) => return,
            Response::Written(record) => {
                Response::Written(Record { key: Default::default(), value: Default::default(), ..record.clone() })
            }
            _ if response.size() <= REMEMBERED_BYTES_MAX && !matches!(response, Response::Abridged(_)) => {
                response.clone()
            }
            Response::Txn(txn) | Response::Abridged(txn) => {
                Response::Txn(TxnResponse { succeeded: txn.succeeded, responses: Vec::new() })
            }
            _ => Response::Done,
        };
        let request = Remembered { owner, key, revision: self.revision(), response };
        let serial = self.allocate_serial_number();
        self.remembered.insert(serial, Arc::new(request));
        self.remembered.forget_requests_up_to_serial(0);
    }
}
