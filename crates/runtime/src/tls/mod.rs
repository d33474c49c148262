//! TLS between nodes, and between a node and its clients.
//!
//! | file | what it does |
//! |---|---|
//! | `files.rs` | reads certificates, keys and revocation lists |
//! | `names.rs` | maps certificates to nodes and users |
//! | `credentials.rs` | builds the TLS configurations, and verifies certificates |
//! | `rules.rs` | restricts cipher suites, and the names in client certificates |
//! | `like_etcd.rs` | makes etcd's additional checks of a client certificate |
//! | `server_cert_as_client.rs` | accepts a peer that has only a server certificate |
//! | `https.rs` | sends HTTPS requests to other nodes |
//! | `secured.rs` | a plain or encrypted connection |
//! | `presented_chain.rs` | re-verifies the certificates of open connections |
//! | `revocation.rs` | decides whether a certificate is revoked |
//! | `signed.rs` | reads and signs the DER of certificates and revocation lists |
//! | `issuer.rs` | signs as a CA |
//! | `authority.rs` | creates a CA and issues certificates |
//! | `simulated.rs` | in-memory connections for simulations |
//!
//! This file opens and accepts TLS connections. It also reloads certificates, keys and revocation
//! lists when their files change; if any file is invalid, all the old ones stay in use. An open
//! connection survives a reload if its certificates are still valid.

#[cfg(feature = "server")]
pub mod authority;
mod client_certificate;
mod credentials;
mod files;
#[cfg(feature = "server")]
mod https;
#[cfg(feature = "server")]
mod issuer;
mod like_etcd;
pub mod names;
mod presented_chain;
mod revocation;
mod rules;
mod secured;
mod server_cert_as_client;
mod signed;
#[cfg(feature = "server")]
pub mod simulated;

#[cfg(test)]
mod file_format_tests;
#[cfg(test)]
mod tests;

pub(crate) use credentials::{Chain, Credentials};
pub(crate) use presented_chain::PresentedChain;
pub(crate) use secured::{MaybeTlsReadHalf, MaybeTlsWriteHalf};
pub use {
    client_certificate::ClientCertificate, names::Holder, paxos_certificates::tls_errors::describe_io_error,
    secured::MaybeTlsStream,
};

use crate::host::{self, Stream};
use crate::memory::{Gauge, shares};
use crate::options::{Options, TlsMode, TlsOptions, TlsRules, split_host_port};
use crate::telemetry::{group, log_throttle, metrics};
use credentials::{LocalNode, MonitoredCertificate};
use files::TlsFiles;
use parking_lot::Mutex;
#[cfg(feature = "server")]
pub use paxos_client::tls as agent;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::{TlsAcceptor, TlsConnector};
#[cfg(feature = "server")]
use ureq::{config::ConfigBuilder, typestate::AgentScope};

/// The timeout for a handshake, counted from its first bytes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the TLS files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// The node warns about a certificate that expires within this many days.
pub const EXPIRY_WARNING_DAYS: u64 = 30;
/// The interval between repeated warnings about expiring or unusable certificates.
const CERTIFICATE_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The log message for changed files that fail validation.
const UNUSABLE_CERTIFICATES_MESSAGE: &str = "the new certificates cannot be used, so the old ones stay in use";
/// Signals all nodes in this process to reload their certificates immediately.
static RELOAD_REQUESTS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Tells all nodes in this process to reload their certificates now. Returns whether any node uses
/// TLS.
pub fn read_again() -> bool {
    RELOAD_REQUESTS.send(()).is_ok()
}

/// The result of accepting a connection: whether the connection satisfies the configured
/// [`TlsMode`].
pub enum AcceptOutcome<S> {
    /// The connection may be used. It is encrypted, or the mode allows plain connections.
    MaybeTlsStream(MaybeTlsStream<S>),
    /// The other side does not use TLS, although TLS is required.
    Refused(MaybeTlsStream<S>),
}

/// A node's TLS state: its certificates, the CAs that it trusts, and the result of the last reload.
pub struct Tls {
    /// The metrics group, which labels this node's metrics in a process that runs several nodes.
    /// The group is stored here because any thread may reload the files.
    group: Option<Arc<str>>,
    /// The memory quota, which limits the buffer size of each connection.
    memory: Option<Gauge>,
    options: TlsOptions,
    node: LocalNode,
    /// The credentials in use. Subscribers are notified of each reload.
    credentials: watch::Sender<Arc<Credentials>>,
    /// The contents of the files at the last read, even if they failed validation.
    last_read: Mutex<TlsFiles>,
    /// The error of the last attempt to read the files, if it failed.
    read_error: Mutex<Option<String>>,
    /// Why the most recently read TLS files failed validation. `None` if they were valid and are in
    /// use.
    validation_error: Mutex<Option<String>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("options", &self.options).finish_non_exhaustive()
    }
}

