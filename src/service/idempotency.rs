//! Idempotency keys: a caller who sends a write again with the same key, to any node, gets the
//! first answer, and the write is carried out once.
//!
//! From feature level 2 on, the state machine remembers the keys. Below it, the cluster records
//! these writes in deduplication tables: client sessions that all nodes share.
//! [`super::deduplication`] describes their format, and why no write is carried out twice. This
//! file hashes the keys, opens tables and submits their rows.
//!
//! # Owners
//!
//! A key is hashed with its owner, so that users don't get each other's answers. While there are no
//! users, it has none. So the hash changes when the first user is made and when all are removed,
//! and a write also looks for the hash that it would have had before.
//!
//! A first attempt with that hash may still be under way at another node. Two rules keep it from
//! being applied beside the retry. A row is built only from a state in which its key has that
//! owner. And before the first look into a table after a change of the users, a node writes an
//! empty row, which takes the number of every row that was built before.

use super::context::{Consistency, Context};
use super::deduplication::{self, Record, Row, TABLES, Table};
use super::error::{Error, Rejection, Unavailable};
use super::state::Service;
use super::writes::Answered;
use crc32fast::Hasher;
use paxos_model::kv::Put;
use paxos_model::mvcc::{self, KeyRange, Request, Required, Users, WithLease};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done, OperationId};
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

/// The longest idempotency key, in bytes.
const LENGTH_MAX: usize = 255;

/// The idempotency key of a write, as the caller gave it.
pub(crate) struct IdempotencyKey<'a> {
    pub(crate) text: &'a str,
    /// The write's condition as it was sent. A retry must repeat it, like the key and the value.
    pub(crate) condition: Vec<&'a [u8]>,
}

/// An idempotency key as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HashedKey {
    /// The hash of the owner and the text.
    name: u128,
    /// The hash from before the first user was made, or before all users were removed.
    former_name: Option<u128>,
    /// `None` if permissions are not enforced.
    owner: Option<Arc<str>>,
    /// The version of the users that says so.
    users_version: u64,
    /// What the write requires.
    required: Required,
    /// A checksum of what the request asks for.
    request: u32,
}

/// For each table: a version of the users, and the sorted hashes that the table had once no row
/// from before that version could be applied. With them, few writes must lock a second table.
pub(super) type FinalNames = [Mutex<Option<(u64, Vec<u128>)>>; TABLES];

/// For each table: whether a state at feature level 2 lacks it, so that it never has a row again.
pub(super) type TablesGone = [AtomicBool; TABLES];

/// The hash of the idempotency key `text` of this `owner`.
fn name_of(owner: Option<&str>, text: &str) -> u128 {
    let hash = match owner {
        Some(owner) => Sha256::digest(format!("{owner}\n{text}")),
        None => Sha256::digest(text),
    };
    u128::from_be_bytes(*hash.first_chunk().expect("the hash is longer"))
}

/// The owner that `caller` is among `users`. `None` if permissions are not enforced.
fn owner_of(users: &Users, caller: &mvcc::Caller) -> Option<Arc<str>> {
    users.user_of(caller).filter(|_| users.are_enforced()).map(|user| user.owner.clone())
}

impl IdempotencyKey<'_> {
    fn check(&self, context: &Context<'_>) -> Result<(), Error> {
        let refused = |why: &str| Err(Rejection::InvalidIdempotencyKey.because(why));
        if !(1..=LENGTH_MAX).contains(&self.text.len()) {
            return refused(&format!("an idempotency key must have 1 to {LENGTH_MAX} bytes"));
        }
        if context.session.is_some() {
            return refused("a request has either an idempotency key or a session");
        }
        Ok(())
    }

    /// The checksum of `write`. Without a lease it is the one that the releases store.
    fn checksum(&self, write: &mvcc::Write) -> u32 {
        let ver = write.ver.map(|ver| ver.to_string()).unwrap_or_default();
        let lease = (write.lease != WithLease::None).then(|| json_of(&write.lease));
        let parts = [&write.key, &write.value, ver.as_bytes()].into_iter().chain(self.condition.iter().copied());
        let mut checksum = Hasher::new();
        for part in parts.chain(lease.as_deref()) {
            checksum.update(&part.len().to_le_bytes());
            checksum.update(part);
        }
        checksum.finalize()
    }

    /// The form in which the state machine remembers this key of `request`.
    pub(super) fn of_request(&self, context: &Context<'_>, request: &Request) -> Result<mvcc::IdempotencyKey, Error> {
        self.check(context)?;
        let checksum = match request {
            Request::Write(write) => self.checksum(write),
            _ => crc32fast::hash(&json_of(request)),
        };
        let name = name_of(None, self.text);
        Ok(mvcc::IdempotencyKey { name: ((name >> 64) as u64, name as u64), checksum })
    }
}

