//! The options of the key-value store that flags set. The node's own are in
//! [`paxos_runtime::options`].

use paxos_store::{
    HistoryRetention, LoginLifetime, MemberLabel, MemberLabelKind, PasswordHash, RequestLimits, RevisionBumpOptions,
};
use std::time::Duration;

/// The default interval between the progress notifications of an idle watch, as in etcd. A shorter
/// one would disturb the many clients that treat every watch response as a change.
pub const WATCH_PROGRESS: Duration = Duration::from_mins(10);

/// How one node serves the store.
#[derive(Clone, Debug, Default)]
pub struct StoreOptions {
    /// Whether anybody may create etcd's users and roles while permissions are not enforced.
    pub is_auth_open: bool,
    /// How long the token that a user gets by logging in stays valid.
    pub login_lifetime: LoginLifetime,
    /// Whether users log in with passwords at this node.
    pub password_login: PasswordLogin,
    /// The password to give the user `root` if authentication is disabled when the node starts.
    pub root_password: Option<PasswordHash>,
    /// bcrypt's cost for new passwords, if not the default.
    pub bcrypt_cost: Option<u32>,
    /// Whether etcd's `Snapshot` RPC returns this node's own state if no quorum answers.
    pub snapshots_without_quorum: bool,
    /// By how much the revision is raised when a backup is restored through this node.
    pub revision_jump: RevisionBumpOptions,
    /// The hosts that an HTTP request without TLS may name in its `Host` header. Empty allows all.
    pub allowed_http_hosts: Vec<String>,
    /// Further names of this node, under which a web page is trusted.
    pub host_aliases: Vec<String>,
    /// The names and URLs of this node and of the other initial members.
    pub labels: Vec<MemberLabel>,
    /// How many old revisions are kept before they are compacted. `None` uses the store's default
    /// policy.
    pub history_retention: Option<HistoryRetention>,
    /// The interval of progress notifications for idle watches, if not [`WATCH_PROGRESS`].
    pub watch_progress: Option<Duration>,
    /// This node's request limits, which override the cluster's settings.
    pub own_limits: RequestLimitOverrides,
}

impl StoreOptions {
    /// Returns the name and the peer URLs that etcd's flags give to `node`.
    pub(crate) fn name_and_peer_urls(&self, node: u64) -> Option<(&str, &str)> {
        let label = |kind| self.labels.iter().find(|it| (it.node, it.kind) == (node, kind)).map(|it| &*it.text);
        label(MemberLabelKind::Name).zip(label(MemberLabelKind::PeerUrls))
    }
}

/// Whether a node lets users log in with a password, and whether it accepts the tokens that such
/// logins return.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PasswordLogin {
    /// The node checks passwords and issues tokens. It also accepts tokens.
    #[default]
    On,
    /// The node checks no passwords, but accepts the tokens that other nodes have issued.
    TokensOnly,
    /// The node accepts neither passwords nor the tokens of password logins.
    Off,
}

/// The request limits of one node, which override the cluster's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestLimitOverrides {
    /// The maximum number of operations in a transaction. Overrides the cluster setting
    /// `max_txn_ops`.
    pub operations: Option<usize>,
    /// The maximum size of a request, in bytes. Overrides the cluster setting `max_request_bytes`.
    pub bytes: Option<usize>,
}

impl RequestLimitOverrides {
    /// Returns the request limits that apply on this node: its overrides where they are set, and
    /// otherwise the cluster's `settings`.
    pub fn effective_limits(self, settings: RequestLimits) -> RequestLimits {
        let RequestLimits { operations, bytes } = RequestLimits::HARD_LIMITS;
        RequestLimits {
            operations: self.operations.unwrap_or(settings.operations).min(operations),
            bytes: self.bytes.unwrap_or(settings.bytes).min(bytes),
        }
    }
}