/// When a certificate expires. The one that expires first compares as the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ExpiringCertificate {
    /// The number of whole days until it expires.
    pub days_left: u64,
    /// The name of the configuration option that holds the path of its file.
    pub option: &'static str,
}

impl Tls {
    /// Returns the size limit of a connection's send buffer, in bytes. If a client stops reading,
    /// its connection occupies this much memory.
    fn send_buffer_bytes(&self) -> usize {
        let bytes_max = 64 << 10;
        self.memory.map_or(bytes_max, |memory| memory.share(shares::TLS_BUFFER, bytes_max).max(17 << 10))
    }

    /// Reads the files that `options` name. An error begins with the name of the option at fault.
    pub(crate) fn open(options: &TlsOptions, node: LocalNode) -> Result<Tls, String> {
        let options = options.for_node(node.number);
        let with_prefix = |why| format!("tls.{why}");
        let texts = TlsFiles::read(&options, &node.rules, None).map_err(with_prefix)?;
        let credentials = Credentials::new(&options, &texts, &node).map_err(with_prefix)?;
        if let Some(Err(why)) =
            node.rules.may_start_with_untrusted_certificate.then(|| credentials.check_own_certificates(&node))
        {
            let message = "peers will refuse this member's certificate, so the member can only run as a cluster of one";
            log_throttle::warn(message, "own certificate", why);
        }
        Ok(Tls {
            group: group::current_group_label(),
            memory: None,
            options,
            node,
            credentials: watch::Sender::new(Arc::new(credentials)),
            last_read: Mutex::new(texts),
            read_error: Mutex::default(),
            validation_error: Mutex::default(),
        })
    }

