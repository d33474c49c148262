//! TLS between nodes, and between a node and its clients.
//!
//! | file | what it does |
//! |---|---|
//! | `files.rs` | reads certificates, keys and revocation lists |
//! | `names.rs` | maps certificates to nodes and users |
//! | `material.rs` | builds the TLS configurations, and verifies certificates |
//! | `rules.rs` | limits cipher suites, and the names of callers |
//! | `like_etcd.rs` | makes etcd's further checks of a caller's certificate |
//! | `server_as_caller.rs` | accepts a peer that has only a server certificate |
//! | `https.rs` | asks other nodes over HTTPS |
//! | `secured.rs` | a plain or encrypted connection |
//! | `shown.rs` | re-verifies the certificates of open connections |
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
mod files;
#[cfg(feature = "server")]
mod https;
#[cfg(feature = "server")]
mod issuer;
mod like_etcd;
mod material;
pub mod names;
mod revocation;
mod rules;
mod secured;
mod server_as_caller;
mod shown;
mod signed;
#[cfg(feature = "server")]
pub mod simulated;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod usual_files;

pub(crate) use material::{Chain, Credentials};
pub(crate) use secured::WritingHalf;
pub(crate) use shown::PresentedChain;
#[doc(hidden)]
pub use {
    client_certificate::ClientCertificate, names::Holder, paxos_certificates::tls_errors::of_io, secured::Secured,
};

use crate::memory::{Gauge, shares};
use crate::options::{Options, TlsMode, TlsOptions, TlsRules, split};
use crate::telemetry::{group, log_throttle, metrics};
use crate::util::mutex::Mutex;
use files::Texts;
use material::Node;
#[cfg(feature = "server")]
pub use paxos_client::tls as agent;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::{TlsAcceptor, TlsConnector};
#[cfg(feature = "server")]
use ureq::{config::ConfigBuilder, typestate::AgentScope};

/// The time that a handshake may take once it has begun.
const HANDSHAKE_TIME: Duration = Duration::from_secs(5);
/// How often the files are compared with what was read of them.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// From this many days before the end of a certificate on, the node warns.
#[doc(hidden)]
pub const WARN_DAYS: u64 = 30;
/// The time between two such warnings.
const WARN_AGAIN: Duration = Duration::from_secs(24 * 3600);

/// What is logged of new files that cannot be used.
const UNUSABLE: &str = "the new certificates cannot be used, and the old ones stay";
/// Asks all nodes of this process to read their certificates at once.
static ASKED: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Tells all nodes in this process to reload their certificates now. Returns whether any node uses
/// TLS.
pub fn read_again() -> bool {
    ASKED.send(()).is_ok()
}

/// How a connection of a client begins.
#[doc(hidden)]
pub enum Incoming<S> {
    Secured(Secured<S>),
    /// The client does not encrypt the connection, and must.
    Refused(Secured<S>),
}

/// The certificates of a node, and whom it believes.
#[doc(hidden)]
pub struct Tls {
    /// For metrics, since any thread may reload the files.
    group: Option<Arc<str>>,
    /// Sizes the buffers of connections.
    memory: Option<Gauge>,
    options: TlsOptions,
    node: Node,
    present: watch::Sender<Arc<Credentials>>,
    /// What the files had when they were last read, even if that could not be used.
    seen: Mutex<Texts>,
    /// Why the files could not be read the last time.
    unreadable: Mutex<Option<String>>,
    /// Why what was seen last cannot be used; `None` if it is in use.
    unusable: Mutex<Option<String>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Tls {
    /// Each client that reads nothing keeps this much.
    fn buffer_bytes(&self) -> usize {
        let most = 64 << 10;
        self.memory.map_or(most, |memory| memory.share(shares::TLS_BUFFER, most).max(17 << 10))
    }

    /// Reads the files that `options` name. An error begins with the option that is wrong.
    pub(crate) fn open(options: &TlsOptions, node: Node) -> Result<Tls, String> {
        let options = options.of_node(node.number);
        let wrong = |why| format!("tls.{why}");
        let texts = Texts::read(&options, &node.rules, None).map_err(wrong)?;
        let present = Credentials::new(&options, &texts, &node).map_err(wrong)?;
        if let Some(Err(why)) = node.rules.starts_untrusted.then(|| present.check_own(&node)) {
            log_throttle::warn("peers will refuse this member, so it can only serve alone", "own certificate", why);
        }
        Ok(Tls {
            group: group::current(),
            memory: None,
            options,
            node,
            present: watch::Sender::new(Arc::new(present)),
            seen: Mutex::new(texts),
            unreadable: Mutex::default(),
            unusable: Mutex::default(),
        })
    }

    /// What was read last.
    pub(crate) fn present(&self) -> Arc<Credentials> {
        self.present.borrow().clone()
    }

    /// What is demanded beside the signature of a CA.
    pub fn rules(&self) -> &TlsRules {
        &self.node.rules
    }

    /// Whether connections between nodes are encrypted.
    pub(crate) fn peers(&self) -> TlsMode {
        self.options.peers
    }

    /// Whether connections of clients are encrypted.
    pub(crate) fn clients(&self) -> TlsMode {
        self.options.clients
    }

    /// The certificate names accepted for peer `number`. `host` is the peer's host, if known from
    /// the configuration or the log.
    pub(crate) fn accepted_names(&self, number: u64, host: Option<&str>) -> Vec<ServerName<'static>> {
        self.node.accepted_names(number, host)
    }

