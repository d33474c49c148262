//! The options for TLS: which connections are encrypted, and with which files.

use super::Kind;
use super::Options;
use crate::util::strict_json::{Object, present};
use serde::{Deserialize, Deserializer, Serialize};
use std::path::{Path, PathBuf};

/// The placeholder for the node's number in file names, so that one configuration suits all nodes.
const NODE_PLACEHOLDER: &str = "{node}";

/// Whether TLS is off, optional or required. Peer connections and client connections each have a
/// mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// No connection is encrypted.
    Off,
    /// Connections are encrypted if the other side supports TLS. Use this while migrating to or
    /// from TLS.
    Optional,
    /// Unencrypted connections are refused.
    #[default]
    Required,
}

/// The node's TLS configuration: its certificate files, and which connections are encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsOptions {
    /// The node's certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The file with the private key of the node's certificate.
    pub key: PathBuf,
    /// The certificates of the CAs that are trusted for nodes.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The certificates of the CAs that are trusted for clients.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<PathBuf>,
    /// The certificate revocation lists.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub revoked: Option<PathBuf>,
    /// Whether connections between nodes are encrypted.
    #[serde(default)]
    pub peers: TlsMode,
    /// Whether connections of clients are encrypted.
    #[serde(default)]
    pub clients: TlsMode,
}

impl TlsOptions {
    /// Whether TLS is mandatory for both peers and clients.
    pub fn is_required(&self) -> bool {
        self.peers == TlsMode::Required && self.clients == TlsMode::Required
    }

    /// Returns the options of node `number`, with [`NODE_PLACEHOLDER`] replaced in the file names.
    pub(crate) fn for_node(&self, number: u64) -> TlsOptions {
        let own = |path: &PathBuf| match path.to_str() {
            Some(text) => text.replace(NODE_PLACEHOLDER, &number.to_string()).into(),
            None => path.clone(),
        };
        TlsOptions {
            certificate: own(&self.certificate),
            key: own(&self.key),
            ca: self.ca.as_ref().map(own),
            client_ca: self.client_ca.as_ref().map(own),
            revoked: self.revoked.as_ref().map(own),
            ..*self
        }
    }

    /// Returns all files, each with the name of its option.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let optional = [("ca", &self.ca), ("client_ca", &self.client_ca), ("revoked", &self.revoked)];
        let needed = [("certificate", &*self.certificate), ("key", &*self.key)];
        needed.into_iter().chain(optional.into_iter().filter_map(|(name, file)| Some((name, file.as_deref()?))))
    }
}

/// Deserializes the option `tls`, whose value must be a JSON object.
pub(super) fn deserialize_tls_options<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<TlsOptions>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(|Object(options)| options))
}

/// Validates the option `tls`. No file name may be empty, and TLS between peers needs a CA file and
/// the TCP transport.
pub(super) fn validate_tls_options(config: &Options) -> Result<(), String> {
    let Some(tls) = &config.tls else { return Ok(()) };
    if let Some((name, _)) = tls.files().find(|(_, file)| file.as_os_str().is_empty()) {
        return Err(format!("{name} is empty, but this TLS option must name a file"));
    }
    if tls.peers == TlsMode::Off {
        return Ok(());
    }
    if tls.ca.is_none() {
        return Err(
            "ca is missing: TLS between nodes needs a file with the CAs that sign the nodes' certificates".into()
        );
    }
    let has_datagrams = config.transport == Kind::Udp || config.nodes.iter().any(|n| n.transport == Some(Kind::Udp));
    if has_datagrams {
        return Err("TLS does not cover datagrams (UDP): set `transport` to \"tcp\", or `tls.peers` to \"off\"".into());
    }
    Ok(())
}
