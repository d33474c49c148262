//! Translates etcd's TLS flags into a node's TLS options. A TLS flag that would have no effect
//! prevents startup. If it comes from a configuration file, it only causes a warning.

use super::flags::Flags;
use crate::daemon::directory::EtcdDirectory;
use crate::daemon::files;
use paxos_runtime::options::{
    CertificateFiles, CertificateLogin, EndpointTraffic, ListenEndpoint, TlsMode, TlsOptions, TlsRules,
};
use paxos_runtime::tls::authority::{Authority, Wanted};
use paxos_runtime::util::text_file;
use std::fs;
use std::path::PathBuf;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// The certificates and rules for either peer or client connections. `None` without TLS.
pub(crate) type TlsSettings = Option<(TlsOptions, TlsRules)>;

/// Where to create a self-signed certificate if the operator provides none, and for which hosts.
pub(crate) struct SelfSignedCertificateOptions {
    pub(crate) directory: PathBuf,
    pub(crate) hosts: Vec<String>,
}

/// The file names of a self-signed certificate, its key and its CA.
const SELF_SIGNED_FILES: [&str; 3] = ["node0.pem", "node0.key", "ca.pem"];

/// The directories of the self-signed certificates, below `member` and below `--data-dir`.
pub(super) const SELF_SIGNED_DIRECTORIES: [&str; 2] = ["fixtures/client", "fixtures/peer"];

/// The names of the TLS flags for one kind of connection. Clients and peers have equivalent flags.
struct TlsFlagNames {
    certificate: &'static str,
    key: &'static str,
    outgoing_certificate: &'static str,
    outgoing_key: &'static str,
    ca: &'static str,
    client_cert_auth: &'static str,
    revoked: &'static str,
    hosts: &'static str,
    common_names: &'static str,
    auto_tls: &'static str,
}

const CLIENT_TLS_FLAGS: TlsFlagNames = TlsFlagNames {
    certificate: "cert-file",
    key: "key-file",
    outgoing_certificate: "client-cert-file",
    outgoing_key: "client-key-file",
    ca: "trusted-ca-file",
    client_cert_auth: "client-cert-auth",
    revoked: "client-crl-file",
    hosts: "client-cert-allowed-hostname",
    common_names: "client-cert-allowed-cn",
    auto_tls: "auto-tls",
};

const PEER_TLS_FLAGS: TlsFlagNames = TlsFlagNames {
    certificate: "peer-cert-file",
    key: "peer-key-file",
    outgoing_certificate: "peer-client-cert-file",
    outgoing_key: "peer-client-key-file",
    ca: "peer-trusted-ca-file",
    client_cert_auth: "peer-client-cert-auth",
    revoked: "peer-crl-file",
    hosts: "peer-cert-allowed-hostname",
    common_names: "peer-cert-allowed-cn",
    auto_tls: "peer-auto-tls",
};

/// The paths of a self-signed certificate, its key and its CA.
struct SelfSignedPaths {
    certificate: PathBuf,
    key: PathBuf,
    ca: PathBuf,
}

fn create_self_signed_certificate(
    flags: &Flags,
    request: SelfSignedCertificateOptions,
) -> Result<SelfSignedPaths, String> {
    let directory = request.directory.as_path();
    let wanted_years = flags.parse_u64("self-signed-cert-validity")?;
    let years = wanted_years.clamp(1, 100);
    if years != wanted_years {
        tracing::warn!(
            years,
            "--self-signed-cert-validity is outside 1 to 100 years, so the nearest valid value is used"
        );
    }
    // Each start renews the certificate. A usable CA is kept, since clients may already trust it.
    let _ = fs::remove_file(directory.join("node0.pem"));
    let wanted = Wanted::Node(0, request.hosts);
    let certify = || Authority::open(directory, "self-signed")?.certify(&wanted, 365 * years as u32, true);
    certify().or_else(|_| {
        let _ = fs::remove_dir_all(directory);
        certify()
    })?;
    let [certificate, key, ca] = SELF_SIGNED_FILES.map(|file| directory.join(file));
    Ok(SelfSignedPaths { certificate, key, ca })
}

