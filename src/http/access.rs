//! Authenticates and authorizes requests.
//!
//! # When a change of rights takes effect
//!
//! A change of access rights is in force at every node by the time it is acknowledged. Each node
//! fetches the rights with a linearizable read, and caches them for the duration [`VALID`]. The
//! node that makes a change waits for these caches to expire before it answers the client.
//!
//! Local reads and status requests are the exception, because they must work without a quorum. They
//! use the rights in the node's own applied state, which may be stale.

use super::errors::{ErrorCode, HttpError};
use super::request::{HttpRequest, SESSION};
use super::rights::{self, Access, Touched};
use super::routes::Route;
use super::service::Service;
use crate::{Command, Outcome, Request};
use paxos_model::kv::{Answer, Entry, Put, Query, Reply, Written};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::cluster::maintenance::submit_apart;
use paxos_runtime::machine::users::{NODES, Permission, USERS_KEY, User, Users, hash};
use paxos_runtime::node::{ClientAnswer, NodeHandle};
use paxos_runtime::tls::{ClientCertificate, Holder};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use warp::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};

/// How long a node goes by rights that were confirmed.
const VALID: Duration = Duration::from_secs(1);
/// How long a node may take to say which users it has applied. It answers at once unless it hangs.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(250);
/// Clocks run at slightly different speeds.
const CLOCKS_DIFFER: Duration = Duration::from_millis(50);
/// The time for one attempt to read or write the users for a node itself, in milliseconds.
const TIMEOUT_MS: u32 = 2000;

/// Who asks, where users have rights.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    /// The name of the user. That of a node has a slash, which no user's has.
    pub(super) name: String,
    users: Arc<Users>,
}

impl Caller {
    /// The name of a session that this user has opened.
    pub(super) fn mark(&self, session: &str) -> String {
        format!("{session}.{}", self.users.mark(&self.name, session))
    }

    /// Whether this user has opened a session with this name.
    fn has_opened(&self, marked: &str) -> bool {
        marked.rsplit_once('.').is_some_and(|(session, _)| self.mark(session) == marked)
    }
}

/// What this node knows of the users.
#[derive(Debug, Default)]
pub(super) struct Guard(Mutex<Known>);

#[derive(Debug)]
struct Known {
    /// The version and the value that the log has, if this node has read it.
    value: Option<(u64, Arc<str>)>,
    /// An error says why they cannot be read.
    users: Result<Arc<Users>, String>,
    /// When the reading began that a quorum has confirmed last.
    confirmed: Option<Instant>,
}

impl Default for Known {
    fn default() -> Self {
        Known { value: None, users: Ok(Arc::default()), confirmed: None }
    }
}

impl Guard {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes what was read. `confirmed` is when the reading began, if a quorum has confirmed it.
    pub(super) fn note(&self, Entry { val, ver, .. }: &Entry, confirmed: Option<Instant>) {
        let mut known = self.known();
        if known.value.as_ref().is_none_or(|(before, _)| before <= ver) {
            if known.value.as_ref().is_none_or(|(_, before)| before != val) {
                known.users = Users::parse(val).map(Arc::new);
            }
            known.value = Some((*ver, val.clone()));
            known.confirmed = known.confirmed.max(confirmed);
        }
    }
}

impl Service {
    /// Refuses a request that its user may not make.
    pub(super) async fn admit(&self, request: &HttpRequest, route: &Route, rest: &str) -> Result<(), HttpError> {
        let Some(guard) = &self.guard else { return Ok(()) };
        if route.access == Access::Public {
            return Ok(());
        }
        // Its time is up, whoever asks.
        if let Err(error) = request.body()
            && error.code == ErrorCode::RequestTimeout
        {
            return Err(error);
        }
        // The state of a node can be seen even if it reaches no other.
        let is_local = route.access.is_of_node() || request.is_read() && request.is_local().unwrap_or(false);
        let users = self.users_now(guard, request, is_local).await?;
        if !users.are_enforced() {
            return Ok(());
        }
        let caller = judged(request, users, || Touched::by(request, route.access, rest))?;
        let session = if route.access == Access::EndSession { Some(rest) } else { request.header(SESSION)? };
        if session.is_some_and(|session| !caller.has_opened(session)) {
            // The client may have opened it before users had rights. Then it opens another one.
            let message = "the session is not open, or not that of this user; the outcome is unknown";
            return Err(HttpError::new(ErrorCode::SessionLost, message));
        }
        let _ = request.caller.set(caller);
        Ok(())
    }

