//! The header `Idempotency-Key`: a client that sends a write again with the same key, to any node,
//! gets the first answer, and the write is carried out once.
//!
//! To recognise a retry, the cluster records these writes in *ledgers*: client sessions that all
//! nodes share. Each write is submitted as one operation of such a session, called a *page*.
//! [`super::ledger`] describes the format, and why no write is carried out twice. This file parses
//! the header, opens ledgers and submits pages.

use super::errors::{ErrorCode, HttpError};
use super::ledger::{self, LEDGERS, Ledger, Page, Record};
use super::request::HttpRequest;
use super::service::Service;
use crc32fast::Hasher;
use paxos_model::kv::{Entry, Put, Written};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done, OperationId};
use sha2::{Digest, Sha256};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

/// The header.
const HEADER: &str = "idempotency-key";
/// An older name of the header. Some clients repeat any request that has either of them.
const OLDER_HEADER: &str = "x-idempotency-key";
/// The longest idempotency key, in bytes.
const LENGTH_MAX: usize = 255;

/// The idempotency key of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdempotencyKey {
    /// The hash of the text.
    name: u128,
    /// A checksum of what the request asks for.
    request: u32,
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answered {
    pub(super) written: Written,
    /// Whether an earlier request with the same idempotency key was carried out, and not this one.
    pub(super) repeated: bool,
}

impl Answered {
    /// The result of a write that was carried out or refused now.
    pub(super) fn first(written: Written) -> Answered {
        Answered { written, repeated: false }
    }
}

impl IdempotencyKey {
    /// The idempotency key of a request that writes `put`; `None` if the request has none.
    pub(super) fn of(request: &HttpRequest, put: &Put) -> Result<Option<IdempotencyKey>, HttpError> {
        if !request.has_special_headers {
            return Ok(None);
        }
        let Some(text) = request.header(HEADER)?.or(request.header(OLDER_HEADER)?) else { return Ok(None) };
        let refused = |message: String| Err(HttpError::new(ErrorCode::BadHeader, message));
        if !(1..=LENGTH_MAX).contains(&text.len()) {
            return refused(format!("the header {HEADER} must have 1 to {LENGTH_MAX} bytes"));
        }
        if request.session()?.is_some() {
            return refused(format!("a request has either {HEADER} or a session"));
        }
        // Users may choose the same keys, and must not get each other's answers.
        let hash = match request.caller.get() {
            Some(caller) => Sha256::digest(format!("{}\n{text}", caller.name)),
            None => Sha256::digest(text),
        };
        let name: [u8; 16] = *hash.first_chunk().expect("the hash is longer");
        let mut checksum = Hasher::new();
        let conditions = ["if-match", "if-none-match"].map(|name| request.headers.get_all(name).iter());
        let ver = put.ver.map(|ver| ver.to_string()).unwrap_or_default();
        let parts = [put.key.as_bytes(), put.val.as_bytes(), ver.as_bytes()];
        for part in parts.into_iter().chain(conditions.into_iter().flatten().map(|value| value.as_bytes())) {
            checksum.update(&part.len().to_le_bytes());
            checksum.update(part);
        }
        Ok(Some(IdempotencyKey { name: u128::from_be_bytes(name), request: checksum.finalize() }))
    }

    /// The number of the ledger that remembers this key.
    fn ledger(&self) -> usize {
        (self.name % LEDGERS as u128) as usize
    }

    /// The answer to a request whose key has `record`.
    fn answer(&self, record: &Record, put: &Put) -> Result<Answered, HttpError> {
        if record.request != self.request {
            let message = format!("another request had the same {HEADER}; this one was not carried out");
            return Err(HttpError::new(ErrorCode::KeyReused, message));
        }
        let entry = Entry { key: put.key.clone(), val: put.val.clone(), ver: record.ver };
        Ok(Answered { written: Written::Applied(entry), repeated: true })
    }
}

/// 503: the request did not get its turn.
fn late() -> HttpError {
    let message = "other writes with idempotency keys took all of its time; the request was not carried out";
    HttpError::new(ErrorCode::Busy, message)
}