    /// Returns the credentials that are currently in use.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        self.credentials.borrow().clone()
    }

    /// Returns the requirements on certificates beyond the signature of a trusted CA.
    pub fn rules(&self) -> &TlsRules {
        &self.node.rules
    }

    /// Returns the TLS mode for connections between nodes.
    pub(crate) fn peer_tls_mode(&self) -> TlsMode {
        self.options.peers
    }

    /// Returns the TLS mode for client connections.
    pub(crate) fn client_tls_mode(&self) -> TlsMode {
        self.options.clients
    }

    /// Returns the names that a certificate may contain to be accepted as that of the peer with the
    /// node number `number`. `host` is the peer's host, if the configuration or the log gives one.
    pub(crate) fn accepted_peer_certificate_names(&self, number: u64, host: Option<&str>) -> Vec<ServerName<'static>> {
        self.node.accepted_peer_certificate_names(number, host)
    }

    /// Returns whether the certificate `chain` is accepted as that of the peer with the node number
    /// `number`. `host` is the host in that peer's address, if known.
    pub(crate) fn is_chain_valid_for_node(&self, chain: &Chain, number: u64, host: Option<&str>) -> bool {
        rules::is_exempt_from_host_check(self.rules(), chain)
            || chain.first().is_some_and(|certificate| {
                credentials::is_valid_for_any_name(certificate, &self.accepted_peer_certificate_names(number, host))
            })
    }

    /// Returns whether `chain` is valid for a peer at `host`.
    pub(crate) fn is_chain_valid_for_host(&self, chain: &Chain, host: &str) -> bool {
        rules::is_exempt_from_host_check(self.rules(), chain) || rules::is_chain_valid_for_host(chain, host)
    }

    /// Returns whether `chain` names `source`, the IP address that a peer connects from. This is
    /// the only check of a peer's identity that etcd makes. This node falls back on it if the
    /// certificate does not name the peer's `host`, as is common when peers have separate
    /// certificates for their outgoing connections.
    ///
    /// If this node has no separate certificate for outgoing connections, `host` must also resolve
    /// to `source`. Without that rule, any machine with a certificate of the CA could pose as a
    /// member.
    pub(crate) async fn certifies_source_address(&self, chain: &Chain, source: IpAddr, host: Option<&str>) -> bool {
        if !self.rules().is_like_etcd || !like_etcd::certificate_matches_address(chain, source).await {
            return false;
        }
        match host {
            _ if self.rules().outgoing.is_some() => true,
            Some(host) => like_etcd::host_resolves_to_address(host, source).await,
            None => false,
        }
    }

    /// Applies the [`TlsRules`] to the certificate chain of an incoming connection, after the
    /// handshake.
    async fn check_incoming_cert_chain(&self, chain: Vec<CertificateDer<'static>>) -> Result<(), String> {
        rules::check_allowed_names_and_hosts(self.rules(), &chain)?;
        if !self.rules().requires_etcd_peer_checks() || chain.is_empty() {
            return Ok(());
        }
        let credentials = self.credentials();
        let revoked = self.options.revoked.clone();
        let checked = host::spawn_blocking(move || {
            like_etcd::check_issuing_authorities(&credentials.roots, &chain)?;
            revoked.map_or(Ok(()), |file| like_etcd::check_not_revoked(&file, &chain))
        });
        checked.await.map_err(|_| "the task that checks the incoming connection's TLS certificate was interrupted")?
    }

    /// Returns whether this node's certificate has a DNS name of the form
    /// `node-NUMBER.CLUSTER.paxos.internal`. Peers can verify such a certificate without knowing
    /// the node's host.
    pub fn certificate_has_node_name(&self) -> bool {
        let credentials = self.credentials();
        let own = credentials.certificates.iter().find(|monitored| monitored.option == "certificate");
        own.is_some_and(|own| matches!(own.content.certificate_holder(&self.node.cluster), Holder::Node(_)))
    }

    /// Returns the node or user that `chain` identifies.
    pub(crate) fn certificate_holder(&self, chain: &Chain) -> Option<Holder> {
        Some(
            names::CertificateInfo::parse(chain.first()?)
                .ok()?
                .with_common_name_chosen_by_rules(self.rules())
                .certificate_holder(&self.node.cluster),
        )
    }

    /// Accepts a connection from a peer, and verifies the peer's certificate.
    pub(crate) async fn accept_peer(&self, stream: Stream) -> Result<MaybeTlsStream<Stream>, String> {
        let config = self.credentials().peer_server_config.clone();
        let from = stream.peer_addr().map_err(|error| describe_io_error(&error))?.ip();
        match accept_with_tls_mode(stream, self.peer_tls_mode(), config, self.send_buffer_bytes())
            .await
            .map_err(|error| describe_io_error(&error))?
        {
            AcceptOutcome::MaybeTlsStream(stream) => {
                let chain = stream.peer_certificates().unwrap_or_default();
                if self.rules().requires_etcd_peer_checks() && !self.rules().allows_any_peer_host {
                    like_etcd::check_source_address(&chain, from)?;
                }
                self.check_incoming_cert_chain(chain).await.map(|()| stream)
            }
            AcceptOutcome::Refused(_) => Err("the peer does not use TLS, which this node requires".into()),
        }
    }

    /// Accepts a connection from a client. A client that offers both HTTP versions gets HTTP/2,
    /// unless `prefers_http1` is set.
    pub async fn accept_client<S>(&self, stream: S, prefers_http1: bool) -> io::Result<AcceptOutcome<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = self.credentials().client_server_config.clone();
        if prefers_http1 {
            Arc::make_mut(&mut config).alpn_protocols.reverse();
        }
        let incoming =
            accept_with_tls_mode(stream, self.client_tls_mode(), Some(config), self.send_buffer_bytes()).await?;
        if let AcceptOutcome::MaybeTlsStream(stream) = &incoming {
            let chain = stream.peer_certificates().unwrap_or_default();
            self.check_incoming_cert_chain(chain).await.map_err(io::Error::other)?;
        }
        Ok(incoming)
    }

    /// Performs the TLS handshake on a connection to a peer, whose certificate must have one of
    /// `names`.
    pub(crate) async fn connect(
        &self,
        stream: Stream,
        names: &[ServerName<'static>],
    ) -> io::Result<MaybeTlsStream<Stream>> {
        let config = self
            .credentials()
            .config_for_dialing(names)
            .ok_or(io::Error::other("cannot verify the peer's certificate, because no CA for nodes is configured"))?;
        let name = names
            .first()
            .ok_or(io::Error::other("the peer has no host name against which to verify its certificate"))?
            .clone();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, secured::PeekedStream::new(stream)).await;
        let stream = MaybeTlsStream::Encrypted(Box::new(stream?.into()));
        rules::check_allowed_names_and_hosts(self.rules(), &stream.peer_certificates().unwrap_or_default())
            .map(|()| stream)
            .map_err(io::Error::other)
    }

    /// Returns an HTTPS client for one request to the node at `address`.
    #[cfg(feature = "server")]
    pub(crate) fn new_https_client(&self, address: &str, config: ConfigBuilder<AgentScope>) -> ureq::Agent {
        let uses_own_connector = self.options.revoked.is_some() || self.rules().skips_verification;
        https::new_https_client(&self.credentials(), uses_own_connector, address, config)
    }

    /// Reloads the certificate files if they have changed. If any file is unusable, all the old
    /// certificates stay in use. If `always_logs` is set, logs the result even if nothing changed.
    fn reload_certificates(&self, always_logs: bool) {
        let mut last_read = self.last_read.lock();
        let texts = match TlsFiles::read(&self.options, self.rules(), Some(&last_read)) {
            Ok(texts) => {
                if self.read_error.lock().take().is_some() {
                    tracing::info!("the TLS certificate files are readable again after an earlier read error");
                }
                texts
            }
            Err(why) => {
                *self.read_error.lock() = Some(why.clone());
                const UNREADABLE_CERTIFICATES_MESSAGE: &str =
                    "the certificates cannot be read, so the old ones stay in use";
                if always_logs {
                    tracing::warn!(%why, "{UNREADABLE_CERTIFICATES_MESSAGE}")
                } else {
                    log_throttle::warn(UNREADABLE_CERTIFICATES_MESSAGE, "certificates", why)
                }
                return;
            }
        };
        let mut validation_error = self.validation_error.lock();
        let is_unchanged = *last_read == texts;
        // Validate unusable files again even if they are unchanged: a certificate may have become
        // valid since.
        if is_unchanged && validation_error.is_none() {
            if always_logs {
                tracing::info!("the TLS certificates have not changed on disk, so there is nothing to reload");
            }
            return;
        }
        #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
        let now = SystemTime::now();
        let loaded = Credentials::new(&self.options, &texts, &self.node).and_then(|loaded| {
            if self.rules().may_start_with_untrusted_certificate
                && self.credentials().check_own_certificates(&self.node).is_ok()
            {
                loaded.check_own_certificates(&self.node)?;
            }
            // Do not replace a currently valid certificate with one that is expired or not yet
            // valid.
            if self.credentials().check_validity_period(now).is_ok() {
                loaded.check_validity_period(now)?;
            }
            Ok(loaded)
        });
        match loaded {
            Ok(loaded) => {
                // Clear the metrics that show when the old certificates expire. Otherwise they
                // would trigger alerts for certificates that are no longer in use.
                for old in &self.credentials().certificates {
                    group::within(self.group.clone(), || {
                        metrics::set_certificate_expiry_gauge(self.node.number, old.option, &old.content.subject, None)
                    });
                }
                self.credentials.send_replace(Arc::new(loaded));
                *validation_error = None;
                tracing::info!("the certificates were read again");
            }
            Err(why) => {
                if always_logs || !is_unchanged || validation_error.as_ref() != Some(&why) {
                    tracing::warn!(%why, "{UNUSABLE_CERTIFICATES_MESSAGE}");
                }
                *validation_error = Some(why);
            }
        }
        *last_read = texts;
    }

    /// Returns whether the files that were read last failed validation.
    fn has_validation_error(&self) -> bool {
        self.validation_error.lock().is_some()
    }

    /// Returns the error of the last reload, or `None` if the reload succeeded. After an error the
    /// node keeps running with its earlier certificates, but a restart would read the faulty files.
    pub fn last_reload_error(&self) -> Option<String> {
        [&self.read_error, &self.validation_error].iter().find_map(|why| why.lock().clone())
    }

    /// Returns whether both peers and clients must use TLS.
    pub fn is_required(&self) -> bool {
        self.options.is_required()
    }

    /// Finds the certificate that expires first.
    pub fn soonest_certificate_expiry(&self) -> Option<ExpiringCertificate> {
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let now = SystemTime::now();
        self.credentials()
            .certificates
            .iter()
            .map(|monitored| ExpiringCertificate {
                days_left: monitored.content.days_left(now),
                option: monitored.option,
            })
            .min()
    }

    /// Updates the expiry gauge of each certificate. If `should_warn` is set, also logs a warning
    /// for each certificate that expires soon.
    fn report_expiry(&self, should_warn: bool) {
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let now = SystemTime::now();
        let credentials = self.credentials();
        let mut earliest: BTreeMap<_, u64> = BTreeMap::new();
        for MonitoredCertificate { option, path, content } in &credentials.certificates {
            let subject = content.subject.as_str();
            let days = content.days_left(now);
            // Two CAs may have the same name. The gauge then shows the one that expires first.
            earliest.entry((*option, subject)).and_modify(|earliest| *earliest = days.min(*earliest)).or_insert(days);
            if should_warn && days <= EXPIRY_WARNING_DAYS {
                tracing::warn!(file = %path.display(), subject, days, "a certificate expires soon, or has expired");
            }
        }
        for ((option, subject), days) in earliest {
            group::within(self.group.clone(), || {
                metrics::set_certificate_expiry_gauge(self.node.number, option, subject, Some(days))
            });
        }
    }
}

