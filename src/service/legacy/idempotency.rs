//! Implements idempotency keys below level 2, where the state machine does not remember them.
//!
//! The cluster records writes with such keys in deduplication tables: client sessions that all
//! nodes share. Each operation of such a session is a *row*, and holds one write.
//! [`super::deduplication`] describes the format, and why no write is applied twice. This module
//! hashes the keys, opens tables and submits their rows.
//!
//! # Owners
//!
//! A key is hashed together with its *owner*, the calling user, so that users never get each
//! other's answers. While there are no users, a key has no owner. The hash therefore changes when
//! the first user is created and when all users are removed, so a write also looks up its *former*
//! hash, from before that change.
//!
//! A first attempt with the former hash may still be in progress at another node. Two rules prevent
//! it from being applied in addition to the retry. First, a row is built only from a state in which
//! the key still has the owner that was hashed. Second, before its first lookup in a table after a
//! change of the users, a node writes an empty row. That row takes the row number that any earlier
//! attempt would need.

use super::deduplication::{
    self, AppendRowOperation, DEDUPLICATION_TABLE_COUNT, DeduplicationRow, DeduplicationTable, IdempotencyRecord,
};
use super::reads::to_write_result;
use super::state::{IdempotencyHashesAtUserChange, Legacy, LegacyResult, OldLevelError, fail_if_feature_level_raised};
use crate::service::request::{
    Context, Error, IdempotencyKey, RejectionReason, UnavailableReason, WriteResult, hash_idempotency_key,
};
use paxos_model::kv::Put;
use paxos_model::mvcc::{self, KeyRange, Required, Users};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done, OperationId};
use paxos_runtime::node::Consistency;
use std::fmt::Debug;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

/// An idempotency key as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HashedIdempotencyKey {
    /// The hash of the idempotency key's text together with the user who sent it.
    key_hash: u128,
    /// The hash that the same idempotency key had before its owner changed, that is, before the
    /// first user was created or before all users were removed.
    former_key_hash: Option<u128>,
    /// The user who sent the idempotency key. `None` if permissions are not enforced.
    owner: Option<Arc<str>>,
    /// The version of the user table from which `owner` was taken.
    users_version: u64,
    /// The permission that the write requires.
    required: Required,
    /// A checksum of the request's contents.
    request_checksum: u32,
}

/// Hashes the idempotency key `text` together with `owner`, the ID of the user who sent it, so that
/// equal keys of different users get different hashes.
fn hash_idempotency_key_and_owner(owner: Option<&str>, text: &str) -> u128 {
    owner.map_or_else(|| hash_idempotency_key(text), |owner| hash_idempotency_key(&format!("{owner}\n{text}")))
}

/// Returns the ID of the user behind `caller`, which is hashed into the caller's idempotency keys.
/// Returns `None` if permissions are not enforced.
fn idempotency_key_owner(users: &Users, caller: &mvcc::Caller) -> Option<Arc<str>> {
    users.user_of(caller).filter(|_| users.are_enforced()).map(|user| user.owner.clone())
}

impl Legacy {
    /// Checks that the caller may execute `write`. Then hashes the idempotency `key` into the form
    /// in which the deduplication tables store it.
    pub(super) async fn authorize_and_hash_idempotency_key(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &mvcc::Write,
    ) -> Result<HashedIdempotencyKey, Error> {
        key.validate(context)?;
        let record = self.auth.published_permissions(context).await?;
        let required = Required::Write(KeyRange::one(write.key.clone()));
        self.auth.authorize_with_permissions(context, &required, &record)?;
        let users = self.auth.user_table_from_record(&record);
        let caller = context.caller.to_store_caller();
        let owner = idempotency_key_owner(&users, &caller);
        let former_key_hash = match owner {
            Some(_) => Some(hash_idempotency_key_and_owner(None, key.text)),
            None => {
                let former = users.user_of(&caller).or(users.former_user_of(&caller));
                former.map(|user| hash_idempotency_key_and_owner(Some(&user.owner), key.text))
            }
        };
        let key_hash = hash_idempotency_key_and_owner(owner.as_deref(), key.text);
        Ok(HashedIdempotencyKey {
            key_hash,
            former_key_hash,
            owner,
            users_version: record.0,
            required,
            request_checksum: key.write_request_checksum(write),
        })
    }