fn json_of(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("every request has a form in JSON")
}

impl Service {
    /// The form in which the tables have the `key` of the caller's `write`.
    pub(super) async fn hash_key(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &mvcc::Write,
    ) -> Result<HashedKey, Error> {
        key.check(context)?;
        let record = self.published_permissions(context).await?;
        let required = Required::Write(KeyRange::one(write.key.clone()));
        self.authorize_against(context, &required, &record)?;
        let (users, caller) = (self.users_of(&record), self.caller(context));
        let owner = owner_of(&users, &caller);
        let former_name = match owner {
            Some(_) => Some(name_of(None, key.text)),
            None => {
                let former = users.user_of(&caller).or(users.former_user_of(&caller));
                former.map(|user| name_of(Some(&user.owner), key.text))
            }
        };
        let name = name_of(owner.as_deref(), key.text);
        Ok(HashedKey { name, former_name, owner, users_version: record.0, required, request: key.checksum(write) })
    }

    /// The answer that the caller's `write` with this `key` got before the raise to feature level
    /// 2, if a table still has it. This node must have applied the raise.
    pub(super) async fn answer_before_raise(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &mvcc::Write,
    ) -> Result<Option<Answered>, Error> {
        if self.tables_gone.iter().all(|is_gone| is_gone.load(Ordering::Relaxed)) {
            return Ok(None);
        }
        let once = self.hash_key(context, key, write).await?;
        for name in [once.name].into_iter().chain(once.former_name) {
            let number = table_of(name);
            if self.tables_gone[number].load(Ordering::Relaxed) {
                continue;
            }
            let state = self.applied_state(context.deadline, 0).await?;
            if state.machine.released().is_some() {
                return Err(Error::restarted());
            }
            let record = {
                let mut known = self.lock_table(context.deadline, number).await?;
                if !known.as_mut().is_some_and(|table| table.read(&state)) {
                    *known = Table::find(&state, number);
                }
                self.tables_gone[number].store(known.is_none(), Ordering::Relaxed);
                known.as_ref().and_then(|table| table.record(name))
            };
            // Under the former name, another request with this text may be that of another client.
            if let Some(record) = record.filter(|record| name == once.name || record.request == once.request) {
                self.authorize_by_quorum(context, &once.required).await?;
                return Ok(Some(Answered { revision: Some(1), ..once.answer(&record, write)? }));
            }
        }
        Ok(None)
    }
}

/// The number of the table that remembers the key with this hash.
fn table_of(name: u128) -> usize {
    (name % TABLES as u128) as usize
}

impl HashedKey {
    /// The number of the table that remembers this key.
    fn table(&self) -> usize {
        table_of(self.name)
    }

    /// The answer to a request whose key has `record`.
    fn answer(&self, record: &Record, write: &mvcc::Write) -> Result<Answered, Error> {
        if record.request != self.request {
            let why = "another request had the same idempotency key; this one was not carried out";
            return Err(Rejection::IdempotencyKeyReused.because(why));
        }
        let (key, value) = (write.key.clone(), write.value.clone());
        let record = mvcc::Record { key, value, ver: record.ver, ..mvcc::Record::default() };
        Ok(Answered { record, is_conflict: false, repeated: true, revision: None })
    }
}

fn late() -> Error {
    Unavailable::Busy
        .because("other writes with idempotency keys took all of its time; the request was not carried out")
}

/// The error of an operation that only prepares a write.
fn nothing_written(error: Error) -> Error {
    match error {
        Error::Unknown(..) => Error::read_failed("no answer in time"),
        _ => error,
    }
}

impl Service {
    /// The answer that the same request got under its former hash, if there is one.
    pub(super) async fn former_answer(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        write: &mvcc::Write,
    ) -> Result<Option<Answered>, Error> {
        let Some(name) = once.former_name else { return Ok(None) };
        let former = HashedKey { name, ..once.clone() };
        let final_names = || self.final_names[former.table()].lock().unwrap_or_else(PoisonError::into_inner);
        let is_among_final = || {
            let names = final_names();
            let (_, names) = names.as_ref().filter(|(version, _)| *version >= once.users_version)?;
            Some(names.binary_search(&name).is_ok())
        };
        if is_among_final() == Some(false) {
            return Ok(None);
        }
        let mut known = self.lock_table(context.deadline, former.table()).await?;
        self.read_table(context, &former, &mut known, 0).await?;
        if is_among_final().is_none() {
            if let Some((id, acknowledged_below, command)) = known.as_ref().map(Table::next_empty_row) {
                let done = self.act(context.deadline, Some((id, acknowledged_below)), Act::Apply(command)).await;
                done.map_err(nothing_written)?;
                self.read_table(context, &former, &mut known, 0).await?;
            }
            *final_names() = Some((once.users_version, known.as_ref().map(Table::names).unwrap_or_default()));
        }
        // Another request with this text may be that of another client.
        let record = known.as_ref().and_then(|table| table.record(name));
        Ok(record.and_then(|record| once.answer(&record, write).ok()))
    }

