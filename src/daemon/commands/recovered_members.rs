//! Handles the members that `node recover --add` adds to the new cluster: their addresses, their
//! certificates, and the commands that start them.

use crate::daemon::output::print_line;
use crate::join_command::{guess_client_address, option, shell_quote, with_installed_binary_names};
use paxos_runtime::options::{Options, check_advertised_address, split_host_port};
use paxos_runtime::tls::authority::{Authority, Wanted};
use paxos_runtime::util::text_file;
use std::path::Path;
use std::sync::Arc;

/// The number of days for which the certificate of an added node is valid. The command `node certs`
/// uses the same period.
const CERTIFICATE_VALIDITY_DAYS: u32 = 365;
/// The maximum number of nodes that one recovery adds.
const ADDED_NODES_MAX: usize = 8;

/// A node's addresses for peers and for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub rpc: Arc<str>,
    pub http: Arc<str>,
}

impl Addresses {
    /// Returns the address for peers, and then the address for clients.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<str>> {
        [&self.rpc, &self.http].into_iter()
    }
}

/// Parses and validates the values of `--add`. `own` holds the addresses of the node that is being
/// recovered, and `lost` those of the old cluster's other members.
pub fn parse_added_nodes(add: &[String], own: &Addresses, lost: &[Addresses]) -> Result<Vec<Addresses>, String> {
    let mut all = vec![own.clone()];
    for text in add {
        let (rpc, http) =
            text.split_once(',').map_or((text.trim(), None), |(rpc, http)| (rpc.trim(), Some(http.trim())));
        let previous_http = lost.iter().find(|old| *old.rpc == *rpc).map(|old| old.http.clone());
        let http = http.map(Arc::from).or(previous_http).unwrap_or_else(|| {
            guess_client_address(
                rpc,
                Some(crate::join_command::ExistingNodeAddresses { rpc: &own.rpc, http: &own.http }),
            )
            .into()
        });
        let new = Addresses { rpc: rpc.into(), http };
        for address in new.iter() {
            check_advertised_address(address).map_err(|why| format!("--add: {why}"))?;
        }
        let is_taken = |address: &Arc<str>| all.iter().flat_map(Addresses::iter).any(|other| other == address);
        if let Some(taken) = new.iter().find(|address| is_taken(address) || new.rpc == new.http) {
            return Err(format!(
                "--add: {taken} is used twice. Give each node its own addresses, as in --add RPC,HTTP"
            ));
        }
        all.push(new);
    }
    if add.len() > ADDED_NODES_MAX {
        return Err(format!(
            "--add may be given at most {ADDED_NODES_MAX} times. Add further nodes with `kv member add`"
        ));
    }
    Ok(all.split_off(1))
}

pub fn host(address: &str) -> &str {
    split_host_port(address).map_or(address, |(host, _)| host)
}

/// Whether `directory` has a CA that this process may read, and can take new certificates. The new
/// store is complete by now, so a read-only directory must not make the recovery fail.
fn can_issue_certificates(directory: &Path) -> bool {
    ["ca.key", "ca.pem"].iter().all(|name| text_file::read_bytes(directory.join(name)).is_ok())
        && paxos_runtime::storage::location::check_writable_directory(directory).is_ok()
}

/// Creates certificates for the `added` nodes of `cluster`, if the CA's key is in the same writable
/// directory as its certificate. Otherwise prints the command that creates them. `file` is the path
/// from which `config` was read.
pub fn create_certificates(
    added: &[(u64, Addresses)],
    cluster: &str,
    config: &Options,
    file: &str,
) -> Result<(), String> {
    let Some(tls) = config.tls.as_ref().filter(|_| !added.is_empty()) else { return Ok(()) };
    let directory = tls.certificate.parent().unwrap_or(Path::new("."));
    if !tls.certificate.ends_with("node{node}.pem") {
        print_line(format_args!("Each new node needs a certificate for its host, in {}", tls.certificate.display()));
    } else if can_issue_certificates(directory) {
        let authority = Authority::open(directory, cluster)?;
        for (node, addresses) in added {
            authority.certify(
                &Wanted::Node(*node, addresses.iter().map(|it| host(it).into()).collect()),
                CERTIFICATE_VALIDITY_DAYS,
                false,
            )?;
        }
        print_line(format_args!(
            "The new nodes have their certificates in {}. Copy to each host its own node files, ca.pem, revoked.pem and {file}",
            directory.display()
        ));
    } else {
        let hosts =
            added.iter().flat_map(|(node, addresses)| addresses.iter().map(move |it| format!("{node}={}", host(it))));
        let mut hosts: Vec<String> = hosts.map(|node| option("node", &node)).collect();
        hosts.dedup();
        print_line(format_args!(
            "Create the new nodes' certificates on the host that has ca.key, with --into naming the key's directory. Copy to each host its own node \
             files, ca.pem, revoked.pem and {file}:"
        ));
        print_line(format_args!("{} {}{}", node_command_line("certs"), shell_quote(file), hosts.concat()));
    }
    Ok(())
}

/// Returns the command line that runs the subcommand `task` of the `node` binary, using the name
/// under which that binary is installed.
pub fn node_command_line(task: &str) -> String {
    with_installed_binary_names(&format!("`node {task}")).trim_start_matches('`').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_node_needs_addresses_that_peers_can_dial() {
        let own = Addresses { rpc: "a:3000".into(), http: "a:4000".into() };
        let add = |text: &str| parse_added_nodes(&[text.to_owned()], &own, &[]);
        assert_eq!(add(" b:3000 "), Ok(vec![Addresses { rpc: "b:3000".into(), http: "b:4000".into() }]));
        for (text, why) in [
            ("http://b:3000", "is a URL"),
            ("b:3000,https://b:4000", "is a URL"),
            ("b:3000 b:4000", "it contains ' '"),
            ("b:3000,c:3000,d:3000", "it contains ','"),
            ("b:0", "cannot be 0"),
        ] {
            assert!(add(text).is_err_and(|error| error.contains(why)), "{text}");
        }
    }
}
