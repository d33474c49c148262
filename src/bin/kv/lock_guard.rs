//! Makes the writes of `kv` depend on the locks under which it runs.
//!
//! The holder of a lock can be paused until the lock has passed to another client. `kv lock`
//! therefore lists its lock in an environment variable, and every `kv` below it adds a condition
//! for that lock (its *guard*) to what it writes in the same cluster.

use super::output::ErrorExit;
use paxos_client::Lock;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, to_base64};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::env;

/// The variable that lists the [`HeldLock`]s of all enclosing `kv lock` commands, as JSON.
const GUARDS_ENV_VAR: &str = "PAXOS_LOCK_GUARDS";
const KEY_ENV_VAR: &str = "PAXOS_LOCK_KEY";
const TOKEN_ENV_VAR: &str = "PAXOS_LOCK_TOKEN";
const LEASE_ENV_VAR: &str = "PAXOS_LOCK_LEASE";
/// The exit status of a write whose lock is lost, as for any other failed condition.
const EXIT_CONDITION_FAILED: u8 = 3;

/// A lock that an enclosing `kv lock` has acquired.
#[derive(Serialize, Deserialize)]
pub(crate) struct HeldLock {
    key: String,
    token: i64,
    /// The ID of the lock's cluster, if it is known.
    cluster: Option<String>,
    /// The endpoints at which the lock was acquired. They identify its cluster even after a
    /// recovery has changed the ID.
    endpoints: Vec<String>,
}

impl HeldLock {
    pub(crate) fn new(lock: &Lock, client: &Client, cluster: Option<String>) -> HeldLock {
        let endpoints = client.endpoints.iter().map(|endpoint| endpoint.address.clone()).collect();
        HeldLock { key: lock.key().into(), token: lock.token(), cluster, endpoints }
    }

    /// Returns the locks under which this process runs, the outermost first.
    pub(crate) fn inherited() -> Result<Vec<HeldLock>, Failure> {
        let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
        if let Some(listed) = variable(GUARDS_ENV_VAR) {
            return serde_json::from_str(&listed)
                .map_err(|error| Failure::Usage(format!("{GUARDS_ENV_VAR} is not as `kv lock` sets it: {error}")));
        }
        // A job may pass on only the key and the token, for example to another host.
        let Some((key, token)) = variable(KEY_ENV_VAR).zip(variable(TOKEN_ENV_VAR)) else { return Ok(Vec::new()) };
        let token = token.parse().map_err(|_| Failure::Usage(format!("{TOKEN_ENV_VAR} is not a whole number")))?;
        Ok(vec![HeldLock { key, token, cluster: None, endpoints: Vec::new() }])
    }

    fn guard(&self, is_base64: bool) -> Value {
        let key = if is_base64 { to_base64(self.key.as_bytes()) } else { self.key.clone() };
        json!({"key": key, "op": "=", "create_revision": self.token})
    }
}

