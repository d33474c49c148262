//! The options that only command-line flags can set, not the configuration file.

use super::{Options, TlsMode, TlsOptions};
use crate::memory::connections::ConnectionLimit;
use paxos_model::mvcc::{HistoryRetention, Label, LoginLifetime, PasswordHash, RequestLimits, RevisionJump};
use std::net::IpAddr;
use std::path::PathBuf;

/// The options of a node that come from flags, not from its configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Serving {
    /// Whether the node is operated like etcd. Its peer address then comes only from the log, a
    /// member's address may be changed before the member answers there, and metrics need no login.
    pub is_like_etcd: bool,
    /// Whether anybody may create etcd's users and roles while permissions are not enforced.
    pub is_auth_open: bool,
    /// How long the token of a login stays valid.
    pub logins: LoginLifetime,
    /// Whether users log in with passwords at this node.
    pub password_login: PasswordLogin,
    /// The password that `root` gets if the node finds authentication disabled at its start.
    pub root_password: Option<PasswordHash>,
    /// bcrypt's cost for new passwords, if not the default.
    pub bcrypt_cost: Option<u32>,
    /// Whether the `Snapshot` RPC streams etcd's format instead of a backup.
    pub has_etcd_snapshots: bool,
    /// How a restore at this node raises the revision.
    pub revision_jump: RevisionJump,
    /// The snapshot from which the cluster was bootstrapped.
    pub seed: Option<Seed>,
    /// The ports on which the node listens. If empty, the addresses in its [`Options`] are used.
    pub ports: Vec<Port>,
    /// The address of this host from which it connects to peers, if not the routing table's choice.
    pub peer_source: Option<IpAddr>,
    /// The hosts that an HTTP request without TLS may name in its `Host` header. Empty allows all.
    pub allowed_http_hosts: Vec<String>,
    /// The rules for the certificates of [`Options::tls`].
    pub tls: TlsRules,
    /// The certificates for peers, if they are not those of [`Options::tls`].
    pub peer_tls: Option<(TlsOptions, TlsRules)>,
    /// The names and URLs of this node and of the other initial members.
    pub labels: Vec<Label>,
    /// A digest of the list of initial members, which must be the same at all of them. 0 matches
    /// any.
    pub founders: u64,
    /// The name of each member, with the address that the current flags give it.
    pub named_peers: Vec<(String, String)>,
    /// The initial members whose configured addresses date from before this node moved.
    pub outdated_peers: Vec<u64>,
    /// How much history is kept. `None` leaves that to the store's default policy.
    pub kept: Option<HistoryRetention>,
    /// The store size from which the node refuses new values, if the operator has set one.
    pub quota_bytes: Option<u64>,
    /// How many nodes share the memory for connections. `None` if `connections_max` applies
    /// regardless of the memory quota.
    pub nodes_sharing_connections: Option<usize>,
}

impl Serving {
    /// Whether other nodes can connect to this one. They don't use Unix sockets.
    pub fn listens_for_peers(&self) -> bool {
        self.ports.is_empty() || self.ports.iter().any(|port| port.audience == Audience::Peers && !port.is_unix)
    }

    /// Whether `--client-cert-auth` lets certificates log in at the gateway, which etcd refuses.
    pub fn has_gateway_certificate_login(&self) -> bool {
        self.tls.requires_client_certificate
            && self.tls.login == CertificateLogin::On
            && self.ports.iter().any(|port| !port.is_plain && port.audience.has_gateway())
    }
}

/// Whether a node accepts passwords, and the tokens that are issued for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PasswordLogin {
    /// It issues tokens, and accepts them.
    #[default]
    On,
    /// It only accepts the tokens that other nodes have issued.
    Elsewhere,
    /// It does neither.
    Off,
}

/// Whether the common name of a client's certificate logs the client in as that user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateLogin {
    /// The certificate logs the client in.
    #[default]
    On,
    /// The certificate logs the client in for compatibility with 0.3.0, although etcd would not.
    Implicit,
    /// The certificate only opens the connection.
    Off,
}

/// An etcd snapshot that the initial members restore before they serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// The snapshot file.
    pub file: PathBuf,
    /// The files and folders that are removed afterwards.
    pub leftovers: Vec<PathBuf>,
}

/// An address at which a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// `host:port`, or the path of a Unix socket.
    pub address: String,
    /// Whether it is a Unix socket.
    pub is_unix: bool,
    /// The kind of traffic that the port serves.
    pub audience: Audience,
    /// Whether clients connect without TLS there, whatever [`Options::tls`] says.
    pub is_plain: bool,
    /// What a TLS port serves to a client that does not use TLS. `None` refuses such clients.
    pub plain_audience: Option<Audience>,
    /// Whether other sockets may listen at the same address (`SO_REUSEPORT`).
    pub is_shared: bool,
}

