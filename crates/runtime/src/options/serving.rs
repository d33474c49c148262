//! What flags can say of a node, and no configuration file.

use super::{Options, TlsMode, TlsOptions};
use crate::memory::connections::ConnectionLimit;
use paxos_model::mvcc::{HistoryRetention, Label, LoginLifetime, PasswordHash, RequestLimits, RevisionJump};
use std::net::IpAddr;
use std::path::PathBuf;

/// How a node serves, beyond its configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Serving {
    /// Whether the node is operated as etcd is. Then the log alone has its address for peers, a
    /// member may move before it answers there, and its metrics need no user.
    pub is_like_etcd: bool,
    /// Whether anybody may make etcd's users and roles while permissions are not enforced.
    pub is_auth_open: bool,
    /// How long the token of a login counts.
    pub logins: LoginLifetime,
    /// Whether users log in with passwords at this node.
    pub password_login: PasswordLogin,
    /// The password that `root` gets if the node finds authentication disabled at its start.
    pub root_password: Option<PasswordHash>,
    /// bcrypt's cost for new passwords, if not the default.
    pub bcrypt_cost: Option<u32>,
    /// Whether the call `Snapshot` streams etcd's format, and not a backup.
    pub has_etcd_snapshots: bool,
    /// How a restore at this node raises the revision.
    pub revision_jump: RevisionJump,
    /// The snapshot from which its cluster was founded.
    pub seed: Option<Seed>,
    /// Where it listens. If there are none, its own options say so.
    pub ports: Vec<Port>,
    /// The address of this host from which it connects to peers, if not the routing table's choice.
    pub peer_source: Option<IpAddr>,
    /// The hosts that an HTTP request without TLS may name in its `Host` header. Empty allows all.
    pub allowed_http_hosts: Vec<String>,
    /// The rules for the certificates of [`Options::tls`].
    pub tls: TlsRules,
    /// The certificates for peers, if they are not those of [`Options::tls`].
    pub peer_tls: Option<(TlsOptions, TlsRules)>,
    /// What it says of itself and of the other founders.
    pub labels: Vec<Label>,
    /// A digest of the founders, which all of them must have. 0 matches any.
    pub founders: u64,
    /// The names of members, each with the address that the present flags have for it.
    pub named_peers: Vec<(String, String)>,
    /// The founders whose configured addresses date from before this node has moved.
    pub outdated_peers: Vec<u64>,
    /// How much of the history is kept, if not by the store's own rule.
    pub kept: Option<HistoryRetention>,
    /// The size from which it is to refuse values, if the operator has named one.
    pub quota_bytes: Option<u64>,
    /// How many nodes divide the memory for connections. `None` if `connections_max` holds whatever
    /// the memory quota is.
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

/// What a node does with passwords, and with the tokens that they are exchanged for.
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

/// Whether the common name of a client's certificate stands for a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateLogin {
    /// It does.
    #[default]
    On,
    /// It does for compatibility with 0.3.0, although it would not in etcd.
    Implicit,
    /// The certificate only opens the connection.
    Off,
}

/// A snapshot of etcd that founders restore before they serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// Its file.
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
    /// Whom it serves there.
    pub audience: Audience,
    /// Whether clients connect without TLS there, whatever [`Options::tls`] says.
    pub is_plain: bool,
    /// Whom a port with TLS serves if a client does not use TLS. `None` refuses such clients.
    pub plain_audience: Option<Audience>,
    /// Whether other sockets may listen at the same address (`SO_REUSEPORT`).
    pub is_shared: bool,
}

/// Whom a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Other nodes.
    Peers,
    /// Clients.
    Clients {
        /// Whether gRPC is served. The operator's reads come with it.
        grpc: bool,
        /// Whether keys are served over HTTP, by the gateway and by our own routes.
        gateway: bool,
        /// Whether `/metrics` is served.
        metrics: bool,
    },
    /// Only probes of health, and scrapes of metrics.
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

/// What is demanded of connections with TLS, beside a signature of the CA.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsRules {
    /// Whether a client without a certificate is refused.
    pub requires_client_certificate: bool,
    /// Whether a client's certificate stands for a user.
    pub login: CertificateLogin,
    /// Whether the last of several common names counts, and callers must pass etcd's checks, too.
    pub is_like_etcd: bool,
    /// Whether the node starts with a certificate that peers would refuse. It may have no peers.
    pub starts_untrusted: bool,
    /// Unless it is empty: the common names of which the certificate of a caller must have one.
    pub allowed_names: Vec<String>,
    /// The same for its hosts.
    pub allowed_hosts: Vec<String>,
    /// Whether a peer that calls may have a certificate for any host.
    pub allows_any_peer_host: bool,
    /// Whether TLS only encrypts, and no certificate is checked.
    pub skips_verification: bool,
    /// The cipher suites of TLS 1.2 that clients may use, by their standard names. `None` is all.
    pub tls12_suites: Option<Vec<String>>,
    /// Whether clients cannot use TLS 1.3.
    pub disables_tls13: bool,
    /// Whether other nodes are asked without TLS at their addresses for clients.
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
    /// Whether a caller must also pass etcd's checks. etcd makes none where it asks for no certificate.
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

/// The limits that a node has in place of the cluster's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnLimits {
    /// Stands for `max_txn_ops`.
    pub operations: Option<usize>,
    /// Stands for `max_request_bytes`.
    pub bytes: Option<usize>,
}

impl OwnLimits {
    /// The limits in force at a node of a cluster with these `settings`.
    pub fn over(self, settings: RequestLimits) -> RequestLimits {
        let RequestLimits { operations, bytes } = RequestLimits::CEILING;
        RequestLimits {
            operations: self.operations.unwrap_or(settings.operations).min(operations),
            bytes: self.bytes.unwrap_or(settings.bytes).min(bytes),
        }
    }
}

impl Options {
    /// How many connections of clients the node accepts.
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
