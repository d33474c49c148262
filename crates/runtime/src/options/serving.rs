//! The options that only command-line flags can set, not the configuration file.

use super::{Options, TlsMode, TlsOptions};
use crate::memory::connections::ConnectionLimit;
use std::net::IpAddr;
use std::path::PathBuf;

/// A member as `--initial-cluster` lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPeer {
    /// The member's name.
    pub name: String,
    /// The member's peer address.
    pub address: String,
}

/// The options of a node that come from flags, not from its configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServingOptions {
    /// Whether the node is operated like an etcd member. If so:
    ///
    /// - The node takes its own peer address only from the replicated log.
    /// - A member's address may be changed before the member is reachable at the new address.
    /// - Reading the metrics needs no login.
    pub is_like_etcd: bool,
    /// Whether the node serves callers without credentials while permissions are not enforced, even
    /// if other hosts can reach it. `--insecure` sets this, and etcd's flags always do.
    pub is_insecure: bool,
    /// The snapshot from which the cluster was bootstrapped.
    pub seed: Option<BootstrapSnapshot>,
    /// The ports on which the node listens. If empty, the addresses in its [`Options`] are used.
    pub ports: Vec<ListenEndpoint>,
    /// The local IP address from which the node connects to peers. `None` lets the operating system
    /// choose.
    pub peer_source: Option<IpAddr>,
    /// Additional requirements for the connections that use the certificates of [`Options::tls`].
    pub tls: TlsRules,
    /// The certificates for peers, if they are not those of [`Options::tls`].
    pub peer_tls: Option<(TlsOptions, TlsRules)>,
    /// A digest of the list of initial members. All initial members must have the same digest. The
    /// value 0 matches any digest.
    pub initial_members_digest: u64,
    /// Whether an empty data directory bootstraps a cluster with a majority of the initial members,
    /// instead of waiting for all of them.
    pub bootstraps_with_majority: bool,
    /// The name and the peer address of each member, as given by the flags with which this process
    /// was started.
    pub named_peers: Vec<NamedPeer>,
    /// The node numbers of initial members that this node must not connect to at their configured
    /// addresses. This applies when the node has moved to a new address and its flags no longer
    /// list them: they may belong to the cluster from which its data was copied.
    pub outdated_peers: Vec<u64>,
    /// The database size, in bytes, at which the node begins to refuse new values, if the operator
    /// has set one.
    pub quota_bytes: Option<u64>,
    /// The number of nodes in this process that share the memory budget for client connections.
    /// `None` if only the option `connections_max` limits the connections, regardless of memory.
    pub nodes_sharing_connections: Option<usize>,
}

impl ServingOptions {
    /// Whether other nodes can connect to this one. Unix sockets do not count, because nodes never
    /// connect to them.
    pub fn listens_for_peers(&self) -> bool {
        self.ports.is_empty() || self.ports.iter().any(|port| port.audience == EndpointTraffic::Peers && !port.is_unix)
    }

    /// Whether `--client-cert-auth` lets clients log in with a TLS certificate at the HTTP/JSON
    /// gateway. This differs from etcd, whose gateway refuses certificate logins.
    pub fn has_gateway_certificate_login(&self) -> bool {
        self.tls.requires_client_certificate
            && self.tls.login == CertificateLogin::On
            && self.ports.iter().any(|port| !port.is_plain && port.audience.serves_keys_over_http())
    }
}

/// Whether the common name of a client's certificate logs the client in as that user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateLogin {
    /// The certificate logs the client in.
    #[default]
    On,
    /// The certificate permits the connection, but does not log the client in.
    Off,
}

/// An etcd snapshot that the initial members restore before they serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapSnapshot {
    /// The snapshot file.
    pub file: PathBuf,
    /// The files and folders to remove once the snapshot has been restored.
    pub leftovers: Vec<PathBuf>,
}

/// An address at which a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenEndpoint {
    /// `host:port`, or the path of a Unix socket.
    pub address: String,
    /// Whether `address` is the path of a Unix socket.
    pub is_unix: bool,
    /// The kind of traffic that the port serves.
    pub audience: EndpointTraffic,
    /// Whether clients connect to this port without TLS, regardless of [`Options::tls`].
    pub is_plain: bool,
    /// What a TLS port serves to a client that does not use TLS. `None` refuses such clients.
    pub plain_audience: Option<EndpointTraffic>,
    /// Whether other sockets may listen at the same address (`SO_REUSEPORT`).
    pub is_shared: bool,
}

