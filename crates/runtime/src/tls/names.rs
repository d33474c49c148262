//! Maps certificates to node and user identities.
//!
//! A node's certificate must list `node-NUMBER.CLUSTER.paxos.internal` as a DNS name, or the host
//! of the node's address. A user is identified by the subject's common name.

use crate::options::TlsRules;
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::{DirectoryString, GeneralName};

/// The suffix of each node's DNS name. `.internal` is reserved, so nobody can register it publicly.
const NODE_DOMAIN_SUFFIX: &str = ".paxos.internal";
/// The longest cluster name, in bytes, that is used verbatim in nodes' DNS names. A longer name is
/// replaced by its hash. This limit must stay within the 63 bytes of a DNS label.
const UNHASHED_CLUSTER_NAME_BYTES_MAX: usize = 48;
/// The prefix of a DNS label that holds the hash of a cluster name.
const HASHED_LABEL_PREFIX: &str = "x--";

/// Returns the DNS name that identifies node `node` of `cluster` in its certificate.
pub fn of_node(cluster: &str, node: u64) -> String {
    format!("node-{node}.{}{NODE_DOMAIN_SUFFIX}", cluster_name_to_dns_label(cluster))
}

/// Converts a cluster name to a DNS label, which is unique to that name. A name that is not a valid
/// label, or is too long, is hashed.
fn cluster_name_to_dns_label(cluster: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let fits = (1..=UNHASHED_CLUSTER_NAME_BYTES_MAX).contains(&cluster.len()) && cluster.bytes().all(is_plain);
    if fits && !cluster.starts_with('-') && !cluster.ends_with('-') && !cluster.starts_with(HASHED_LABEL_PREFIX) {
        return cluster.to_owned();
    }
    let hash: [u8; 16] =
        *Sha256::digest(cluster).first_chunk().expect("taking 16 bytes should succeed, because a SHA-256 hash has 32");
    format!("{HASHED_LABEL_PREFIX}{:032x}", u128::from_be_bytes(hash))
}

/// The node or user that a certificate identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node of this cluster, with its DNS name.
    Node(String),
    /// The user with this name. The name is empty if the certificate has no common name.
    User(String),
}

/// The names and the validity period of a certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateInfo {
    /// The DNS names among the certificate's subject alternative names.
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
    /// The subject's first common name, or an empty string if it has none.
    pub(crate) subject: String,
    /// The subject's last common name, which is the one that etcd uses.
    last_common_name: String,
    pub(super) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl CertificateInfo {
    pub(crate) fn parse(certificate: &CertificateDer<'_>) -> Result<CertificateInfo, String> {
        let unreadable = |error: x509_cert::der::Error| {
            format!("a certificate is damaged ({error}): copy the certificate file again from its source")
        };
        let certificate = Certificate::from_der(certificate).map_err(unreadable)?;
        let content = certificate.tbs_certificate();
        let subject = content.subject().common_name().ok().flatten();
        let last_common_name = content.subject().iter().filter(|part| part.oid == COMMON_NAME).last().map(|part| {
            let as_ascii = |_| String::from_utf8_lossy(part.value.value()).into_owned();
            DirectoryString::try_from(&part.value).map_or_else(as_ascii, |name| name.value().into_owned())
        });
        let names = content.get_extension::<SubjectAltName>().map_err(unreadable)?;
        let names = names.map(|(_, SubjectAltName(names))| names).unwrap_or_default();
        let dns = names.iter().filter_map(|name| match name {
            GeneralName::DnsName(name) => Some(name.as_str().to_owned()),
            _ => None,
        });
        let addresses = names.iter().filter_map(|name| match name {
            GeneralName::IpAddress(bytes) => {
                let bytes = bytes.as_bytes();
                <[u8; 4]>::try_from(bytes)
                    .map(IpAddr::from)
                    .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                    .ok()
            }
            _ => None,
        });
        Ok(CertificateInfo {
            names: dns.collect(),
            addresses: addresses.collect(),
            subject: subject.map(|name| name.value().into_owned()).unwrap_or_default(),
            last_common_name: last_common_name.unwrap_or_default(),
            not_before: content.validity().not_before.to_system_time(),
            not_after: content.validity().not_after.to_system_time(),
        })
    }

    /// Chooses which common name is the `subject`, if the certificate has several: the last one if
    /// `rules` follow etcd, and otherwise the first.
    pub(super) fn with_common_name_chosen_by_rules(mut self, rules: &TlsRules) -> CertificateInfo {
        if rules.is_like_etcd {
            self.subject.clone_from(&self.last_common_name);
        }
        self
    }

    /// Returns the node of `cluster` that the certificate names, or else the user in its subject.
    pub(crate) fn certificate_holder(&self, cluster: &str) -> Holder {
        let node_suffix = format!(".{}{NODE_DOMAIN_SUFFIX}", cluster_name_to_dns_label(cluster));
        let node = self.names.iter().find(|name| name.ends_with(&node_suffix));
        node.map_or_else(|| Holder::User(self.subject.clone()), |name| Holder::Node(name.clone()))
    }

    /// Returns the host names and IP addresses in the certificate, except the names that
    /// [`of_node`] generates.
    #[cfg(feature = "server")]
    pub(super) fn hosts(&self) -> Vec<String> {
        let names = self.names.iter().filter(|name| !name.ends_with(NODE_DOMAIN_SUFFIX)).cloned();
        names.chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Returns the number of whole days until the certificate expires, or 0 if it has expired.
    pub(crate) fn days_left(&self, now: SystemTime) -> u64 {
        self.not_after.duration_since(now).unwrap_or(Duration::ZERO).as_secs() / (24 * 3600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_of_each_cluster_has_a_dns_name_of_its_own() {
        assert_eq!(of_node("orders", 0), "node-0.orders.paxos.internal");
        let clusters = ["Orders", "a b", "-a", "ü", &"x".repeat(64), "x--a", "orders.eu"];
        let mut names: Vec<String> = clusters.iter().map(|cluster| of_node(cluster, 1)).collect();
        for name in &names {
            assert!(name.starts_with("node-1.x--") && name.split('.').all(|part| part.len() <= 63), "{name}");
        }
        names.dedup();
        assert_eq!(names.len(), clusters.len());
    }
}
