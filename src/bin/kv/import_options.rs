//! The options of `kv import`: where etcd is, and how to log in there.

use super::connection::{parse_endpoint_url, with_scheme};
use clap::Args;
use paxos_runtime::tls;
use paxos_runtime::util::text_file;
use std::path::PathBuf;
use ureq::tls::TlsConfig;

/// The environment variable with the password of the etcd user. `etcdctl` reads the same variable.
const ETCD_PASSWORD_ENV_VAR: &str = "ETCDCTL_PASSWORD";

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The client address of one etcd member: HOST:PORT, optionally after http:// or https://
    ///
    /// Without a scheme, TLS is used if a certificate is given, or if a password would leave this
    /// host.
    #[arg(long, value_name = "ENDPOINT")]
    from_etcd: String,
    /// The CA certificates (PEM) that are trusted for etcd. The default is those of this system.
    #[arg(long, value_name = "FILE")]
    etcd_cacert: Option<PathBuf>,
    /// The TLS client certificate to present to etcd.
    #[arg(long, value_name = "FILE", requires = "etcd_key")]
    pub(crate) etcd_cert: Option<PathBuf>,
    /// The private key of the certificate in --etcd-cert.
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// A user of etcd with the role root.
    ///
    /// Other users of this machine can see a password that is given here. Prefer
    /// --etcd-password-file, or the variable ETCDCTL_PASSWORD.
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    pub(crate) etcd_user: Option<String>,
    /// The file with the password of the user in --etcd-user.
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    etcd_password_file: Option<PathBuf>,
    /// Copies the keys as they were at this revision of etcd, instead of the present one, and
    /// accepts that later changes are not copied.
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) revision: Option<i64>,
    /// Resumes an interrupted import. Any keys already in the cluster must match those in etcd.
    #[arg(long)]
    pub(crate) resume: bool,
    /// Imports protected data even into a cluster that serves clients without credentials.
    #[arg(long)]
    pub(crate) open: bool,
}

/// Where and how to connect to etcd.
pub(crate) struct EtcdEndpoint {
    /// The address, beginning with `http://` or `https://`.
    pub(crate) address: String,
    pub(crate) tls: TlsConfig,
}

/// The name and the password of an etcd user.
pub(crate) struct EtcdCredentials {
    pub(crate) name: String,
    pub(crate) password: String,
}

impl ImportArgs {
    /// Returns etcd's address with its scheme, and the TLS configuration for it.
    pub(crate) fn etcd_endpoint(&self) -> Result<EtcdEndpoint, String> {
        let has_certificates = self.etcd_cacert.is_some() || self.etcd_cert.is_some();
        let address = parse_endpoint_url(&with_scheme(&self.from_etcd, has_certificates, self.etcd_user.is_some()));
        let address = address.ok().filter(|found| !found.contains([',', '@']));
        let address =
            address.ok_or("--from-etcd takes one address: HOST:PORT, http://HOST:PORT or https://HOST:PORT")?;
        if address.starts_with("https:") {
            let client_certificate = self.etcd_cert.as_deref().zip(self.etcd_key.as_deref());
            Ok(EtcdEndpoint { address, tls: tls::agent::of_files(self.etcd_cacert.as_deref(), client_certificate)? })
        } else if has_certificates {
            Err(format!(
                "--etcd-cacert or --etcd-cert is given, but {address} does not use TLS: begin the address with https://"
            ))
        } else {
            Ok(EtcdEndpoint { address, tls: TlsConfig::default() })
        }
    }

    /// Returns the name and the password of etcd's user, if one is given.
    pub(crate) fn read_etcd_credentials(&self) -> Result<Option<EtcdCredentials>, String> {
        let Some(user) = &self.etcd_user else { return Ok(None) };
        let (name, password) = match (&self.etcd_password_file, user.split_once(':')) {
            (Some(file), _) => {
                let password = text_file::read_secret(file).map_err(|why| format!("{}: {why}", file.display()))?;
                (user.as_str(), password)
            }
            (None, Some((name, password))) => (name, password.to_owned()),
            (None, None) => {
                let lacking = |_| {
                    format!("--etcd-user needs a password: give --etcd-password-file, or set {ETCD_PASSWORD_ENV_VAR}")
                };
                let text = std::env::var(ETCD_PASSWORD_ENV_VAR).map_err(lacking)?;
                let password = text_file::secret(&text).map_err(|why| format!("{ETCD_PASSWORD_ENV_VAR}: {why}"))?;
                (user.as_str(), password.to_owned())
            }
        };
        Ok(Some(EtcdCredentials { name: name.to_owned(), password }))
    }
}
