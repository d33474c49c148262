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

/// The end of each node's name. Nobody can have it on the internet.
const DOMAIN: &str = ".paxos.internal";
/// The longest cluster name, in bytes, that is used verbatim in nodes' DNS names. A longer name is
/// replaced by its hash. This limit must stay within the 63 bytes of a DNS label.
const PLAIN_MAX: usize = 48;
/// Begins the part that stands for any other name of a cluster.
const HASHED: &str = "x--";

/// The name that the certificate of node `node` has.
pub fn of_node(cluster: &str, node: u64) -> String {
    format!("node-{node}.{}{DOMAIN}", part(cluster))
}

/// The name of a cluster as a part of a DNS name. No two clusters have the same.
fn part(cluster: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let fits = (1..=PLAIN_MAX).contains(&cluster.len()) && cluster.bytes().all(is_plain);
    if fits && !cluster.starts_with('-') && !cluster.ends_with('-') && !cluster.starts_with(HASHED) {
        return cluster.to_owned();
    }
    let hash: [u8; 16] = *Sha256::digest(cluster).first_chunk().expect("the hash is longer");
    format!("{HASHED}{:032x}", u128::from_be_bytes(hash))
}

/// Whom a certificate belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Holder {
    /// A node of this cluster, by its name.
    Node(String),
    /// The user with this name. It is empty if the certificate names nobody.
    User(String),
}

/// What is of interest in a certificate beside its key.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    /// The DNS names.
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
    /// The first common name of the subject, which is empty if there is none.
    pub(crate) subject: String,
    last_subject: String,
    pub(super) begins: SystemTime,
    pub(crate) ends: SystemTime,
}

impl Content {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Content, String> {
        let unreadable = |error: x509_cert::der::Error| format!("a certificate is damaged ({error}): copy it again");
        let certificate = Certificate::from_der(certificate).map_err(unreadable)?;
        let content = certificate.tbs_certificate();
        let subject = content.subject().common_name().ok().flatten();
        let last_subject = content.subject().iter().filter(|part| part.oid == COMMON_NAME).last().map(|part| {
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
        Ok(Content {
            names: dns.collect(),
            addresses: addresses.collect(),
            subject: subject.map(|name| name.value().into_owned()).unwrap_or_default(),
            last_subject: last_subject.unwrap_or_default(),
            begins: content.validity().not_before.to_system_time(),
            ends: content.validity().not_after.to_system_time(),
        })
    }

    /// The same, with the common name that counts by `rules` as its subject.
    pub(super) fn named_by(mut self, rules: &TlsRules) -> Content {
        if rules.is_like_etcd {
            self.subject.clone_from(&self.last_subject);
        }
        self
    }

    /// Whom the certificate belongs to, as `cluster` sees it.
    pub(crate) fn holder(&self, cluster: &str) -> Holder {
        let end = format!(".{}{DOMAIN}", part(cluster));
        let node = self.names.iter().find(|name| name.ends_with(&end));
        node.map_or_else(|| Holder::User(self.subject.clone()), |name| Holder::Node(name.clone()))
    }

    /// The hosts that it names, without the names that only nodes have.
    #[cfg(feature = "server")]
    pub(super) fn hosts(&self) -> Vec<String> {
        let names = self.names.iter().filter(|name| !name.ends_with(DOMAIN)).cloned();
        names.chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Whole days until the certificate ends; 0 if it has ended.
    pub(crate) fn days(&self, now: SystemTime) -> u64 {
        self.ends.duration_since(now).unwrap_or(Duration::ZERO).as_secs() / (24 * 3600)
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
