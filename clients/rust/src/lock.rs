//! A lock with a fencing token, by etcd's recipe.
//!
//! Each contender puts a key with a lease below `NAME/`. The key with the lowest `create_revision`
//! holds the lock, and that revision is its token. Every other contender watches only the key
//! before its own, so a release wakes one of them.

use crate::lease::KeptLease;
use crate::records::{HistoryError, Keys, Record};
use crate::store::{Error, Store};
use crate::txn::{Compare, Operation, Relation, Response, Txn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// How often a contender asks its caller whether to give up.
const TICK: Duration = Duration::from_millis(50);
/// The pause after a request that failed.
const RETRY: Duration = Duration::from_millis(200);

/// A thread that watches for the deletion of a key. It ends within seconds after this is dropped.
struct Deletion(Arc<AtomicBool>);

impl Deletion {
    /// Watches the key that was created at revision `created`. The calling thread is woken.
    fn of(store: &Store, key: &[u8], created: i64) -> Result<Deletion, Error> {
        let happened = Arc::new(AtomicBool::new(false));
        let store = store.clone();
        let keys = Keys::from(key);
        let flag = Arc::downgrade(&happened);
        let waiter = thread::current();
        let watch = move || {
            let is_wanted = || flag.strong_count() > 0;
            while is_wanted() {
                match store.range(&keys) {
                    Ok(found) if found.records.iter().any(|record| record.create_revision == created) => {
                        if until_deleted(&store, &keys, found.revision + 1, is_wanted).is_ok() {
                            break;
                        }
                    }
                    // A user who may not see the key any more cannot rely on it.
                    Ok(_) | Err(Error::Wrong(_)) => break,
                    Err(_) => {}
                }
                thread::park_timeout(RETRY);
            }
            if let Some(flag) = flag.upgrade() {
                flag.store(true, Ordering::SeqCst);
                waiter.unpark();
            }
        };
        thread::Builder::new().spawn(watch).map_err(|error| Error::NotDone(format!("no thread can watch: {error}")))?;
        Ok(Deletion(happened))
    }

    fn has_happened(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

fn until_deleted(store: &Store, key: &Keys, from: i64, is_wanted: impl Fn() -> bool) -> Result<(), HistoryError> {
    let mut changes = store.watch_keys(key, from, false)?;
    while is_wanted() && !changes.poll()?.is_some_and(|change| change.events.iter().any(|event| event.deleted)) {}
    Ok(())
}

/// A lock that this client got. It is released when it is dropped.
///
/// A holder can be paused until its lease has expired, and go on without knowing. So every write
/// that relies on the lock must check [`Lock::guard`] or [`Lock::token`].
pub struct Lock {
    store: Store,
    lease: KeptLease,
    key: String,
    token: i64,
    /// Of the own key, once it holds the lock.
    deletion: Option<Deletion>,
    is_released: bool,
}

/// Where a contender's key is in the queue.
enum Position {
    First,
    Behind(Deletion),
    /// Its lease has ended, or somebody has deleted it.
    Gone,
}

impl Store {
    /// Waits for the lock `name`. Contenders get it in the order of their arrival. If the holder
    /// dies, the lock is free after `ttl`.
    ///
    /// Fails if no node answers at the start. Later it waits for as long as no node answers.
    pub fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, Error> {
        Ok(self.lock_unless(name, ttl, || false)?.expect("it never gives up"))
    }

    /// Like [`Store::lock`], but returns `None` once `give_up` is true. That is asked every 50 ms
    /// while the lock cannot be had, so `|| true` takes only a lock that is free.
    pub fn lock_unless(
        &self,
        name: &str,
        ttl: Duration,
        mut give_up: impl FnMut() -> bool,
    ) -> Result<Option<Lock>, Error> {
        if name.is_empty() {
            return Err(Error::Wrong("the name of a lock is empty".into()));
        }
        let mut lock = Lock::enqueue(self, name, ttl)?;
        loop {
            let step = match lock.position(name) {
                // After a pause, the answer may be older than the lease.
                Ok(Position::First) if lock.lease.remaining() > lock.ttl() / 2 => {
                    lock.deletion = Some(Deletion::of(self, lock.key.as_bytes(), lock.token)?);
                    return Ok(Some(lock));
                }
                Ok(Position::Behind(deletion)) => {
                    while !deletion.has_happened() && !lock.lease.has_ended() {
                        if give_up() {
                            return Ok(None);
                        }
                        thread::park_timeout(TICK);
                    }
                    if !lock.lease.has_ended() {
                        continue;
                    }
                    Lock::enqueue(self, name, ttl).map(Some)
                }
                Ok(Position::First) if !lock.lease.has_ended() => Ok(None),
                Ok(Position::First | Position::Gone) => Lock::enqueue(self, name, ttl).map(Some),
                Err(error) => Err(error),
            };
            match step {
                Ok(Some(again)) => lock = again,
                Ok(None) | Err(Error::NotDone(_)) => thread::park_timeout(RETRY),
                Err(error) => return Err(error),
            }
            if give_up() {
                return Ok(None);
            }
        }
    }
}

impl Lock {
    /// Puts a new key at the end of the queue.
    fn enqueue(store: &Store, name: &str, ttl: Duration) -> Result<Lock, Error> {
        // Whatever was done ends with the lease, which nobody renews.
        let not_held = |error| match error {
            Error::Unknown(why) => Error::NotDone(why),
            other => other,
        };
        let expired = || Error::NotDone("the lease of the lock expired before it was used: take a longer TTL".into());
        let lease = store.keep_alive(store.grant(ttl).map_err(not_held)?)?.ok_or_else(expired)?;
        let key = format!("{name}/{:x}", lease.id());
        let put = Txn::new().then(Operation::put_with_lease(&key, "", lease.id())).then(Operation::get(&key));
        let mut lock = Lock { store: store.clone(), lease, key, token: 0, deletion: None, is_released: false };
        let done = match store.txn(&put) {
            Err(Error::Wrong(_)) if store.renew(lock.lease.id()) == Ok(None) => return Err(expired()),
            done => done.map_err(not_held)?,
        };
        lock.token = last_read(&done.responses).ok_or_else(expired)?.create_revision;
        Ok(lock)
    }

    fn position(&self, name: &str) -> Result<Position, Error> {
        let before = Operation::get(Keys::prefix(format!("{name}/")))
            .with("max_create_revision", self.token - 1)
            .with("sort", "create")
            .with("order", "descend")
            .with("limit", 1)
            .with("keys_only", true);
        let found = self.store.txn(&Txn::new().when(self.guard()).then(before))?;
        Ok(match last_read(&found.responses) {
            _ if !found.succeeded => Position::Gone,
            Some(record) => Position::Behind(Deletion::of(&self.store, &record.key, record.create_revision)?),
            None => Position::First,
        })
    }

    /// The key that holds the lock.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The fencing token: the `create_revision` of the key. Every later holder has a greater one.
    pub fn token(&self) -> i64 {
        self.token
    }

    /// The ID of the lock's lease. Keys that are put with it are deleted with the lock.
    pub fn lease(&self) -> i64 {
        self.lease.id()
    }

    /// The TTL of the lock's lease.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// The condition that holds exactly while this lock is held.
    pub fn guard(&self) -> Compare {
        Compare::create_revision(&self.key, Relation::Equal, self.token)
    }

    /// How long the lock cannot expire. At zero it may be lost. It is also zero soon after somebody
    /// has deleted the key or revoked the lease.
    pub fn remaining(&self) -> Duration {
        if self.deletion.as_ref().is_some_and(Deletion::has_happened) { Duration::ZERO } else { self.lease.remaining() }
    }

    /// Releases the lock, and returns whether it was held until now. After an error it is free
    /// once its lease has expired.
    pub fn release(mut self) -> Result<bool, Error> {
        self.is_released = true;
        let held = self.store.txn(&Txn::new().when(self.guard()))?.succeeded;
        match self.store.revoke(self.lease.id()) {
            // The lease has ended already.
            Ok(()) | Err(Error::Wrong(_)) => Ok(held),
            Err(error) => {
                if held {
                    Err(error)
                } else {
                    Ok(false)
                }
            }
        }
    }
}

fn last_read(responses: &[Response]) -> Option<&Record> {
    match responses.last() {
        Some(Response::Get(records)) => records.first(),
        _ => None,
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.is_released {
            // If this fails, the lease expires.
            let _ = self.store.revoke(self.lease.id());
        }
    }
}
