//! Sets up TLS for connections to the discovery cluster, from `--discovery-cacert` and the related
//! flags.

use crate::daemon::etcd::flags::Flags;
use crate::daemon::etcd::security::system_cas;
use paxos_certificates::tls_errors::describe_io_error;
use paxos_certificates::{check_key_matches_certificate, pem, provider, root_store};
use paxos_runtime::options::split_host_port;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

/// Opens TLS connections to one endpoint of the discovery cluster.
pub(super) struct DiscoveryTlsConnector {
    connector: TlsConnector,
    server_name: ServerName<'static>,
}

impl DiscoveryTlsConnector {
    /// Returns whether any flag configures TLS for discovery. If so, an endpoint that is given
    /// without `http://` or `https://` uses TLS.
    pub(super) fn has_any_tls_flag(flags: &Flags) -> bool {
        let names = [
            "discovery-cacert",
            "discovery-cert",
            "discovery-insecure-transport",
            "discovery-insecure-skip-tls-verify",
        ];
        names.into_iter().any(|name| flags.differs_from_default(name))
    }

    /// Reads the certificates for the endpoint at `address`.
    pub(super) fn new(flags: &Flags, address: &str) -> Result<DiscoveryTlsConnector, String> {
        let path = |name| flags.explicit_value(name).map(crate::typed::path);
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        let builder = if flags.is_true("discovery-insecure-skip-tls-verify") {
            let verifier = AcceptAnyCertificate(provider().signature_verification_algorithms);
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        } else {
            let roots = match path("discovery-cacert") {
                Some(file) => parse_pem_file(&file, pem::certificates)?,
                None => system_cas("discovery-cacert")?,
            };
            builder.with_root_certificates(root_store(&roots)?)
        };
        let mut config = match (path("discovery-cert"), path("discovery-key")) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate_file), Some(key_file)) => {
                let chain = parse_pem_file(&certificate_file, pem::certificates)?;
                let key = parse_pem_file(&key_file, pem::key)?;
                check_key_matches_certificate(&chain, &certificate_file, key.clone_key()).map_err(|error| {
                    format!("cannot use the TLS {} given for the discovery cluster: {}", error.part, error.why)
                })?;
                builder.with_client_auth_cert(chain, key).map_err(|error| error.to_string())?
            }
            _ => return Err("--discovery-cert and --discovery-key must be given together".into()),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        let host = split_host_port(address).map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = flags.explicit_value("discovery-server-name").unwrap_or(host);
        let server_name = name.to_owned().try_into().map_err(|_| format!("{name:?} is not a valid host name"))?;
        Ok(DiscoveryTlsConnector { connector: Arc::new(config).into(), server_name })
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, String> {
        self.connector.connect(self.server_name.clone(), stream).await.map_err(|error| describe_io_error(&error))
    }
}

fn parse_pem_file<T>(file: &Path, parse: fn(&str) -> Result<T, String>) -> Result<T, String> {
    parse(&pem::read_pem(file)?).map_err(|why| format!("{}: {why}", file.display()))
}

/// The verifier for `--discovery-insecure-skip-tls-verify`. It accepts any certificate, as long as
/// the server holds the matching key.
#[derive(Debug)]
struct AcceptAnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
