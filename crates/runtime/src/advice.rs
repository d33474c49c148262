//! Builds the recovery instructions in error messages, as complete shell commands for one node. A
//! node that is fenced (barred from voting and from serving clients) prints the same instructions
//! as `kv doctor`. The tests in `tests/node/advice/` run them.
//!
//! No instruction deletes data, because a node cannot know that its data is dispensable. If a peer
//! rejects this node for having an unexpected disk ID, that peer may itself be the one with the
//! wrong disk.

#![allow(clippy::disallowed_types, reason = "commands name files")]

use crate::options::{Options, TlsMode};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Placeholder for the client URL of a working member. A node with an empty disk knows no such URL.
pub const MEMBER_URL_PLACEHOLDER: &str = "URL-OF-A-SERVING-MEMBER";

/// Quotes `text`, if necessary, so that a shell reads it as one word.
pub fn shell_quote(text: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._:/-".contains(char);
    let needs_no_quotes = !text.is_empty() && text.chars().all(is_plain);
    if needs_no_quotes { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The addresses and paths of a node, from which the recovery commands in its error messages are
/// built. The default value has placeholders such as `HOST:PORT`, for a node whose addresses and
/// paths are unknown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSetup {
    /// The number of the node that the advice is about.
    pub node: u64,
    /// The address on which the node listens for peers.
    pub rpc: String,
    /// The address on which the node listens for clients.
    http: String,
    has_tls: bool,
    /// The client URLs to which membership commands are sent, separated by commas.
    pub endpoints: String,
    /// The node's data directory, or etcd's `--data-dir`.
    data: String,
    /// The number at the end of the directory names that the advice proposes, such as the 1 in
    /// `data.aside-1`. It is chosen so that these directories do not exist yet.
    #[serde(rename = "serial")]
    directory_suffix: u32,
    /// The configuration file that lists the node.
    file: Option<String>,
    /// The number of nodes in that file.
    pub nodes_in_file: u64,
    /// The member's name and its peer URLs, if the node runs as `paxos-etcd`.
    etcd: Option<(String, String)>,
}

impl Default for NodeSetup {
    fn default() -> NodeSetup {
        let [rpc, http, endpoints, data] =
            ["HOST:PORT", "HOST:HTTP-PORT", MEMBER_URL_PLACEHOLDER, "DATA-DIR"].map(String::from);
        NodeSetup {
            node: 0,
            rpc,
            http,
            has_tls: false,
            endpoints,
            data,
            directory_suffix: 1,
            file: None,
            nodes_in_file: 0,
            etcd: None,
        }
    }
}

impl NodeSetup {
    /// Returns the settings of node `node` with placeholders, such as `HOST:PORT`, for all its
    /// addresses and paths.
    pub fn with_placeholders(node: u64) -> NodeSetup {
        NodeSetup { node, ..NodeSetup::default() }
    }

    /// Returns the setup of node `node`, whose options are `config.nodes[index]`. `file` is the
    /// configuration file that lists the node. `etcd` is its name and its peer URLs, if it runs as
    /// `paxos-etcd`.
    pub fn from_options(
        config: &Options,
        index: usize,
        node: u64,
        file: Option<&Path>,
        etcd: Option<(&str, &str)>,
    ) -> NodeSetup {
        let node_options = &config.nodes[index];
        let serving = &config.serving;
        let absolute = |path: &Path| {
            std::path::absolute(path).as_deref().unwrap_or(path).components().as_path().display().to_string()
        };
        let etcd = etcd.map(|(name, urls)| {
            // `urls` are the peer URLs with which the member first started. The node may have moved
            // to another address since then.
            let current_url = format!("{}://{}", urls.split(':').next().unwrap_or_default(), node_options.rpc);
            (name.to_owned(), if urls.split(',').any(|url| url == current_url) { urls.to_owned() } else { current_url })
        });
        let mut setup = NodeSetup {
            node,
            rpc: node_options.rpc.clone(),
            http: node_options.store.clone(),
            has_tls: config.tls.as_ref().is_some_and(|tls| tls.clients != TlsMode::Off)
                && !serving.tls.queries_peers_without_tls,
            data: absolute(
                node_options.data.ancestors().nth(2).filter(|_| etcd.is_some()).unwrap_or(&node_options.data),
            ),
            file: file.map(absolute),
            nodes_in_file: file.map_or(0, |_| config.nodes.len() as u64),
            etcd,
            ..NodeSetup::default()
        };
        let peers = config.nodes.iter().filter(|peer| peer.rpc != node_options.rpc && !peer.store.ends_with(":0"));
        let urls: Vec<String> = peers.map(|peer| setup.client_url_for_address(&peer.store)).collect();
        if !urls.is_empty() {
            setup.endpoints = urls.join(",");
        }
        while ["aside", "recovered"].iter().any(|purpose| Path::new(&setup.unused_directory_path(purpose)).exists()) {
            setup.directory_suffix += 1;
        }
        setup
    }

    /// Whether the node runs as `paxos-etcd`.
    pub fn is_paxos_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    /// Returns the URL for the client address `address`, with this node's scheme.
    pub fn client_url_for_address(&self, address: &str) -> String {
        format!("{}://{address}", if self.has_tls { "https" } else { "http" })
    }

    /// Returns an unused path for a directory that is named after `purpose`, such as
    /// `data.aside-1`. The path is next to the data directory. For `paxos-etcd` it is inside
    /// `--data-dir` instead, because that is usually a mounted volume.
    fn unused_directory_path(&self, purpose: &str) -> String {
        format!("{}{}{purpose}-{}", self.data, if self.is_paxos_etcd() { '/' } else { '.' }, self.directory_suffix)
    }

    /// Returns the arguments that identify this node to the subcommands of `node`.
    fn node_arguments(&self) -> String {
        self.file
            .as_ref()
            .map_or_else(|| shell_quote(&self.data), |file| format!("{} {}", shell_quote(file), self.node))
    }

    /// Returns the command that prints the keys in the data directory.
    pub fn show_keys_command(&self) -> String {
        format!("`kv backup --data {} -`", shell_quote(&self.data))
    }

    /// Returns instructions for the operator to initialize this node's data directory.
    pub fn init_instructions(&self) -> String {
        format!("stop this node, run `node init {}`, and start the node again", self.node_arguments())
    }

    /// Returns the steps that force this node to vote and serve again after it was fenced (barred
    /// from doing so).
    pub fn unfence_instructions(&self) -> String {
        format!("stop this node, run `node init {} --force`, and start it", shell_quote(&self.data))
    }

    /// Returns the command that renames the data directory, so that the node starts with an empty
    /// one.
    pub fn move_data_aside_command(&self) -> String {
        let from = format!("{}{}", self.data, if self.is_paxos_etcd() { "/member" } else { "" });
        format!("`mv {} {}`", shell_quote(&from), shell_quote(&self.unused_directory_path("aside")))
    }

    /// Returns the first command for building a new cluster from this node's data. That command
    /// changes nothing, and only prints the command to run next.
    pub fn recover_command(&self) -> String {
        format!(
            "`node recover {} --into {}`",
            self.node_arguments(),
            shell_quote(&self.unused_directory_path("recovered"))
        )
    }

    /// Returns the command that renews the node's certificates.
    pub fn renew_certificates_command(&self) -> String {
        format!("`node certs {} --renew`", shell_quote(self.file.as_deref().unwrap_or("CONFIG")))
    }

    /// Returns instructions for the operator to remove this member and add the node as a new
    /// member.
    pub fn replace_member_instructions(&self) -> String {
        self.join_instructions(true)
    }

    /// Returns the steps that add this node to the cluster as a new member. No current member may
    /// have this node's addresses.
    pub fn add_member_instructions(&self) -> String {
        self.join_instructions(false)
    }

    /// Returns the steps by which this node joins as a new member. If `replaces` is set, the steps
    /// also remove the node's old membership. The data directory is moved aside last, so that it
    /// stays in place if no quorum agrees to the membership change.
    fn join_instructions(&self, replaces: bool) -> String {
        let endpoints_argument = shell_quote(&self.endpoints);
        let move_aside_command = self.move_data_aside_command();
        let Some((name, urls)) = &self.etcd else {
            let verb = if replaces { format!("replace {}", self.node) } else { "add".into() };
            let change = format!(
                "`kv --endpoint {endpoints_argument} member {verb} {} --http {}`",
                shell_quote(&self.rpc),
                shell_quote(&self.http)
            );
            return format!(
                "stop this node, run {change} and {move_aside_command}, and start the node with the printed command"
            );
        };
        let member = format!("etcdctl --endpoints {endpoints_argument} member");
        // A member whose disk was wiped may not know its own number, so the command looks up the
        // member's ID by its peer address.
        let id = format!("$({member} list | grep -F {} | cut -d, -f1)", shell_quote(&format!("//{},", self.rpc)));
        let remove = if replaces { format!("`{member} remove {id}`, ") } else { String::new() };
        format!(
            "stop this node, run {remove}`{member} add {} --peer-urls {}` and {move_aside_command}, and \
             start the node with the printed \
             --initial-cluster and --initial-cluster-state",
            shell_quote(name),
            shell_quote(urls)
        )
    }

    /// Returns instructions for the operator to give this node a new disk while it keeps its node
    /// number, so that no membership change is needed.
    pub fn replace_disk_instructions(&self) -> String {
        let file = shell_quote(self.file.as_deref().unwrap_or("CONFIG"));
        let node = self.node;
        let peers = (0..self.nodes_in_file).filter(|peer| *peer != node);
        let commands = peers.map(|peer| format!("`node replace {file} {peer} {node}`"));
        let command_list = commands.reduce(|list, command| list + ", " + &command);
        format!(
            "stop this node, run {}, and start it; then stop each other node in turn, run that node's \
             command from this list, and start that node again: {}",
            self.move_data_aside_command(),
            command_list.unwrap_or_else(|| format!("`node replace {file} INDEX {node}`"))
        )
    }

    /// Returns the advice, in whole sentences, for a node whose data directory can no longer be
    /// used.
    pub fn lost_disk_advice(&self) -> String {
        let alternative = match self.nodes_in_file {
            2 => format!(" If there are only two voters, {}.", self.replace_disk_instructions()),
            _ => String::new(),
        };
        format!(
            "If the cluster serves your data without this node, {}.{alternative} If most voters are lost or fenced, \
             replace none: run `kv doctor`, which names the node on which to run `node recover`",
            self.replace_member_instructions()
        )
    }
}