    /// Judges once more, after a request has waited for long.
    pub(super) async fn admit_again(&self, request: &HttpRequest, touched: Touched) -> Result<(), HttpError> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let users = self.users_now(guard, request, true).await?;
        if users.are_enforced() { judged(request, users, || Ok(touched)).map(drop) } else { Ok(()) }
    }

    /// Authorizes a request against the `users` of the state that answers it.
    pub(super) fn admit_by(&self, request: &HttpRequest, users: &str, touched: Touched) -> Result<(), HttpError> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let known = guard.known();
        let parsed = match &known.value {
            Some((_, value)) if std::ptr::eq(&**value, users) => known.users.clone(),
            _ => Users::parse(users).map(Arc::new),
        };
        drop(known);
        let users = parsed.map_err(|why| HttpError::new(ErrorCode::Internal, why))?;
        if users.are_enforced() { judged(request, users, || Ok(touched)).map(drop) } else { Ok(()) }
    }

    /// The users by which this node goes now.
    async fn users_now(&self, guard: &Guard, request: &HttpRequest, is_local: bool) -> Result<Arc<Users>, HttpError> {
        let is_fresh = guard.known().confirmed.is_some_and(|at| at.elapsed() < VALID);
        // Users exist only from feature level 1 on, so level 0 needs no lookup.
        if is_local && !is_fresh && self.node.status().borrow().level > 0 {
            match timeout(LOCAL_TIMEOUT, self.node.applied()).await {
                Ok(Ok(executor)) => guard.note(&executor.machine.get(&USERS_KEY.into()), None),
                // Operators need its state most when a node does not work.
                _ if guard.known().value.is_some() => {}
                _ => return Err(HttpError::read_failed("the node does not say which users there are")),
            }
        } else if !is_local && !is_fresh {
            self.confirm(request, false).await?;
        }
        guard.known().users.clone().map_err(|why| {
            HttpError::new(ErrorCode::Internal, format!("this node cannot read the rights of users: {why}"))
        })
    }

    /// Reads the key-value entry that holds the users and their rights, and refreshes the cached
    /// rights from it. Unless `local` is set, the read is linearizable, so it also confirms that
    /// this node is up to date. Returns the entry and the applied slot at which it was read.
    pub(super) async fn entry_of_users(&self, request: &HttpRequest, local: bool) -> Result<(Entry, Slot), HttpError> {
        let began = Instant::now();
        let (entry, applied) = self.entry(request, &USERS_KEY.into(), local).await?;
        if let Some(guard) = &self.guard {
            guard.note(&entry, (!local).then_some(began));
        }
        Ok((entry, applied))
    }

    /// The users that the log has now, and their entry.
    pub(super) async fn read_users(&self, request: &HttpRequest) -> Result<(Users, Entry), HttpError> {
        let (entry, _) = self.entry_of_users(request, false).await?;
        let users = Users::parse(&entry.val).map_err(|why| HttpError::new(ErrorCode::Internal, why))?;
        Ok((users, entry))
    }

    /// Changes the users, and returns once no node goes by the old ones.
    pub(super) async fn change_users<T>(
        &self,
        request: &HttpRequest,
        change: impl Fn(&mut Users) -> Result<T, HttpError>,
    ) -> Result<T, HttpError> {
        loop {
            let (mut users, entry) = self.read_users(request).await?;
            self.admit_by(request, &entry.val, Touched::Cluster)?;
            let told = change(&mut users)?;
            match self.act_apart(request, write(&users, &entry)).await? {
                Done::Applied(Reply::Written(written)) if matches!(written[..], [Written::Applied(_)]) => {
                    sleep(VALID + CLOCKS_DIFFER).await;
                    return Ok(told);
                }
                // Somebody else has changed them meanwhile.
                Done::Applied(Reply::Written(_)) => {}
                other => return Err(super::response::unexpected(&other)),
            }
        }
    }
}

/// Who sends a request, if that user may do what `touched` says.
fn judged(
    request: &HttpRequest,
    users: Arc<Users>,
    touched: impl FnOnce() -> Result<Touched, HttpError>,
) -> Result<Caller, HttpError> {
    let (name, rights) = identify(request, &users)?;
    // A mistake in the request is told to those alone who have a name.
    rights::judge(&rights, &touched()?)
        .map_err(|why| denied(HttpError::new(ErrorCode::Forbidden, format!("{name} {why}"))))?;
    Ok(Caller { name, users })
}

