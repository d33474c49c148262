//! Idempotency keys below level 2, where the state machine does not remember them.
//!
//! The cluster records these writes in deduplication tables: client sessions that all nodes share.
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

use super::deduplication::{self, Record, Row, TABLES, Table};
use super::reads::answer_of;
use super::state::{Attempt, Failure, Legacy, unless_raised};
use crate::service::request::{Answered, Context, Error, IdempotencyKey, Rejection, Unavailable, hash_of};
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

/// The hash of the idempotency key `text` of this `owner`.
fn name_of(owner: Option<&str>, text: &str) -> u128 {
    owner.map_or_else(|| hash_of(text), |owner| hash_of(&format!("{owner}\n{text}")))
}

/// The owner that `caller` is among `users`. `None` if permissions are not enforced.
fn owner_of(users: &Users, caller: &mvcc::Caller) -> Option<Arc<str>> {
    users.user_of(caller).filter(|_| users.are_enforced()).map(|user| user.owner.clone())
}

impl Legacy {
    /// The form in which the tables have the `key` of the caller's `write`.
    pub(super) async fn hash_key(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &mvcc::Write,
    ) -> Result<HashedKey, Error> {
        key.check(context)?;
        let record = self.auth.published_permissions(context).await?;
        let required = Required::Write(KeyRange::one(write.key.clone()));
        self.auth.authorize_against(context, &required, &record)?;
        let users = self.auth.users_of(&record);
        let caller = context.caller.for_store();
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
            let state = self.node.applied_state(context.deadline, 0).await?;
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
                self.auth.authorize_by_quorum(context, &once.required).await?;
                return Ok(Some(once.answer(&record, write)?));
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
        let key = write.key.clone();
        let value = write.value.clone();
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

impl Legacy {
    /// The answer that the same request got under its former hash, if there is one.
    pub(super) async fn former_answer(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        write: &mvcc::Write,
    ) -> Attempt<Option<Answered>> {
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
                let done = self.node.act(context.deadline, Some((id, acknowledged_below)), Act::Apply(command)).await;
                unless_raised(done.map_err(nothing_written)?)?;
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
    ) -> Attempt<Answered> {
        let deadline = context.deadline;
        let mut known = self.lock_table(deadline, once.table()).await?;
        loop {
            if Instant::now() >= deadline {
                return Err(late().into());
            }
            self.read_table(context, once, &mut known, 0).await?;
            let Some(table) = &*known else {
                self.open_table(deadline, once).await?;
                continue;
            };
            if let Some(record) = table.record(once.name) {
                return Ok(once.answer(&record, write)?);
            }
            let (id, acknowledged_below, command) = table.next_row(once.name, once.request, put.clone());
            let done = self.node.act(deadline, Some((id, acknowledged_below)), Act::Apply(command)).await;
            let done = done.map_err(|error| match error {
                // The caller knows nothing of this session.
                Error::Unknown(..) => {
                    Error::write_unknown("no answer in time: repeat the request with the same idempotency key")
                }
                _ => error,
            })?;
            // The result is that of the first write that got this row, perhaps at another node.
            if let Done::Applied(reply) = &unless_raised(done)?
                && let Some(row) = Row::parse(reply)
                && row.is_of(once.name, once.request)
            {
                return Ok(answer_of(row.written));
            }
        }
    }

    /// The answer to an already completed request with the same idempotency key, if there is one.
    pub(super) async fn earlier_answer(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        write: &mvcc::Write,
    ) -> Attempt<Option<Answered>> {
        let mut known = self.lock_table(context.deadline, once.table()).await?;
        let confirmed = self.node.barrier(context.deadline, Consistency::Linearizable).await?;
        self.read_table(context, once, &mut known, confirmed).await?;
        let record = known.as_ref().and_then(|table| table.record(once.name));
        Ok(record.map(|record| once.answer(&record, write)).transpose()?)
    }

    async fn lock_table(&self, deadline: Instant, number: usize) -> Result<MutexGuard<'_, Option<Table>>, Error> {
        timeout_at(deadline, self.tables[number].lock()).await.map_err(|_| late())
    }

    /// Reads what the applied state has of the table, with everything below `slot`. In that state
    /// the caller must be allowed to write, and be the owner of the key.
    async fn read_table(
        &self,
        context: &Context<'_>,
        once: &HashedKey,
        known: &mut Option<Table>,
        slot: Slot,
    ) -> Attempt<()> {
        let executor = self.node.applied_state(context.deadline, slot).await?;
        if executor.machine.released().is_none() {
            return Err(Failure::Raised);
        }
        let permissions = executor.machine.permissions();
        self.auth.authorize_against(context, &once.required, &permissions)?;
        if owner_of(&self.auth.users_of(&permissions), &context.caller.for_store()) != once.owner {
            return Err(Unavailable::Busy
                .because("the users have just changed; the request was not carried out")
                .into());
        }
        if !known.as_mut().is_some_and(|table| table.read(&executor)) {
            *known = Table::find(&executor, once.table());
        }
        Ok(())
    }

    /// Opens a table. Others may do so at the same time: the applied state tells which one counts.
    async fn open_table(&self, deadline: Instant, once: &HashedKey) -> Attempt<()> {
        let session = match self.node.act(deadline, None, Act::OpenSession).await.map_err(nothing_written)? {
            Done::Opened(session) => session,
            other => return Err(Error::unexpected(&other).into()),
        };
        let marker = Act::Apply(deduplication::first_marker(once.table()));
        for (sequence, act) in [(1, marker), (2, Act::OpenSession)] {
            let id = OperationId { session, sequence };
            unless_raised(self.node.act(deadline, Some((id, 1)), act).await.map_err(nothing_written)?)?;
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