/// Copies the self-signed certificates to the paths that etcd uses, since scripts read them there.
pub(crate) fn copy_self_signed_certificates_to_etcd_paths(directory: &EtcdDirectory) {
    for side in SELF_SIGNED_DIRECTORIES {
        let from = directory.member.join(side);
        let to = directory.path.join(side);
        let publish = || {
            let [certificate, key, ca] = SELF_SIGNED_FILES.map(|file| text_file::read_bytes(from.join(file)));
            files::create_directory_durably(&to)?;
            files::write(&to.join("key.pem"), &key?)?;
            files::write(&to.join("cert.pem"), &[certificate?, ca?].concat())
        };
        if let Some(Err(error)) = from.exists().then(publish) {
            tracing::warn!(%error, "the self-signed certificate cannot be copied to {}", to.display());
        }
    }
}

/// Returns the names that the allow-list flag `flag` accepts in a certificate. An empty result
/// means that any name is accepted. As in etcd, a flag that is given with an empty value accepts
/// only the empty name.
fn allowed_certificate_names(flags: &Flags, flag: &str, has_ca: bool) -> Vec<String> {
    let mut names = flags.comma_separated_values(flag);
    if names.is_empty() && (flags.is_set_to_empty_value(flag) || flags.differs_from_default(flag)) && has_ca {
        tracing::warn!("--{flag} is empty, so no certificate name is accepted: omit the flag to accept any name");
        names.push(String::new());
    }
    names
}

/// Returns the CAs that the system trusts, for use when the CA flag `flag` is absent.
pub(crate) fn system_cas(flag: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    paxos_certificates::system_roots().map_err(|why| format!("--{flag} is missing, and {why}"))
}

