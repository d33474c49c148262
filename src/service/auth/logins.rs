//! Issues and checks login tokens. They are signed, so every node can check them without storing
//! them.
//!
//! A token contains the user's name, the serial number of the user's password, and the time of
//! issue. The signing key consists of the cluster's secret and the password's hash. Recorded traces
//! never contain that hash, so they cannot be used to forge a token. The state machine checks the
//! serial number, so changing the password invalidates the token. A token's age is checked only
//! when a call arrives, so expiry never ends an open stream. Each request on a stream counts as a
//! use of the token.
//!
//! A token also contains a number that encodes the log slot at which it was issued.
//! [`LoginAgeEstimator`] derives the token's age from that slot. A node that cannot write to the
//! log puts a random number there instead. The age of such a token is computed from the time of
//! issue and the wall clock.

use crate::service::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use crate::service::request::Caller;
use crate::service::request::tokens::{hash, owner_tag};
use crate::service::request::{PasswordLogin, StoreOptions};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::Act;
use paxos_runtime::node::Consistency;
use paxos_store::{LoginAgeEstimator, LoginLifetime, Maintenance, ReadBarrierTimes, UserRolesAndPassword, Users};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep};

const LOGIN_TOKEN_PREFIX: &str = "pxl_";
/// The maximum number of tokens whose last use is tracked. Using an untracked token does not extend
/// its lifetime, so it expires a fixed time after it was issued.
const TRACKED_TOKENS_MAX: usize = 1 << 17;
/// The number of random low bits in a token's number. The higher bits encode a log slot, and the
/// random bits distinguish tokens that were issued at the same slot.
const TOKEN_NUMBER_RANDOM_BITS: u32 = 16;
/// How far the log slot at which a token claims to be issued may be ahead of this node's applied
/// slot. A slot that is further ahead is ignored, because the token's number must then be random or
/// come from another cluster.
const TOKEN_SLOT_AHEAD_OF_APPLIED_MAX: Slot = 1 << 16;
/// How many read barriers a node runs per token lifetime. The barriers record when each log slot
/// was applied, from which [`LoginAgeEstimator`] computes a token's age.
const BARRIERS_PER_TOKEN_LIFETIME: u64 = 64;
/// The minimum time between two of the read barriers that measure the ages of tokens.
const TOKEN_AGE_BARRIER_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Checks login tokens, and tracks their ages and last uses.
pub(super) struct LoginTokenVerifier {
    accepts_tokens: bool,
    lifetime: LoginLifetime,
    started: Instant,
    usage: Mutex<TokenUsage>,
}

/// The last uses and the ages of login tokens, from which the node decides whether a token has
/// expired.
struct TokenUsage {
    /// The last use of each token, keyed by the token's time of issue and number.
    last_use: BTreeMap<(u64, u64), Instant>,
    ages: LoginAgeEstimator,
    /// When expired tokens were last removed from `last_use`.
    swept_at: Instant,
}

fn now_ms() -> u64 {
    #[allow(clippy::disallowed_methods, reason = "the other nodes must be able to tell a token's age")]
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

/// Builds and signs a login token for the user `holder`. Returns `None` if that user has no
/// password.
fn sign_token(users: &Users, holder: &UserRolesAndPassword, time: u64, number: u64) -> Option<String> {
    let key = format!("{} {}", users.secret(), holder.password.as_ref()?.expose_secret().escape_ascii());
    let text =
        format!("{LOGIN_TOKEN_PREFIX}{}.{}.{time}.{number}", URL_SAFE_NO_PAD.encode(&*holder.name), holder.serial);
    Some(format!("{text}.{}", owner_tag(&key, "login", &text)))
}

/// Returns the cluster ID, which is XORed into the number that encodes a token's log slot. A
/// cluster restored from a backup has the same signing secret, but restarts its slot numbers.
/// Without the ID, an expired token would become valid again in that cluster.
fn cluster_id(node: &Node) -> u64 {
    node.cluster_settings().borrow().settings.clone().map_or(0, |settings| settings.cluster_id)
}

/// Decodes from a token's `number` the log slot at which the token was issued. Returns `None` if
/// that slot is more than [`TOKEN_SLOT_AHEAD_OF_APPLIED_MAX`] ahead of this node's applied slot.
fn decode_token_issue_slot(node: &Node, number: u64) -> Option<Slot> {
    let slot = (number ^ cluster_id(node)) >> TOKEN_NUMBER_RANDOM_BITS;
    (slot <= node.status().borrow().applied + TOKEN_SLOT_AHEAD_OF_APPLIED_MAX).then_some(slot)
}

/// Returns the number for a new token, which encodes the current log slot. First commits an entry
/// that changes no key, so that the slot is a recent one even in an idle cluster.
async fn new_token_number(node: &Node, deadline: Instant) -> Option<u64> {
    node.submit_action(deadline, None, Act::Apply(Maintenance::Sweep.into())).await.ok()?;
    let slot = node.applied_state(deadline, 0).await.ok()?.applied;
    Some(
        (slot << TOKEN_NUMBER_RANDOM_BITS | rand::random::<u64>() >> (u64::BITS - TOKEN_NUMBER_RANDOM_BITS))
            ^ cluster_id(node),
    )
}

/// Issues a login token for the user `holder`. Returns `None` if that user has no password.
pub(crate) async fn issue_login_token(
    node: &Node,
    deadline: Instant,
    users: &Users,
    holder: &UserRolesAndPassword,
) -> Option<String> {
    // If `new_token_number` fails within half of the remaining time, use a random number instead.
    // `new_token_number` commits a log entry, and an administrator must be able to log in even if
    // the disks are too full for that.
    let number = new_token_number(node, deadline - (deadline - Instant::now()) / 2).await;
    sign_token(users, holder, now_ms(), number.unwrap_or_else(rand::random))
}

/// Returns whether `token` has the prefix of a login token.
pub(super) fn is_login_token(token: &str) -> bool {
    token.starts_with(LOGIN_TOKEN_PREFIX)
}

/// The contents of a login token whose signature is valid.
struct VerifiedToken<'a> {
    holder: &'a UserRolesAndPassword,
    /// The time of issue, in milliseconds since 1970.
    time: u64,
    number: u64,
}

