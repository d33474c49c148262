//! Hashes passwords with bcrypt, as etcd does, and slows down whoever guesses them.
//!
//! A hash takes a processor for some 50 ms. So hashes wait in one queue, in which each host has as
//! many places as there are processors.

use crate::service::request::{Context, Error, Unavailable};
use paxos_model::mvcc::PasswordHash;
use paxos_runtime::machine::users::hash;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout_at};

/// etcd's default.
const COST: u32 = 10;
/// bcrypt ignores the rest of a longer password.
const PASSWORD_BYTES_MAX: usize = 72;
/// A host may try so many wrong passwords for one user at once, and then one in [`GUESS_TIME`].
const FREE_GUESSES: u32 = 5;
const GUESS_TIME: Duration = Duration::from_secs(1);

type Host = Option<IpAddr>;
type Turn = (OwnedSemaphorePermit, OwnedSemaphorePermit);

pub(crate) struct Passwords {
    cost: u32,
    processors: usize,
    turns: Arc<Semaphore>,
    turns_of_hosts: Mutex<BTreeMap<Host, Weak<Semaphore>>>,
    /// When the wrong guesses of a host are forgiven, by the hash of the user's name.
    forgiven: Arc<Mutex<BTreeMap<(Host, String), Instant>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn busy() -> Error {
    Unavailable::Busy.because("too many passwords are being tried; the request was not carried out")
}

async fn in_turn<T: Send + 'static>(turn: Turn, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let hashing = spawn_blocking(move || (work(), turn).0);
    hashing.await.map_err(|_| Unavailable::Stopping.because("the node is shutting down; try another endpoint"))
}

/// Hashes on the calling thread. Only new passwords are limited, since stored ones may be longer.
pub(crate) fn hash_new_password(password: &str, cost: Option<u32>) -> Result<PasswordHash, Error> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Error::invalid(format!("bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes")));
    }
    let hashed = bcrypt::hash_with_result(password, cost.unwrap_or(COST));
    let hashed = hashed.map_err(|_| Error::Internal("bcrypt has failed".into()))?;
    let text = hashed.format_for_version(bcrypt::Version::TwoA);
    PasswordHash::new(text.as_bytes()).ok_or_else(|| Error::Internal("a hash of bcrypt is too long".into()))
}

impl Passwords {
    pub(crate) fn new(cost: Option<u32>) -> Passwords {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let (turns_of_hosts, forgiven) = Default::default();
        Passwords {
            cost: cost.unwrap_or(COST),
            processors,
            turns: Semaphore::new(processors).into(),
            turns_of_hosts,
            forgiven,
        }
    }

    async fn turn(&self, context: &Context<'_>) -> Result<Turn, Error> {
        let host = context.caller.address.map(|address| address.ip());
        let own = {
            let mut all = lock(&self.turns_of_hosts);
            all.retain(|_, own| own.strong_count() > 0);
            let own = all.get(&host).and_then(Weak::upgrade).unwrap_or_else(|| Semaphore::new(self.processors).into());
            all.insert(host, Arc::downgrade(&own));
            own
        };
        let both = async { own.acquire_owned().await.ok().zip(self.turns.clone().acquire_owned().await.ok()) };
        timeout_at(context.limit(), both).await.ok().flatten().ok_or_else(busy)
    }

    /// The hash of a new password.
    pub(crate) async fn hash(&self, context: &Context<'_>, password: String) -> Result<PasswordHash, Error> {
        let cost = Some(self.cost);
        in_turn(self.turn(context).await?, move || hash_new_password(&password, cost)).await?
    }

    /// Whether `password` is the one of the user `name`, which has this `own` hash.
    pub(crate) async fn verify(
        &self,
        context: &Context<'_>,
        (name, own): (&str, Option<PasswordHash>),
        password: String,
    ) -> Result<bool, Error> {
        let guesser = (context.caller.address.map(|address| address.ip()), hash(name));
        let turn = loop {
            let turn = self.turn(context).await?;
            let due = lock(&self.forgiven).get(&guesser).and_then(|at| at.checked_sub(FREE_GUESSES * GUESS_TIME));
            match due.filter(|due| *due > Instant::now()) {
                Some(due) if due >= context.deadline => return Err(busy()),
                Some(due) => {
                    drop(turn);
                    sleep_until(due).await;
                }
                None => break turn,
            }
        };
        let cost = self.cost;
        let forgiven = self.forgiven.clone();
        in_turn(turn, move || {
            let is_right = match own.as_ref().and_then(|hash| hash.reveal().as_text()) {
                Some(hash) => bcrypt::verify(password, hash).unwrap_or(false),
                // The time must not tell which users there are.
                None => (std::hint::black_box(bcrypt::hash(password, cost)), false).1,
            };
            // It counts here, since its caller may have hung up.
            if !is_right {
                let mut all = lock(&forgiven);
                let now = Instant::now();
                all.retain(|_, at| *at > now);
                *all.entry(guesser).or_insert(now) += GUESS_TIME;
            }
            is_right
        })
        .await
    }
}
