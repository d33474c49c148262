//! The steps that messages advise, as complete commands for one node. A fenced node and `kv doctor`
//! print the same ones, and `tests/node/advice/` runs them.
//!
//! No step destroys anything. No node can know that its directory is dispensable: the peer that
//! refuses it may be the one with the wrong disk.

#![allow(clippy::disallowed_types, reason = "commands name files")]

use crate::options::{Options, TlsMode};
use paxos_model::mvcc::LabelKind;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Stands for the client URL of a member that serves, which an empty disk cannot know.
pub const MEMBER_URL: &str = "URL-OF-A-SERVING-MEMBER";

/// What to do if an embedded node cannot go on with its disk.
pub const EMBEDDED_WITHOUT_DISK: &str = "If the cluster serves your data without this node, call `Handle::replace` at \
    a member, and `Node::join` with its ticket and a new directory. If most voters are lost, call `Node::recover` with \
    the directory of a survivor, or `Node::restore` with a backup";

/// Text as one word of a shell.
pub fn word(text: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._:/-".contains(char);
    let is_word = !text.is_empty() && text.chars().all(is_plain);
    if is_word { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Where and how a node runs. The default has placeholders, for a node that does not tell.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Setup {
    pub node: u64,
    /// Its address for peers.
    pub rpc: String,
    http: String,
    has_tls: bool,
    /// The client URLs at which members are changed, separated by commas.
    pub endpoints: String,
    /// Its data directory, or etcd's `--data-dir`.
    data: String,
    /// Ends the names of new directories, and is not in use.
    serial: u32,
    /// The configuration file that lists it.
    file: Option<String>,
    /// The number of nodes in that file.
    pub nodes_in_file: u64,
    /// The name and the peer URLs of a member of `paxos-etcd`.
    etcd: Option<(String, String)>,
    /// Whether a program runs it through `paxos-embed`, so that calls take the place of commands.
    #[serde(skip)]
    pub is_embedded: bool,
}

impl Default for Setup {
    fn default() -> Setup {
        let [rpc, http, endpoints, data] = ["HOST:PORT", "HOST:HTTP-PORT", MEMBER_URL, "DATA-DIR"].map(String::from);
        Setup {
            node: 0,
            rpc,
            http,
            has_tls: false,
            endpoints,
            data,
            serial: 1,
            file: None,
            nodes_in_file: 0,
            etcd: None,
            is_embedded: false,
        }
    }
}

impl Setup {
    pub fn unknown(node: u64) -> Setup {
        Setup { node, ..Setup::default() }
    }

    /// That of node `node`, whose options are `config.nodes[index]`, and which `file` lists.
    pub fn of((config, index): (&Options, usize), node: u64, file: Option<&Path>) -> Setup {
        let own = &config.nodes[index];
        let serving = &config.serving;
        let absolute = |path: &Path| {
            std::path::absolute(path).as_deref().unwrap_or(path).components().as_path().display().to_string()
        };
        let label = |kind| serving.labels.iter().find(|it| (it.node, it.kind) == (node, kind)).map(|it| &*it.text);
        let etcd = label(LabelKind::Name).zip(label(LabelKind::PeerUrls)).map(|(name, urls)| {
            // The label has the URLs of the first start.
            let moved = format!("{}://{}", urls.split(':').next().unwrap_or_default(), own.rpc);
            (name.to_owned(), if urls.split(',').any(|url| url == moved) { urls.to_owned() } else { moved })
        });
        let mut setup = Setup {
            node,
            rpc: own.rpc.clone(),
            http: own.store.clone(),
            has_tls: config.tls.as_ref().is_some_and(|tls| tls.clients != TlsMode::Off)
                && !serving.tls.queries_peers_without_tls,
            data: absolute(own.data.ancestors().nth(2).filter(|_| etcd.is_some()).unwrap_or(&own.data)),
            file: file.map(absolute),
            nodes_in_file: file.map_or(0, |_| config.nodes.len() as u64),
            etcd,
            ..Setup::default()
        };
        let peers = config.nodes.iter().filter(|peer| peer.rpc != own.rpc && !peer.store.ends_with(":0"));
        let urls: Vec<String> = peers.map(|peer| setup.url_of(&peer.store)).collect();
        if !urls.is_empty() {
            setup.endpoints = urls.join(",");
        }
        while ["aside", "recovered"].iter().any(|purpose| Path::new(&setup.new_directory(purpose)).exists()) {
            setup.serial += 1;
        }
        setup
    }

    pub fn is_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    /// The URL of the client `address`, with this node's scheme.
    pub fn url_of(&self, address: &str) -> String {
        format!("{}://{address}", if self.has_tls { "https" } else { "http" })
    }

    /// etcd's `--data-dir` is usually a volume, so new directories stay inside it.
    fn new_directory(&self, purpose: &str) -> String {
        format!("{}{}{purpose}-{}", self.data, if self.is_etcd() { '/' } else { '.' }, self.serial)
    }

    /// How the subcommands of `node` name this node.
    fn arguments(&self) -> String {
        self.file.as_ref().map_or_else(|| word(&self.data), |file| format!("{} {}", word(file), self.node))
    }

    pub fn show_keys(&self) -> String {
        format!("`kv backup --data {} -`", word(&self.data))
    }

    pub fn init(&self) -> String {
        format!("stop it, run `node init {}`, and start it", self.arguments())
    }

    pub fn unfence(&self) -> String {
        format!("stop this node, run `node init {} --force`, and start it", word(&self.data))
    }

    pub fn move_aside(&self) -> String {
        let from = format!("{}{}", self.data, if self.is_etcd() { "/member" } else { "" });
        format!("`mv {} {}`", word(&from), word(&self.new_directory("aside")))
    }

    /// It changes nothing, and prints the next command.
    pub fn recover(&self) -> String {
        format!("`node recover {} --into {}`", self.arguments(), word(&self.new_directory("recovered")))
    }

    pub fn renew_certificates(&self) -> String {
        format!("`node certs {} --renew`", word(self.file.as_deref().unwrap_or("CONFIG")))
    }

    /// Makes a new member in the place of this one.
    pub fn replace(&self) -> String {
        self.join(true)
    }

    /// Makes a new member at these addresses, which no member has.
    pub fn add(&self) -> String {
        self.join(false)
    }

    /// The directory moves last, so it stays in place if no quorum agrees.
    fn join(&self, replaces: bool) -> String {
        let at = word(&self.endpoints);
        let aside = self.move_aside();
        let Some((name, urls)) = &self.etcd else {
            let verb = if replaces { format!("replace {}", self.node) } else { "add".into() };
            let change = format!("`kv --endpoint {at} member {verb} {} --http {}`", word(&self.rpc), word(&self.http));
            return format!("stop it, run {change} and {aside}, and start it with the printed command");
        };
        let member = format!("etcdctl --endpoints {at} member");
        // A wiped member may take itself for another number, so only its address identifies it.
        let id = format!("$({member} list | grep -F {} | cut -d, -f1)", word(&format!("//{},", self.rpc)));
        let remove = if replaces { format!("`{member} remove {id}`, ") } else { String::new() };
        format!(
            "stop it, run {remove}`{member} add {} --peer-urls {}` and {aside}, and start it with the printed \
             --initial-cluster and --initial-cluster-state",
            word(name),
            word(urls)
        )
    }

    /// Gives this node a new disk without a change of the members.
    pub fn replace_under_its_number(&self) -> String {
        let file = word(self.file.as_deref().unwrap_or("CONFIG"));
        let node = self.node;
        let peers = (0..self.nodes_in_file).filter(|peer| *peer != node);
        let each =
            peers.map(|peer| format!("`node replace {file} {peer} {node}`")).reduce(|all, one| all + ", " + &one);
        format!(
            "stop it, run {}, and start it; then stop each other node in turn, run its command, and start it: {}",
            self.move_aside(),
            each.unwrap_or_else(|| format!("`node replace {file} INDEX {node}`"))
        )
    }

    /// What to do if this node cannot go on with its disk, in whole sentences.
    pub fn without_its_disk(&self, may_be_level_0: bool) -> String {
        let same_number = match self.nodes_in_file {
            2 => format!(" If there are only two voters, {}.", self.replace_under_its_number()),
            3.. if may_be_level_0 => {
                format!(" If it has feature level 0, instead {}.", self.replace_under_its_number())
            }
            _ => String::new(),
        };
        format!(
            "If the cluster serves your data without this node, {}.{same_number} If most voters are lost or fenced, \
             replace none: `kv doctor` names the node for `node recover`",
            self.replace()
        )
    }
}