/// Returns the flags among `names` that differ from their defaults.
fn non_default_flags(flags: &Flags, names: &[&'static str]) -> Vec<&'static str> {
    names.iter().copied().filter(|name| flags.differs_from_default(name)).collect()
}

/// Returns the separate certificate for outgoing connections, if the flags name one.
fn outgoing_certificate_files(flags: &Flags, names: &TlsFlagNames) -> Result<Option<CertificateFiles>, String> {
    let path = |name| flags.explicit_value(name).map(crate::typed::path);
    match (path(names.outgoing_certificate), path(names.outgoing_key)) {
        (Some(certificate), Some(key)) => Ok(Some(CertificateFiles { certificate, key })),
        (None, None) => Ok(None),
        _ => Err(format!("--{} and --{} must be given together", names.outgoing_certificate, names.outgoing_key)),
    }
}

/// Builds the TLS settings for clients or for peers from the flags that `names` lists. `has_https`
/// says whether any of their URLs uses TLS.
fn read_tls_flags(
    flags: &Flags,
    names: &TlsFlagNames,
    has_https: bool,
    self_signed: SelfSignedCertificateOptions,
) -> Result<TlsSettings, String> {
    let TlsFlagNames { certificate, key, ca, client_cert_auth, revoked, hosts, common_names, auto_tls, .. } = *names;
    let restrictions = non_default_flags(flags, &[client_cert_auth, revoked, hosts, common_names]);
    let other_files = non_default_flags(flags, &[ca, names.outgoing_certificate, names.outgoing_key]);
    let have_no_effect = |unused: &[Vec<&str>], why: &str| {
        let mut problems = unused.iter().flatten().map(|name| format!("--{name} has no effect, since {why}"));
        problems.try_for_each(|problem| flags.fail_or_warn_if_config_file(problem))
    };
    if !has_https {
        let unused = [restrictions, non_default_flags(flags, &[certificate, key, auto_tls]), other_files];
        return have_no_effect(&unused, "none of the URLs to which this flag applies uses https://").map(|()| None);
    }
    let path = |name| flags.explicit_value(name).map(crate::typed::path);
    let mut rules = TlsRules { is_like_etcd: true, ..TlsRules::default() };
    let options_of = |certificate, key, ca| {
        let off = TlsMode::Off;
        TlsOptions { certificate, key, ca, client_ca: None, revoked: None, peers: off, clients: off }
    };
    let options = match (path(certificate), path(key)) {
        (Some(certificate), Some(key)) => options_of(certificate, key, path(ca)),
        (None, None) if flags.is_true(auto_tls) => {
            let why =
                format!("--{auto_tls} turns certificate verification off: give --{certificate} and --{key} instead");
            have_no_effect(&[restrictions, other_files], &why)?;
            rules.skips_verification = true;
            let SelfSignedPaths { certificate, key, ca } = create_self_signed_certificate(flags, self_signed)?;
            return Ok(Some((options_of(certificate, key, Some(ca)), rules)));
        }
        _ => return Err(format!("a URL with https:// needs --{certificate} and --{key}, or --{auto_tls} alone")),
    };
    let options = TlsOptions { revoked: path(revoked), ..options };
    if let Some(name) = restrictions.first().filter(|_| options.ca.is_none()) {
        flags.fail_or_warn_if_config_file(format!(
            "--{name} needs --{ca}: without that flag, every CA in the system's trust store would be accepted"
        ))?;
        system_cas(ca)?;
        rules.has_system_cas = true;
    }
    let has_ca = options.ca.is_some() || rules.has_system_cas;
    rules.allowed_hosts = allowed_certificate_names(flags, hosts, has_ca);
    rules.allowed_names = allowed_certificate_names(flags, common_names, has_ca);
    rules.outgoing = outgoing_certificate_files(flags, names)?;
    Ok(Some((options, rules)))
}

pub(crate) fn client_tls_settings(
    flags: &Flags,
    ports: &[ListenEndpoint],
    self_signed: SelfSignedCertificateOptions,
) -> Result<TlsSettings, String> {
    let has_https = ports.iter().any(|port| port.audience != EndpointTraffic::Peers && !port.is_plain);
    let min_version = flags.parse_choice("tls-min-version", &["TLS1.2", "TLS1.3"])?;
    let disables_tls13 = flags.parse_choice("tls-max-version", &["", "TLS1.2", "TLS1.3"])? == "TLS1.2";
    let suites = flags.comma_separated_values("cipher-suites");
    if suites.iter().any(|suite| !suite.starts_with("TLS_")) {
        return Err(flags.invalid_value_message("cipher-suites", "a list of cipher suite names that begin with TLS_"));
    }
    let tls12_suites =
        if min_version == "TLS1.3" { Some(Vec::new()) } else { Some(suites).filter(|it| !it.is_empty()) };
    Ok(read_tls_flags(flags, &CLIENT_TLS_FLAGS, has_https, self_signed)?.map(|(options, rules)| {
        // The CA of a self-signed certificate must not be used to verify clients.
        let client_ca = options.ca.clone().filter(|_| !rules.skips_verification);
        let requires_client_certificate = client_ca.is_some() || (rules.has_system_cas && !rules.skips_verification);
        let logs_in = requires_client_certificate && flags.is_true(CLIENT_TLS_FLAGS.client_cert_auth);
        let login = if logs_in { CertificateLogin::On } else { CertificateLogin::Off };
        let rules = TlsRules { requires_client_certificate, login, tls12_suites, disables_tls13, ..rules };
        (TlsOptions { client_ca, clients: TlsMode::Required, ..options }, rules)
    }))
}

pub(crate) fn peer_tls_settings(
    flags: &Flags,
    ports: &[ListenEndpoint],
    self_signed: SelfSignedCertificateOptions,
) -> Result<TlsSettings, String> {
    let has_https = ports.iter().any(|port| port.audience == EndpointTraffic::Peers && !port.is_plain);
    let Some((options, mut rules)) = read_tls_flags(flags, &PEER_TLS_FLAGS, has_https, self_signed)? else {
        return Ok(None);
    };
    if options.ca.is_none() && !rules.has_system_cas {
        tracing::warn!("--{} is absent, so peers may have a certificate from any CA of this system", PEER_TLS_FLAGS.ca);
        system_cas(PEER_TLS_FLAGS.ca)?;
        rules.has_system_cas = true;
        // Accept a server certificate from a connecting peer. Without a CA flag, etcd does not ask
        // a connecting peer for a certificate, so the peer may have only a certificate from a
        // public CA, and those CAs issue only server certificates.
        rules.accepts_server_certificates = true;
        // If no CA is configured, etcd requires each member's certificate to name the domain of
        // `--discovery-srv`. Do the same.
        rules.shared_name = flags.explicit_value("discovery-srv").map(|domain| domain.trim_end_matches('.').to_owned());
    }
    if flags.explicit_value("cipher-suites").is_some()
        || flags.value_or_default("tls-max-version").eq_ignore_ascii_case("TLS1.2")
    {
        tracing::warn!("--cipher-suites and --tls-max-version have no effect on peers, which always use TLS 1.3");
    }
    rules.allows_any_peer_host = flags.is_true("peer-skip-client-san-verification")
        || flags.is_true("experimental-peer-skip-client-san-verification");
    Ok(Some((TlsOptions { peers: TlsMode::Required, ..options }, rules)))
}
