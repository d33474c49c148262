//! A node's TLS credentials: its certificate, its key and the CAs that it trusts. All parts come
//! from one read of the files, so they are consistent.

use super::files::{ChainAndKey, INCOMING_CERTIFICATE_OPTIONS, OUTGOING_CERTIFICATE_OPTIONS, TlsFiles};
use super::names::{self, CertificateInfo};
use super::revocation::{RevocationCheckingVerifier, RevocationLists};
use super::rules;
use super::server_cert_as_client::ServerCertAsClientVerifier;
use crate::options::{TlsMode, TlsOptions, TlsRules};
use paxos_certificates::tls_errors::describe_certificate_rejection;
use paxos_certificates::{provider, root_store, system_roots};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme,
};

/// The identity of the local node, and the TLS rules that it applies.
#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    pub(crate) cluster: String,
    pub(crate) number: u64,
    /// The host at which other nodes reach this node.
    pub(crate) host: String,
    pub(crate) rules: TlsRules,
}

impl LocalNode {
    /// Returns the names that peers accept in this node's certificate.
    fn own_certificate_names(&self) -> Vec<ServerName<'static>> {
        self.accepted_peer_certificate_names(self.number, Some(&self.host))
    }

    /// Returns the names that are accepted in the certificate of node `number` of this cluster.
    pub(super) fn accepted_peer_certificate_names(&self, number: u64, host: Option<&str>) -> Vec<ServerName<'static>> {
        let mut names = node_names(&self.cluster, number, host);
        names.extend(self.rules.shared_name.clone().and_then(|name| ServerName::try_from(name).ok()));
        names
    }
}

/// Returns the names that identify a node in a certificate: the DNS name that [`names::of_node`]
/// derives from the node's number, and the node's host if that is known.
pub(super) fn node_names(cluster: &str, number: u64, host: Option<&str>) -> Vec<ServerName<'static>> {
    let host = host.map(|host| host.trim_matches(['[', ']']).to_owned());
    let names = [Some(names::of_node(cluster, number)), host];
    names.into_iter().flatten().filter_map(|name| ServerName::try_from(name).ok()).collect()
}

