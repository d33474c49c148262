//! Commands that are printed for a shell, above all the one that starts an added node.

#[doc(hidden)]
pub use paxos_runtime::advice::word;
use paxos_runtime::options::split;
use std::borrow::Cow;
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;

/// Begins the names of the binaries in the Debian package, and with the feature `long-names`.
const LONG: &str = "paxos-";

/// What this binary's name has before `node` or `kv`.
static PREFIX: LazyLock<&str> = LazyLock::new(|| {
    let program = std::env::args_os().next().map(std::path::PathBuf::from).unwrap_or_default();
    let short = program.file_name().and_then(|name| name.to_str()?.strip_prefix(LONG));
    // `paxos-etcd` has that name in every installation, so its neighbours decide.
    let is_beside = |name| std::env::current_exe().is_ok_and(|own| own.with_file_name(name).exists());
    if matches!(short, Some("node" | "kv")) || is_beside("paxos-kv") && !is_beside("kv") { LONG } else { "" }
});

/// `text` with the names under which the binaries are installed, in all commands in backquotes.
#[doc(hidden)]
pub fn as_installed(text: &str) -> Cow<'_, str> {
    match *PREFIX {
        "" => text.into(),
        prefix => text.replace("`node ", &format!("`{prefix}node ")).replace("`kv ", &format!("`{prefix}kv ")).into(),
    }
}

/// An option with its value, to append to a command.
#[doc(hidden)]
pub fn option(name: &str, value: &str) -> String {
    // As a word of its own, such a value would be taken for an option.
    let between = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{between}{}", word(value))
}

/// The shell command that starts node `node` and joins it to `cluster`, given as its name and ID.
/// Other nodes reach the node at `rpc`, and clients at `http`. `data` is its data directory.
pub fn join_command(cluster: (&str, u64), node: u64, rpc: &str, http: &str, data: &str) -> String {
    let (name, id) = cluster;
    let [name, rpc, http, data] =
        [("cluster", name), ("rpc", rpc), ("http", http), ("data", data)].map(|(name, value)| option(name, value));
    format!("{}node join{name} --cluster-id {id:x} --node {node}{rpc}{http}{data}", *PREFIX)
}

/// The command that makes the certificate of node `node`, which is reached at `addresses`. A node
/// that the configuration `file` lists needs none of them.
#[doc(hidden)]
pub fn certs_command(file: Option<&Path>, node: u64, addresses: &[&str]) -> String {
    let host = |address: &&str| word(split(address).map_or(*address, |(host, _)| host));
    let mut hosts: Vec<String> = addresses.iter().map(|it| format!(" --node {node}={}", host(it))).collect();
    hosts.dedup();
    let file = file.map_or("CONFIG".into(), |file| word(&file.to_string_lossy()));
    format!("{}node certs {file}{}", *PREFIX, hosts.concat())
}

/// Whether an address, or a host, can be reached from its own host alone.
#[doc(hidden)]
pub fn is_loopback(address: &str) -> bool {
    let is_one = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
    };
    is_one(address) || split(address).is_some_and(|(host, _)| is_one(host))
}

/// The address for clients of a node with the address `rpc`: its port is as far from the other one
/// as in the two addresses of the `example`.
#[doc(hidden)]
pub fn usual_http(rpc: &str, example: Option<[&str; 2]>) -> String {
    let port_of = |address: &str| split(address).map(|(_, port)| i32::from(port));
    let distance = example.and_then(|[rpc, http]| Some(port_of(http)? - port_of(rpc)?)).unwrap_or(0);
    let (host, port) = split(rpc).unwrap_or((rpc, 0));
    let usual = u16::try_from(i32::from(port) + distance).ok().filter(|usual| ![0, port].contains(usual));
    format!("{host}:{}", usual.unwrap_or(4000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_one_word() {
        for (text, expected) in [
            ("db-1.example:3000", "db-1.example:3000"),
            ("[::1]:3000", "'[::1]:3000'"),
            ("my cluster; rm -r ~", "'my cluster; rm -r ~'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
        ] {
            assert_eq!(word(text), expected);
        }
        assert_eq!(option("cluster", "-a b"), " --cluster='-a b'");
    }
}