/// Returns the environment variables of a command that runs under `lock`, and whose writes depend
/// on the locks `guarded`.
pub(crate) fn variables(lock: &Lock, guarded: &[HeldLock]) -> Vec<(String, String)> {
    let all = [
        (KEY_ENV_VAR, lock.key().to_owned()),
        (TOKEN_ENV_VAR, lock.token().to_string()),
        (LEASE_ENV_VAR, lock.lease().to_string()),
        (GUARDS_ENV_VAR, json!(guarded).to_string()),
    ];
    all.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Returns the ID of the client's cluster, or `None` if no node tells it. The request is an empty
/// transaction of etcd's API, which needs no permission.
pub(crate) fn cluster_id(client: &Client) -> Option<String> {
    let mut request = client.request("POST", "/v3/kv/txn", |body| body["header"]["cluster_id"].is_string());
    request.body = "{}".into();
    Some(client.read(request).ok()?["header"]["cluster_id"].as_str()?.to_owned())
}

/// The locks on which the writes of this command depend.
#[derive(Default)]
pub(crate) struct LockGuards(Vec<HeldLock>);

impl LockGuards {
    /// Returns the inherited locks, except those that are known to be in another cluster than that
    /// of `client`.
    pub(crate) fn for_cluster_of(client: &Client) -> Result<LockGuards, Failure> {
        let mut locks = HeldLock::inherited()?;
        let may_be_elsewhere = |lock: &HeldLock| {
            lock.cluster.is_some()
                && !client.endpoints.iter().any(|endpoint| lock.endpoints.contains(&endpoint.address))
        };
        if locks.iter().any(may_be_elsewhere)
            && let Some(own) = cluster_id(client)
        {
            locks.retain(|lock| !may_be_elsewhere(lock) || lock.cluster.as_ref() == Some(&own));
        }
        Ok(LockGuards(locks))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails unless all locks are held now. This is for requests that cannot carry a condition.
    pub(crate) fn check(&self, client: &Client) -> Result<(), ErrorExit> {
        if self.is_empty() {
            return Ok(());
        }
        let mut request = client.request("POST", "/txn", is_txn_answer);
        request.body = json!({"compare": self.guards(false)}).to_string();
        if client.read(request)?["succeeded"] == true { Ok(()) } else { Err(self.lost()) }
    }

    /// Runs the transaction `txn` by calling `send`, in such a way that neither branch runs unless
    /// all locks are held. Returns the answer that `txn` would have got by itself.
    pub(crate) fn run_txn(
        &self,
        client: &Client,
        txn: &Value,
        is_base64: bool,
        send: impl FnOnce(&Value) -> Result<Value, Failure>,
    ) -> Result<Value, GuardedFailure> {
        if self.is_empty() {
            return Ok(send(txn)?);
        }
        let wrong = || Failure::Usage("a transaction must be an object, with lists in `compare` and `failure`".into());
        let mut fields = txn.as_object().ok_or_else(wrong)?.clone();
        let mut take_list = |name| match fields.remove(name) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => Ok(items),
            Some(_) => Err(wrong()),
        };
        let guards = self.guards(is_base64);
        let compare = [guards.clone(), take_list("compare")?].concat();
        let failure = take_list("failure")?;
        // Only the failure branch is nested. Nesting lowers the limit on the number of operations,
        // which a batch in the other branch may have reached.
        if !failure.is_empty() {
            fields.insert("failure".into(), json!([{"txn": {"compare": guards, "success": failure}}]));
        }
        let has_own_compares = compare.len() > guards.len();
        fields.insert("compare".into(), compare.into());
        let mut answer = send(&fields.into())?;
        if answer["succeeded"] == true {
            return Ok(answer);
        }
        let nested = &answer["responses"][0]["txn"];
        if nested["succeeded"] == true {
            answer["responses"] = nested["responses"].clone();
        } else if !failure.is_empty() || !has_own_compares {
            return Err(GuardedFailure::Stopped(self.lost()));
        } else {
            // Nothing was written. A lock is never regained, so if it is held now, it was then.
            self.check(client).map_err(GuardedFailure::Stopped)?;
        }
        Ok(answer)
    }

    /// Like [`LockGuards::run_txn`], as one write in a session of its own.
    pub(crate) fn write_txn(&self, client: &Client, txn: &Value, is_base64: bool) -> Result<Value, GuardedFailure> {
        self.run_txn(client, txn, is_base64, |txn| {
            let path = if is_base64 { "/txn?encoding=base64" } else { "/txn" };
            let mut request = client.request("POST", path, is_txn_answer);
            request.body = txn.to_string();
            client.write(request)
        })
    }

    fn guards(&self, is_base64: bool) -> Vec<Value> {
        self.0.iter().map(|lock| lock.guard(is_base64)).collect()
    }

    fn lost(&self) -> ErrorExit {
        let names = self.0.iter().map(|lock| lock.key.rsplit_once('/').map_or(&*lock.key, |(name, _)| name));
        let names = Vec::from_iter(names).join(" or ");
        let why = format!(
            "the write was refused, because this command runs under `kv lock`, and the lock {names} is no longer \
             held. If the write does not rely on the lock, add --no-lock-guard"
        );
        ErrorExit::new(EXIT_CONDITION_FAILED, why)
    }
}

pub(crate) fn is_txn_answer(body: &Value) -> bool {
    body["revision"].is_i64() && body["succeeded"].is_boolean()
}

/// Why a guarded transaction has no answer.
pub(crate) enum GuardedFailure {
    /// The request failed, as it could have without a lock.
    Request(Failure),
    /// The transaction wrote nothing, and a lock is lost or could not be checked.
    Stopped(ErrorExit),
}

impl From<Failure> for GuardedFailure {
    fn from(failure: Failure) -> GuardedFailure {
        GuardedFailure::Request(failure)
    }
}

impl From<GuardedFailure> for ErrorExit {
    fn from(failure: GuardedFailure) -> ErrorExit {
        match failure {
            GuardedFailure::Request(failure) => failure.into(),
            GuardedFailure::Stopped(exit) => exit,
        }
    }
}