    /// Whether these certificates belong to peer `number`, whose address has this `host`.
    pub(crate) fn is_node(&self, chain: &Chain, number: u64, host: Option<&str>) -> bool {
        rules::stands_for_any_host(self.rules(), chain)
            || chain
                .first()
                .is_some_and(|certificate| material::has_name(certificate, &self.accepted_names(number, host)))
    }

    /// Whether these certificates belong to a peer at `host`.
    pub(crate) fn has_host(&self, chain: &Chain, host: &str) -> bool {
        rules::stands_for_any_host(self.rules(), chain) || rules::has_host(chain, host)
    }

    /// Whether these certificates, which do not name a caller's advertised host, identify it by a
    /// name that resolves to its address. etcd accepts that, and separate client certificates rely
    /// on it if the peer URLs have IP addresses.
    pub(crate) async fn resolves_to_caller(&self, chain: &Chain, caller: IpAddr) -> bool {
        self.rules().outgoing.is_some() && like_etcd::has_name_for(chain, caller).await
    }

    /// Applies the [`TlsRules`] to the certificates with which a caller has passed the handshake.
    async fn check_caller(&self, chain: Vec<CertificateDer<'static>>) -> Result<(), String> {
        rules::check_names(self.rules(), &chain)?;
        if !self.rules().checks_callers_like_etcd() || chain.is_empty() {
            return Ok(());
        }
        let present = self.present();
        let revoked = self.options.revoked.clone();
        let checked = tokio::task::spawn_blocking(move || {
            like_etcd::check_cas(&present.roots, &chain)?;
            revoked.map_or(Ok(()), |file| like_etcd::check_revoked(&file, &chain))
        });
        checked.await.map_err(|_| "the check of its certificate was interrupted")?
    }

    /// Whether this node's certificate names the node, so that a peer need not know its host.
    #[doc(hidden)]
    pub fn has_node_name(&self) -> bool {
        let present = self.present();
        let own = present.certificates.iter().find(|(option, ..)| *option == "certificate");
        own.is_some_and(|(.., content)| matches!(content.holder(&self.node.cluster), Holder::Node(_)))
    }

    /// Whom these certificates belong to.
    pub(crate) fn holder(&self, chain: &Chain) -> Option<Holder> {
        Some(names::Content::of(chain.first()?).ok()?.named_by(self.rules()).holder(&self.node.cluster))
    }

    /// Takes a connection of a peer.
    pub(crate) async fn accept_peer(&self, stream: TcpStream) -> Result<Secured<TcpStream>, String> {
        let config = self.present().of_peers.clone();
        let from = stream.peer_addr().map_err(|error| of_io(&error))?.ip();
        match accept(stream, self.peers(), config, self.buffer_bytes()).await.map_err(|error| of_io(&error))? {
            Incoming::Secured(stream) => {
                let chain = stream.certificates().unwrap_or_default();
                if self.rules().checks_callers_like_etcd() && !self.rules().allows_any_peer_host {
                    like_etcd::check_source(&chain, from)?;
                }
                self.check_caller(chain).await.map(|()| stream)
            }
            Incoming::Refused(_) => Err("it does not use TLS, and must".into()),
        }
    }