/// Parses `token`. Returns `None` unless it was signed for the user's current password.
fn verify_token<'a>(token: &str, users: &'a Users) -> Option<VerifiedToken<'a>> {
    let mut parts = token.strip_prefix(LOGIN_TOKEN_PREFIX)?.split('.');
    let name = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
    let holder = users.roles().holder(&name)?;
    let time = parts.nth(1)?.parse().ok()?;
    let number = parts.next()?.parse().ok()?;
    // Compare hashes, so that the duration of the comparison reveals nothing about the signature.
    (hash(&sign_token(users, holder, time, number)?) == hash(token)).then_some(VerifiedToken { holder, time, number })
}

impl LoginTokenVerifier {
    pub(super) fn new(options: &StoreOptions) -> LoginTokenVerifier {
        LoginTokenVerifier {
            accepts_tokens: options.password_login != PasswordLogin::Off,
            lifetime: options.login_lifetime,
            started: Instant::now(),
            usage: Mutex::new(TokenUsage {
                last_use: BTreeMap::new(),
                ages: LoginAgeEstimator::default(),
                swept_at: Instant::now(),
            }),
        }
    }

    /// Runs one read barrier, and records its start time, end time and applied slot in
    /// [`LoginAgeEstimator`], which computes the ages of tokens from them. Then sleeps until the
    /// next barrier is due.
    pub(super) async fn run_token_age_barrier(&self, node: &Node) {
        let began = self.uptime_ms();
        let Ok(applied) =
            node.run_read_barrier(node.deadline_after(INTERNAL_OPERATION_TIMEOUT), Consistency::Linearizable).await
        else {
            return sleep(TOKEN_AGE_BARRIER_INTERVAL_MIN).await;
        };
        let barrier = ReadBarrierTimes { began, passed: self.uptime_ms(), applied };
        self.usage.lock().ages.record_barrier(barrier, self.lifetime);
        let (LoginLifetime::Unused(ms) | LoginLifetime::Fixed(ms)) = self.lifetime;
        sleep(TOKEN_AGE_BARRIER_INTERVAL_MIN.max(Duration::from_millis(ms / BARRIERS_PER_TOKEN_LIFETIME))).await;
    }

    fn uptime_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Sets the identity of `caller`, if it is not identified yet and has a valid, unexpired login
    /// token.
    pub(super) fn identify_by_login_token(&self, node: &Node, caller: &Caller, users: &Users) {
        if caller.unverified_token().is_some() {
            self.verify_and_record_token_use(node, caller, users);
        }
    }

    /// If `caller` has a valid, unexpired login token, sets the caller's identity and records that
    /// the token was used now. Unlike [`LoginTokenVerifier::identify_by_login_token`], this also
    /// checks a token that was verified before. Using an expired token does not make it valid
    /// again.
    pub(super) fn verify_and_record_token_use(&self, node: &Node, caller: &Caller, users: &Users) {
        let token = caller.token().filter(|_| self.accepts_tokens);
        let Some(VerifiedToken { holder, time, number }) = token.and_then(|token| verify_token(token, users)) else {
            return;
        };
        let slot = decode_token_issue_slot(node, number);
        let key = (time, number);
        let mut usage = self.usage.lock();
        let now = Instant::now();
        let idle_ms = |last: &Instant| Some((now - *last).as_millis() as u64);
        let by_wall_clocks = now_ms().saturating_sub(time);
        let age = slot.map_or(by_wall_clocks, |slot| usage.ages.token_age_ms(self.uptime_ms(), slot, by_wall_clocks));
        if !self.lifetime.is_token_valid(age, usage.last_use.get(&key).and_then(idle_ms)) {
            return;
        }
        caller.set_verified_login(paxos_store::Caller::Login(holder.name.clone(), holder.serial));
        if (now - usage.swept_at).as_secs() >= 10 {
            usage.last_use.retain(|_, last| self.lifetime.is_token_valid(u64::MAX, idle_ms(last)));
            usage.swept_at = now;
        }
        if usage.last_use.len() < TRACKED_TOKENS_MAX || usage.last_use.contains_key(&key) {
            usage.last_use.insert(key, now);
        }
    }
}