/// A certificate chain, starting with the certificate of its owner.
pub(crate) type Chain = [CertificateDer<'static>];

/// The TLS configurations and verifiers that are built from one version of a node's files.
pub(crate) struct Credentials {
    chain: Vec<CertificateDer<'static>>,
    /// The chain that the node presents on outgoing connections, if it differs from `chain`.
    outgoing_chain: Option<Vec<CertificateDer<'static>>>,
    /// The CAs for nodes and for clients.
    pub(super) roots: Vec<CertificateDer<'static>>,
    /// The configuration for incoming connections from peers.
    pub(super) peer_server_config: Option<Arc<ServerConfig>>,
    /// The configuration for outgoing connections to peers. `None` if there is no CA for nodes.
    peer_dial_config: Option<PeerDialConfig>,
    /// Verifies the certificates of nodes that connect.
    peers_verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// Verifies the certificates of users that connect.
    users_verifier: Option<Arc<dyn ClientCertVerifier>>,
    revoked: Arc<RevocationLists>,
    skips_verification: bool,
    /// The configuration for incoming connections from clients.
    pub(super) client_server_config: Arc<ServerConfig>,
    /// The configuration for HTTPS requests to other nodes.
    #[cfg(feature = "server")]
    pub(super) https_config: ureq::tls::TlsConfig,
    /// The certificates whose expiry is monitored. The node's own certificate comes first.
    pub(super) certificates: Vec<MonitoredCertificate>,
}

/// The configuration for connecting to peers, and the verifier of their server certificates.
struct PeerDialConfig {
    config: ClientConfig,
    verifier: Arc<WebPkiServerVerifier>,
}

/// A certificate in one of the node's files. The node warns before the certificate expires.
pub(super) struct MonitoredCertificate {
    /// The name of the TLS option that gives the file's path, such as `ca`.
    pub(super) option: &'static str,
    pub(super) path: PathBuf,
    pub(super) content: CertificateInfo,
}

/// Builds the verifier for client certificates, or `None` if there is no CA. Unless
/// `requires_certificate` is set, the verifier also accepts connections without a certificate.
pub(super) fn client_certificate_verifier(
    authorities: &Chain,
    revoked: &Arc<RevocationLists>,
    requires_certificate: bool,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, String> {
    if authorities.is_empty() {
        return Ok(None);
    }
    let builder = WebPkiClientVerifier::builder_with_provider(root_store(authorities)?, provider());
    let builder = if requires_certificate { builder } else { builder.allow_unauthenticated() };
    let verifier = builder.build().map_err(|error| error.to_string())?;
    Ok(Some(Arc::new(RevocationCheckingVerifier { verifier, revoked: revoked.clone() })))
}

impl Credentials {
    /// Builds and validates the credentials of `node` from the contents of its files. An error
    /// begins with the name of the option at fault.
    pub(super) fn new(options: &TlsOptions, texts: &TlsFiles, node: &LocalNode) -> Result<Credentials, String> {
        let incoming = texts.chain_and_key(INCOMING_CERTIFICATE_OPTIONS)?;
        let outgoing_options =
            if node.rules.outgoing.is_some() { OUTGOING_CERTIFICATE_OPTIONS } else { INCOMING_CERTIFICATE_OPTIONS };
        let outgoing = texts.chain_and_key(outgoing_options)?;
        let outgoing_chain = node.rules.outgoing.is_some().then(|| outgoing.chain.clone());
        let roots = if node.rules.has_system_cas { system_roots()? } else { texts.certificates("ca")? };
        let client_roots = if node.rules.has_system_cas && node.rules.requires_client_certificate {
            roots.clone()
        } else {
            texts.certificates("client_ca")?
        };
        let mut certificates = Vec::new();
        let mut monitored = vec![(INCOMING_CERTIFICATE_OPTIONS.certificate, &incoming.chain)];
        monitored.extend(outgoing_chain.iter().map(|chain| (OUTGOING_CERTIFICATE_OPTIONS.certificate, chain)));
        if !node.rules.has_system_cas {
            monitored.extend([("ca", &roots), ("client_ca", &client_roots)]);
        }
        for (option, file_certificates) in monitored {
            for certificate in file_certificates {
                let content = CertificateInfo::parse(certificate).map_err(|why| texts.option_error(option, why))?;
                certificates.push(MonitoredCertificate { option, path: texts.path(option).to_owned(), content });
            }
        }
        texts.check_key_matches_certificate(&incoming, INCOMING_CERTIFICATE_OPTIONS)?;
        if outgoing_chain.is_some() {
            texts.check_key_matches_certificate(&outgoing, OUTGOING_CERTIFICATE_OPTIONS)?;
        }
        let ChainAndKey { chain, key } = incoming;
        let revoked =
            RevocationLists::new(texts.revocation_lists()?, roots.iter().chain(&client_roots).chain(&chain[1..]));
        let revoked = Arc::new(revoked.map_err(|why| texts.option_error("revoked", why))?);
        let mut peers_verifier =
            client_certificate_verifier(&roots, &revoked, true).map_err(|why| texts.option_error("ca", why))?;
        if let Some(verifier) = peers_verifier.take_if(|_| node.rules.accepts_server_certificates) {
            let verifier = Arc::new(ServerCertAsClientVerifier { verifier, roots: root_store(&roots)? });
            peers_verifier = Some(Arc::new(RevocationCheckingVerifier { verifier, revoked: revoked.clone() }));
        }
        let users_verifier = client_certificate_verifier(&client_roots, &revoked, true)
            .map_err(|why| texts.option_error("client_ca", why))?;
        let wrong_key = |error: Error| texts.option_error("certificate", describe_certificate_rejection(&error));
        let TlsRules { skips_verification, requires_client_certificate, .. } = node.rules;
        let peer_server_config = match &peers_verifier {
            None => None,
            Some(verifier) => {
                let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
                let verifier =
                    if skips_verification { WebPkiClientVerifier::no_client_auth() } else { verifier.clone() };
                let config = config.map_err(|error| error.to_string())?.with_client_cert_verifier(verifier);
                let config = config.with_single_cert(chain.clone(), key.clone_key()).map_err(wrong_key)?;
                Some(Arc::new(disable_session_resumption(config)))
            }
        };
        if requires_client_certificate && (client_roots.is_empty() || options.clients != TlsMode::Required) {
            return Err(
                "client_ca: to require client certificates, set this option, and set `clients` to \"required\"".into(),
            );
        }
        let (suites, versions) =
            rules::client_suites_and_versions(&node.rules).map_err(|why| format!("clients: {why}"))?;
        let config = ServerConfig::builder_with_provider(suites).with_protocol_versions(&versions);
        let config = config.map_err(|error| error.to_string())?;
        // Nodes also send HTTP requests to each other's client port, with their node certificates.
        let all_roots: Vec<_> = roots.iter().chain(&client_roots).cloned().collect();
        let config = match client_certificate_verifier(&all_roots, &revoked, requires_client_certificate)?
            .filter(|_| !skips_verification)
        {
            Some(verifier) => config.with_client_cert_verifier(verifier),
            None => config.with_no_client_auth(),
        };
        let mut client_server_config =
            disable_session_resumption(config.with_single_cert(chain.clone(), key.clone_key()).map_err(wrong_key)?);
        // Prefer HTTP/2: a proxy offers both versions, but can forward gRPC only over HTTP/2.
        client_server_config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let peer_dial_config = if roots.is_empty() {
            None
        } else {
            let builder = WebPkiServerVerifier::builder_with_provider(root_store(&roots)?, provider());
            let verifier = builder.build().map_err(|error| texts.option_error("ca", error.to_string()))?;
            let config = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
            let config = config.map_err(|error| error.to_string())?.with_webpki_verifier(verifier.clone());
            let config = config.with_client_auth_cert(outgoing.chain.clone(), outgoing.key.clone_key());
            let mut config = config.map_err(|error| {
                texts.option_error(outgoing_options.certificate, describe_certificate_rejection(&error))
            })?;
            config.resumption = Resumption::disabled();
            Some(PeerDialConfig { config, verifier })
        };
        let credentials = Credentials {
            roots: all_roots,
            peer_server_config,
            peer_dial_config,
            peers_verifier,
            users_verifier,
            revoked,
            skips_verification,
            client_server_config: Arc::new(client_server_config),
            #[cfg(feature = "server")]
            https_config: super::agent::of_node(&roots, &outgoing.chain, texts.private_key_text(outgoing_options))?,
            chain,
            outgoing_chain,
            certificates,
        };
        if options.peers != TlsMode::Off && !node.rules.may_start_with_untrusted_certificate {
            credentials.check_own_certificates(node)?;
        }
        Ok(credentials)
    }

    /// Checks that peers will accept this node's certificates, both as a server and as a client.
    pub(super) fn check_own_certificates(&self, node: &LocalNode) -> Result<(), String> {
        let option_error = |option: &str, why: String| {
            let path =
                self.certificates.iter().find(|monitored| monitored.option == option).map(|monitored| &monitored.path);
            format!("{option}: {}: {why}", path.map(|path| path.display().to_string()).unwrap_or_default())
        };
        self.verify_dialed_peer_chain(&self.chain, &node.own_certificate_names())
            .map_err(|why| option_error(INCOMING_CERTIFICATE_OPTIONS.certificate, why))?;
        match &self.outgoing_chain {
            Some(chain) => self
                .verify_incoming_peer_chain(chain)
                .map_err(|why| option_error(OUTGOING_CERTIFICATE_OPTIONS.certificate, why)),
            None => self
                .verify_incoming_peer_chain(&self.chain)
                .map_err(|why| option_error(INCOMING_CERTIFICATE_OPTIONS.certificate, why)),
        }
    }

    /// Fails if the node's own certificate is not valid at `now`. Does not check the issuer.
    pub(super) fn check_validity_period(&self, now: SystemTime) -> Result<(), String> {
        let Some(MonitoredCertificate { option, path, content: own }) = self.certificates.first() else {
            return Ok(());
        };
        if (own.not_before..=own.not_after).contains(&now) {
            return Ok(());
        }
        let error = if now < own.not_before { CertificateError::NotValidYet } else { CertificateError::Expired };
        Err(format!("{option}: {}: {}", path.display(), describe_certificate_rejection(&error.into())))
    }

    /// Verifies a peer's server certificate, which must match one of `names`.
    pub(crate) fn verify_dialed_peer_chain(&self, chain: &Chain, names: &[ServerName<'static>]) -> Result<(), String> {
        let Some(PeerDialConfig { verifier, .. }) = &self.peer_dial_config else {
            return Err("no CA for nodes is configured, so the peer's certificate cannot be verified".into());
        };
        let name_verifier = self.any_name_verifier(verifier, names);
        let (first, rest) = chain.split_first().ok_or("no certificate was presented by the peer")?;
        describe_if_rejected(name_verifier.verify_for_any_name(first, rest, &[], UnixTime::now()))
    }

    fn any_name_verifier(
        &self,
        verifier: &Arc<WebPkiServerVerifier>,
        names: &[ServerName<'static>],
    ) -> AnyNameVerifier {
        let names = (!self.skips_verification).then(|| names.to_vec());
        AnyNameVerifier { verifier: verifier.clone(), revoked: self.revoked.clone(), names }
    }

    /// Checks the certificate of a node that has connected to this one.
    pub(crate) fn verify_incoming_peer_chain(&self, chain: &Chain) -> Result<(), String> {
        verify_client_chain(self.peers_verifier.as_ref(), chain)
    }

    /// Checks the certificate of a user.
    pub(crate) fn verify_user_chain(&self, chain: &Chain) -> Result<(), String> {
        verify_client_chain(self.users_verifier.as_ref(), chain)
    }

    #[cfg(test)]
    pub(super) fn chain_for_tests(&self) -> Vec<CertificateDer<'static>> {
        self.chain.clone()
    }

    /// Returns the configuration for connecting to a peer whose certificate must have one of
    /// `names`.
    pub(super) fn config_for_dialing(&self, names: &[ServerName<'static>]) -> Option<ClientConfig> {
        let PeerDialConfig { config, verifier } = self.peer_dial_config.as_ref()?;
        let mut config = config.clone();
        let verifier = self.any_name_verifier(verifier, names);
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        Some(config)
    }
}

/// Verifies `chain` as a client certificate at the current time.
pub(super) fn verify_client_chain(verifier: Option<&Arc<dyn ClientCertVerifier>>, chain: &Chain) -> Result<(), String> {
    let verifier = verifier.ok_or("no CA is configured to verify the certificate")?;
    let (first, rest) = chain.split_first().ok_or("no certificate was presented")?;
    describe_if_rejected(verifier.verify_client_cert(first, rest, UnixTime::now()))
}

fn describe_if_rejected<T>(checked: Result<T, Error>) -> Result<(), String> {
    checked.map(drop).map_err(|error| describe_certificate_rejection(&error))
}

/// Returns whether `certificate` is valid for one of `names`. The caller must have verified its
/// signature.
pub(super) fn is_valid_for_any_name(certificate: &CertificateDer<'_>, names: &[ServerName<'static>]) -> bool {
    let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return false };
    names.iter().any(|name| verify_server_name(&certificate, name).is_ok())
}

/// Disables session resumption. A resumed session skips certificate verification, and so could
/// outlive a revocation.
fn disable_session_resumption(mut config: ServerConfig) -> ServerConfig {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

/// Verifies a server certificate, and accepts it if it is valid for any of several names.
#[derive(Debug)]
struct AnyNameVerifier {
    verifier: Arc<WebPkiServerVerifier>,
    revoked: Arc<RevocationLists>,
    /// The accepted names. `None` if verification is turned off, so that any certificate is
    /// accepted.
    names: Option<Vec<ServerName<'static>>>,
}

impl AnyNameVerifier {
    fn verify_for_any_name(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(names) = &self.names else { return Ok(ServerCertVerified::assertion()) };
        // If no name matches, report the error for the last name, which is the peer's host name.
        // That error is the most helpful one, because any CA can issue a certificate for a host
        // name.
        let mut last_error = None;
        for name in names {
            match self.verifier.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                Ok(verified) => {
                    return self.revoked.check_chain_not_revoked(certificate, intermediates).map(|()| verified);
                }
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error
            .unwrap_or_else(|| Error::General("the node has no name to verify its certificate against".into())))
    }
}

impl ServerCertVerifier for AnyNameVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_for_any_name(certificate, intermediates, ocsp, now)
    }

    super::rules::delegate_signatures!();
}
