//! Enables authentication with a password for `root`, for `--initial-root-password-file`.
//!
//! The member makes the changes of `etcdctl user add`, `user grant-role` and `auth enable`, as a
//! caller without credentials. The state machine refuses such a caller once authentication is
//! enabled. So several members may do this at once, and none can reset a password that is in use.

use super::users::UserAdmin;
use crate::service::auth::hash_new_password;
use crate::service::node::OWN_TIMEOUT;
use crate::service::request::{Caller, Context, Credentials, Error};
use paxos_model::mvcc::{PasswordHash, ROOT, RoleChange};
use paxos_runtime::node::{Consistency, Waiter};
use paxos_runtime::options::Serving;
use paxos_runtime::telemetry::log_throttle;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A new cluster refuses the first attempts, until it has a leader and its feature level.
const QUIET_TIME: Duration = Duration::from_secs(10);
/// How long a client's connection waits for authentication to be enabled, before it is closed.
const HOLD_TIME: Duration = Duration::from_secs(5);

/// Hashes the password in `file`, which is its only line. `cost` is bcrypt's, if not the default.
pub fn hash_of_file(file: &Path, cost: Option<u32>) -> Result<PasswordHash, String> {
    let text = text_file::read(file)?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.contains('\n') {
        return Err("it must have one line, with the password".into());
    }
    hash_new_password(password, cost).map_err(|error| error.to_string())
}

/// Keeps clients out of a node that has a root password until authentication is enabled.
#[derive(Clone)]
pub(crate) struct ClientGate {
    is_open: watch::Sender<bool>,
}

impl ClientGate {
    pub(crate) fn new(serving: &Serving) -> ClientGate {
        ClientGate { is_open: watch::Sender::new(serving.root_password.is_none()) }
    }

    /// Whether a new connection may be served. It waits a while for that.
    pub(crate) async fn admits(&self) -> bool {
        let mut is_open = self.is_open.subscribe();
        timeout(HOLD_TIME, is_open.wait_for(|it| *it)).await.is_ok()
    }

    /// Enables authentication if need be, and then lets clients in.
    pub(crate) async fn open_when_enabled(self, users: Arc<UserAdmin>) {
        let Some(password) = &users.node.deployment.serving.root_password else { return };
        // A member that restarts must serve local reads without a quorum, so this check is local.
        let mut permissions = users.node.permissions().clone();
        let enabled = permissions.wait_for(|it| it.as_ref().is_some_and(|it| users.auth.users_of(it).are_enforced()));
        let is_enabled = tokio::select! {
            biased;
            enabled = enabled => enabled.is_ok(),
            () = keep_enabling(&users, password) => false,
        };
        self.is_open.send_replace(is_enabled);
    }
}

/// Never returns.
async fn keep_enabling(users: &UserAdmin, password: &PasswordHash) {
    let started = Instant::now();
    loop {
        if let Err(why) = enable(users, password).await
            && started.elapsed() > QUIET_TIME
        {
            log_throttle::warn("clients are refused until authentication is enabled", "root password", why);
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Makes the changes that are missing. After an error, it is safe to call this again.
async fn enable(users: &UserAdmin, password: &PasswordHash) -> Result<(), Error> {
    let node = &users.node;
    let caller = Caller::new(Credentials::None);
    let context = || Context {
        caller: &caller,
        deadline: node.deadline_after(OWN_TIMEOUT),
        waiter: Waiter::FixedDeadline,
        session: None,
    };
    let state = node.confirmed_state(&context(), Consistency::Linearizable).await?;
    // The snapshot that the initial members restore may bring its own users.
    let awaits_snapshot = node.deployment.serving.seed.is_some() && !state.machine.is_seeded();
    if awaits_snapshot || state.machine.users().are_enforced() {
        return Ok(());
    }
    let has_root = state.machine.users().all().iter().any(|user| *user.name == *ROOT);
    drop(state);

    let password = Some(password.clone());
    let set_password = if has_root {
        RoleChange::SetPassword(ROOT.into(), password)
    } else {
        RoleChange::AddUser(ROOT.into(), password)
    };
    for change in [set_password, RoleChange::GiveRole(ROOT.into(), ROOT.into()), RoleChange::Enforce(true)] {
        users.change_roles(&context(), change).await?;
    }
    Ok(())
}
