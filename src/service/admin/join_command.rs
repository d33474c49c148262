//! Builds shell commands that are printed for the operator, such as the `node join` command that
//! starts a newly added node.

pub use paxos_runtime::advice::shell_quote;
use paxos_runtime::options::split_host_port;
use std::borrow::Cow;
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;

/// The prefix that the binaries' names have (`paxos-node`, `paxos-kv`) if they come from the Debian
/// package, or were built with the Cargo feature `long-names`.
const LONG_BINARY_NAME_PREFIX: &str = "paxos-";

/// The prefix with which `node` and `kv` are installed: [`LONG_BINARY_NAME_PREFIX`], or the empty
/// string.
static INSTALLED_NAME_PREFIX: LazyLock<&str> = LazyLock::new(|| {
    let binary = std::env::args_os().next().map(std::path::PathBuf::from).unwrap_or_default();
    let unprefixed = binary.file_name().and_then(|name| name.to_str()?.strip_prefix(LONG_BINARY_NAME_PREFIX));
    // The running binary's own name proves nothing if it is `paxos-etcd`, which begins with
    // `paxos-` in every installation. So also check whether the client in the same directory is
    // named `kv` or `paxos-kv`.
    let has_sibling = |name| std::env::current_exe().is_ok_and(|path| path.with_file_name(name).exists());
    if matches!(unprefixed, Some("node" | "kv")) || has_sibling("paxos-kv") && !has_sibling("kv") {
        LONG_BINARY_NAME_PREFIX
    } else {
        ""
    }
});

/// Rewrites the backquoted `node` and `kv` commands in `text` to use the installed names of these
/// binaries.
pub fn with_installed_binary_names(text: &str) -> Cow<'_, str> {
    match *INSTALLED_NAME_PREFIX {
        "" => text.into(),
        prefix => text.replace("`node ", &format!("`{prefix}node ")).replace("`kv ", &format!("`{prefix}kv ")).into(),
    }
}

/// Formats ` --name value`, quoted for the shell, for appending to a command.
pub fn option(name: &str, value: &str) -> String {
    // As a separate argument, a value that begins with `-` would be parsed as an option.
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", shell_quote(value))
}

/// Returns the shell command that starts node `node` and joins it to `cluster`, given as its name
/// and ID. Other nodes reach the node at `rpc`, and clients at `http`. `data` is its data
/// directory.
pub fn join_command(cluster: (&str, u64), node: u64, rpc: &str, http: &str, data: &str) -> String {
    let (name, id) = cluster;
    let [name, rpc, http, data] =
        [("cluster", name), ("rpc", rpc), ("http", http), ("data", data)].map(|(name, value)| option(name, value));
    format!("{}node join{name} --cluster-id {id:x} --node {node}{rpc}{http}{data}", *INSTALLED_NAME_PREFIX)
}

/// Returns the command that creates the certificate of node `node`, which is reachable at
/// `addresses`. `addresses` may be empty if the configuration `file` lists the node.
pub fn certs_command(file: Option<&Path>, node: u64, addresses: &[&str]) -> String {
    let host = |address: &&str| shell_quote(split_host_port(address).map_or(*address, |(host, _)| host));
    let mut hosts: Vec<String> = addresses.iter().map(|it| format!(" --node {node}={}", host(it))).collect();
    hosts.dedup();
    let file = file.map_or("CONFIG".into(), |file| shell_quote(&file.to_string_lossy()));
    format!("{}node certs {file}{}", *INSTALLED_NAME_PREFIX, hosts.concat())
}

/// Returns whether `address`, with or without a port, is reachable only from its own host.
pub fn is_loopback(address: &str) -> bool {
    let is_loopback_host = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
    };
    is_loopback_host(address) || split_host_port(address).is_some_and(|(host, _)| is_loopback_host(host))
}

/// The peer and client addresses of an existing node. [`guess_client_address`] assumes that a new
/// node has the same difference between its two ports.
pub struct ExistingNodeAddresses<'a> {
    /// The address for peers.
    pub rpc: &'a str,
    /// The address for clients.
    pub http: &'a str,
}

/// Guesses the client address of a node from its peer address `rpc`.
///
/// `example` has the peer and client addresses of another node, and the guess uses the same offset
/// between the two ports. If that gives no usable port, the port is 4000.
pub fn guess_client_address(rpc: &str, example: Option<ExistingNodeAddresses<'_>>) -> String {
    let port_of = |address: &str| split_host_port(address).map(|(_, port)| i32::from(port));
    let offset =
        example.and_then(|ExistingNodeAddresses { rpc, http }| Some(port_of(http)? - port_of(rpc)?)).unwrap_or(0);
    let (host, port) = split_host_port(rpc).unwrap_or((rpc, 0));
    let http_port = u16::try_from(i32::from(port) + offset).ok().filter(|http_port| ![0, port].contains(http_port));
    format!("{host}:{}", http_port.unwrap_or(4000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_stays_one_shell_word() {
        for (text, expected) in [
            ("db-1.example:3000", "db-1.example:3000"),
            ("[::1]:3000", "'[::1]:3000'"),
            ("my cluster; rm -r ~", "'my cluster; rm -r ~'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
        ] {
            assert_eq!(shell_quote(text), expected);
        }
        assert_eq!(option("cluster", "-a b"), " --cluster='-a b'");
    }
}