/// Loads the TLS files of node `number`, which other nodes reach at `address`.
pub fn open(
    config: &Options,
    options: &TlsOptions,
    rules: TlsRules,
    number: u64,
    address: &str,
) -> Result<Tls, String> {
    let host = split_host_port(address).map_or("", |(host, _)| host).to_owned();
    let tls = Tls::open(options, LocalNode { cluster: config.cluster.clone(), number, host, rules })?;
    Ok(Tls { group: group::current_group_label(), memory: Some(config.memory), ..tls })
}

/// Checks the TLS files that `config` names. Fails if they would prevent node `number`, at
/// `address`, from starting.
pub fn check_tls_files(config: &Options, number: u64, address: &str) -> Result<(), String> {
    let serving = config.serving.clone();
    let mut tls_setups = config.tls.clone().map(|options| (options, serving.tls)).into_iter().chain(serving.peer_tls);
    tls_setups.try_for_each(|(options, rules)| open(config, &options, rules, number, address).map(drop))
}

/// Accepts a plain or TLS connection according to `mode`. Only the TLS handshake has a timeout
/// here, so the caller must limit how long it waits for the connection's first bytes.
async fn accept_with_tls_mode<S>(
    stream: S,
    mode: TlsMode,
    config: Option<Arc<ServerConfig>>,
    send_buffer_bytes: usize,
) -> io::Result<AcceptOutcome<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut peeked = secured::PeekedStream::new(stream);
    let Some(config) = config.filter(|_| mode != TlsMode::Off) else {
        return Ok(AcceptOutcome::MaybeTlsStream(MaybeTlsStream::Plain(peeked)));
    };
    if !peeked.starts_with_tls_handshake().await? {
        let plain = MaybeTlsStream::Plain(peeked);
        return Ok(if mode == TlsMode::Optional {
            AcceptOutcome::MaybeTlsStream(plain)
        } else {
            AcceptOutcome::Refused(plain)
        });
    }
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake was not completed in time");
    let mut stream =
        timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(peeked)).await.map_err(timed_out)??;
    stream.get_mut().1.set_buffer_limit(Some(send_buffer_bytes));
    Ok(AcceptOutcome::MaybeTlsStream(MaybeTlsStream::Encrypted(Box::new(stream.into()))))
}

