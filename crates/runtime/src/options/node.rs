//! The options of one node: their names in the file, and the checks of their values.

use super::Kind;
use super::address::{self, is_host_without_port, split_host_port};
use super::{ConfigError, Options, config_error};
use crate::util::strict_json::{Object, present};
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

/// The basic options of one node: its data directory, its addresses and its transport.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "NodeInFile")]
pub struct NodeConfig {
    /// The node's data directory. No two nodes of a host share one. The file may also call this
    /// option `badger`, its name in the Go program that this one reimplements.
    pub data: PathBuf,
    /// The address at which other nodes reach this node: `host:port`.
    pub rpc: String,
    /// The address at which clients reach this node: `host:port`. The file may also call this
    /// option `http`.
    pub store: String,
    /// How this node sends messages to the others. Overrides the cluster-wide option `transport`.
    pub transport: Option<Kind>,
}

/// Where a node listens and dials, if not at the advertised addresses. The library takes these
/// without a [`NodeConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOptions {
    /// Where the node listens.
    pub listen: Listen,
    /// The `host:port` addresses of peers, by node number. They override the addresses in the
    /// replicated log, for use when those are outdated.
    pub peers: BTreeMap<u64, String>,
    pub(crate) spelling: UsedOptionAliases,
}

impl NodeOptions {
    /// Returns default options with the given listen addresses.
    pub(super) fn with_listen_addresses(listen: Listen) -> NodeOptions {
        NodeOptions { listen, spelling: UsedOptionAliases { badger: false, http: true }, ..NodeOptions::default() }
    }
}

/// A node's listen addresses, if they differ from its advertised ones. Each is a host, or
/// `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listen {
    /// The address on which the node listens for other nodes.
    pub rpc: Option<String>,
    /// The address on which the node listens for clients.
    pub http: Option<String>,
}

/// Records which name the configuration file uses for the options that have two names: `badger` or
/// `data`, and `http` or `store`. Error messages use the same name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsedOptionAliases {
    badger: bool,
    http: bool,
}

/// Any two values compare as equal, so that configurations that differ only in which alias of an
/// option they use are equal.
impl PartialEq for UsedOptionAliases {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for UsedOptionAliases {}

/// One entry of `nodes` as it is written in the configuration file. An option that has two names
/// has a field for each name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeInFile {
    #[serde(default, deserialize_with = "present")]
    data: Option<PathBuf>,
    #[serde(default, deserialize_with = "present")]
    badger: Option<PathBuf>,
    rpc: String,
    #[serde(default, deserialize_with = "present")]
    store: Option<String>,
    #[serde(default, deserialize_with = "present")]
    http: Option<String>,
    #[serde(default)]
    transport: Option<Kind>,
    #[serde(default)]
    listen: Listen,
}

impl TryFrom<NodeInFile> for NodeConfig {
    type Error = String;

    fn try_from(options: NodeInFile) -> Result<Self, String> {
        let NodeInFile { data, badger, rpc, store, http, transport, listen: _ } = options;
        let data = value_of_aliased_option("data", data, "badger", badger)?;
        let store = value_of_aliased_option("http", http, "store", store)?;
        Ok(NodeConfig { data, rpc, store, transport })
    }
}

impl From<NodeInFile> for NodeOptions {
    fn from(options: NodeInFile) -> Self {
        let spelling = UsedOptionAliases { badger: options.badger.is_some(), http: options.http.is_some() };
        NodeOptions { listen: options.listen, spelling, ..NodeOptions::default() }
    }
}

/// Returns the value of an option that has two names. Exactly one of them must be given.
fn value_of_aliased_option<T>(name: &str, value: Option<T>, old_name: &str, old_value: Option<T>) -> Result<T, String> {
    match (value, old_value) {
        (Some(value), None) | (None, Some(value)) => Ok(value),
        (None, None) => Err(format!("missing field `{name}`, which may also be written `{old_name}`")),
        (Some(_), Some(_)) => {
            Err(format!("`{name}` and `{old_name}` are two names of the same option, and both are given"))
        }
    }
}

/// Accepts one host for both addresses, or an object with `rpc` and `http`.
impl<'de> Deserialize<'de> for Listen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Addresses {
            #[serde(default, deserialize_with = "present")]
            rpc: Option<String>,
            #[serde(default, deserialize_with = "present", alias = "store")]
            http: Option<String>,
        }

        struct HostOrAddresses;

        impl<'de> Visitor<'de> for HostOrAddresses {
            type Value = Listen;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a host, or an object with `rpc` and `http`")
            }

            fn visit_str<E: de::Error>(self, host: &str) -> Result<Listen, E> {
                address::reject_url_or_bad_characters(host).map_err(E::custom)?;
                if !is_host_without_port(host) {
                    return Err(E::custom(format!(
                        "{host:?} is not a host without a port; to set ports, write {{\"rpc\": \"HOST:PORT\", \
                         \"http\": \"HOST:PORT\"}}"
                    )));
                }
                Ok(Listen { rpc: Some(host.to_owned()), http: Some(host.to_owned()) })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Listen, A::Error> {
                let Addresses { rpc, http } = Addresses::deserialize(MapAccessDeserializer::new(map))?;
                Ok(Listen { rpc, http })
            }
        }

        deserializer.deserialize_any(HostOrAddresses)
    }
}

