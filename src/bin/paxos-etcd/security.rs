//! Makes the options for TLS of etcd's flags. A flag that would have no effect is refused.

use super::flags::Flags;
use paxos::daemon::directory::EtcdDirectory;
use paxos::daemon::files;
use paxos::tls::authority::{Authority, Wanted};
use paxos_runtime::options::{Audience, CertificateLogin, Port, TlsMode, TlsOptions, TlsRules};
use std::fs;
use std::path::{Path, PathBuf};

/// The certificates for peers or for clients, and their rules. `None` without TLS.
pub(crate) type Side = Option<(TlsOptions, TlsRules)>;

/// Where certificates are made if the operator gives none, and for which hosts.
pub(crate) type SelfSigned<'a> = (&'a Path, Vec<String>);

/// The files of such a certificate, its key and its CA.
const SELF_SIGNED: [&str; 3] = ["node0.pem", "node0.key", "ca.pem"];

/// The flags that say the same for clients and for peers.
struct Names {
    certificate: &'static str,
    key: &'static str,
    ca: &'static str,
    demands: &'static str,
    revoked: &'static str,
    hosts: &'static str,
    is_automatic: &'static str,
}

const CLIENTS: Names = Names {
    certificate: "cert-file",
    key: "key-file",
    ca: "trusted-ca-file",
    demands: "client-cert-auth",
    revoked: "client-crl-file",
    hosts: "client-cert-allowed-hostname",
    is_automatic: "auto-tls",
};

const PEERS: Names = Names {
    certificate: "peer-cert-file",
    key: "peer-key-file",
    ca: "peer-trusted-ca-file",
    demands: "peer-client-cert-auth",
    revoked: "peer-crl-file",
    hosts: "peer-cert-allowed-hostname",
    is_automatic: "peer-auto-tls",
};

fn self_signed(flags: &Flags, (directory, hosts): SelfSigned<'_>) -> Result<[PathBuf; 3], String> {
    let years = flags.number("self-signed-cert-validity").ok().filter(|years| (1..=100).contains(years));
    let years = years.ok_or_else(|| flags.wrong("self-signed-cert-validity", "1 to 100 years"))?;
    // Each start renews the certificate. A usable CA stays, since clients may trust it.
    let _ = fs::remove_file(directory.join("node0.pem"));
    let wanted = Wanted::Node(0, hosts);
    let certify = || Authority::open(directory, "self-signed")?.certify(&wanted, 365 * years as u32, true);
    certify().or_else(|_| {
        let _ = fs::remove_dir_all(directory);
        certify()
    })?;
    Ok(SELF_SIGNED.map(|file| directory.join(file)))
}

/// Copies the self-signed certificates to where etcd has them, and scripts read them.
pub(crate) fn publish_self_signed(directory: &EtcdDirectory) {
    for side in ["fixtures/client", "fixtures/peer"] {
        let (from, to) = (directory.member.join(side), directory.path.join(side));
        let publish = || {
            let [certificate, key, ca] = SELF_SIGNED.map(|file| fs::read(from.join(file)));
            files::create_folder(&to)?;
            files::write(&to.join("key.pem"), &key?)?;
            files::write(&to.join("cert.pem"), &[certificate?, ca?].concat())
        };
        if let Some(Err(error)) = from.exists().then(publish) {
            tracing::warn!(%error, "the self-signed certificate cannot be copied to {}", to.display());
        }
    }
}

/// The names that `flag` allows. etcd reads an empty value as a list that has the empty name.
fn allowed(flags: &Flags, flag: &str, ca: &str) -> Vec<String> {
    let mut names = flags.list(flag);
    if names.is_empty() && (flags.is_blank(flag) || flags.is_changed(flag)) && flags.given(ca).is_some() {
        tracing::warn!("--{flag} is empty, and allows no name: leave the flag out to allow all");
        names.push(String::new());
    }
    names
}

fn certificate_login(flags: &Flags) -> CertificateLogin {
    let Names { demands, ca, .. } = CLIENTS;
    if flags.is_set(demands) {
        CertificateLogin::On
    } else if flags.given(demands).is_some() || flags.given(ca).is_none() {
        CertificateLogin::Off
    } else {
        tracing::warn!(
            "--{demands} is absent, and unlike in etcd a client's certificate logs in as the user of its common \
             name. Set --{demands}=false to demand passwords, or --{demands}=true to keep this"
        );
        CertificateLogin::Implicit
    }
}

