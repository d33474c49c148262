//! Builds and prints the commands that start the nodes of a recovered cluster.

use super::RecoveryTarget;
use crate::daemon::commands::recovered_members::{self, Addresses, host};
use crate::daemon::output::print_line;
use crate::daemon::started_with::{StartedWith, absolute};
use crate::join_command::{is_loopback, join_command, option};
use crate::tls::names;
use paxos_runtime::options::{Listen, Options};

/// The facts about a recovered cluster from which its start commands are built.
pub(super) struct StartCommands {
    pub(super) name: String,
    pub(super) cluster_id: u64,
    /// The number of the survivor.
    pub(super) node: u64,
    pub(super) own: Addresses,
    pub(super) others: Vec<(u64, Addresses)>,
    pub(super) config: Options,
    pub(super) started: StartedWith,
    pub(super) target: RecoveryTarget,
}

impl StartCommands {
    /// Returns the `node join` command for node `number`.
    fn start(&self, number: u64, addresses: &Addresses, data: &str, started: &StartedWith) -> String {
        let StartCommands { name, cluster_id, node, own, others, config, .. } = self;
        let mut command = join_command((name, *cluster_id), number, &addresses[0], &addresses[1], data);
        // Certificates of the old cluster are accepted by host. Only the log has the members'
        // hosts, so a new node needs them on its command line.
        let peers = others.iter().map(|(peer, at)| (*peer, at)).chain([(*node, own)]);
        for (peer, [rpc, _]) in peers.filter(|(peer, _)| config.tls.is_some() && ![*peer, *node].contains(&number)) {
            command += &option("peer-host", &format!("{peer}={}", host(rpc)));
        }
        command + &options_to_keep(config, started, addresses)
    }

    /// Returns the command that starts the survivor.
    pub(super) fn survivor_command(&self) -> String {
        let into = absolute(&self.target.into).display().to_string();
        if self.target.is_etcd_member {
            format!("paxos-etcd ITS-OTHER-FLAGS{}", option("data-dir", &into))
        } else {
            self.start(self.node, &self.own, &into, &self.started)
        }
    }

    /// Prints the survivor's start command, and those of the other nodes if `has_added` says that
    /// the operator has added any.
    pub(super) fn print(&self, has_added: bool) -> Result<(), String> {
        let StartCommands { name, node, own, others, config, started, target, .. } = self;
        let command = self.survivor_command();
        let into = absolute(&target.into).display().to_string();
        if target.is_etcd_member {
            print_line(format_args!(
                "The new cluster has this member alone. Start it, and add others with `etcdctl member add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        if config.tls.is_some() {
            print_line(format_args!(
                "The node keeps TLS. Its certificate is accepted if it names the host in {}, as those of `node certs` do, or else {}",
                own[0],
                names::of_node(name, *node)
            ));
        } else if started.config.is_none() {
            print_line(format_args!(
                "The node's configuration file is unknown, so the command below starts the node without TLS. To keep TLS and other \
                 options, repeat this command with --config FILE"
            ));
        }
        if !has_added {
            print_line(format_args!(
                "The new cluster is called {name:?} and has this node alone. Start it, and add others with `kv member add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        recovered_members::certify(others, name, config, &options_file(started).unwrap_or_default())?;
        print_line(format_args!(
            "The new cluster is called {name:?}. Start each node on its host, and put the command into its unit. The first \
             serves at once, and the others vote as soon as they have caught up:"
        ));
        print_line(format_args!("{command}"));
        let others_started_with =
            StartedWith::new(started.config.as_deref(), Listen::default(), started.client_cert_auth);
        for (number, addresses) in others {
            print_line(format_args!(
                "{}",
                self.start(*number, addresses, &format!("{into}-{number}"), &others_started_with)
            ));
        }
        Ok(())
    }
}

/// Returns the options of `node join` that make a node at `addresses` run with its previous
/// settings.
fn options_to_keep(config: &Options, started: &StartedWith, addresses: &Addresses) -> String {
    let Listen { rpc, http } = started.listen();
    let listens = [rpc.as_deref().unwrap_or(&addresses[0]), http.as_deref().unwrap_or(&addresses[1])];
    let is_insecure = config.tls.is_none() && !listens.iter().all(|address| is_loopback(address));
    let options = [("listen-rpc", rpc), ("listen-http", http), ("config", options_file(started))];
    let options: String = options.into_iter().filter_map(|(name, value)| Some(option(name, &value?))).collect();
    let flags =
        [(is_insecure, " --insecure"), (started.client_cert_auth && config.tls.is_some(), " --client-cert-auth")];
    flags.iter().filter(|(is_set, _)| *is_set).fold(options, |options, (_, flag)| options + flag)
}

/// Returns the path of the options file for a printed command. A pipe cannot be read again, so the
/// placeholder `FILE` replaces it.
fn options_file(started: &StartedWith) -> Option<String> {
    started.config.as_ref().map(|file| if file.is_file() { file.display().to_string() } else { "FILE".into() })
}
