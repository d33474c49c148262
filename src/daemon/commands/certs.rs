//! `node certs`: creates a certificate authority (CA) and TLS certificates, for operators who have
//! no CA of their own.

use crate::daemon::output::print_line;
use crate::daemon::serve::LocalNodeId;
use crate::typed::{DAYS, duration};
use clap::Args;
use paxos_runtime::options::Options;
use paxos_runtime::options::split_host_port;
use paxos_runtime::tls::authority::{Authority, Wanted};
use paxos_runtime::util::text_file;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

#[derive(Args)]
pub struct CertsArguments {
    /// The cluster's configuration file. A certificate is issued for each node in it.
    config: PathBuf,
    /// The directory for all certificates and keys. Anyone who has the `ca.key` in it can issue
    /// certificates, so do not copy that file to the nodes.
    #[arg(long, value_name = "DIR", default_value = "tls")]
    into: PathBuf,
    /// Also issues a client certificate with this name.
    #[arg(long = "user", value_name = "NAME")]
    users: Vec<String>,
    /// Issues a certificate for node NUMBER at HOST. Use this for a node that is not in the
    /// configuration file.
    #[arg(long = "node", value_name = "NUMBER=HOST", value_parser = parse_node_and_host, value_delimiter = ',')]
    nodes: Vec<(u64, String)>,
    /// How long the certificates are valid.
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = duration::<u32>(DAYS, 1..=3650))]
    days: u32,
    /// Replaces all certificates in the directory, and makes one for each node in the configuration
    /// file that has none. A revoked certificate is replaced only if it belongs to a node in that
    /// file, or if `--user` or `--node` names its holder.
    #[arg(long)]
    renew: bool,
    /// Creates a new CA, which signs all future certificates. The current CA remains trusted.
    #[arg(long)]
    new_authority: bool,
    /// Trusts only the newest CA from now on.
    #[arg(long, conflicts_with = "new_authority")]
    forget_old_authority: bool,
    /// Revokes a certificate, without issuing any new ones.
    #[arg(long, value_name = "FILE")]
    revoke: Vec<PathBuf>,
}

fn parse_node_and_host(text: &str) -> Result<(u64, String), String> {
    let parts = text
        .split_once('=')
        .and_then(|(number, address)| Some((number.trim().parse().ok()?, host_of_address(address))));
    let is_host = |host: &str| !host.is_empty() && !host.contains(|it: char| it.is_whitespace() || "/@?#".contains(it));
    parts.filter(|(_, host)| is_host(host)).ok_or_else(|| "the argument must be NUMBER=HOST, not a URL".into())
}

/// Returns the host of `address`, which is `host:port` or only a host.
fn host_of_address(address: &str) -> String {
    let is_bare = address.parse::<IpAddr>().is_ok();
    split_host_port(address).filter(|_| !is_bare).map_or(address, |(host, _)| host).to_owned()
}

/// Appends to the startup error `why` a hint to run `command`, which creates the node's
/// certificate. Returns `why` unchanged if the node's TLS files are usable.
pub fn append_certificate_hint(why: String, config: &Options, local_node: LocalNodeId, command: &str) -> String {
    let own = config.nodes.get(local_node.index());
    if own.is_none_or(|own| paxos_runtime::tls::check_tls_files(config, local_node.number(), &own.rpc).is_ok()) {
        return why;
    }
    format!(
        "{why}. If this node has no certificate yet, create one on the host that has tls/ca.key (add --into if \
         the CA is in another directory), and copy it to this host: {command}"
    )
}

impl CertsArguments {
    pub fn run(self) -> Result<(), String> {
        let config = crate::daemon::config_file::read(&self.config).map_err(|error| error.to_string())?;
        let is_new = !self.into.join("ca.pem").exists();
        if is_new && (self.renew || self.new_authority || self.forget_old_authority || !self.revoke.is_empty()) {
            return Err(format!(
                "{}: there is no CA in this directory. Set --into to the directory that has ca.pem",
                self.into.display()
            ));
        }
        let mut authority = Authority::open(&self.into, &config.cluster)?;
        let ca_file = self.into.join("ca.pem").display().to_string();
        if is_new {
            print_line(format_args!("{ca_file} (a new CA)"));
        }
        if self.new_authority {
            authority = authority.renew()?;
            print_line(format_args!("{ca_file} (a new CA, and the earlier ones)"));
        }
        if self.forget_old_authority {
            authority.forget_others()?;
            print_line(format_args!("{ca_file} (only the newest CA)"));
        }
        if !self.revoke.is_empty() {
            for file in &self.revoke {
                let list = authority.revoke(file)?;
                print_line(format_args!("{} is revoked by {}", file.display(), list.display()));
            }
            return Ok(());
        }
        let mut nodes: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (number, node) in (0..).zip(&config.nodes) {
            nodes.entry(number).or_default().extend([host_of_address(&node.rpc), host_of_address(&node.store)]);
        }
        for (number, host) in self.nodes {
            nodes.entry(number).or_default().push(host);
        }
        let mut users: BTreeSet<String> = self.users.into_iter().collect();
        if self.renew {
            for holder in authority.holders()? {
                match holder {
                    // The hosts in the configuration file take precedence over those in the old
                    // certificate.
                    Wanted::Node(number, hosts) => drop(nodes.entry(number).or_insert(hosts)),
                    Wanted::User(name) => drop(users.insert(name)),
                }
            }
        }
        let nodes = nodes.into_iter().map(|(number, hosts)| Wanted::Node(number, hosts));
        let mut has_changed = self.new_authority || self.forget_old_authority;
        for wanted in nodes.chain(users.into_iter().map(Wanted::User)) {
            if let Some(file) = authority.certify(&wanted, self.days, self.renew)? {
                print_line(format_args!("{}", file.display()));
                has_changed = true;
            }
        }
        if !has_changed {
            let into = self.into.display();
            print_line(format_args!(
                "Nothing was made: {into} has these certificates already. --renew replaces all of these certificates"
            ));
        }
        if config.tls.is_none() {
            let into = self.into.display();
            let file = self.config.display();
            print_line(format_args!(
                "Copy to each host its own node files, ca.pem and revoked.pem. Add this to {file}:"
            ));
            // Read the file again only if it is a regular file: a named pipe would block until
            // another writer opens it.
            if self.config.is_file()
                && text_file::read(&self.config).is_ok_and(|text| text.trim_start().starts_with('['))
            {
                print_line(format_args!(
                    r#"  (the configuration file is only a list of nodes: change it to {{"nodes": LIST, "tls": ...}})"#
                ));
            }
            print_line(format_args!(
                r#"  "tls": {{"certificate": "{into}/node{{node}}.pem", "key": "{into}/node{{node}}.key", "ca": "{into}/ca.pem", "client_ca": "{into}/ca.pem", "revoked": "{into}/revoked.pem"}}"#
            ));
        }
        Ok(())
    }
}
