//! `node`: runs one node of a cluster, or a whole cluster to try out.
//!
//! This file defines the command line. `src/daemon/` implements the commands.

use clap::builder::RangedU64ValueParser;
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Parser, Subcommand};
use paxos::arguments;
use paxos::checked_build;
use paxos::daemon::commands::{certs, init, recover, recovered_members, replace, token};
use paxos::daemon::dev::{DevCluster, ListenAddress};
use paxos::daemon::serve::{self, LocalNodeId, SafetyOverrides, TraceFlags};
use paxos::daemon::{config_file, log, output};
use paxos::join_command::certs_command;
use paxos::server::Config;
use paxos::typed::{MILLISECONDS, duration};
use paxos::{RequestLimitOverrides, StoreOptions, WATCH_PROGRESS};
use paxos_runtime::memory;
use paxos_runtime::options::{Listen, NodeConfig, Options};
use paxos_runtime::options::{ServingOptions, TlsRules};
use paxos_runtime::storage::process_limits;
use paxos_store::RequestLimits;
use paxos_store::RevisionBumpOptions;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

paxos::use_jemalloc!();

/// Runs a node of a replicated key-value store.
///
/// Exit status: 0 if SIGTERM or SIGINT stopped the node; 1 if the node could not start or continue,
/// or if a second signal ended it (one line of output says why); 2 for wrong usage.
#[derive(Parser)]
#[command(version = paxos::checked_build::version(), subcommand_negates_reqs = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<NodeCommand>,
    /// The configuration file.
    #[arg(required = true)]
    config: Option<PathBuf>,
    /// The number of this node: its index among the nodes of the file, counted from 0.
    #[arg(required = true)]
    index: Option<usize>,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    trace: TraceFlags,
    /// Refuses to start unless this binary was built from the protocol that was model checked.
    #[arg(long, global = true)]
    require_checked: bool,
    /// Never bootstraps a cluster on an empty data directory, even if no initial member has its
    /// disk. The node waits for `node init`, or until a peer admits it after `node replace`.
    #[arg(long)]
    require_init: bool,
    /// Exits with status 1 if the store is damaged, instead of repairing it from peers.
    #[arg(long, global = true)]
    no_repair: bool,
    /// Requires a client certificate signed by `tls.client_ca` or `tls.ca`, even if there are no
    /// users.
    #[arg(long, global = true)]
    client_cert_auth: bool,
    /// Another name of this node, such as a DNS alias. Without TLS and users, a node answers HTTP
    /// requests only under names that no web page can control. Repeat the option for each name.
    #[arg(long, global = true, value_name = "NAME", value_delimiter = ',')]
    host_alias: Vec<String>,
    /// Lets anyone create users and roles through etcd's API until `auth enable`, as etcd does.
    #[arg(long, global = true)]
    etcd_auth: bool,
    /// Lets `etcdctl snapshot save` take this node's own state if no quorum answers, as etcd does.
    #[arg(long, global = true)]
    etcd_snapshots: bool,
    /// Keeps revisions within 14 digits after a restore or a recovery, as Lua clients require.
    #[arg(long, global = true)]
    etcd_revisions: bool,
    /// Makes a restore or a recovery begin above this revision, which clients may have seen.
    #[arg(long, global = true, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(0..=RevisionBumpOptions::backup_revision_max()))]
    revision_floor: Option<i64>,
    /// For fault injection tests: makes the journal so small that it grows, wraps around and takes
    /// a checkpoint every few commits.
    #[arg(long, global = true, hide = true)]
    small_journal: bool,
    /// The number and the host of a member that was added while this node was down. It is needed to
    /// verify that member's certificate if the certificate names only a host. Repeat the option for
    /// each such member.
    #[arg(long, value_name = "N=HOST", value_parser = parse_node_and_address, value_delimiter = ',')]
    peer_host: Vec<(u64, String)>,
    /// The interval between progress notifications for idle etcd watches that request them.
    #[arg(long, global = true, value_name = "MS", default_value_t = WATCH_PROGRESS.as_millis() as u64, value_parser = duration::<u64>(MILLISECONDS, 10..=86_400_000))]
    watch_progress_ms: u64,
    #[command(flatten)]
    limits: LimitFlags,
    #[command(flatten)]
    overrides: SafetyOverrides,
}

