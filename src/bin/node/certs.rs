//! `node certs`: makes an authority and certificates, for those who have none.

use super::output::print_line;
use clap::Args;
use paxos::config::Config;
use paxos::text_file;
use paxos::tls::authority::{Authority, Wanted};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct Certs {
    /// The configuration file.
    config: PathBuf,
    /// The directory for all certificates and keys. Its `ca.key` can make any certificate: keep it
    /// away from the nodes.
    #[arg(long, value_name = "DIR", default_value = "tls")]
    into: PathBuf,
    /// Makes a certificate for a client with this name, too.
    #[arg(long = "user", value_name = "NAME")]
    users: Vec<String>,
    /// Makes one for a node that is not in the file, and is reached at this host.
    #[arg(long = "node", value_name = "NUMBER=HOST", value_parser = node)]
    nodes: Vec<(u64, String)>,
    /// How long the certificates are valid.
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replaces all certificates in the directory, and makes one for each node in the configuration
    /// file that has none. A revoked certificate is replaced only if it belongs to a node in that
    /// file, or if `--user` or `--node` names its holder.
    #[arg(long)]
    renew: bool,
    /// Makes another CA, which signs from now on. The present one is still trusted.
    #[arg(long)]
    new_authority: bool,
    /// Trusts only the newest CA from now on.
    #[arg(long, conflicts_with = "new_authority")]
    forget_old_authority: bool,
    /// Adds a certificate to the list of revoked ones, and makes no other.
    #[arg(long, value_name = "FILE")]
    revoke: Vec<PathBuf>,
}

fn node(text: &str) -> Result<(u64, String), String> {
    let parts = text.split_once('=').and_then(|(number, host)| Some((number.parse().ok()?, host.to_owned())));
    parts.filter(|(_, host)| !host.is_empty()).ok_or_else(|| "it must be NUMBER=HOST".into())
}

/// The host in `host:port`.
fn host(address: &str) -> String {
    address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned()
}

impl Certs {
    pub(crate) fn run(self) -> Result<(), String> {
        let config = Config::read(&self.config).map_err(|error| error.to_string())?;
        let is_new = !self.into.join("ca.pem").exists();
        if is_new && (self.renew || self.new_authority || self.forget_old_authority || !self.revoke.is_empty()) {
            return Err(format!("{}: there is no CA. Name its directory with --into", self.into.display()));
        }
        let mut authority = Authority::open(&self.into, &config.cluster)?;
        if is_new {
            print_line(format_args!("{} (a new CA)", self.into.join("ca.pem").display()));
        }
        if self.new_authority {
            authority = authority.renew()?;
        }
        if self.forget_old_authority {
            authority.forget_others()?;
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
            nodes.entry(number).or_default().extend([host(&node.rpc), host(&node.store)]);
        }
        for (number, host) in self.nodes {
            nodes.entry(number).or_default().push(host);
        }
        let mut users: BTreeSet<String> = self.users.into_iter().collect();
        if self.renew {
            for holder in authority.holders()? {
                match holder {
                    // What the file says counts, if it names the node.
                    Wanted::Node(number, hosts) => drop(nodes.entry(number).or_insert(hosts)),
                    Wanted::User(name) => drop(users.insert(name)),
                }
            }
        }
        let nodes = nodes.into_iter().map(|(number, hosts)| Wanted::Node(number, hosts));
        for wanted in nodes.chain(users.into_iter().map(Wanted::User)) {
            match authority.certify(&wanted, self.days, self.renew)? {
                Some(file) => print_line(format_args!("{}", file.display())),
                None => print_line(format_args!("{wanted} has a certificate already; --renew makes new ones for all")),
            }
        }
        if config.tls.is_none() {
            let into = self.into.display();
            let file = self.config.display();
            print_line(format_args!(
                "Copy to each host its own node files, ca.pem and revoked.pem. Add this to {file}:"
            ));
            // A pipe cannot be read again: a named one would wait for another writer.
            if self.config.is_file()
                && text_file::read(&self.config).is_ok_and(|text| text.trim_start().starts_with('['))
            {
                print_line(format_args!(
                    r#"  (it is a list of nodes: write {{"nodes": LIST, "tls": ...}} in its place)"#
                ));
            }
            print_line(format_args!(
                r#"  "tls": {{"certificate": "{into}/node{{node}}.pem", "key": "{into}/node{{node}}.key", "ca": "{into}/ca.pem", "client_ca": "{into}/ca.pem", "revoked": "{into}/revoked.pem"}}"#
            ));
        }
        Ok(())
    }
}