    /// Looks up the idempotency `key` in the deduplication tables, which were used before the
    /// cluster reached feature level 2. Returns the answer to the caller's earlier attempt at
    /// `write`, if there was one. Call this only after this node has applied the change to level 2.
    pub(super) async fn find_result_before_level_2(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &mvcc::Write,
    ) -> Result<Option<WriteResult>, Error> {
        if self.is_table_gone.iter().all(|is_gone| is_gone.load(Ordering::Relaxed)) {
            return Ok(None);
        }
        let hashed_key = self.authorize_and_hash_idempotency_key(context, key, write).await?;
        for key_hash in [hashed_key.key_hash].into_iter().chain(hashed_key.former_key_hash) {
            let number = table_index_for_key_hash(key_hash);
            if self.is_table_gone[number].load(Ordering::Relaxed) {
                continue;
            }
            let state = self.node.applied_state(context.deadline, 0).await?;
            if state.machine.released().is_some() {
                return Err(Error::replica_restarted());
            }
            let record = {
                let mut cached_table = self.lock_deduplication_table(context.deadline, number).await?;
                if !cached_table.as_mut().is_some_and(|table| table.catch_up(&state)) {
                    *cached_table = DeduplicationTable::find(&state, number);
                }
                self.is_table_gone[number].store(cached_table.is_none(), Ordering::Relaxed);
                cached_table.as_ref().and_then(|table| table.find_idempotency_record(key_hash))
            };
            // A record under the key's former hash (from before the users changed) may belong to
            // another client. If that record is for a different request, ignore it instead of
            // reporting that the key was reused.
            if let Some(record) = record.filter(|record| {
                key_hash == hashed_key.key_hash || record.request_checksum == hashed_key.request_checksum
            }) {
                self.auth.authorize_by_quorum(context, &hashed_key.required).await?;
                return Ok(Some(hashed_key.replay_result(&record, write)?));
            }
        }
        Ok(None)
    }
}

/// Returns the index of the deduplication table that stores the idempotency key with this hash.
fn table_index_for_key_hash(key_hash: u128) -> usize {
    (key_hash % DEDUPLICATION_TABLE_COUNT as u128) as usize
}

impl HashedIdempotencyKey {
    /// Returns the index of the deduplication table that stores this idempotency key.
    fn deduplication_table_index(&self) -> usize {
        table_index_for_key_hash(self.key_hash)
    }

    /// Rebuilds the answer to a repeated `write` from its `record`. Fails if the record belongs to
    /// a different request.
    fn replay_result(&self, record: &IdempotencyRecord, write: &mvcc::Write) -> Result<WriteResult, Error> {
        if record.request_checksum != self.request_checksum {
            let why = "a different request has already used the same idempotency key; this request was not carried out";
            return Err(RejectionReason::IdempotencyKeyReused.into_error(why));
        }
        let key = write.key.clone();
        let value = write.value.clone();
        let record = mvcc::Record { key, value, ver: record.ver, ..mvcc::Record::default() };
        Ok(WriteResult { record, is_conflict: false, repeated: true, revision: None })
    }
}

fn table_lock_timeout_error() -> Error {
    UnavailableReason::Busy
        .into_error("timed out waiting for other writes with idempotency keys; the request was not carried out")
}

/// Converts the error of an operation that only prepares a deduplication table, such as opening its
/// session. An unknown outcome becomes a definite failure, because the client's write has not been
/// submitted yet.
fn as_definite_failure(error: Error) -> Error {
    match error {
        Error::Unknown(..) => {
            Error::read_failed("the cluster gave no answer in time while preparing to record the idempotency key")
        }
        _ => error,
    }
}

