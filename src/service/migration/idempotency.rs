//! Finds the writes that had an idempotency key before the state machine remembered such keys, so
//! that a client which retries across an upgrade does not write twice.
//!
//! [`super::deduplication`] describes the tables that hold them. A key was hashed together with its
//! *owner*, the calling user. While there are no users, a key has no owner. So the hash changed
//! when the first user was created and when all users were removed, and a lookup tries both hashes.

use super::deduplication::{DEDUPLICATION_TABLE_COUNT, DeduplicationTable, IdempotencyRecord};
use super::replies::reply_to_old_write;
use crate::service::auth::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Context, Error, IdempotencyKey, RejectionReason, hash_idempotency_key};
use parking_lot::Mutex;
use paxos_store::{KeyRange, Record, Required, Response, Returned, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Hashes the idempotency key `text` together with `owner`, the ID of the user who sent it, so that
/// equal keys of different users get different hashes.
fn hash_idempotency_key_and_owner(owner: Option<&str>, text: &str) -> u128 {
    owner.map_or_else(|| hash_idempotency_key(text), |owner| hash_idempotency_key(&format!("{owner}\n{text}")))
}

pub(crate) struct OldIdempotencyKeys {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    tables: [CachedTable; DEDUPLICATION_TABLE_COUNT],
}

#[derive(Default)]
struct CachedTable {
    table: Mutex<Option<DeduplicationTable>>,
    /// Whether a lookup has found no table. None is created any more, so later ones are skipped.
    is_gone: AtomicBool,
}

impl OldIdempotencyKeys {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> OldIdempotencyKeys {
        OldIdempotencyKeys { node, auth, tables: Default::default() }
    }

    /// Returns the reply to the caller's earlier attempt at `write`, if a table has one.
    pub(crate) async fn find_reply(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &Write,
    ) -> Result<Option<Arc<Returned>>, Error> {
        if self.tables.iter().all(|cached| cached.is_gone.load(Relaxed)) {
            return Ok(None);
        }
        key.validate(context)?;
        let users = self.auth.user_table_from_record(&self.auth.published_permissions(context).await?);
        let caller = context.caller.to_store_caller();
        let user = users.user_of(&caller);
        let owner = user.filter(|_| users.are_enforced());
        let hash = hash_idempotency_key_and_owner(owner.map(|user| &*user.owner), key.text);
        let former_hash = match owner {
            Some(_) => Some(hash_idempotency_key_and_owner(None, key.text)),
            None => {
                let former = user.or(users.former_user_of(&caller));
                former.map(|user| hash_idempotency_key_and_owner(Some(&user.owner), key.text))
            }
        };
        let is_same_request = |record: &IdempotencyRecord| record.request_checksum == key.write_request_checksum(write);
        let mut found = self.find_record(context, hash).await?;
        if let (None, Some(former_hash)) = (found, former_hash) {
            // A different request under the former hash may be another client's.
            found = self.find_record(context, former_hash).await?.filter(is_same_request);
        }
        let Some(record) = found else { return Ok(None) };
        let required = Required::Write(KeyRange::one(write.key.clone()));
        self.auth.authorize_by_quorum(context, &required).await?;
        if !is_same_request(&record) {
            let why = "a different request has already used the same idempotency key; this request was not carried out";
            return Err(RejectionReason::IdempotencyKeyReused.into_error(why));
        }
        let written =
            Record { key: write.key.clone(), value: write.value.clone(), ver: record.ver, ..Record::default() };
        Ok(Some(reply_to_old_write(Response::Written(written), true, Vec::new())))
    }

    async fn find_record(&self, context: &Context<'_>, hash: u128) -> Result<Option<IdempotencyRecord>, Error> {
        let number = (hash % DEDUPLICATION_TABLE_COUNT as u128) as usize;
        let CachedTable { table, is_gone } = &self.tables[number];
        if is_gone.load(Relaxed) {
            return Ok(None);
        }
        // A state that has passed the gate has every row that was ever written.
        let state = self.node.serving_state(context.deadline).await?;
        let mut table = table.lock();
        if !table.as_mut().is_some_and(|table| table.catch_up(&state)) {
            *table = DeduplicationTable::find(&state, number);
        }
        is_gone.store(table.is_none(), Relaxed);
        Ok(table.as_ref().and_then(|table| table.find_idempotency_record(hash)))
    }
}