/// One listen address that is set in the configuration file.
pub(crate) struct ListenOption {
    /// The option's path in the file, such as `nodes[0].listen.rpc`.
    pub(crate) path: String,
    /// The option's value, as `host:port`.
    pub(crate) address: String,
}

impl Options {
    /// Returns the options of node `index` that [`NodeConfig`] has no field for.
    pub fn details(&self, index: usize) -> NodeOptions {
        self.details.get(index).cloned().unwrap_or_default()
    }

    /// Returns the path of a node's option as spelled in the file, such as `nodes[0].http`. `name`
    /// is the field's name in [`NodeConfig`].
    pub fn field(&self, index: usize, name: &str) -> String {
        let UsedOptionAliases { badger, http, .. } = self.details(index).spelling;
        let name = match name {
            "data" if badger => "badger",
            "store" if http => "http",
            other => other,
        };
        format!("nodes[{index}].{name}")
    }

    /// Looks up the `listen` option of node `index`. `name` is `rpc` for the peer address, or
    /// `store` for the client address. Returns `None` if the option is not set: the node then
    /// listens on its advertised address.
    pub(crate) fn listen_option(&self, index: usize, name: &str) -> Option<ListenOption> {
        let Listen { rpc, http } = self.details(index).listen;
        let node = self.nodes.get(index)?;
        let is_rpc = name == "rpc";
        let name = if is_rpc { "rpc" } else { "http" };
        let listen = if is_rpc { rpc? } else { http? };
        let advertised = if is_rpc { &node.rpc } else { &node.store };
        let address = if is_host_without_port(&listen) {
            let host = if listen.parse::<Ipv6Addr>().is_ok() { format!("[{listen}]") } else { listen };
            format!("{host}:{}", split_host_port(advertised)?.1)
        } else {
            listen
        };
        Some(ListenOption { path: format!("nodes[{index}].listen.{name}"), address })
    }
}

/// Checks the options of all nodes.
pub(super) fn validate_node_options(config: &Options) -> Result<(), ConfigError> {
    // Port 0 means any free port. It is allowed in `store`, the client address, because the node
    // prints that address at startup. A node with peers may not use port 0 in `rpc` or `listen`,
    // because others cannot learn the chosen port.
    let any_port = |path: &str| {
        config_error(format!(
            "{path}: port 0 stands for any free port, but peers and clients must know the port. \
             Choose a port other than 0"
        ))
    };
    let has_peers = config.nodes.len() > 1;
    let mut addresses: BTreeMap<&str, String> = BTreeMap::new();
    let mut directories: BTreeMap<(&str, &Path), String> = BTreeMap::new();
    for (index, node) in config.nodes.iter().enumerate() {
        for (name, address) in [("rpc", &node.rpc), ("store", &node.store)] {
            let path = config.field(index, name);
            let port = address::check(address).or_else(|why| config_error(format!("{path}: {why}")))?;
            if port == 0 && has_peers && name == "rpc" {
                return any_port(&path);
            }
            if port != 0
                && let Some(other) = addresses.insert(address, path.clone())
            {
                return config_error(format!("{path}: {address:?} is also used as {other}"));
            }
        }
        let Listen { rpc, http } = &config.details(index).listen;
        for (name, address) in [("rpc", rpc), ("http", http)] {
            let Some(address) = address else { continue };
            let path = format!("nodes[{index}].listen.{name}");
            address::reject_url_or_bad_characters(address).or_else(|why| config_error(format!("{path}: {why}")))?;
            match split_host_port(address) {
                _ if is_host_without_port(address) => {}
                Some((_, 0)) if has_peers => return any_port(&path),
                Some(_) => {}
                None => return config_error(format!("{path}: {address:?} is neither a host nor host:port")),
            }
        }
        let path = config.field(index, "data");
        if node.data.as_os_str().is_empty() {
            return config_error(format!("{path}: is empty"));
        }
        // Nodes on different hosts may use the same path. If one host appears under two names, this
        // check misses the conflict, but the lock on the data directory detects it at startup.
        let host = split_host_port(&node.rpc).map_or("", |(host, _)| host);
        if let Some(other) = directories.insert((host, &node.data), path.clone()) {
            return config_error(format!(
                "{path}: the data directory {} is also {other}, on the same host",
                node.data.display()
            ));
        }
    }
    Ok(())
}

/// Reads the nodes, each of which must be an object with named options.
pub(super) fn deserialize_nodes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<NodeConfig>, D::Error> {
    Vec::deserialize(deserializer).map(|nodes| nodes.into_iter().map(|Object(node)| node).collect())
}
