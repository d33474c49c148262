//! The tokens of logins. Every node can check them, and none has to remember one.
//!
//! A token names a user, the serial number of its password, and its own time. Its signature takes
//! the cluster's secret and the hash of that password, which no trace has. The state machine checks
//! the serial number. The age counts once, when a call arrives, so it ends no stream.

use crate::service::request::Caller;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use paxos_model::mvcc::{self, Holder, LoginLifetime, Users};
use paxos_runtime::config::{PasswordLogin, Serving};
use paxos_runtime::machine::users::{hash, mark};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

const PREFIX: &str = "pxl_";
/// The most tokens whose last use is remembered. Any other expires by its age.
const USED_MAX: usize = 1 << 17;

pub(super) struct Logins {
    accepts_tokens: bool,
    lifetime: LoginLifetime,
    used: Mutex<Used>,
}

struct Used {
    /// By the random number in the token.
    last: BTreeMap<u64, Instant>,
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

/// A new token for `holder`, unless it has no password.
pub(crate) fn token_for(users: &Users, holder: &Holder) -> Option<String> {
    signed(users, holder, now_ms(), rand::random())
}

/// Whether `token` has the form that a login gives.
pub(super) fn is_of_login(token: &str) -> bool {
    token.starts_with(PREFIX)
}

/// The holder of `token`, its time and its number, if it was signed for a present password.
fn read<'a>(token: &str, users: &'a Users) -> Option<(&'a Holder, u64, u64)> {
    let mut parts = token.strip_prefix(PREFIX)?.split('.');
    let name = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
    let (holder, time, number) =
        (users.roles().holder(&name)?, parts.nth(1)?.parse().ok()?, parts.next()?.parse().ok()?);
    // Hashes are compared, so that the time says nothing about the signature.
    (hash(&signed(users, holder, time, number)?) == hash(token)).then_some((holder, time, number))
}

impl Logins {
    pub(super) fn new(serving: &Serving) -> Logins {
        Logins {
            accepts_tokens: serving.password_login != PasswordLogin::Off,
            lifetime: serving.logins,
            used: Mutex::new(Used { last: BTreeMap::new(), swept: Instant::now() }),
        }
    }

    /// Tells `caller` who it is, if its token is that of a login among `users` and has not expired.
    pub(super) fn recognise(&self, caller: &Caller, users: &Users) {
        let token = caller.unrecognised_token().filter(|_| self.accepts_tokens);
        let Some((holder, time, number)) = token.and_then(|token| read(token, users)) else {
            return;
        };
        let (mut used, now) = (self.used.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let since = |last: &Instant| Some((now - *last).as_millis() as u64);
        if !self.lifetime.admits(now_ms().saturating_sub(time), used.last.get(&number).and_then(since)) {
            return;
        }
        caller.recognise(mvcc::Caller::Login(holder.name.clone(), holder.serial));
        if (now - used.swept).as_secs() >= 10 {
            used.last.retain(|_, last| self.lifetime.admits(u64::MAX, since(last)));
            used.swept = now;
        }
        if used.last.len() < USED_MAX || used.last.contains_key(&number) {
            used.last.insert(number, now);
        }
    }
}