/// The kind of traffic that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Other nodes.
    Peers,
    /// Clients.
    Clients {
        /// Whether gRPC is served, and with it the operator's read-only routes.
        grpc: bool,
        /// Whether keys are served over HTTP, by the gateway and by our own routes.
        gateway: bool,
        /// Whether `/metrics` is served.
        metrics: bool,
    },
    /// Only health probes and metrics scrapes.
    Probes,
}

impl Audience {
    /// Clients, with every API.
    pub const ALL: Audience = Audience::Clients { grpc: true, gateway: true, metrics: true };

    /// Whether the port serves gRPC.
    pub fn has_grpc(self) -> bool {
        matches!(self, Audience::Clients { grpc: true, .. })
    }

    /// Whether the port serves keys over HTTP.
    pub fn has_gateway(self) -> bool {
        matches!(self, Audience::Clients { gateway: true, .. })
    }
}

impl Port {
    /// Whether a client can reach keys here without TLS.
    pub fn serves_keys_without_tls(&self) -> bool {
        let audience = if self.is_plain { Some(self.audience) } else { self.plain_audience };
        audience.is_some_and(|audience| audience.has_grpc() || audience.has_gateway())
    }
}

/// The requirements for TLS connections, besides a certificate that the CA has signed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsRules {
    /// Whether a client without a certificate is refused.
    pub requires_client_certificate: bool,
    /// Whether a client's certificate logs the client in as a user.
    pub login: CertificateLogin,
    /// Whether etcd's rules apply: the last of several common names counts, and incoming
    /// connections must also pass etcd's checks.
    pub is_like_etcd: bool,
    /// Whether the node may start with a certificate that peers would refuse, since it may have no
    /// peers.
    pub starts_untrusted: bool,
    /// If not empty, the certificate of an incoming connection must have one of these common names.
    pub allowed_names: Vec<String>,
    /// If not empty, the certificate of an incoming connection must name one of these hosts.
    pub allowed_hosts: Vec<String>,
    /// Whether a peer that connects may have a certificate for any host.
    pub allows_any_peer_host: bool,
    /// Whether TLS only encrypts, and no certificate is checked.
    pub skips_verification: bool,
    /// The TLS 1.2 cipher suites that clients may use, by their standard names. `None` allows all.
    pub tls12_suites: Option<Vec<String>>,
    /// Whether clients cannot use TLS 1.3.
    pub disables_tls13: bool,
    /// Whether this node queries the client addresses of other nodes without TLS.
    pub queries_peers_without_tls: bool,
    /// The certificate that the node presents when it connects to others, if it has a separate one.
    pub outgoing: Option<CertificateFiles>,
    /// Whether the trusted CAs are the system's. The node does not warn when one of those expires.
    pub has_system_cas: bool,
    /// Whether a peer that connects may present a certificate that is only valid for servers.
    pub accepts_server_certificates: bool,
    /// A name that any peer's certificate may have in place of that peer's host.
    pub shared_name: Option<String>,
}

impl TlsRules {
    /// Whether an incoming connection must also pass etcd's checks. etcd makes no checks where it
    /// requests no certificate.
    pub(crate) fn checks_callers_like_etcd(&self) -> bool {
        self.is_like_etcd && !self.accepts_server_certificates
    }
}

/// The files of a certificate and of its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by its intermediate CAs.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The request limits of one node, which override the cluster's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnLimits {
    /// Overrides `max_txn_ops`.
    pub operations: Option<usize>,
    /// Overrides `max_request_bytes`.
    pub bytes: Option<usize>,
}

impl OwnLimits {
    /// Returns the effective limits, given the cluster's `settings`.
    pub fn over(self, settings: RequestLimits) -> RequestLimits {
        let RequestLimits { operations, bytes } = RequestLimits::CEILING;
        RequestLimits {
            operations: self.operations.unwrap_or(settings.operations).min(operations),
            bytes: self.bytes.unwrap_or(settings.bytes).min(bytes),
        }
    }
}

impl Options {
    /// Returns the limit on client connections.
    pub fn connection_limit(&self) -> ConnectionLimit {
        match self.serving.nodes_sharing_connections {
            Some(nodes) => ConnectionLimit::within(self.connections_max, self.memory, nodes),
            None => ConnectionLimit::fixed(self.connections_max),
        }
    }

    /// Whether neither peers nor clients can connect without TLS.
    pub fn requires_tls(&self) -> bool {
        let Serving { ports, peer_tls, .. } = &self.serving;
        let has_plain_port = ports.iter().any(Port::serves_keys_without_tls);
        self.tls.as_ref().is_some_and(|tls| {
            tls.clients == TlsMode::Required
                && !has_plain_port
                && (tls.peers == TlsMode::Required || peer_tls.is_some())
        })
    }
}
