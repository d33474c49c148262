//! Enables authentication with a password for `root`, for `--initial-root-password-file`.
//!
//! The member makes the same changes as `etcdctl user add`, `user grant-role` and `auth enable`, as
//! a caller without credentials. The state machine refuses such a caller once authentication is
//! enabled. Several members can therefore do this concurrently, and none of them can reset a
//! password that is in use.

use super::users::UserAdmin;
use crate::service::auth::hash_new_password;
use crate::service::node::INTERNAL_OPERATION_TIMEOUT;
use crate::service::request::StoreOptions;
use crate::service::request::{Caller, Context, Credentials, Error};
use paxos_runtime::node::{Consistency, WaitMode};
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::util::text_file;
use paxos_store::{PasswordHash, ROOT_NAME, RoleChange};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two attempts to enable authentication.
const ENABLE_AUTH_RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Failed attempts to enable authentication are logged only after this time. Earlier failures are
/// normal, because a new cluster must first elect a leader and raise its feature level.
const FAILURE_LOGGING_DELAY: Duration = Duration::from_secs(10);
/// How long a new client connection waits for authentication to be enabled. If the wait times out,
/// the connection is closed.
const AUTH_ENABLED_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Hashes the password in `file`. `cost` overrides the default bcrypt cost.
pub fn hash_password_in_file(file: &Path, cost: Option<u32>) -> Result<PasswordHash, String> {
    let password = &text_file::read_secret(file)?;
    hash_new_password(password, cost).map_err(|error| error.to_string())
}

/// Holds back client connections until authentication is enabled, if the node was started with a
/// root password.
#[derive(Clone)]
pub(crate) struct AuthenticationStartupGate {
    is_open: watch::Sender<bool>,
}

impl AuthenticationStartupGate {
    pub(crate) fn new(options: &StoreOptions) -> AuthenticationStartupGate {
        AuthenticationStartupGate { is_open: watch::Sender::new(options.root_password.is_none()) }
    }

    /// Waits up to [`AUTH_ENABLED_WAIT_TIMEOUT`] until authentication is enabled. Returns whether a
    /// new connection may be served.
    pub(crate) async fn wait_until_open(&self) -> bool {
        let mut is_open = self.is_open.subscribe();
        timeout(AUTH_ENABLED_WAIT_TIMEOUT, is_open.wait_for(|it| *it)).await.is_ok()
    }

    /// Enables authentication unless it is already enabled, and then lets client connections
    /// through.
    pub(crate) async fn enable_authentication_and_open(self, users: Arc<UserAdmin>) {
        let Some(password) = &users.node.deployment.store.root_password else { return };
        // Check this node's own state, without asking a quorum. A restarted member must be able to
        // serve local reads even if no quorum is available.
        let mut permissions = users.node.permissions().clone();
        let enabled = permissions
            .wait_for(|it| it.as_ref().is_some_and(|it| users.auth.user_table_from_record(it).are_enforced()));
        let open = async { self.is_open.send_replace(enabled.await.is_ok()) };
        // An attempt runs to its end even if its effect shows first, so that the audit trail gets
        // its outcome.
        let enable = async {
            let started = Instant::now();
            while !*self.is_open.borrow() {
                if let Err(why) = enable_authentication(&users, password).await
                    && started.elapsed() > FAILURE_LOGGING_DELAY
                    && !*self.is_open.borrow()
                {
                    log_throttle::warn(
                        "clients are refused until authentication is enabled with the given root password, which has failed so far",
                        "root password",
                        why,
                    );
                }
                sleep(ENABLE_AUTH_RETRY_PAUSE).await;
            }
        };
        tokio::join!(biased; open, enable);
    }
}

/// Sets root's password and role, and enables authentication. Safe to call again after an error.
async fn enable_authentication(users: &UserAdmin, password: &PasswordHash) -> Result<(), Error> {
    let node = &users.node;
    let caller = Caller::new(Credentials::None);
    let context = || Context {
        caller: &caller,
        deadline: node.deadline_after(INTERNAL_OPERATION_TIMEOUT),
        waiter: WaitMode::FixedDeadline,
        session: None,
    };
    let state = node.state_at_consistency(&context(), Consistency::Linearizable).await?;
    // Wait for the initial snapshot to be restored, because it may contain users.
    let awaits_snapshot = node.deployment.serving.seed.is_some() && !state.machine.has_finished_initial_load();
    if awaits_snapshot || state.machine.users().are_enforced() {
        return Ok(());
    }
    let has_root = state.machine.users().all().iter().any(|user| *user.name == *ROOT_NAME);
    drop(state);

    let password = Some(password.clone());
    let set_password = if has_root {
        RoleChange::SetPassword(ROOT_NAME.into(), password)
    } else {
        RoleChange::AddUser(ROOT_NAME.into(), password)
    };
    for change in [set_password, RoleChange::GiveRole(ROOT_NAME.into(), ROOT_NAME.into()), RoleChange::Enforce(true)] {
        users.change_roles(&context(), change).await?;
    }
    Ok(())
}