impl Legacy {
    /// Returns the answer to an earlier attempt at the same request that was made before the users
    /// changed, if there was one. The idempotency key then had a different owner, and so a
    /// different hash.
    pub(super) async fn find_result_before_user_change(
        &self,
        context: &Context<'_>,
        hashed_key: &HashedIdempotencyKey,
        write: &mvcc::Write,
    ) -> LegacyResult<Option<WriteResult>> {
        let Some(key_hash) = hashed_key.former_key_hash else { return Ok(None) };
        let former = HashedIdempotencyKey { key_hash, ..hashed_key.clone() };
        let hashes_at_user_change = || {
            self.hashes_at_user_change[former.deduplication_table_index()]
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let is_among_frozen = || {
            let guard = hashes_at_user_change();
            let frozen = guard.as_ref().filter(|frozen| frozen.users_version >= hashed_key.users_version)?;
            Some(frozen.key_hashes.binary_search(&key_hash).is_ok())
        };
        if is_among_frozen() == Some(false) {
            return Ok(None);
        }
        let mut cached_table =
            self.lock_deduplication_table(context.deadline, former.deduplication_table_index()).await?;
        self.refresh_deduplication_table(context, &former, &mut cached_table, 0).await?;
        if is_among_frozen().is_none() {
            if let Some(AppendRowOperation { id, acknowledged_below, command }) =
                cached_table.as_ref().map(DeduplicationTable::build_empty_row_operation)
            {
                let done = self
                    .node
                    .submit_action(context.deadline, Some((id, acknowledged_below)), Act::Apply(command))
                    .await;
                fail_if_feature_level_raised(done.map_err(as_definite_failure)?)?;
                self.refresh_deduplication_table(context, &former, &mut cached_table, 0).await?;
            }
            let key_hashes = cached_table.as_ref().map(DeduplicationTable::key_hashes).unwrap_or_default();
            *hashes_at_user_change() =
                Some(IdempotencyHashesAtUserChange { users_version: hashed_key.users_version, key_hashes });
        }
        // Ignore a different request with the same key, since it may come from another client.
        let record = cached_table.as_ref().and_then(|table| table.find_idempotency_record(key_hash));
        Ok(record.and_then(|record| hashed_key.replay_result(&record, write).ok()))
    }

    /// Applies `put`, which is `write` converted to the command of feature levels 0 and 1, and
    /// records its idempotency key in a deduplication table. If the table already has that key,
    /// returns the earlier answer instead.
    pub(super) async fn put_deduplicated(
        &self,
        context: &Context<'_>,
        hashed_key: &HashedIdempotencyKey,
        write: &mvcc::Write,
        put: Put,
    ) -> LegacyResult<WriteResult> {
        let deadline = context.deadline;
        let mut cached_table = self.lock_deduplication_table(deadline, hashed_key.deduplication_table_index()).await?;
        loop {
            if Instant::now() >= deadline {
                return Err(table_lock_timeout_error().into());
            }
            self.refresh_deduplication_table(context, hashed_key, &mut cached_table, 0).await?;
            let Some(table) = &*cached_table else {
                self.open_deduplication_table(deadline, hashed_key).await?;
                continue;
            };
            if let Some(record) = table.find_idempotency_record(hashed_key.key_hash) {
                return Ok(hashed_key.replay_result(&record, write)?);
            }
            let AppendRowOperation { id, acknowledged_below, command } =
                table.build_append_row_operation(hashed_key.key_hash, hashed_key.request_checksum, put.clone());
            let done = self.node.submit_action(deadline, Some((id, acknowledged_below)), Act::Apply(command)).await;
            let done = done.map_err(|error| match error {
                // Replace the error's text, which would mention the deduplication table's internal
                // session. The client does not know that session.
                Error::Unknown(..) => {
                    Error::unknown_write_outcome("no answer in time: repeat the request with the same idempotency key")
                }
                _ => error,
            })?;
            // The table's session applies only the first write that is submitted with a given
            // sequence number, and returns that write's result. If that write belongs to another
            // request, perhaps from another node, try again with the next sequence number.
            if let Done::Applied(reply) = &fail_if_feature_level_raised(done)?
                && let Some(row) = DeduplicationRow::parse(reply)
                && row.matches_request(hashed_key.key_hash, hashed_key.request_checksum)
            {
                return Ok(to_write_result(row.written));
            }
        }
    }

    /// Returns the answer to a completed request with the same idempotency key, if there is one.
    pub(super) async fn find_earlier_attempt_result(
        &self,
        context: &Context<'_>,
        hashed_key: &HashedIdempotencyKey,
        write: &mvcc::Write,
    ) -> LegacyResult<Option<WriteResult>> {
        let mut cached_table =
            self.lock_deduplication_table(context.deadline, hashed_key.deduplication_table_index()).await?;
        let confirmed = self.node.run_read_barrier(context.deadline, Consistency::Linearizable).await?;
        self.refresh_deduplication_table(context, hashed_key, &mut cached_table, confirmed).await?;
        let record = cached_table.as_ref().and_then(|table| table.find_idempotency_record(hashed_key.key_hash));
        Ok(record.map(|record| hashed_key.replay_result(&record, write)).transpose()?)
    }

    async fn lock_deduplication_table(
        &self,
        deadline: Instant,
        number: usize,
    ) -> Result<MutexGuard<'_, Option<DeduplicationTable>>, Error> {
        timeout_at(deadline, self.tables[number].lock()).await.map_err(|_| table_lock_timeout_error())
    }