impl Service {
    /// Writes `put` in a page of a ledger, unless an earlier page has the idempotency key `once`.
    pub(super) async fn write_once(
        &self,
        request: &HttpRequest,
        once: &IdempotencyKey,
        put: Put,
    ) -> Result<Answered, HttpError> {
        let mut known = self.lock_ledger(request, once).await?;
        loop {
            if Instant::now() >= request.deadline {
                return Err(late());
            }
            self.read_ledger(request, once, &mut known, 0).await?;
            let Some(ledger) = &*known else {
                self.open_ledger(request, once).await?;
                continue;
            };
            if let Some(record) = ledger.record(once.name) {
                return once.answer(&record, &put);
            }
            let (id, acknowledged_below, command) = ledger.next_page(once.name, once.request, put.clone());
            let done = self.act(request, Some((id, acknowledged_below)), Act::Apply(command)).await;
            let done = done.map_err(|error| match error.code.status() {
                // The client knows nothing of this session.
                504 => HttpError::write_unknown("no answer in time: repeat the request with the same idempotency key"),
                _ => error,
            })?;
            // The result is that of the first write that got this page, perhaps at another node.
            if let Done::Applied(reply) = &done
                && let Some(page) = Page::parse(reply)
                && page.is_of(once.name, once.request)
            {
                return Ok(Answered::first(page.written));
            }
        }
    }

    /// The response to an already completed request with the same idempotency key, if there is one.
    pub(super) async fn earlier_answer(
        &self,
        request: &HttpRequest,
        once: &IdempotencyKey,
        put: &Put,
    ) -> Result<Option<Answered>, HttpError> {
        let mut known = self.lock_ledger(request, once).await?;
        let confirmed = self.confirm(request, false).await?;
        self.read_ledger(request, once, &mut known, confirmed).await?;
        let record = known.as_ref().and_then(|ledger| ledger.record(once.name));
        record.map(|record| once.answer(&record, put)).transpose()
    }