/// Reloads a node's TLS files when they change or on request, until the task is aborted.
pub(crate) async fn reload_on_change(tls: Arc<Tls>) {
    let mut reload_requests = RELOAD_REQUESTS.subscribe();
    let mut last_warning: Option<Instant> = None;
    let mut is_requested = false;
    loop {
        let task_tls = tls.clone();
        let should_warn = last_warning.is_none_or(|at| at.elapsed() >= CERTIFICATE_WARNING_INTERVAL);
        if should_warn {
            last_warning = Some(Instant::now());
        }
        let span = tracing::Span::current();
        // Read the files on a blocking thread, because the disk may hang.
        let reload = host::spawn_blocking(move || {
            let _entered = span.enter();
            // Repeat the warning about unusable files once a day, like the expiry warnings.
            task_tls.reload_certificates(is_requested || should_warn && task_tls.has_validation_error());
            task_tls.report_expiry(should_warn);
        });
        let _ = reload.await;
        is_requested = tokio::select! {
            () = sleep(RELOAD_INTERVAL) => false,
            _ = reload_requests.changed() => true,
        };
    }
}

/// Returns whether `error` means that either side rejected the other's certificate as revoked.
pub(crate) fn is_revoked_certificate_error(error: &io::Error) -> bool {
    use tokio_rustls::rustls::{AlertDescription::CertificateRevoked, CertificateError::Revoked, Error};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(Error::InvalidCertificate(Revoked) | Error::AlertReceived(CertificateRevoked)))
}