/// The kind of traffic that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointTraffic {
    /// The port serves other nodes.
    Peers,
    /// The port serves clients, with the APIs that the fields enable.
    Clients {
        /// Whether gRPC is served. If so, the read-only HTTP routes for operators are served too.
        grpc: bool,
        /// Whether keys are served over HTTP, both by etcd's JSON gateway and by this server's own
        /// HTTP API.
        gateway: bool,
        /// Whether `/metrics` is served.
        metrics: bool,
    },
    /// The port serves only health probes and metrics scrapes.
    Probes,
}

impl EndpointTraffic {
    /// The value for a port that serves every client API: gRPC, HTTP and metrics.
    pub const ALL: EndpointTraffic = EndpointTraffic::Clients { grpc: true, gateway: true, metrics: true };

    /// Whether the port serves gRPC.
    pub fn serves_grpc(self) -> bool {
        matches!(self, EndpointTraffic::Clients { grpc: true, .. })
    }

    /// Whether the port serves keys over HTTP.
    pub fn serves_keys_over_http(self) -> bool {
        matches!(self, EndpointTraffic::Clients { gateway: true, .. })
    }
}

impl ListenEndpoint {
    /// Whether a client can read or write keys through this port without TLS.
    pub fn serves_keys_without_tls(&self) -> bool {
        let audience = if self.is_plain { Some(self.audience) } else { self.plain_audience };
        audience.is_some_and(|audience| audience.serves_grpc() || audience.serves_keys_over_http())
    }
}

/// The requirements for TLS connections, besides a certificate that the CA has signed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsRules {
    /// Whether a client without a certificate is refused.
    pub requires_client_certificate: bool,
    /// Whether a client's certificate logs the client in as a user.
    pub login: CertificateLogin,
    /// Whether certificates are checked the way etcd checks them. If so, the last of several common
    /// names identifies a certificate, and incoming connections must also pass the checks in
    /// `tls/like_etcd.rs`.
    pub is_like_etcd: bool,
    /// Whether the node may start with a certificate that its peers would refuse. Such a
    /// certificate is harmless in a single-node cluster.
    pub may_start_with_untrusted_certificate: bool,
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
    /// Whether TLS 1.3 is disabled for client connections.
    pub disables_tls13: bool,
    /// Whether this node uses plain connections instead of TLS when it sends queries to the client
    /// ports of other nodes.
    pub queries_peers_without_tls: bool,
    /// The certificate that the node presents when it connects to others, if it has a separate one.
    pub outgoing: Option<CertificateFiles>,
    /// Whether the trusted CAs come from the operating system's trust store, in place of the
    /// options `ca` and `client_ca`. If so, the node does not warn when one of them expires.
    pub has_system_cas: bool,
    /// Whether a peer that connects may present a certificate that is only valid for servers.
    pub accepts_server_certificates: bool,
    /// A name that any peer's certificate may have in place of that peer's host.
    pub shared_name: Option<String>,
}

impl TlsRules {
    /// Whether an incoming connection must also pass the checks in `tls/like_etcd.rs`. They are
    /// skipped if no CA for peers is configured (`accepts_server_certificates`), because etcd then
    /// neither requests nor checks a certificate.
    pub(crate) fn requires_etcd_peer_checks(&self) -> bool {
        self.is_like_etcd && !self.accepts_server_certificates
    }
}

/// The files of a certificate and of its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by its intermediate CAs.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

impl Options {
    /// Returns the limit on client connections.
    pub fn connection_limit(&self) -> ConnectionLimit {
        match self.serving.nodes_sharing_connections {
            Some(nodes) => ConnectionLimit::bounded_by_memory(self.connections_max, self.memory, nodes),
            None => ConnectionLimit::fixed(self.connections_max),
        }
    }

    /// Whether no client can connect without a verified certificate.
    pub fn demands_certificates(&self) -> bool {
        self.serving.tls.requires_client_certificate
            && self.tls.as_ref().is_some_and(|tls| tls.clients == TlsMode::Required)
            && !self.serving.ports.iter().any(ListenEndpoint::serves_keys_without_tls)
    }

    /// Whether the node itself must refuse callers without credentials if other hosts can reach it.
    pub fn is_closed_beyond_loopback(&self) -> bool {
        !self.serving.is_insecure && !self.demands_certificates()
    }

    /// Whether TLS is required on all connections, from both peers and clients.
    pub fn requires_tls(&self) -> bool {
        let ServingOptions { ports, peer_tls, .. } = &self.serving;
        let has_plain_port = ports.iter().any(ListenEndpoint::serves_keys_without_tls);
        self.tls.as_ref().is_some_and(|tls| {
            tls.clients == TlsMode::Required
                && !has_plain_port
                && (tls.peers == TlsMode::Required || peer_tls.is_some())
        })
    }
}
