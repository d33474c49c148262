//! Builds and prints the commands that start the nodes of a recovered cluster.

use super::RecoveryTarget;
use crate::daemon::commands::recovered_members::{self, Addresses, host};
use crate::daemon::output::print_line;
use crate::daemon::started_with::{LastStartOptions, absolute_or_unchanged};
use crate::join_command::{is_loopback, join_command, option};
use paxos_runtime::options::{Listen, Options};
use paxos_runtime::tls::names;

/// The description of a recovered cluster, from which the commands that start its nodes are built.
pub(super) struct RecoveredNodeCommands {
    pub(super) name: String,
    pub(super) cluster_id: u64,
    /// The number of the survivor, the node whose data was recovered.
    pub(super) node: u64,
    pub(super) own: Addresses,
    pub(super) others: Vec<(u64, Addresses)>,
    pub(super) config: Options,
    pub(super) started: LastStartOptions,
    pub(super) target: RecoveryTarget,
}

impl RecoveredNodeCommands {
    /// Returns the `node join` command for node `number`.
    fn join_command_for(&self, number: u64, addresses: &Addresses, data: &str, started: &LastStartOptions) -> String {
        let RecoveredNodeCommands { name, cluster_id, node, own, others, config, .. } = self;
        let mut command = join_command((name, *cluster_id), number, &addresses.rpc, &addresses.http, data);
        // Certificates from the old cluster are validated by the host name that they contain. An
        // added node does not know the members' hosts until it has received the log, so pass the
        // hosts on its command line.
        let peers = others.iter().map(|(peer, at)| (*peer, at)).chain([(*node, own)]);
        for (peer, Addresses { rpc, .. }) in
            peers.filter(|(peer, _)| config.tls.is_some() && ![*peer, *node].contains(&number))
        {
            command += &option("peer-host", &format!("{peer}={}", host(rpc)));
        }
        command + &join_flags_for_old_settings(config, started, addresses)
    }

    /// Returns the command that starts the survivor, the node whose data was recovered.
    pub(super) fn survivor_command(&self) -> String {
        let into = absolute_or_unchanged(&self.target.into).display().to_string();
        if self.target.is_etcd_member {
            format!("paxos-etcd ITS-OTHER-FLAGS{}", option("data-dir", &into))
        } else {
            self.join_command_for(self.node, &self.own, &into, &self.started)
        }
    }

    /// Prints the command that starts the recovered node. If `has_added` is true (`--add` was
    /// given), also prints the commands that start the added nodes.
    pub(super) fn print_start_commands(&self, has_added: bool) -> Result<(), String> {
        let RecoveredNodeCommands { name, node, own, others, config, started, target, .. } = self;
        let command = self.survivor_command();
        let into = absolute_or_unchanged(&target.into).display().to_string();
        if target.is_etcd_member {
            print_line(format_args!(
                "The new cluster has this member alone. Start the member, and add other members with `etcdctl member \
                 add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        if config.tls.is_some() {
            print_line(format_args!(
                "The node keeps TLS. Its certificate must name either the host of {} (as those from `node certs` do) or {}",
                own.rpc,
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
                "The new cluster is called {name:?} and has this node alone. Start the node, and add other nodes with \
                 `kv member add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        recovered_members::create_certificates(
            others,
            name,
            config,
            &config_path_for_command(started).unwrap_or_default(),
        )?;
        print_line(format_args!(
            "The new cluster is called {name:?}. Start each node on its host, and put the command into its systemd unit. The first node \
             serves at once, and the others vote as soon as they have caught up:"
        ));
        print_line(format_args!("{command}"));
        let others_started_with = started.clone().listening_at(Listen::default());
        for (number, addresses) in others {
            print_line(format_args!(
                "{}",
                self.join_command_for(*number, addresses, &format!("{into}-{number}"), &others_started_with)
            ));
        }
        Ok(())
    }
}

/// Returns the options of `node join` that make a node at `addresses` run with its previous
/// settings.
fn join_flags_for_old_settings(config: &Options, started: &LastStartOptions, addresses: &Addresses) -> String {
    let Listen { rpc, http } = started.listen_addresses();
    let listens = [rpc.as_deref().unwrap_or(&addresses.rpc), http.as_deref().unwrap_or(&addresses.http)];
    let is_exposed = !listens.iter().all(|address| is_loopback(address));
    let is_insecure = is_exposed && (config.tls.is_none() || started.insecure == Some(true));
    let options = [("listen-rpc", rpc), ("listen-http", http), ("config", config_path_for_command(started))];
    let options: String = options.into_iter().filter_map(|(name, value)| Some(option(name, &value?))).collect();
    let flags =
        [(is_insecure, " --insecure"), (started.client_cert_auth && config.tls.is_some(), " --client-cert-auth")];
    flags.iter().filter(|(is_set, _)| *is_set).fold(options, |options, (_, flag)| options + flag)
}

/// Returns the path of the configuration file, for use in a printed command. If the configuration
/// came from a pipe, which cannot be read again, returns the placeholder `FILE`.
fn config_path_for_command(started: &LastStartOptions) -> Option<String> {
    started.config.as_ref().map(|file| if file.is_file() { file.display().to_string() } else { "FILE".into() })
}
