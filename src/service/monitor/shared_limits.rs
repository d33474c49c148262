//! Measures the limits that all clients share: those at which one client's use makes the node
//! refuse the others. The metrics and the diagnosis report the same measurements.
//!
//! A queue that only delays clients, a cache that evicts, and a limit on one request or connection
//! are not listed. Neither is the memory of the process, which a healthy node fills with history.
//! File descriptors are covered by `connections`, whose limit is lowered to fit them.
//!
//! A new limit also needs a row in `diagnosis/near_limits.rs`, and one in the runbook.

use super::data_limit::predicted_data_limit;
use crate::service::auth::Authorizer;
use crate::service::node::{AppliedState, Node};
use paxos_runtime::node::shared_limits::{self, LimitUse};
use paxos_store::Users;
use paxos_store::limits::{LEASES_MAX, USERS_BYTES_MAX, USERS_MAX};
use std::sync::{Arc, OnceLock};

/// The size that a password hash counts as in [`USERS_BYTES_MAX`], whatever its length.
const PASSWORD_HASH_BYTES: usize = 108;

/// The use of the limits that the API enforces.
pub(crate) struct ApiLimits {
    pub(crate) connections: LimitUse,
    /// The requests that hold a connection open indefinitely.
    pub(crate) http_watches: LimitUse,
    /// The memory of streams and watches.
    pub(crate) streams: LimitUse,
}

/// The use of the limits on the store's data.
#[derive(Clone, Copy, Default)]
pub(super) struct StoreLimits {
    /// The size of the current keys, without their history.
    key_bytes: shared_limits::KeyBytes,
    memory: LimitUse,
    leases: usize,
}

impl StoreLimits {
    pub(super) fn of_state(state: &AppliedState) -> StoreLimits {
        StoreLimits {
            key_bytes: shared_limits::KeyBytes {
                state_bytes: state.machine.current_keys_disk_bytes(),
                etcd_bytes: state.machine.current_keys_etcd_bytes(),
            },
            memory: LimitUse::of_bytes(state.machine.data_memory_bytes(), predicted_data_limit(state)),
            leases: state.machine.leases().len(),
        }
    }
}

/// Measures the shared limits of one node.
pub(crate) struct SharedLimits {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    measure_api_limits: OnceLock<Box<dyn Fn() -> ApiLimits + Send + Sync>>,
}

impl SharedLimits {
    pub(super) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> SharedLimits {
        SharedLimits { node, auth, measure_api_limits: OnceLock::new() }
    }

    /// Adds the API's limits to all later measurements. Only the first call has an effect.
    pub(crate) fn include_api_limits(&self, measure: impl Fn() -> ApiLimits + Send + Sync + 'static) {
        self.measure_api_limits.get_or_init(|| Box::new(measure));
    }

    /// Returns the use of each shared limit, by name. `store` is `None` if the node loop did not
    /// respond in time. The limits that depend on it are then omitted.
    pub(super) fn measure(&self, store: Option<StoreLimits>) -> Vec<(&'static str, LimitUse)> {
        let status = self.node.status().borrow().clone();
        let settings = self.node.cluster_settings().borrow().settings.clone();
        let settings = self.node.settings_or_initial(settings);
        let key_bytes = store.map(|store| store.key_bytes);
        let mut limits = shared_limits::measure(&status, Some(&settings), self.node.health_samples(), key_bytes);
        if let Some(store) = store {
            let leases = LimitUse::of_count(store.leases, self.node.leases_max().unwrap_or(LEASES_MAX));
            limits.extend([("memory", store.memory), ("leases", leases)]);
        }
        if let Some(users) = self.auth.local_users() {
            // Only the limit on the size applies to the users of etcd's API.
            let native_users = users.all().len().saturating_sub(users.roles().holders.len());
            limits.push(("users", LimitUse::of_count(native_users, USERS_MAX)));
            limits.push(("user_bytes", LimitUse::of_count(user_table_bytes(&users), USERS_BYTES_MAX)));
        }
        if let Some(measure) = self.measure_api_limits.get() {
            let ApiLimits { connections, http_watches, streams } = measure();
            limits.extend([("connections", connections), ("http_watches", http_watches), ("streams", streams)]);
        }
        limits
    }
}

/// Returns the size that the state machine compares with [`USERS_BYTES_MAX`]. The formula decides
/// how log entries are applied, so it is fixed for the released feature levels.
fn user_table_bytes(users: &Users) -> usize {
    let mut bytes = 0;
    for user in users.all() {
        bytes += user.name.len() + 8;
        bytes += user.permissions.iter().map(|permission| permission.to_string().len() + 2).sum::<usize>();
        bytes += user.tokens.iter().map(|hash| hash.len() + 2).sum::<usize>();
    }
    for role in &users.roles().roles {
        bytes += role.name.len() + 6;
        bytes += role.grants.iter().map(|grant| grant.keys.key.len() + grant.keys.end.len() + 8).sum::<usize>();
    }
    for holder in &users.roles().holders {
        bytes += holder.name.len() + 16 + holder.password.as_ref().map_or(1, |_| PASSWORD_HASH_BYTES);
        bytes += holder.roles.iter().map(|name| name.len() + 6).sum::<usize>();
    }
    bytes
}