    /// Does `write` as `put` in a row of a table, unless an earlier row has the key `once`.
    pub(super) async fn put_once(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        write: &mvcc::Write,
        put: Put,
    ) -> Result<Answered, Error> {
        let deadline = context.deadline;
        let mut known = self.lock_table(deadline, once.table()).await?;
        loop {
            if Instant::now() >= deadline {
                return Err(late());
            }
            self.read_table(context, once, &mut known, 0).await?;
            let Some(table) = &*known else {
                self.open_table(deadline, once).await?;
                continue;
            };
            if let Some(record) = table.record(once.name) {
                return once.answer(&record, write);
            }
            let (id, acknowledged_below, command) = table.next_row(once.name, once.request, put.clone());
            let done = self.act(deadline, Some((id, acknowledged_below)), Act::Apply(command)).await;
            let done = done.map_err(|error| match error {
                // The caller knows nothing of this session.
                Error::Unknown(..) => {
                    Error::write_unknown("no answer in time: repeat the request with the same idempotency key")
                }
                _ => error,
            })?;
            // The result is that of the first write that got this row, perhaps at another node.
            if let Done::Applied(reply) = &done
                && let Some(row) = Row::parse(reply)
                && row.is_of(once.name, once.request)
            {
                return Ok(row.written.into());
            }
        }
    }

    /// The answer to an already completed request with the same idempotency key, if there is one.
    pub(super) async fn earlier_answer(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        write: &mvcc::Write,
    ) -> Result<Option<Answered>, Error> {
        let mut known = self.lock_table(context.deadline, once.table()).await?;
        let confirmed = self.confirm(context.deadline, Consistency::Linearizable).await?;
        self.read_table(context, once, &mut known, confirmed).await?;
        let record = known.as_ref().and_then(|table| table.record(once.name));
        record.map(|record| once.answer(&record, write)).transpose()
    }

