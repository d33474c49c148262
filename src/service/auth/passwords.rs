//! Hashes passwords with bcrypt, as etcd does, and rate limits wrong guesses.
//!
//! One hash takes about 50 ms of CPU time. Hashes therefore wait in a shared queue, and each client
//! host may have at most one hash per processor queued or running.

use crate::service::request::tokens::hash;
use crate::service::request::{Context, Error, UnavailableReason};
use parking_lot::{Mutex, MutexGuard};
use paxos_runtime::host;
use paxos_store::PasswordHash;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The default bcrypt cost, which is the same as etcd's.
const DEFAULT_BCRYPT_COST: u32 = 10;
/// The maximum length of a new password, in bytes. bcrypt would ignore any further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// A host may try this many wrong passwords for one user without delay, and then one per
/// [`PENALTY_PER_WRONG_GUESS`].
const UNDELAYED_GUESSES_MAX: u32 = 5;
/// The delay that each wrong password adds, once a host has tried more than
/// [`UNDELAYED_GUESSES_MAX`] wrong passwords for a user.
const PENALTY_PER_WRONG_GUESS: Duration = Duration::from_secs(1);

type ClientHost = Option<IpAddr>;
/// The two semaphore permits that computing a hash requires. One counts against the limit for the
/// client's host, and the other against the limit for the whole node.
struct PasswordHashingPermits {
    _for_host: OwnedSemaphorePermit,
    _for_node: OwnedSemaphorePermit,
}

/// Hashes and verifies passwords on blocking threads.
pub(crate) struct PasswordHasher {
    cost: u32,
    processors: usize,
    permits: Arc<Semaphore>,
    permits_by_host: Mutex<BTreeMap<ClientHost, Weak<Semaphore>>>,
    /// For each pair of a client host and a (hashed) user name, the time at which the penalty for
    /// wrong passwords ends. Each wrong password extends the penalty by
    /// [`PENALTY_PER_WRONG_GUESS`].
    penalty_ends: Arc<Mutex<BTreeMap<(ClientHost, String), Instant>>>,
}

fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

fn too_many_attempts_error() -> Error {
    UnavailableReason::Busy.into_error("too many password attempts are in progress; the request was not carried out")
}

/// Runs `work` on a blocking thread, and holds the permits until it has finished.
async fn run_blocking<T: Send + 'static>(
    permits: PasswordHashingPermits,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let hashing = host::spawn_blocking(move || (work(), permits).0);
    hashing.await.map_err(|_| UnavailableReason::Stopping.into_error("the node is shutting down; try another endpoint"))
}

/// Hashes a new password on the calling thread. The length limit applies only to new passwords,
/// since existing ones may be longer.
pub(crate) fn hash_new_password(password: &str, cost: Option<u32>) -> Result<PasswordHash, Error> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Error::invalid_argument(format!("bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes")));
    }
    let hashed = bcrypt::hash_with_result(password, cost.unwrap_or(DEFAULT_BCRYPT_COST));
    let hashed = hashed.map_err(|_| Error::Internal("bcrypt could not hash the password".into()))?;
    let text = hashed.format_for_version(bcrypt::Version::TwoA);
    PasswordHash::new(text.as_bytes())
        .ok_or_else(|| Error::Internal("the bcrypt hash of the password is too long to be stored".into()))
}

impl PasswordHasher {
    pub(crate) fn new(cost: Option<u32>) -> PasswordHasher {
        let processors = host::cpus();
        PasswordHasher {
            cost: cost.unwrap_or(DEFAULT_BCRYPT_COST),
            processors,
            permits: Semaphore::new(processors).into(),
            permits_by_host: Default::default(),
            penalty_ends: Default::default(),
        }
    }

    /// Waits for the permits that one hash needs.
    async fn acquire_permits(&self, context: &Context<'_>) -> Result<PasswordHashingPermits, Error> {
        let host = context.caller.address.map(|address| address.ip());
        let host_permits = {
            let mut by_host = lock_ignoring_poison(&self.permits_by_host);
            by_host.retain(|_, host_permits| host_permits.strong_count() > 0);
            let host_permits =
                by_host.get(&host).and_then(Weak::upgrade).unwrap_or_else(|| Semaphore::new(self.processors).into());
            by_host.insert(host, Arc::downgrade(&host_permits));
            host_permits
        };
        let both =
            async { host_permits.acquire_owned().await.ok().zip(self.permits.clone().acquire_owned().await.ok()) };
        let (for_host, for_node) =
            timeout_at(context.latest_deadline(), both).await.ok().flatten().ok_or_else(too_many_attempts_error)?;
        Ok(PasswordHashingPermits { _for_host: for_host, _for_node: for_node })
    }

    /// Hashes a new password.
    pub(crate) async fn hash(&self, context: &Context<'_>, password: String) -> Result<PasswordHash, Error> {
        let cost = Some(self.cost);
        run_blocking(self.acquire_permits(context).await?, move || hash_new_password(&password, cost)).await?
    }

    /// Returns whether `password` matches the `stored_hash` of the user `name`. Waits first if the
    /// caller's host has guessed wrong too often.
    pub(crate) async fn verify(
        &self,
        context: &Context<'_>,
        name: &str,
        stored_hash: Option<PasswordHash>,
        password: String,
    ) -> Result<bool, Error> {
        let guesser = (context.caller.address.map(|address| address.ip()), hash(name));
        let permits = loop {
            let permits = self.acquire_permits(context).await?;
            let due = lock_ignoring_poison(&self.penalty_ends)
                .get(&guesser)
                .and_then(|at| at.checked_sub(UNDELAYED_GUESSES_MAX * PENALTY_PER_WRONG_GUESS));
            match due.filter(|due| *due > Instant::now()) {
                Some(due) if due >= context.deadline => return Err(too_many_attempts_error()),
                Some(due) => {
                    drop(permits);
                    sleep_until(due).await;
                }
                None => break permits,
            }
        };
        let cost = self.cost;
        let penalty_ends = self.penalty_ends.clone();
        run_blocking(permits, move || {
            let is_correct = match stored_hash.as_ref().and_then(|hash| hash.expose_secret().as_text()) {
                Some(hash) => bcrypt::verify(password, hash).unwrap_or(false),
                // There is no stored password. Compute a hash anyway, so that the response time
                // does not reveal which users exist.
                None => (std::hint::black_box(bcrypt::hash(password, cost)), false).1,
            };
            // Record the wrong password here, on the blocking thread. Code after the `await` would
            // not run if the client disconnected, so a client could avoid the penalty.
            if !is_correct {
                let mut all = lock_ignoring_poison(&penalty_ends);
                let now = Instant::now();
                all.retain(|_, at| *at > now);
                *all.entry(guesser).or_insert(now) += PENALTY_PER_WRONG_GUESS;
            }
            is_correct
        })
        .await
    }
}