    /// Takes a connection of a client. One that offers both versions of HTTP gets HTTP/2, unless
    /// this node `prefers_http1`.
    #[doc(hidden)]
    pub async fn accept_client<S>(&self, stream: S, prefers_http1: bool) -> io::Result<Incoming<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = self.present().of_clients.clone();
        if prefers_http1 {
            Arc::make_mut(&mut config).alpn_protocols.reverse();
        }
        let welcomed = accept(stream, self.clients(), Some(config), self.buffer_bytes()).await?;
        if let Incoming::Secured(stream) = &welcomed {
            let chain = stream.certificates().unwrap_or_default();
            self.check_caller(chain).await.map_err(io::Error::other)?;
        }
        Ok(welcomed)
    }

    /// Encrypts a connection to a peer, which must have one of `names`.
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        names: &[ServerName<'static>],
    ) -> io::Result<Secured<TcpStream>> {
        let config = self.present().to_peer(names).ok_or(io::Error::other("no CA for nodes is configured"))?;
        let name = names.first().ok_or(io::Error::other("the peer has no name to verify"))?.clone();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, secured::PeekedStream::new(stream)).await;
        let stream = Secured::Encrypted(Box::new(stream?.into()));
        rules::check_names(self.rules(), &stream.certificates().unwrap_or_default())
            .map(|()| stream)
            .map_err(io::Error::other)
    }

    /// A client for one request over HTTPS to the node at `address`.
    #[cfg(feature = "server")]
    pub(crate) fn agent(&self, address: &str, config: ConfigBuilder<AgentScope>) -> ureq::Agent {
        https::agent(
            &self.present(),
            self.options.revoked.is_some() || self.rules().skips_verification,
            address,
            config,
        )
    }

    /// Reloads the certificate files if they have changed: all of them, or none if one is unusable.
    /// If `tells` is set, logs the result even if nothing changed.
    fn look(&self, tells: bool) {
        let mut seen = self.seen.lock();
        let texts = match Texts::read(&self.options, self.rules(), Some(&seen)) {
            Ok(texts) => {
                if self.unreadable.lock().take().is_some() {
                    tracing::info!("the certificates can be read again");
                }
                texts
            }
            Err(why) => {
                *self.unreadable.lock() = Some(why.clone());
                const WHAT: &str = "the certificates cannot be read, and stay as they were";
                if tells {
                    tracing::warn!(%why, "{WHAT}")
                } else {
                    log_throttle::warn(WHAT, "certificates", why)
                }
                return;
            }
        };
        let mut unusable = self.unusable.lock();
        let is_same = *seen == texts;
        // Files that could not be used are tried again, since the verdict depends on the time.
        if is_same && unusable.is_none() {
            if tells {
                tracing::info!("the certificates have not changed");
            }
            return;
        }
        #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
        let now = SystemTime::now();
        let material = Credentials::new(&self.options, &texts, &self.node).and_then(|material| {
            if self.rules().starts_untrusted && self.present().check_own(&self.node).is_ok() {
                material.check_own(&self.node)?;
            }
            // A certificate that clients accept does not give way to one that they would refuse.
            self.present().check_time(now).map_or(Ok(()), |()| material.check_time(now)).map(|()| material)
        });
        match material {
            Ok(material) => {
                // What is gone must not be taken for something that ends soon.
                for (option, _, subject, _) in self.present().days(SystemTime::UNIX_EPOCH) {
                    group::within(self.group.clone(), || {
                        metrics::set_certificate_days(self.node.number, option, subject, None)
                    });
                }
                self.present.send_replace(Arc::new(material));
                *unusable = None;
                tracing::info!("the certificates were read again");
            }
            Err(why) => {
                if tells || !is_same || unusable.as_ref() != Some(&why) {
                    tracing::warn!(%why, "{UNUSABLE}");
                }
                *unusable = Some(why);
            }
        }
        *seen = texts;
    }

    /// Whether the files have something that cannot be used.
    fn has_unusable(&self) -> bool {
        self.unusable.lock().is_some()
    }

    /// Why the node uses other certificates than those in its files, which its next start reads.
    pub fn file_error(&self) -> Option<String> {
        [&self.unreadable, &self.unusable].iter().find_map(|why| why.lock().clone())
    }

    /// See [`TlsOptions::is_required`].
    pub fn is_required(&self) -> bool {
        self.options.is_required()
    }

    /// The whole days until the first certificate expires, and the option that names its file.
    pub fn first_expiry(&self) -> Option<(u64, &'static str)> {
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let now = SystemTime::now();
        self.present().days(now).map(|(option, .., days)| (days, option)).min()
    }

    /// Tells how long each certificate is valid. Warns of those that end soon, if it is time.
    fn tell_days(&self, warns: bool) {
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let now = SystemTime::now();
        let present = self.present();
        let mut first: BTreeMap<_, u64> = BTreeMap::new();
        for (option, path, subject, days) in present.days(now) {
            // Two authorities may have one name. The gauge tells of the one that ends first.
            first.entry((option, subject)).and_modify(|first| *first = days.min(*first)).or_insert(days);
            if warns && days <= WARN_DAYS {
                tracing::warn!(file = %path.display(), subject, days, "a certificate expires soon, or has expired");
            }
        }
        for ((option, subject), days) in first {
            group::within(self.group.clone(), || {
                metrics::set_certificate_days(self.node.number, option, subject, Some(days))
            });
        }
    }
}

