//! A distributed lock with a fencing token. It uses the same algorithm as etcd's locks.
//!
//! Each contender creates a key with the prefix `NAME/`, attached to a lease. The contender whose
//! key has the lowest `create_revision` holds the lock, and that revision is its token. Every other
//! contender watches only the key just ahead of its own in this queue, so a release wakes only one
//! contender.

use crate::lease::KeptLease;
use crate::records::{HistoryError, Keys, Record};
use crate::store::{Error, Store};
use crate::txn::{Compare, Operation, Relation, Response, Txn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// How often a waiting contender calls its `give_up` callback.
const GIVE_UP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause before a failed request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A handle to a thread that watches for the deletion of a key, and then sets the flag. The thread
/// ends within seconds after the handle is dropped.
struct DeletionWatcher(Arc<AtomicBool>);

impl DeletionWatcher {
    /// Starts to watch the key that was created at revision `created`. When the key is deleted, the
    /// watcher unparks the calling thread.
    fn spawn(store: &Store, key: &[u8], created: i64) -> Result<DeletionWatcher, Error> {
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
                        if wait_until_deleted(&store, &keys, found.revision + 1, is_wanted).is_ok() {
                            break;
                        }
                    }
                    // The key is gone, or the user may no longer read it and so cannot rely on it.
                    // Both count as a deletion.
                    Ok(_) | Err(Error::Wrong(_)) => break,
                    Err(_) => {}
                }
                thread::park_timeout(RETRY_PAUSE);
            }
            if let Some(flag) = flag.upgrade() {
                flag.store(true, Ordering::SeqCst);
                waiter.unpark();
            }
        };
        thread::Builder::new()
            .spawn(watch)
            .map_err(|error| Error::NotDone(format!("cannot start a thread to watch the lock: {error}")))?;
        Ok(DeletionWatcher(happened))
    }

    fn has_happened(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Watches `key` from revision `from`, and blocks until the key is deleted or `is_wanted` returns
/// false.
fn wait_until_deleted(store: &Store, key: &Keys, from: i64, is_wanted: impl Fn() -> bool) -> Result<(), HistoryError> {
    let mut changes = store.watch_keys(key, from, false)?;
    while is_wanted() && !changes.poll()?.is_some_and(|change| change.events.iter().any(|event| event.deleted)) {}
    Ok(())
}

/// A lock that this client has acquired. Dropping it releases the lock.
///
/// The holder's process can be paused until its lease has expired, and then continue without
/// noticing. So every write that relies on the lock must check [`Lock::guard`] or [`Lock::token`].
pub struct Lock {
    store: Store,
    lease: KeptLease,
    key: String,
    token: i64,
    /// Watches this lock's own key. `None` until the lock is acquired.
    deletion: Option<DeletionWatcher>,
    is_released: bool,
}

/// A contender's position in the lock's queue.
enum QueuePosition {
    /// No other contender is ahead, so this one holds the lock.
    First,
    /// Another contender is ahead. The watcher waits for the deletion of that contender's key.
    Behind(DeletionWatcher),
    /// The contender's key no longer exists: its lease has ended, or another client has deleted it.
    Gone,
}

impl Store {
    /// Blocks until the lock `name` is acquired. Contenders get the lock in the order of their
    /// arrival. If the holder dies, the lock is released after `ttl`.
    ///
    /// Fails if no node answers the initial requests. Once it is in the queue, it keeps retrying
    /// while no node answers.
    pub fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, Error> {
        Ok(self.lock_unless(name, ttl, || false)?.expect("`give_up` is always false"))
    }

    /// Like [`Store::lock`], but returns `None` as soon as `give_up` returns true. `give_up` is
    /// called every 50 ms, and only while the lock is unavailable. So with `|| true`, this function
    /// acquires the lock only if it is free.
    pub fn lock_unless(
        &self,
        name: &str,
        ttl: Duration,
        mut give_up: impl FnMut() -> bool,
    ) -> Result<Option<Lock>, Error> {
        if name.is_empty() {
            return Err(Error::Wrong("the lock name must not be empty".into()));
        }
        let mut lock = Lock::enqueue(self, name, ttl)?;
        loop {
            // `Ok(Some(_))` is a new place in the queue, which replaces a lost one.
            let requeued = match lock.position(name) {
                // Check the lease too: if this process was paused, the lease may have expired since
                // the node answered.
                Ok(QueuePosition::First) if lock.lease.remaining() > lock.ttl() / 2 => {
                    lock.deletion = Some(DeletionWatcher::spawn(self, lock.key.as_bytes(), lock.token)?);
                    return Ok(Some(lock));
                }
                Ok(QueuePosition::Behind(deletion)) => {
                    while !deletion.has_happened() && !lock.lease.has_ended() {
                        if give_up() {
                            return Ok(None);
                        }
                        thread::park_timeout(GIVE_UP_CHECK_INTERVAL);
                    }
                    if !lock.lease.has_ended() {
                        continue;
                    }
                    Lock::enqueue(self, name, ttl).map(Some)
                }
                Ok(QueuePosition::First) if !lock.lease.has_ended() => Ok(None),
                Ok(QueuePosition::First | QueuePosition::Gone) => Lock::enqueue(self, name, ttl).map(Some),
                Err(error) => Err(error),
            };
            match requeued {
                Ok(Some(new_lock)) => lock = new_lock,
                Ok(None) | Err(Error::NotDone(_)) => thread::park_timeout(RETRY_PAUSE),
                Err(error) => return Err(error),
            }
            if give_up() {
                return Ok(None);
            }
        }
    }
}

impl Lock {
    /// Grants a lease, and adds a key with that lease to the end of the lock's queue.
    fn enqueue(store: &Store, name: &str, ttl: Duration) -> Result<Lock, Error> {
        // An unknown outcome can be reported as "not done": nobody will renew the lease, so
        // anything that was created expires with it.
        let unknown_as_not_done = |error| match error {
            Error::Unknown(why) => Error::NotDone(why),
            other => other,
        };
        let expired = || Error::NotDone("the lock's lease expired before it could be used: choose a longer TTL".into());
        let lease = store.keep_alive(store.grant(ttl).map_err(unknown_as_not_done)?)?.ok_or_else(expired)?;
        let key = format!("{name}/{:x}", lease.id());
        let put = Txn::new().then(Operation::put_with_lease(&key, "", lease.id())).then(Operation::get(&key));
        let mut lock = Lock { store: store.clone(), lease, key, token: 0, deletion: None, is_released: false };
        let result = match store.txn(&put) {
            Err(Error::Wrong(_)) if store.renew(lock.lease.id()) == Ok(None) => return Err(expired()),
            result => result.map_err(unknown_as_not_done)?,
        };
        lock.token = record_of_last_read(&result.responses).ok_or_else(expired)?.create_revision;
        Ok(lock)
    }

    /// Looks up this contender's position in the queue. If another contender is ahead, starts to
    /// watch that contender's key.
    fn position(&self, name: &str) -> Result<QueuePosition, Error> {
        let predecessor = Operation::get(Keys::prefix(format!("{name}/")))
            .with("max_create_revision", self.token - 1)
            .with("sort", "create")
            .with("order", "descend")
            .with("limit", 1)
            .with("keys_only", true);
        let found = self.store.txn(&Txn::new().when(self.guard()).then(predecessor))?;
        Ok(match record_of_last_read(&found.responses) {
            _ if !found.succeeded => QueuePosition::Gone,
            Some(record) => {
                QueuePosition::Behind(DeletionWatcher::spawn(&self.store, &record.key, record.create_revision)?)
            }
            None => QueuePosition::First,
        })
    }

    /// Returns the key that represents this holder in the store.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the fencing token, which is the `create_revision` of the key. Every later holder has
    /// a greater token.
    pub fn token(&self) -> i64 {
        self.token
    }

    /// Returns the ID of the lock's lease. Keys that are attached to this lease are deleted when
    /// the lock is released or expires.
    pub fn lease(&self) -> i64 {
        self.lease.id()
    }

    /// Returns the TTL of the lock's lease.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// Returns a transaction condition that is true exactly as long as this lock is held.
    pub fn guard(&self) -> Compare {
        Compare::create_revision(&self.key, Relation::Equal, self.token)
    }

    /// Returns how much longer the lock is guaranteed not to expire. Zero means that the lock may
    /// be lost. The result also becomes zero soon after another client deletes the key or revokes
    /// the lease.
    pub fn remaining(&self) -> Duration {
        if self.deletion.as_ref().is_some_and(DeletionWatcher::has_happened) {
            Duration::ZERO
        } else {
            self.lease.remaining()
        }
    }

    /// Releases the lock, and returns whether it was still held. If this fails, the lock becomes
    /// free when its lease expires.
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

/// Returns the first record of a transaction's last response, if that response is to a read.
fn record_of_last_read(responses: &[Response]) -> Option<&Record> {
    match responses.last() {
        Some(Response::Get(records)) => records.first(),
        _ => None,
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.is_released {
            // If this fails, the lock is released when its lease expires.
            let _ = self.store.revoke(self.lease.id());
        }
    }
}
