//! Creates the certificates for benchmarks with TLS. Both systems use the same certificates.

use crate::launcher::Launcher;
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use tempfile::TempDir;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The directory that holds the certificates, and the TLS configuration for clients.
pub(crate) struct Credentials {
    directory: TempDir,
    /// The CA certificate, as PEM text.
    pub(crate) ca: Vec<u8>,
    pub(crate) client: ClientConfig,
}

static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();

/// Returns the certificates that [`Credentials::make`] has created.
pub(crate) fn credentials() -> Result<&'static Credentials> {
    CREDENTIALS.get().context("the certificates have not been created yet")
}

impl Credentials {
    /// Runs the `certs` command of the binary `node`, to create certificates for three nodes on
    /// this machine.
    pub(crate) fn make(node: &Path) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let launcher = Launcher::new(directory.path());
        // The ports are placeholders, because a certificate names only the host.
        let entry = |node| launcher.entry(node, format!("127.0.0.1:{}", 1 + node), format!("127.0.0.1:{}", 11 + node));
        launcher.configure((0..3).map(entry).collect(), &[])?;
        let output = Command::new(node).arg("certs").arg(launcher.config()).current_dir(&directory).output()?;
        if !output.status.success() {
            bail!("cannot create the certificates: {}", String::from_utf8_lossy(&output.stderr));
        }
        let ca = fs::read(directory.path().join("tls/ca.pem"))?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&ca)?)?;
        #[allow(deprecated, reason = "the nodes use the same algorithms")]
        let provider = Arc::new(ring::default_provider());
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let client = client.with_root_certificates(roots).with_no_client_auth();
        if CREDENTIALS.set(Credentials { directory, ca, client }).is_err() {
            bail!("certificates were made twice");
        }
        Ok(())
    }

    /// Returns the path of a generated file, such as `ca.pem`, `node0.pem` or `node0.key`.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("tls").join(name)
    }
}
