//! The tokens of logins. Every node can check them, and none has to remember one.
//!
//! A token names a user, the serial number of its password, and its own time. Its signature takes
//! the cluster's secret and the hash of that password, which no trace has. The state machine checks
//! the serial number. The age counts once, when a call arrives, so it ends no stream. Each
//! request on a stream is a use of the token.
//!
//! A token also has a number, which holds the slot by which [`LoginAges`] tells its age. Nodes of
//! 0.3.0 draw the whole number at random, so their tokens go by the wall clocks alone.

use crate::service::node::{Node, OWN_TIMEOUT};
use crate::service::request::Caller;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use paxos_model::mvcc::{self, Holder, LoginAges, LoginLifetime, Maintenance, TimedBarrier, Users};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::Act;
use paxos_runtime::machine::users::{hash, mark};
use paxos_runtime::node::Consistency;
use paxos_runtime::options::{PasswordLogin, Serving};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep};

const PREFIX: &str = "pxl_";
/// The most tokens whose last use is remembered. Any other expires by its age.
const USED_MAX: usize = 1 << 17;
/// The low bits of a token's number, which tell the logins of one slot apart.
const RANDOM_BITS: u32 = 16;
/// A number that is further beyond the applied slots is a random one, or that of another cluster.
const SLOTS_AHEAD_MAX: Slot = 1 << 16;
/// How many barriers a node passes in the lifetime of a token, and the least time between two.
const BARRIERS: u64 = 64;
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub(super) struct Logins {
    accepts_tokens: bool,
    lifetime: LoginLifetime,
    started: Instant,
    used: Mutex<Used>,
}

struct Used {
    /// By the time and the number in the token.
    last: BTreeMap<(u64, u64), Instant>,
    ages: LoginAges,
    swept: Instant,
}

fn now_ms() -> u64 {
    #[allow(clippy::disallowed_methods, reason = "the other nodes must be able to tell a token's age")]
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

fn signed(users: &Users, holder: &Holder, time: u64, number: u64) -> Option<String> {
    let key = format!("{} {}", users.secret(), holder.password.as_ref()?.reveal().escape_ascii());
    let text = format!("{PREFIX}{}.{}.{time}.{number}", URL_SAFE_NO_PAD.encode(&*holder.name), holder.serial);
    Some(format!("{text}.{}", mark(&key, "login", &text)))
}

/// A restored cluster has the same secret, and counts its slots anew. Its ID is part of the number,
/// so that an expired token does not come back to life there.
fn cluster_id(node: &Node) -> u64 {
    node.common().borrow().settings.clone().map_or(0, |settings| settings.cluster_id)
}

fn slot_in(node: &Node, number: u64) -> Option<Slot> {
    let slot = (number ^ cluster_id(node)) >> RANDOM_BITS;
    (slot <= node.status().borrow().applied + SLOTS_AHEAD_MAX).then_some(slot)
}

/// Writes an entry that changes no key, and returns a number with the slot after it.
async fn new_number(node: &Node, deadline: Instant) -> Option<u64> {
    node.act(deadline, None, Act::Apply(Maintenance::Sweep.into())).await.ok()?;
    let slot = node.applied_state(deadline, 0).await.ok()?.applied;
    Some((slot << RANDOM_BITS | rand::random::<u64>() >> (u64::BITS - RANDOM_BITS)) ^ cluster_id(node))
}

/// A new token for `holder`, unless it has no password.
pub(crate) async fn token_for(node: &Node, deadline: Instant, users: &Users, holder: &Holder) -> Option<String> {
    // An administrator must get into a cluster whose disks take no entry.
    let number = new_number(node, deadline - (deadline - Instant::now()) / 2).await;
    signed(users, holder, now_ms(), number.unwrap_or_else(rand::random))
}

/// Whether `token` has the form that a login gives.
pub(super) fn is_of_login(token: &str) -> bool {
    token.starts_with(PREFIX)
}

/// The holder of `token`, its time and its number, if it was signed for a present password.
fn read<'a>(token: &str, users: &'a Users) -> Option<(&'a Holder, u64, u64)> {
    let mut parts = token.strip_prefix(PREFIX)?.split('.');
    let name = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
    let holder = users.roles().holder(&name)?;
    let time = parts.nth(1)?.parse().ok()?;
    let number = parts.next()?.parse().ok()?;
    // Hashes are compared, so that the time says nothing about the signature.
    (hash(&signed(users, holder, time, number)?) == hash(token)).then_some((holder, time, number))
}

impl Logins {
    pub(super) fn new(serving: &Serving) -> Logins {
        Logins {
            accepts_tokens: serving.password_login != PasswordLogin::Off,
            lifetime: serving.logins,
            started: Instant::now(),
            used: Mutex::new(Used { last: BTreeMap::new(), ages: LoginAges::default(), swept: Instant::now() }),
        }
    }

    /// Passes a barrier for [`LoginAges`], and waits until the next one is due.
    pub(super) async fn time_barrier(&self, node: &Node) {
        let began = self.uptime_ms();
        let Ok(applied) = node.barrier(node.deadline_after(OWN_TIMEOUT), Consistency::Linearizable).await else {
            return sleep(PAUSE_MIN).await;
        };
        let barrier = TimedBarrier { began, passed: self.uptime_ms(), applied };
        self.used.lock().unwrap_or_else(PoisonError::into_inner).ages.note(barrier, self.lifetime);
        let (LoginLifetime::Unused(ms) | LoginLifetime::Fixed(ms)) = self.lifetime;
        sleep(PAUSE_MIN.max(Duration::from_millis(ms / BARRIERS))).await;
    }

    fn uptime_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Tells `caller` who it is, if its token is that of a login among `users` and has not expired.
    pub(super) fn recognise(&self, node: &Node, caller: &Caller, users: &Users) {
        if caller.unrecognised_token().is_some() {
            self.note_use(node, caller, users);
        }
    }

    /// The same for a caller that may be known already. An expired token stays expired.
    pub(super) fn note_use(&self, node: &Node, caller: &Caller, users: &Users) {
        let token = caller.token().filter(|_| self.accepts_tokens);
        let Some((holder, time, number)) = token.and_then(|token| read(token, users)) else {
            return;
        };
        let slot = slot_in(node, number);
        let key = (time, number);
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let since = |last: &Instant| Some((now - *last).as_millis() as u64);
        let by_wall_clocks = now_ms().saturating_sub(time);
        let age = slot.map_or(by_wall_clocks, |slot| used.ages.age(self.uptime_ms(), slot, by_wall_clocks));
        if !self.lifetime.admits(age, used.last.get(&key).and_then(since)) {
            return;
        }
        caller.recognise(mvcc::Caller::Login(holder.name.clone(), holder.serial));
        if (now - used.swept).as_secs() >= 10 {
            used.last.retain(|_, last| self.lifetime.admits(u64::MAX, since(last)));
            used.swept = now;
        }
        if used.last.len() < USED_MAX || used.last.contains_key(&key) {
            used.last.insert(key, now);
        }
    }
}