#[derive(Args)]
struct LimitFlags {
    /// The memory quota of this process, in MiB. The default is 75% of its cgroup limit, or else
    /// 80% of the machine's memory.
    #[arg(long, global = true, value_name = "MIB", value_parser = clap::value_parser!(u64).range(64..=1 << 30))]
    memory_max_mib: Option<u64>,
    /// The maximum number of comparisons in a transaction, and of operations in each of its
    /// branches. Overrides the cluster's `max_txn_ops`.
    #[arg(long, global = true, value_name = "N", value_parser = RangedU64ValueParser::<usize>::new().range(1..=RequestLimits::HARD_LIMITS.operations as u64))]
    max_txn_ops: Option<usize>,
    /// The maximum size of the keys and values in a request, in bytes. Overrides the cluster's
    /// `max_request_bytes`.
    #[arg(long, global = true, value_name = "BYTES", value_parser = RangedU64ValueParser::<usize>::new().range(1..=RequestLimits::HARD_LIMITS.bytes as u64))]
    max_request_bytes: Option<usize>,
}

#[derive(Args)]
struct LogFlags {
    /// What is logged: a level, or directives as in RUST_LOG. If RUST_LOG is set, it overrides this
    /// option. The default is info, and error for `node dev` without --log-json.
    #[arg(long, global = true)]
    log_level: Option<String>,
    /// Logs one JSON object per line.
    #[arg(long, global = true)]
    log_json: bool,
}