    async fn lock_table(&self, deadline: Instant, number: usize) -> Result<MutexGuard<'_, Option<Table>>, Error> {
        timeout_at(deadline, self.deduplication[number].lock()).await.map_err(|_| late())
    }

    /// Reads what the applied state has of the table, with everything below `slot`. In that state
    /// the caller must be allowed to write, and be the owner of the key.
    async fn read_table(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        known: &mut Option<Table>,
        slot: Slot,
    ) -> Result<(), Error> {
        let executor = self.applied_state(context.deadline, slot).await?;
        if executor.machine.released().is_none() {
            return Err(Error::Outdated);
        }
        let permissions = executor.machine.permissions();
        self.authorize_against(context, &once.required, &permissions)?;
        if owner_of(&self.users_of(&permissions), &self.caller(context)) != once.owner {
            return Err(Unavailable::Busy.because("the users have just changed; the request was not carried out"));
        }
        if !known.as_mut().is_some_and(|table| table.read(&executor)) {
            *known = Table::find(&executor, once.table());
        }
        Ok(())
    }

    /// Opens a table. Others may do so at the same time: the applied state tells which one counts.
    async fn open_table(&self, deadline: Instant, once: &HashedKey) -> Result<(), Error> {
        let session = match self.act(deadline, None, Act::OpenSession).await.map_err(nothing_written)? {
            Done::Opened(session) => session,
            other => return Err(Error::unexpected(&other)),
        };
        let marker = Act::Apply(deduplication::first_marker(once.table()));
        for (sequence, act) in [(1, marker), (2, Act::OpenSession)] {
            let id = OperationId { session, sequence };
            self.act(deadline, Some((id, 1)), act).await.map_err(nothing_written)?;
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

        fn act(&mut self, (id, acknowledged_below): (OperationId, u64), act: Act<Command>) -> Option<Done<Reply>> {
            self.apply(Operation::InSession { id, by_node: false, acknowledged_below, act })
        }

        /// Opens table 0 as a node does, in the session that operation `sequence` of a node opens.
        fn open_table(&mut self, node: SessionId, sequence: u64) {
            let id = OperationId { session: node, sequence };
            let open = Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::OpenSession };
            let Some(Done::Opened(session)) = self.apply(open) else { panic!("a session is opened") };
            self.act((OperationId { session, sequence: 1 }, 1), Act::Apply(deduplication::first_marker(0)));
            self.act((OperationId { session, sequence: 2 }, 1), Act::OpenSession);
        }

        fn node(&mut self) -> SessionId {
            match self.apply(Operation::Open { node: 0.into(), incarnation: 1 }) {
                Some(Done::Opened(id)) => id,
                other => panic!("{other:?}"),
            }
        }
    }

    /// Whether other nodes would accept the command: its keys must have a valid length, and its
    /// size must be below 1/64 of the message size limit (72 MiB), so that a promise message can
    /// carry 64 such commands.
    fn is_let_in(command: &Command) -> bool {
        let Command::Write { puts, .. } = command else { return false };
        puts.iter().all(|put| (1..=KEY_MAX).contains(&put.key.len())) && Mvcc::size(command) < (72 << 20) / 64
    }

    fn put(val: &str) -> Put {
        Put { key: "k".into(), val: val.into(), ver: None }
    }

    #[test]
    fn two_nodes_that_open_a_table_at_once_agree_and_write_each_key_once() {
        let mut log = Log::default();
        let node = log.node();
        assert!(Table::find(&log.0, 0).is_none());
        log.open_table(node, 1);
        let a = Table::find(&log.0, 0).expect("there is one");
        log.open_table(node, 2);
        let mut b = Table::find(&log.0, 0).expect("there are two");
        assert!(Table::find(&log.0, 1).is_none());
        // Both try the same row, with different keys. The second one learns who got it.
        let (id, below, command) = a.next_row(7, 1, put("a"));
        let first = log.act((id, below), Act::Apply(command)).expect("it is applied");
        let (id, below, command) = b.next_row(8, 1, put("b"));
        assert_eq!(log.act((id, below), Act::Apply(command)), Some(first.clone()));
        let Done::Applied(reply) = first else { panic!("{first:?}") };
        let row = Row::parse(&reply).expect("it is a row");
        assert!(row.is_of(7, 1) && !row.is_of(8, 1) && !row.is_of(7, 2));
        assert!(b.read(&log.0));
        assert_eq!((b.record(7).map(|record| (record.request, record.ver)), b.record(8)), (Some((1, 1)), None));
        // Simulate a client that guesses the name of the table's session and writes in it. This
        // invalidates the table, so nodes switch to the second table that was opened above.
        for acknowledged_below in [1 << 60, u64::MAX] {
            let foreign = (OperationId { sequence: u64::MAX, ..id }, acknowledged_below);
            log.act(foreign, Act::Apply(Command::RaiseFloor { to: 0 }));
            assert!(!b.read(&log.0));
        }
        let (next, ..) = Table::find(&log.0, 0).expect("there is the other").next_row(9, 1, put("c"));
        assert_ne!(next.session, id.session);
    }

    /// The table of idempotency keys remembers thousands of keys, even with large values. It must
    /// not depend on the results that its session caches, since those are far fewer. A node that
    /// reads the table from scratch finds the same keys as a node that followed every write.
    #[test]
    fn a_key_is_remembered_for_thousands_of_rows_whatever_the_size_of_the_values() {
        let mut log = Log::default();
        let node = log.node();
        log.open_table(node, 1);
        let mut known = Table::find(&log.0, 0).expect("there is one");
        let large = "v".repeat(1 << 20);
        for name in 0..6000u128 {
            let put = put(if name % 500 < 10 { &large } else { "small" });
            let (id, below, command) = known.next_row(name, 5, put);
            assert!(is_let_in(&command), "other nodes accept row {name}");
            assert!(matches!(log.act((id, below), Act::Apply(command)), Some(Done::Applied(_))), "row {name}");
            assert!(known.read(&log.0));
            if name % 1000 == 999 {
                let fresh = Table::find(&log.0, 0).expect("there is one");
                for earlier in name.saturating_sub(4000)..=name {
                    assert_eq!(fresh.record(earlier), known.record(earlier));
                    assert_eq!(fresh.record(earlier).map(|record| u128::from(record.ver)), Some(earlier + 1));
                }
            }
        }
        let session = log.0.sessions.values().find(|session| session.done.len() > 2).expect("the table");
        assert!(session.done.len() < 1000, "{}", session.done.len());
        assert_eq!(known.record(0), None, "old ones are forgotten");
    }
}