    async fn lock_ledger(
        &self,
        request: &HttpRequest,
        once: &IdempotencyKey,
    ) -> Result<MutexGuard<'_, Option<Ledger>>, HttpError> {
        timeout_at(request.deadline, self.ledgers[once.ledger()].lock()).await.map_err(|_| late())
    }

    /// Reads what the applied state has of the ledger, with everything below `slot`.
    async fn read_ledger(
        &self,
        request: &HttpRequest,
        once: &IdempotencyKey,
        known: &mut Option<Ledger>,
        slot: Slot,
    ) -> Result<(), HttpError> {
        let executor = self.applied_state(request, slot).await?;
        if !known.as_mut().is_some_and(|ledger| ledger.read(&executor)) {
            *known = Ledger::find(&executor, once.ledger());
        }
        Ok(())
    }

    /// Opens a ledger. Others may do so at the same time: the applied state tells which one counts.
    async fn open_ledger(&self, request: &HttpRequest, once: &IdempotencyKey) -> Result<(), HttpError> {
        let nothing_written = |error: HttpError| match error.code.status() {
            504 => HttpError::read_failed("no answer in time"),
            _ => error,
        };
        let Done::Opened(session) = self.act(request, None, Act::OpenSession).await.map_err(nothing_written)? else {
            return Err(HttpError::new(ErrorCode::Internal, "an opening did not open a session"));
        };
        let note = Act::Apply(ledger::first_note(once.ledger()));
        for (sequence, act) in [(1, note), (2, Act::OpenSession)] {
            let id = OperationId { session, sequence };
            self.act(request, Some((id, 1)), act).await.map_err(nothing_written)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, KEY_MAX, Machine};
    use paxos_model::kv::Reply;
    use paxos_model::machine::StateMachine;
    use paxos_model::replica::configuration::Configuration;
    use paxos_model::replica::executor::{Executor, Verdict};
    use paxos_model::replica::message::{Entry as LogEntry, Operation, SessionId};

    /// The applied state of a cluster, to which a test adds operations one by one.
    #[derive(Default)]
    struct Log(Executor<Machine>);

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

        /// Opens ledger 0 as a node does, in the session that operation `sequence` of a node opens.
        fn open_ledger(&mut self, node: SessionId, sequence: u64) {
            let id = OperationId { session: node, sequence };
            let open = Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::OpenSession };
            let Some(Done::Opened(session)) = self.apply(open) else { panic!("a session is opened") };
            self.act((OperationId { session, sequence: 1 }, 1), Act::Apply(ledger::first_note(0)));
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
        puts.iter().all(|put| (1..=KEY_MAX).contains(&put.key.len())) && Machine::size(command) < (72 << 20) / 64
    }

    fn put(val: &str) -> Put {
        Put { key: "k".into(), val: val.into(), ver: None }
    }

    #[test]
    fn two_nodes_that_open_a_ledger_at_once_agree_and_write_each_key_once() {
        let mut log = Log::default();
        let node = log.node();
        assert!(Ledger::find(&log.0, 0).is_none());
        log.open_ledger(node, 1);
        let a = Ledger::find(&log.0, 0).expect("there is one");
        log.open_ledger(node, 2);
        let mut b = Ledger::find(&log.0, 0).expect("there are two");
        assert!(Ledger::find(&log.0, 1).is_none());
        // Both try the same page, with different keys. The second one learns who got it.
        let (id, below, command) = a.next_page(7, 1, put("a"));
        let first = log.act((id, below), Act::Apply(command)).expect("it is applied");
        let (id, below, command) = b.next_page(8, 1, put("b"));
        assert_eq!(log.act((id, below), Act::Apply(command)), Some(first.clone()));
        let Done::Applied(reply) = first else { panic!("{first:?}") };
        let page = Page::parse(&reply).expect("it is a page");
        assert!(page.is_of(7, 1) && !page.is_of(8, 1) && !page.is_of(7, 2));
        assert!(b.read(&log.0));
        assert_eq!((b.record(7).map(|record| (record.request, record.ver)), b.record(8)), (Some((1, 1)), None));
        // Simulate a client that guesses the name of the ledger's session and writes in it. This
        // invalidates the ledger, so nodes switch to the second ledger that was opened above.
        for acknowledged_below in [1 << 60, u64::MAX] {
            let foreign = (OperationId { sequence: u64::MAX, ..id }, acknowledged_below);
            log.act(foreign, Act::Apply(Command::RaiseFloor { to: 0 }));
            assert!(!b.read(&log.0));
        }
        let (next, ..) = Ledger::find(&log.0, 0).expect("there is the other").next_page(9, 1, put("c"));
        assert_ne!(next.session, id.session);
    }

    /// The ledger of idempotency keys remembers thousands of keys, even with large values. It must
    /// not depend on the results that its session caches, since those are far fewer. A node that
    /// reads the ledger from scratch finds the same keys as a node that followed every write.
    #[test]
    fn a_key_is_remembered_for_thousands_of_pages_whatever_the_size_of_the_values() {
        let mut log = Log::default();
        let node = log.node();
        log.open_ledger(node, 1);
        let mut known = Ledger::find(&log.0, 0).expect("there is one");
        let large = "v".repeat(1 << 20);
        for name in 0..6000u128 {
            let put = put(if name % 500 < 10 { &large } else { "small" });
            let (id, below, command) = known.next_page(name, 5, put);
            assert!(is_let_in(&command), "other nodes accept page {name}");
            assert!(matches!(log.act((id, below), Act::Apply(command)), Some(Done::Applied(_))), "page {name}");
            assert!(known.read(&log.0));
            if name % 1000 == 999 {
                let fresh = Ledger::find(&log.0, 0).expect("there is one");
                for earlier in name.saturating_sub(4000)..=name {
                    assert_eq!(fresh.record(earlier), known.record(earlier));
                    assert_eq!(fresh.record(earlier).map(|record| u128::from(record.ver)), Some(earlier + 1));
                }
            }
        }
        let session = log.0.sessions.values().find(|session| session.done.len() > 2).expect("the ledger");
        assert!(session.done.len() < 1000, "{}", session.done.len());
        assert_eq!(known.record(0), None, "old ones are forgotten");
    }
}