/// `needing_ca` has the further flags that mean nothing without a CA.
fn side(flags: &Flags, names: &Names, needing_ca: &[&str], https: bool, made: SelfSigned<'_>) -> Result<Side, String> {
    let Names { certificate, key, ca, demands, revoked, hosts, is_automatic } = *names;
    let changed = |names: &[&'_ str]| names.iter().find(|name| flags.is_changed(name)).map(|name| name.to_string());
    let needs_ca = changed(&[demands, revoked, hosts]).or(changed(needing_ca));
    if !https {
        let unused = needs_ca.or(changed(&[certificate, key, ca, is_automatic]));
        return unused
            .map_or(Ok(None), |name| Err(format!("--{name} has no effect, since no URL for it has https://")));
    }
    if let Some(name) = needs_ca.filter(|_| flags.given(ca).is_none()) {
        return Err(format!("--{name} needs --{ca}"));
    }
    let path = |name| flags.given(name).map(paxos::typed::path);
    let mut rules = TlsRules { allowed_hosts: allowed(flags, hosts, ca), is_like_etcd: true, ..TlsRules::default() };
    let (certificate, key, ca) = match (path(certificate), path(key), path(ca)) {
        (Some(certificate), Some(key), ca) => (certificate, key, ca),
        (None, None, None) if flags.is_set(is_automatic) => {
            rules.verifies_nobody = true;
            let [certificate, key, ca] = self_signed(flags, made)?;
            (certificate, key, Some(ca))
        }
        _ => return Err(format!("a URL with https:// needs --{certificate} and --{key}, or --{is_automatic} alone")),
    };
    let (peers, clients) = (TlsMode::Off, TlsMode::Off);
    Ok(Some((TlsOptions { certificate, key, ca, client_ca: None, revoked: path(revoked), peers, clients }, rules)))
}

pub(crate) fn of_clients(flags: &Flags, ports: &[Port], made: SelfSigned<'_>) -> Result<Side, String> {
    let has_https = ports.iter().any(|port| port.audience != Audience::Peers && !port.is_plain);
    let least = flags.one_of("tls-min-version", &["TLS1.2", "TLS1.3"])?;
    let lacks_tls13 = flags.one_of("tls-max-version", &["", "TLS1.2", "TLS1.3"])? == "TLS1.2";
    let suites = flags.list("cipher-suites");
    if suites.iter().any(|suite| !suite.starts_with("TLS_")) {
        return Err(flags.wrong("cipher-suites", "a list of names that begin with TLS_"));
    }
    let tls12_suites = if least == "TLS1.3" { Some(Vec::new()) } else { Some(suites).filter(|it| !it.is_empty()) };
    Ok(side(flags, &CLIENTS, &["client-cert-allowed-cn"], has_https, made)?.map(|(options, rules)| {
        let client_ca = flags.given(CLIENTS.ca).map(paxos::typed::path);
        let login = certificate_login(flags);
        let allowed_names = allowed(flags, "client-cert-allowed-cn", CLIENTS.ca);
        let demands_certificate = client_ca.is_some();
        let rules = TlsRules { demands_certificate, login, allowed_names, tls12_suites, lacks_tls13, ..rules };
        (TlsOptions { client_ca, clients: TlsMode::Required, ..options }, rules)
    }))
}

pub(crate) fn of_peers(flags: &Flags, ports: &[Port], made: SelfSigned<'_>) -> Result<Side, String> {
    let has = |is_plain| ports.iter().any(|port| (port.audience, port.is_plain) == (Audience::Peers, is_plain));
    if has(true) && has(false) {
        return Err(flags.wrong("listen-peer-urls", "all with http or all with https"));
    }
    let Some((options, rules)) = side(flags, &PEERS, &["peer-cert-allowed-cn"], has(false), made)? else {
        return Ok(None);
    };
    if options.ca.is_none() {
        return Err("peers with https:// need --peer-trusted-ca-file, or --peer-auto-tls alone".into());
    }
    let takes_any_host = flags.is_set("peer-skip-client-san-verification")
        || flags.is_set("experimental-peer-skip-client-san-verification");
    let rules = TlsRules { allowed_names: allowed(flags, "peer-cert-allowed-cn", PEERS.ca), takes_any_host, ..rules };
    Ok(Some((TlsOptions { peers: TlsMode::Required, ..options }, rules)))
}