    /// Updates `cached_table`, this node's copy of a deduplication table, from an applied state
    /// that includes every slot below `slot`. Fails if, in that state, the caller may not write, or
    /// is no longer the user for whom the idempotency key was hashed.
    async fn refresh_deduplication_table(
        &self,
        context: &Context<'_>,
        hashed_key: &HashedIdempotencyKey,
        cached_table: &mut Option<DeduplicationTable>,
        slot: Slot,
    ) -> LegacyResult<()> {
        let executor = self.node.applied_state(context.deadline, slot).await?;
        if executor.machine.released().is_none() {
            return Err(OldLevelError::Raised);
        }
        let permissions = executor.machine.permissions();
        self.auth.authorize_with_permissions(context, &hashed_key.required, &permissions)?;
        if idempotency_key_owner(&self.auth.user_table_from_record(&permissions), &context.caller.to_store_caller())
            != hashed_key.owner
        {
            return Err(UnavailableReason::Busy
                .into_error("the cluster's list of users has just changed; the request was not carried out")
                .into());
        }
        if !cached_table.as_mut().is_some_and(|table| table.catch_up(&executor)) {
            *cached_table = DeduplicationTable::find(&executor, hashed_key.deduplication_table_index());
        }
        Ok(())
    }

    /// Opens a session to serve as the deduplication table for `hashed_key`. Other nodes may do so
    /// concurrently. All nodes then use the session whose second operation comes first in the log.
    async fn open_deduplication_table(&self, deadline: Instant, hashed_key: &HashedIdempotencyKey) -> LegacyResult<()> {
        let session =
            match self.node.submit_action(deadline, None, Act::OpenSession).await.map_err(as_definite_failure)? {
                Done::Opened(session) => session,
                other => return Err(Error::unexpected_reply(&other).into()),
            };
        let marker = Act::Apply(deduplication::table_marker_command(hashed_key.deduplication_table_index()));
        for (sequence, act) in [(1, marker), (2, Act::OpenSession)] {
            let id = OperationId { session, sequence };
            fail_if_feature_level_raised(
                self.node.submit_action(deadline, Some((id, 1)), act).await.map_err(as_definite_failure)?,
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::{Command, Mvcc, Reply};
    use paxos_model::replica::configuration::Configuration;
    use paxos_model::replica::executor::{Executor, Verdict};
    use paxos_model::replica::message::{Entry as LogEntry, Operation, SessionId};
    use paxos_runtime::KEY_MAX;

    /// The applied state of a cluster, to which a test adds operations one by one.
    #[derive(Default)]
    struct Log(Executor<Mvcc>);

    impl Log {
        fn apply(&mut self, operation: Operation<Command>) -> Option<Done<Reply>> {
            let entry = LogEntry::Batch([operation].into());
            let rules = Configuration::of_voters(1);
            match self.0.apply(self.0.applied, &entry, &rules).pop() {
                Some((_, Verdict::Done(done))) => Some(done),
                _ => None,
            }
        }

        fn act(&mut self, id: OperationId, acknowledged_below: u64, act: Act<Command>) -> Option<Done<Reply>> {
            self.apply(Operation::InSession { id, by_node: false, acknowledged_below, act })
        }

        /// Opens deduplication table 0 in the same steps as a real node. The request that opens the
        /// table's session is sent in the node's own session (`node`), with the sequence number
        /// `sequence`.
        fn open_deduplication_table(&mut self, node: SessionId, sequence: u64) {
            let id = OperationId { session: node, sequence };
            let open = Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::OpenSession };
            let Some(Done::Opened(session)) = self.apply(open) else { panic!("a session is opened") };
            self.act(OperationId { session, sequence: 1 }, 1, Act::Apply(deduplication::table_marker_command(0)));
            self.act(OperationId { session, sequence: 2 }, 1, Act::OpenSession);
        }

        fn open_node_session(&mut self) -> SessionId {
            match self.apply(Operation::Open { node: 0.into(), incarnation: 1 }) {
                Some(Done::Opened(id)) => id,
                other => panic!("{other:?}"),
            }
        }
    }

    /// Returns whether other nodes would accept the command: its keys must have a valid length, and
    /// its size must be below 1/64 of the message size limit (72 MiB), so that a promise message
    /// can carry 64 such commands.
    fn is_accepted_by_peers(command: &Command) -> bool {
        let Command::Write { puts, .. } = command else { return false };
        puts.iter().all(|put| (1..=KEY_MAX).contains(&put.key.len())) && Mvcc::size(command) < (72 << 20) / 64
    }

    fn put(val: &str) -> Put {
        Put { key: "k".into(), val: val.into(), ver: None }
    }

    #[test]
    fn two_nodes_that_open_a_table_at_once_agree_and_write_each_key_once() {
        let mut log = Log::default();
        let node = log.open_node_session();
        assert!(DeduplicationTable::find(&log.0, 0).is_none());
        log.open_deduplication_table(node, 1);
        let a = DeduplicationTable::find(&log.0, 0).expect("there is one");
        log.open_deduplication_table(node, 2);
        let mut b = DeduplicationTable::find(&log.0, 0).expect("there are two");
        assert!(DeduplicationTable::find(&log.0, 1).is_none());
        // Both nodes submit a write with the same sequence number of the table's session, but with
        // different idempotency keys. The second node receives the result of the first node's
        // write.
        let AppendRowOperation { id, acknowledged_below, command } = a.build_append_row_operation(7, 1, put("a"));
        let first = log.act(id, acknowledged_below, Act::Apply(command)).expect("it is applied");
        let AppendRowOperation { id, acknowledged_below, command } = b.build_append_row_operation(8, 1, put("b"));
        assert_eq!(log.act(id, acknowledged_below, Act::Apply(command)), Some(first.clone()));
        let Done::Applied(reply) = first else { panic!("{first:?}") };
        let row = DeduplicationRow::parse(&reply).expect("it is a row");
        assert!(row.matches_request(7, 1) && !row.matches_request(8, 1) && !row.matches_request(7, 2));
        assert!(b.catch_up(&log.0));
        assert_eq!(
            (
                b.find_idempotency_record(7).map(|record| (record.request_checksum, record.ver)),
                b.find_idempotency_record(8)
            ),
            (Some((1, 1)), None)
        );
        // Simulate a client that guesses the name of the table's session and writes in it. This
        // invalidates the table, so nodes switch to the second table that was opened above.
        for acknowledged_below in [1 << 60, u64::MAX] {
            let foreign = OperationId { sequence: u64::MAX, ..id };
            log.act(foreign, acknowledged_below, Act::Apply(Command::RaiseFloor { to: 0 }));
            assert!(!b.catch_up(&log.0));
        }
        let AppendRowOperation { id: next, .. } =
            DeduplicationTable::find(&log.0, 0).expect("there is the other").build_append_row_operation(9, 1, put("c"));
        assert_ne!(next.session, id.session);
    }

    /// The table of idempotency keys remembers thousands of keys, even with large values. It must
    /// not depend on the results that its session caches, since those are far fewer. A node that
    /// reads the table from scratch finds the same keys as a node that followed every write.
    #[test]
    fn a_key_is_remembered_for_thousands_of_rows_whatever_the_size_of_the_values() {
        let mut log = Log::default();
        let node = log.open_node_session();
        log.open_deduplication_table(node, 1);
        let mut known = DeduplicationTable::find(&log.0, 0).expect("there is one");
        let large = "v".repeat(1 << 20);
        for key_hash in 0..6000u128 {
            let put = put(if key_hash % 500 < 10 { &large } else { "small" });
            let AppendRowOperation { id, acknowledged_below, command } =
                known.build_append_row_operation(key_hash, 5, put);
            assert!(is_accepted_by_peers(&command), "other nodes accept row {key_hash}");
            assert!(
                matches!(log.act(id, acknowledged_below, Act::Apply(command)), Some(Done::Applied(_))),
                "row {key_hash}"
            );
            assert!(known.catch_up(&log.0));
            if key_hash % 1000 == 999 {
                let fresh = DeduplicationTable::find(&log.0, 0).expect("there is one");
                for earlier in key_hash.saturating_sub(4000)..=key_hash {
                    assert_eq!(fresh.find_idempotency_record(earlier), known.find_idempotency_record(earlier));
                    assert_eq!(
                        fresh.find_idempotency_record(earlier).map(|record| u128::from(record.ver)),
                        Some(earlier + 1)
                    );
                }
            }
        }
        let session = log.0.sessions.values().find(|session| session.done.len() > 2).expect("the table");
        assert!(session.done.len() < 1000, "{}", session.done.len());
        assert_eq!(known.find_idempotency_record(0), None, "old ones are forgotten");
    }
}
