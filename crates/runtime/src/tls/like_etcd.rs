//! Makes the checks of a client certificate that etcd makes but rustls does not. The checks run
//! after the handshake, and only on nodes that were started with etcd's flags.

use super::credentials::{self, Chain};
use super::files::read_revocation_lists;
use super::names::CertificateInfo;
use super::signed::SignedDer;
use std::net::IpAddr;
use std::path::Path;
use std::slice;
use std::time::SystemTime;
use tokio::net::lookup_host;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
use x509_cert::{Certificate, Version};

/// Returns the maximum number of intermediate CAs that `ca` permits below itself. Returns `None` if
/// `ca` may not sign client certificates, or is not valid at the current time.
fn intermediate_cas_max(ca: &[u8]) -> Option<usize> {
    #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
    let now = SystemTime::now();
    let certificate = Certificate::from_der(ca).ok()?;
    let ca = certificate.tbs_certificate();
    let constraints = ca.get_extension::<BasicConstraints>().ok()?.map(|(_, constraints)| constraints);
    let purposes = ca.get_extension::<ExtendedKeyUsage>().ok()?.map(|(_, usage)| usage.0);
    let is_ca = constraints.as_ref().map_or(ca.version() == Version::V1, |constraints| constraints.ca);
    let signs_certificates = ca.get_extension::<KeyUsage>().ok()?.is_none_or(|(_, usage)| usage.key_cert_sign());
    let allows_clients =
        purposes.is_none_or(|all| all.contains(&ID_KP_CLIENT_AUTH) || all.contains(&ANY_EXTENDED_KEY_USAGE));
    let validity = ca.validity().not_before.to_system_time()..=ca.validity().not_after.to_system_time();
    let may_sign = is_ca && signs_certificates && allows_clients && validity.contains(&now);
    may_sign
        .then(|| constraints.and_then(|constraints| constraints.path_len_constraint).map_or(usize::MAX, usize::from))
}

/// Returns whether `certificate` names `ca` as its issuer. Does not check the signature.
fn certificate_names_ca_as_issuer(certificate: &[u8], ca: &[u8]) -> bool {
    let issuer = SignedDer::from_der(certificate).and_then(|signed| signed.issuer());
    issuer
        .is_ok_and(|issuer| SignedDer::from_der(ca).and_then(|ca| ca.subject()).is_ok_and(|subject| subject == issuer))
}

/// Fails unless `chain` leads to a CA in `roots` that is currently valid and is allowed to sign the
/// certificates below it. This check is needed because rustls ignores the validity periods and the
/// constraints of trusted CAs.
pub(super) fn check_issuing_authorities(roots: &Chain, chain: &Chain) -> Result<(), String> {
    // A certificate that is itself a trust anchor needs no CA. cert-manager's self-signed issuer
    // creates such certificates.
    if chain.first().is_some_and(|own| roots.contains(own)) {
        return Ok(());
    }
    if chain.len() == 1 && roots.iter().all(|root| intermediate_cas_max(root).is_some()) {
        return Ok(());
    }
    for root in roots {
        let Some(depth_max) = intermediate_cas_max(root) else { continue };
        // A client may send extra CA certificates, in any order. Build a path that respects the
        // root's limit on intermediates.
        let mut unused =
            Vec::from_iter(chain.iter().skip(1).filter(|ca| *ca != root && intermediate_cas_max(ca).is_some()));
        let mut path = Vec::from_iter(chain.first().cloned());
        if unused.len() <= depth_max {
            path.extend(unused.drain(..).cloned());
        }
        while path.len() <= depth_max
            && let Some(index) =
                unused.iter().position(|ca| path.last().is_some_and(|last| certificate_names_ca_as_issuer(last, ca)))
        {
            path.push(unused.remove(index).clone());
        }
        let verifier = credentials::client_certificate_verifier(slice::from_ref(root), &Default::default(), true)?;
        if credentials::verify_client_chain(verifier.as_ref(), &path).is_ok() {
            return Ok(());
        }
    }
    Err("the CA of the presented certificate has expired, is not valid yet, or may not sign that certificate: check \
         the CA's dates, basicConstraints and key usages"
        .into())
}

/// Fails if a revocation list in `file` has the serial number of a certificate in `chain`,
/// regardless of the issuer. Every call reads the file, and so blocks the thread.
pub(super) fn check_not_revoked(file: &Path, chain: &Chain) -> Result<(), String> {
    let lists = read_revocation_lists(file);
    let mut serials = chain.iter().filter_map(|certificate| SignedDer::from_der(certificate).ok()?.serial().ok());
    if serials.any(|serial| lists.iter().any(|list| list.serials.contains(&serial))) {
        return Err(format!("the serial number of a presented certificate is revoked in {}", file.display()));
    }
    Ok(())
}

/// Checks that a peer's certificate permits the address `from` that the peer connects from. The
/// check passes if any of these conditions holds:
///
/// - The certificate lists no IP addresses.
/// - The certificate lists that address.
/// - The certificate has a DNS name. `localhost` counts only for a loopback address.
///
/// DNS names are not resolved, so that an outage of the name server cannot partition a cluster.
pub(super) fn check_source_address(chain: &Chain, from: IpAddr) -> Result<(), String> {
    let Some(certificate) = chain.first() else { return Ok(()) };
    let CertificateInfo { names, addresses, .. } = CertificateInfo::parse(certificate)?;
    let from = from.to_canonical();
    if addresses.is_empty()
        || addresses.iter().any(|address| address.to_canonical() == from)
        || names.iter().any(|name| name != "localhost" || from.is_loopback())
    {
        return Ok(());
    }
    Err(format!(
        "the peer connects from {from}, and its certificate names {addresses:?}: add {from} to the certificate, or \
         start this member with --peer-skip-client-san-verification"
    ))
}

/// Returns whether the certificate lists `address`, or has a DNS name that resolves to it.
pub(super) async fn certificate_matches_address(chain: &Chain, address: IpAddr) -> bool {
    let Some(Ok(certificate)) = chain.first().map(|certificate| CertificateInfo::parse(certificate)) else {
        return false;
    };
    if certificate.addresses.iter().any(|listed| listed.to_canonical() == address.to_canonical()) {
        return true;
    }
    for name in certificate.names.iter().filter(|name| !name.starts_with('*')) {
        if host_resolves_to_address(name, address).await {
            return true;
        }
    }
    false
}

/// Returns whether `host`, a DNS name or an IP address, resolves to `address`.
pub(super) async fn host_resolves_to_address(host: &str, address: IpAddr) -> bool {
    let mut found = lookup_host((host.trim_matches(['[', ']']), 0)).await.into_iter().flatten();
    found.any(|found| found.ip().to_canonical() == address.to_canonical())
}
