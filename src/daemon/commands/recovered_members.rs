//! The members that `node recover --add` gives the new cluster: their addresses, their
//! certificates, and the commands that start them.

use crate::daemon::output::print_line;
use crate::join_command::{as_installed, option, usual_http, word};
use crate::tls::authority::{Authority, Wanted};
use paxos_model::replica::registration::TEXT_MAX;
use paxos_runtime::options::{Options, check_advertised, split};
use std::path::Path;
use std::sync::Arc;

/// How long a new certificate is valid, as with `node certs`.
const DAYS: u32 = 365;
/// The most nodes that one recovery adds.
const ADDED_MAX: usize = 8;

/// A node's addresses for peers and for clients.
pub type Addresses = [Arc<str>; 2];

/// The addresses in the values of `--add`. The recovered node has `own`, and the other members of
/// the old cluster had those that are `lost`.
pub fn addresses(add: &[String], own: &Addresses, lost: &[Addresses]) -> Result<Vec<Addresses>, String> {
    let mut all = vec![own.clone()];
    for text in add {
        let (rpc, http) =
            text.split_once(',').map_or((text.trim(), None), |(rpc, http)| (rpc.trim(), Some(http.trim())));
        let before = lost.iter().find(|[old, _]| **old == *rpc).map(|[_, http]| http.clone());
        let http = http.map(Arc::from).or(before).unwrap_or_else(|| usual_http(rpc, Some([&own[0], &own[1]])).into());
        let new: Addresses = [rpc.into(), http];
        for address in &new {
            check_advertised(address).map_err(|why| format!("--add: {why}"))?;
            if address.len() > TEXT_MAX {
                return Err(format!("--add: {address:?} has more than {TEXT_MAX} bytes"));
            }
        }
        if let Some(taken) =
            new.iter().find(|address| all.iter().flatten().any(|other| other == *address) || new[0] == new[1])
        {
            return Err(format!(
                "--add: {taken} is used twice. Give each node its own addresses, as in --add RPC,HTTP"
            ));
        }
        all.push(new);
    }
    if add.len() > ADDED_MAX {
        return Err(format!("--add may be given {ADDED_MAX} times. Add further nodes with `kv member add`"));
    }
    Ok(all.split_off(1))
}

pub fn host(address: &str) -> &str {
    split(address).map_or(address, |(host, _)| host)
}

/// Makes certificates for the `added` nodes of `cluster`, if the key of the CA is beside its
/// certificate. Otherwise prints the command that does it. `file` has the options `config`.
pub fn certify(added: &[(u64, Addresses)], cluster: &str, config: &Options, file: &str) -> Result<(), String> {
    let Some(tls) = config.tls.as_ref().filter(|_| !added.is_empty()) else { return Ok(()) };
    let directory = tls.certificate.parent().unwrap_or(Path::new("."));
    if !tls.certificate.ends_with("node{node}.pem") {
        print_line(format_args!("Each new node needs a certificate for its host, in {}", tls.certificate.display()));
    } else if directory.join("ca.key").exists() && directory.join("ca.pem").exists() {
        let authority = Authority::open(directory, cluster)?;
        for (node, addresses) in added {
            authority.certify(
                &Wanted::Node(*node, addresses.iter().map(|it| host(it).into()).collect()),
                DAYS,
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
            "Make certificates for the new nodes where ca.key is, with --into for its directory. Copy to each host its own node \
             files, ca.pem, revoked.pem and {file}:"
        ));
        print_line(format_args!("{} {}{}", command("certs"), word(file), hosts.concat()));
    }
    Ok(())
}

/// A command of this program, under the name by which it is installed.
pub fn command(task: &str) -> String {
    as_installed(&format!("`node {task}")).trim_start_matches('`').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_node_needs_addresses_that_peers_can_dial() {
        let add = |text: &str| addresses(&[text.to_owned()], &["a:3000".into(), "a:4000".into()], &[]);
        assert_eq!(add(" b:3000 "), Ok(vec![["b:3000".into(), "b:4000".into()]]));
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