#[derive(Subcommand)]
enum NodeCommand {
    /// Runs a whole cluster in one process, and prints its addresses.
    Dev {
        /// How many nodes: 1, 2, 3, 5 or 7.
        #[arg(long, default_value_t = 3, value_parser = parse_node_count)]
        nodes: usize,
        /// Where the nodes keep their data.
        #[arg(long, value_name = "DIR", default_value = "data/dev")]
        data: PathBuf,
        /// Keeps the data in a temporary directory, which is deleted when the nodes stop.
        #[arg(long, conflicts_with = "data")]
        temporary: bool,
        /// Where the nodes listen for clients: an IP address, optionally with a port for node 0.
        ///
        /// Without a port, node 0 takes 4000, which `kv` assumes, or a free port if that one is in
        /// use. The other nodes take free ports. In a container, use 0.0.0.0. Beyond loopback, the
        /// nodes need --tls or --insecure.
        #[arg(long, value_name = "IP[:PORT]", default_value = "127.0.0.1")]
        listen: ListenAddress,
        /// Uses TLS for all connections, and requires a token from every client.
        #[arg(long)]
        tls: bool,
    },
    /// Declares that a node's empty data directory belongs to a new cluster. The node then
    /// bootstraps with a majority, and also with --require-init. After a lost disk, that can form a
    /// second cluster.
    Init {
        /// The configuration file; or, with --force, the data directory of a fenced node.
        config: PathBuf,
        /// The node in the file, counted from 0.
        #[arg(required_unless_present = "force")]
        index: Option<usize>,
        /// Lets a node vote and serve again after it detected another cluster with the same name.
        /// The node stays in its own cluster.
        #[arg(long)]
        force: bool,
    },
    /// Creates a certificate authority (CA), and a TLS certificate for each node.
    Certs(certs::CertsArguments),
    /// Makes an administrator's token: the cluster's first token, or a replacement for a lost
    /// token. The user's previous token is revoked.
    ///
    /// The node activates the new token while it runs, or when it next starts. From then on, every
    /// client needs a token or a certificate.
    Token {
        /// The configuration file; or the data directory of a node that joined without one.
        from: PathBuf,
        /// The node that activates the token, counted from 0.
        index: Option<usize>,
        /// The user who gets the token.
        #[arg(long, value_name = "NAME", default_value = "admin")]
        user: String,
        /// Does not begin to enforce permissions, so that all users can get their tokens first.
        #[arg(long)]
        prepare: bool,
    },
    /// Lets a node accept a peer that has got a new store. Run this while the node is stopped.
    Replace {
        /// The configuration file; or the data directory of a node that joined without one.
        #[arg(value_name = "CONFIG")]
        from: PathBuf,
        /// The node that is to accept the peer, counted from 0.
        index: usize,
        /// The peer that has a new store, counted from 0.
        peer: usize,
        /// With a data directory: the file with the node's options, if it is not where it was at
        /// the node's last start.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Starts a node that was added to a running cluster. `kv member add` prints this command, and
    /// the same command starts the node again later.
    Join {
        /// The name of the cluster.
        #[arg(long)]
        cluster: String,
        /// The cluster ID, which distinguishes clusters with the same name.
        #[arg(long, value_name = "HEX", default_value = "0", value_parser = |text: &str| u64::from_str_radix(text, 16))]
        cluster_id: u64,
        /// The number of this node.
        #[arg(long)]
        node: u64,
        /// The address at which other nodes reach this node: host:port.
        #[arg(long)]
        rpc: String,
        /// The address at which clients reach this node: host:port.
        #[arg(long)]
        http: String,
        /// This node's data directory. It must not be shared with another node.
        #[arg(long)]
        data: PathBuf,
        /// The host to listen on, if it differs from the advertised addresses.
        #[arg(long, value_name = "HOST")]
        listen: Option<String>,
        /// The address to listen on for peers: a host, or host:port.
        #[arg(long, value_name = "ADDRESS")]
        listen_rpc: Option<String>,
        /// The address to listen on for clients: a host, or host:port.
        #[arg(long, value_name = "ADDRESS")]
        listen_http: Option<String>,
        /// Another node's number and its new host:port. Use this if all nodes changed their
        /// addresses at once. Repeat the option for each other node.
        #[arg(long, value_name = "N=HOST:PORT", value_parser = parse_node_and_address, value_delimiter = ',')]
        peer: Vec<(u64, String)>,
        /// The number and the host of a member. Until this node has received the log, it needs them
        /// to verify a certificate that names only a host. Repeat the option for each member.
        #[arg(long, value_name = "N=HOST", value_parser = parse_node_and_address, value_delimiter = ',')]
        peer_host: Vec<(u64, String)>,
        /// A configuration file with the other options, such as `tls`. Its `cluster` is ignored.
        /// `nodes` is optional, and its entries are treated as --peer-host.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Creates a new cluster from one node's data, after a majority is permanently lost.
    ///
    /// The old data stays as it is. The command refuses while a majority of the old cluster
    /// answers. Without --accept-lost-writes, it only shows what the node has, and prints the next
    /// command.
    Recover {
        /// The configuration file; or the data directory of a node that joined without one.
        from: PathBuf,
        /// The number of the node whose data is recovered, counted from 0.
        index: Option<usize>,
        /// The data directory of the new cluster's first node.
        #[arg(long, value_name = "DIR")]
        into: PathBuf,
        /// With a data directory: the file with the node's options, if it is not where it was at
        /// the node's last start.
        #[arg(long, value_name = "FILE", conflicts_with = "index")]
        config: Option<PathBuf>,
        /// Creates the new cluster even though acknowledged writes may be permanently lost, and
        /// writes that were rejected or reported as conflicts may take effect.
        #[arg(long)]
        accept_lost_writes: bool,
        /// Recovers from a directory that an earlier recovery has replaced. All writes since that
        /// recovery are lost.
        #[arg(long)]
        allow_retired: bool,
        /// Adds a voter at this address for peers, and prints the command that starts it. An
        /// address for clients may follow after a comma. Repeat the option for each new node.
        #[arg(long, value_name = "HOST:PORT")]
        add: Vec<String>,
    },
}

fn parse_node_and_address(text: &str) -> Result<(u64, String), String> {
    let (node, address) =
        text.split_once('=').ok_or("the value must begin with a node number and `=`, as in `2=HOST`")?;
    Ok((node.trim().parse().map_err(|_| format!("{node:?} is not the number of a node"))?, address.to_owned()))
}

fn parse_node_count(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|count| matches!(count, 1 | 2 | 3 | 5 | 7))
        .ok_or_else(|| "the number of nodes must be 1, 2, 3, 5 or 7".into())
}

/// Prints a usage error and exits, as clap does for invalid arguments.
fn exit_with_usage_error(kind: ErrorKind, why: &str) -> ! {
    Cli::command().bin_name(recovered_members::node_command_line("").trim_end()).error(kind, why).exit()
}

pub(crate) fn main() -> ExitCode {
    let cli: Cli = arguments::parse();
    if cli.command.is_some() && cli.config.is_some() {
        // Reject a configuration file before a subcommand. clap's `args_conflicts_with_subcommands`
        // would do that too, but it would also forbid the logging flags before a subcommand.
        exit_with_usage_error(ErrorKind::ArgumentConflict, "the configuration file must come after the subcommand");
    }
    if let Some(NodeCommand::Init { config, index: None, .. }) = &cli.command
        && !config.is_dir()
    {
        exit_with_usage_error(ErrorKind::MissingRequiredArgument, &token::missing_node_number_error(config));
    }
    if let Err(error) = output::start("node") {
        let _ = writeln!(io::stderr(), "node: cannot start a thread for the log: {error}");
        return ExitCode::FAILURE;
    }
    let ended = run(cli);
    if let Err(why) = &ended {
        output::log_exit_reason(why);
    }
    output::finish();
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(cli: Cli) -> Result<(), String> {
    process_limits::ignore_size_signal();
    // `node dev` logs only errors by default, so that the log does not bury the few lines that a
    // new user needs. Warnings would be too noisy: each node warns about its peers while they start
    // and stop.
    let is_quiet = matches!(cli.command, Some(NodeCommand::Dev { .. })) && !cli.log.log_json;
    let default_level = if is_quiet { "error" } else { "info" };
    log::start(cli.log.log_level.as_deref().unwrap_or(default_level), cli.log.log_json)?;
    if cli.require_checked {
        checked_build::require(checked_build::is_checked())?;
    }
    if checked_build::is_checked() {
        tracing::info!("{}", checked_build::summary());
    } else {
        tracing::warn!("{}", checked_build::summary());
    }
    let watch_progress = Some(Duration::from_millis(cli.watch_progress_ms.max(1)));
    let memory = memory::Gauge::new(cli.limits.memory_max_mib.map(|mib| mib << 20));
    let own_limits = RequestLimitOverrides { operations: cli.limits.max_txn_ops, bytes: cli.limits.max_request_bytes };
    let revision_jump =
        RevisionBumpOptions { prefers_14_digits: cli.etcd_revisions, floor: cli.revision_floor.unwrap_or(0) };
    let store = StoreOptions {
        host_aliases: cli.host_alias.clone(),
        is_auth_open: cli.etcd_auth,
        snapshots_without_quorum: cli.etcd_snapshots,
        revision_jump,
        watch_progress,
        own_limits,
        ..StoreOptions::default()
    };
    let with_flags = |config: Options| {
        let tls = TlsRules { requires_client_certificate: cli.client_cert_auth, ..TlsRules::default() };
        let serving = ServingOptions { tls, ..ServingOptions::default() };
        Options { serving, has_small_journal: cli.small_journal, memory, ..config }
    };
    let start_policy = |requires_init| serve::DataDirectoryStartPolicy { requires_init, may_repair: !cli.no_repair };
    match cli.command {
        Some(NodeCommand::Init { config, index: Some(index), force }) => {
            init::init(&config, index, force, cli.overrides)
        }
        Some(NodeCommand::Init { config, index: None, .. }) => init::unfence(&config),
        Some(NodeCommand::Replace { from, index, peer, config }) => {
            replace::replace(&from, config.as_deref(), index, peer)
        }
        Some(NodeCommand::Recover { from, index, into, config, accept_lost_writes, allow_retired, add }) => {
            recover::RecoverArguments { from, index, into, config, accept_lost_writes, allow_retired, add }
                .run(revision_jump)
        }
        Some(NodeCommand::Join {
            cluster,
            cluster_id,
            node,
            rpc,
            http,
            data,
            listen,
            listen_rpc,
            listen_http,
            peer,
            peer_host,
            config: file,
        }) => {
            let options = file.as_deref().map_or_else(|| Ok(Options::default()), config_file::read_options);
            let listen = Listen { rpc: listen_rpc.or(listen.clone()), http: listen_http.or(listen) };
            let has_nodes = options.as_ref().is_ok_and(|options| !options.nodes.is_empty());
            let certs = certs_command(file.as_deref().filter(|_| has_nodes), node, &[&rpc, &http]);
            let own = NodeConfig { data, rpc, store: http, transport: None };
            let config = options.and_then(|options| {
                options.of_joining(cluster, own, listen)?.with_peers(peer)?.with_peer_hosts(peer_host)
            });
            let config = with_flags(config.map_err(|error| error.to_string())?);
            let local_node = LocalNodeId::Joining { number: node, cluster_id };
            let serving = serve::run_node(
                Config { node: config.clone(), store },
                file.as_deref(),
                local_node,
                start_policy(false),
                &cli.trace,
                cli.overrides,
            );
            serve::block_on_with_memory_monitor(memory, serving)
                .map_err(|why| certs::append_certificate_hint(why, &config, local_node, &certs))
        }
        Some(NodeCommand::Dev { nodes, data, temporary, listen, tls }) => {
            let data = (!temporary).then_some(data);
            let cluster = DevCluster { nodes, data, listen, uses_tls: tls, logs_json: cli.log.log_json };
            serve::block_on_with_memory_monitor(memory, cluster.run(with_flags, store, &cli.trace, cli.overrides))
        }
        Some(NodeCommand::Certs(certs)) => certs.run(),
        Some(NodeCommand::Token { from, index, user, prepare }) => token::token(&from, index, &user, prepare),
        None => match (cli.config, cli.index) {
            (Some(file), Some(index)) => {
                let config = config_file::read(&file).and_then(|config| config.with_peer_hosts(cli.peer_host));
                let config = with_flags(config.map_err(|error| error.to_string())?);
                let local_node = LocalNodeId::InFile(index);
                let policy = start_policy(cli.require_init);
                let serving = serve::run_node(
                    Config { node: config.clone(), store },
                    Some(&*file),
                    local_node,
                    policy,
                    &cli.trace,
                    cli.overrides,
                );
                serve::block_on_with_memory_monitor(memory, serving).map_err(|why| {
                    certs::append_certificate_hint(
                        why,
                        &config,
                        local_node,
                        &certs_command(Some(&file), index as u64, &[]),
                    )
                })
            }
            _ => unreachable!("clap should require a configuration file and a node number if there is no subcommand"),
        },
    }
}