fn denied(error: HttpError) -> HttpError {
    metrics::counter!("paxos_http_denied_total").increment(1);
    error
}

/// The act that writes `users` if the log still has `entry`.
fn write(users: &Users, entry: &Entry) -> Act<Command> {
    let put = Put { key: USERS_KEY.into(), val: users.value().into(), ver: Some(entry.ver + 1) };
    Act::Apply(Command::Write { puts: vec![put], atomic: false })
}

/// Who sends a request, with the rights of that user.
fn identify(request: &HttpRequest, users: &Users) -> Result<(String, Vec<Permission>), HttpError> {
    let unknown = |message: &str| {
        let header = Some((WWW_AUTHENTICATE, "Bearer realm=\"paxos\"".to_owned()));
        Err(denied(HttpError { header, ..HttpError::new(ErrorCode::Unauthorized, message) }))
    };
    if let Some(text) = request.header(AUTHORIZATION.as_str())? {
        let token = text.split_once(' ').filter(|(kind, _)| kind.eq_ignore_ascii_case("bearer"));
        let Some((_, token)) = token else { return unknown("the header authorization must be: Bearer TOKEN") };
        if let Some((name, User { rights, .. })) = users.by_token(token.trim()) {
            return Ok((name.clone(), rights.clone()));
        }
        // Hashes are compared, so that the time says nothing about the token.
        if users.token_of_nodes().is_some_and(|known| hash(&known) == hash(token.trim())) {
            return Ok((NODES.to_owned(), vec![Permission::Health]));
        }
        return unknown("no user has this token");
    }
    match request.certified.as_ref().and_then(ClientCertificate::holder) {
        Some(Holder::Node(name)) => Ok((format!("node/{name}"), vec![Permission::Health])),
        Some(Holder::User(name)) => match users.users.get(name) {
            Some(user) => Ok((name.clone(), user.rights.clone())),
            None => unknown(&format!("the certificate is that of {name:?}, who is no user here")),
        },
        None => unknown("this needs a token, as in `authorization: Bearer TOKEN`, or a certificate"),
    }
}

/// Reads the entry of the users for the node itself.
async fn entry_of_users(node: &NodeHandle) -> Option<Entry> {
    let answer = node.request(Request::Read(Query::Get(USERS_KEY.into())), TIMEOUT_MS).ok()?.await;
    match answer {
        Ok(ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Entry(entry), .. })) => Some(entry),
        _ => None,
    }
}

/// Warns if nobody needs rights, at a node that other hosts reach.
pub(crate) async fn warn_if_open(node: NodeHandle) {
    let entry = loop {
        match entry_of_users(&node).await {
            Some(entry) => break entry,
            None => sleep(VALID).await,
        }
    };
    if Users::parse(&entry.val).is_ok_and(|users| !users.are_enforced()) {
        tracing::warn!(
            "INSECURE: other hosts reach this node, and whoever does may read and change everything. `node token` makes the first token; \
             from then on everybody needs one"
        );
    }
}

/// Makes the user `name` an administrator, and sets that user's token hash to `hash`. Returns true
/// once the change is known to be in the log, and false if it failed or its outcome is unknown.
///
/// `of` is the ID of the node at which the token was made. `number` distinguishes this token from
/// that node's earlier tokens. The cluster stores each node's latest `number` together with the
/// users. A retry finds its `number` there, and does not apply the change again.
pub(crate) async fn set_first_token(node: &NodeHandle, number: &str, of: u64, name: &str, hash: &str) -> bool {
    let Some(entry) = entry_of_users(node).await else { return false };
    let Ok(mut users) = Users::parse(&entry.val) else { return false };
    if users.first_tokens.insert(of, number.to_owned()).as_deref() == Some(number) {
        return true;
    }
    let mut rights = users.users.get(name).map_or_else(Vec::new, |user| user.rights.clone());
    if !rights.contains(&Permission::Admin) {
        rights.push(Permission::Admin);
    }
    if users.set(name, User { rights, token: Some(hash.to_owned()) }).is_err() {
        return false;
    }
    let done = submit_apart(node, write(&users, &entry)).await;
    let is_done =
        matches!(done, Some(Done::Applied(Reply::Written(written))) if matches!(written[..], [Written::Applied(_)]));
    if is_done {
        sleep(VALID + CLOCKS_DIFFER).await;
    }
    is_done
}