/// The certificates of node `number`, which others reach at `address`.
#[doc(hidden)]
pub fn open(
    config: &Options,
    (options, rules): (&TlsOptions, TlsRules),
    number: u64,
    address: &str,
) -> Result<Tls, String> {
    let host = split(address).map_or("", |(host, _)| host).to_owned();
    let tls = Tls::open(options, Node { cluster: config.cluster.clone(), number, host, rules })?;
    Ok(Tls { group: group::current(), memory: Some(config.memory), ..tls })
}

/// Fails if node `number` at `address` could not start with the certificates of `config`.
#[doc(hidden)]
pub fn check_files(config: &Options, number: u64, address: &str) -> Result<(), String> {
    let serving = config.serving.clone();
    let mut sides = config.tls.clone().map(|options| (options, serving.tls)).into_iter().chain(serving.peer_tls);
    sides.try_for_each(|(options, rules)| open(config, (&options, rules), number, address).map(drop))
}

/// Accepts a plain or TLS connection according to `mode`. The handshake has a timeout; the caller
/// must bound the wait for the first bytes.
async fn accept<S>(
    stream: S,
    mode: TlsMode,
    config: Option<Arc<ServerConfig>>,
    buffer_bytes: usize,
) -> io::Result<Incoming<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut begun = secured::PeekedStream::new(stream);
    let Some(config) = config.filter(|_| mode != TlsMode::Off) else {
        return Ok(Incoming::Secured(Secured::Plain(begun)));
    };
    if !begun.begins_handshake().await? {
        let plain = Secured::Plain(begun);
        return Ok(if mode == TlsMode::Optional { Incoming::Secured(plain) } else { Incoming::Refused(plain) });
    }
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the handshake was not completed in time");
    let mut stream = timeout(HANDSHAKE_TIME, TlsAcceptor::from(config).accept(begun)).await.map_err(late)??;
    stream.get_mut().1.set_buffer_limit(Some(buffer_bytes));
    Ok(Incoming::Secured(Secured::Encrypted(Box::new(stream.into()))))
}

/// Reloads a node's TLS files when they change or on request, until the task is aborted.
pub(crate) async fn reload_on_change(tls: Arc<Tls>) {
    let mut asked = ASKED.subscribe();
    let mut warned: Option<Instant> = None;
    let mut is_asked = false;
    loop {
        let of_disk = tls.clone();
        let warns = warned.is_none_or(|at| at.elapsed() >= WARN_AGAIN);
        if warns {
            warned = Some(Instant::now());
        }
        let span = tracing::Span::current();
        // The disk may hang.
        let looked = tokio::task::spawn_blocking(move || {
            let _entered = span.enter();
            // What can't be used is told again each day, like what ends soon.
            of_disk.look(is_asked || warns && of_disk.has_unusable());
            of_disk.tell_days(warns);
        });
        let _ = looked.await;
        is_asked = tokio::select! {
            () = sleep(LOOK_AGAIN) => false,
            _ = asked.changed() => true,
        };
    }
}

/// Whether either side of a connection has found the other's certificate revoked.
pub(crate) fn is_revocation(error: &io::Error) -> bool {
    use tokio_rustls::rustls::{AlertDescription::CertificateRevoked, CertificateError::Revoked, Error};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(Error::InvalidCertificate(Revoked) | Error::AlertReceived(CertificateRevoked)))
}
