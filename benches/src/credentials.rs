//! Certificates for the runs in which everything is encrypted. Both systems have the same ones.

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

/// The directory with the certificates, and what a client needs of them.
pub(crate) struct Credentials {
    directory: TempDir,
    /// The authority, as text.
    pub(crate) ca: Vec<u8>,
    pub(crate) client: ClientConfig,
}

static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();

/// The certificates of this run.
pub(crate) fn credentials() -> Result<&'static Credentials> {
    CREDENTIALS.get().context("no certificates were made")
}

impl Credentials {
    /// Lets `node` make certificates for three nodes on this machine.
    pub(crate) fn make(node: &Path) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let launcher = Launcher::new(directory.path());
        // No node listens at these ports: a certificate names only the host.
        let entry = |node| launcher.entry(node, format!("127.0.0.1:{}", 1 + node), format!("127.0.0.1:{}", 11 + node));
        launcher.configure((0..3).map(entry).collect(), &[])?;
        let made = Command::new(node).arg("certs").arg(launcher.config()).current_dir(&directory).output()?;
        if !made.status.success() {
            bail!("no certificates: {}", String::from_utf8_lossy(&made.stderr));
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

    /// The path of a file: `ca.pem`, `node0.pem`, `node0.key` and so on.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("tls").join(name)
    }
}
