//! `node recover`: creates a new cluster from one node's data, after a majority is permanently
//! lost. That node is called the survivor.
//!
//! The old data is not modified. The new cluster gets a different name, so that no node of the old
//! cluster can take part in it. Old nodes that connect to the new cluster are fenced, so the
//! command first asks them whether they still run.

mod commands;

use super::recovered_members::{self, Addresses};
use crate::daemon::directory::{
    DataDirectoryInspection, DirectoryPlanInputs, OldStore, Settings, StorePaths, Takeover, apply,
    inspect_data_directory,
};
use crate::daemon::output::print_line;
use crate::daemon::started_with::{LastStartOptions, absolute_or_unchanged};
use crate::join_command::{option, shell_quote};
use commands::RecoveredNodeCommands;
use paxos_runtime::options::{Options, split_host_port};
use paxos_runtime::storage::location::{check_no_broken_link, is_same_file};
use paxos_runtime::storage::{BOOTSTRAP_FILE, ETCD_SUBDIRECTORY, resolve_data_directory};
use paxos_runtime::transport::peer_disk_ids::{fence_in, joined_existing_cluster, last_configured_peer_address};
use paxos_storage::planner::{Outcome, Refusal, Request, plan};
use paxos_store::RevisionBumpOptions;
use stateright::actor::Id;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The arguments of `node recover`.
pub struct RecoverArguments {
    /// The configuration file, or the data directory of a node that has none.
    pub from: PathBuf,
    pub index: Option<usize>,
    /// The data directory of the new cluster's first node.
    pub into: PathBuf,
    /// The configuration file with the node's options. It is used only if `from` is a data
    /// directory.
    pub config: Option<PathBuf>,
    /// Whether the operator accepts that acknowledged writes may be lost.
    pub accept_lost_writes: bool,
    /// Whether the operator insists on a directory that an earlier recovery has replaced.
    pub allow_retired: bool,
    /// The values of `--add`: the addresses of additional voters for the new cluster.
    pub add: Vec<String>,
}

/// The location of the new cluster's first node.
struct RecoveryTarget {
    /// Whether the recovered node is a `paxos-etcd` member. Such a member cannot be started with
    /// `node join`, because only its etcd flags name its certificates.
    is_etcd_member: bool,
    /// The directory to pass in the node's start command.
    into: PathBuf,
    /// The node's data directory. For `paxos-etcd`, this is a subdirectory of `into`.
    new_data: PathBuf,
}

/// The node whose data is recovered.
struct SurvivingNode {
    config: Options,
    /// The node's old data directory.
    data: PathBuf,
    started: LastStartOptions,
}

impl RecoverArguments {
    /// Finds the configuration and the data directory of the node to recover, and the options with
    /// which it was last started.
    fn locate_survivor(&self) -> Result<SurvivingNode, String> {
        check_no_broken_link(&self.from)?;
        match self.index {
            None if self.from.is_dir() => {
                let data = resolve_data_directory(&self.from);
                let started = LastStartOptions::read(&data, self.config.as_deref())?;
                let mut config = started.read_config_file()?;
                if joined_existing_cluster(&data)? {
                    config.nodes.clear();
                }
                Ok(SurvivingNode { config, data, started })
            }
            None => Err(format!(
                "{} is not a directory. If this path is a configuration file, also give the node number",
                self.from.display()
            )),
            Some(index) => {
                let config = crate::daemon::config_file::read(&self.from).map_err(|error| error.to_string())?;
                let data = config.node(index).map_err(|error| error.to_string())?.data.clone();
                let started =
                    LastStartOptions::read(&data, Some(&self.from))?.listening_at(config.details(index).listen);
                Ok(SurvivingNode { config, data, started })
            }
        }
    }

    /// Determines where the new store goes, for the survivor whose data directory is `data`.
    fn resolve_recovery_target(&self, data: &Path) -> Result<RecoveryTarget, String> {
        if !absolute_or_unchanged(data).ends_with(ETCD_SUBDIRECTORY) && !data.join(BOOTSTRAP_FILE).exists() {
            return Ok(RecoveryTarget { is_etcd_member: false, into: self.into.clone(), new_data: self.into.clone() });
        }
        if !self.add.is_empty() {
            return Err("--add is not supported for a member of paxos-etcd: leave out --add, and use `etcdctl member add` after the recovery".into());
        }
        let above = self.into.ancestors().nth(2).filter(|_| self.into.ends_with(ETCD_SUBDIRECTORY));
        let into = above.map_or_else(|| self.into.clone(), |above| Path::new(".").join(above));
        Ok(RecoveryTarget { is_etcd_member: true, new_data: into.join(ETCD_SUBDIRECTORY), into })
    }

    /// Prints a summary of the survivor's data, and creates the new cluster from it if the operator
    /// has accepted the loss of writes.
    pub fn run(&self, jump: RevisionBumpOptions) -> Result<(), String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
        let ended = runtime.block_on(self.recover(jump));
        // A thread may still be in a DNS lookup for a lost host, which cannot be cancelled.
        runtime.shutdown_background();
        ended
    }

    async fn recover(&self, jump: RevisionBumpOptions) -> Result<(), String> {
        let SurvivingNode { config, data, started } = self.locate_survivor()?;
        let target = self.resolve_recovery_target(&data)?;
        if is_same_file(&target.new_data, &data) {
            return Err(
                "nothing was changed: --into names the survivor's own directory. Give --into an unused directory for the recovered data"
                    .into(),
            );
        }
        let settings = Settings {
            config: config.clone(),
            initial_member_count: config.nodes.len(),
            jump: RevisionBumpOptions { prefers_14_digits: jump.prefers_14_digits || target.is_etcd_member, ..jump },
            ..Settings::default()
        };
        let request = Request::Recover { accepts_loss: self.accept_lost_writes, allows_retired: self.allow_retired };
        let found = inspect_data_directory(
            request,
            StorePaths { store: data, new: target.new_data.clone(), etcd: None },
            &settings,
        )?;
        let Some(old) = &found.old else { return found.plan().map(drop) };
        print_survivor_summary(old, &found)?;
        let KnownAddresses { own, previous, lost } = find_known_addresses(old, &found.paths.store, &config);
        let added = recovered_members::parse_added_nodes(&self.add, &own, &lost)?;
        let new_addresses = Vec::from_iter(added.iter().chain([&own]).map(|it| it.rpc.clone()));
        let takeover = Takeover {
            config: &settings.config,
            new: new_addresses.iter().map(|address| &**address).collect(),
            listed: settings.config.nodes.iter().map(|node| &*node.rpc).collect(),
        };
        if plan(request, &found.facts) == Err(Refusal::LossNotAccepted) {
            takeover.check(old).await?;
            self.print_next_command(if added.is_empty() && !target.is_etcd_member { &lost } else { &added }, jump);
        }
        let plan = found.plan()?;

        let mut new = (plan.result == Outcome::Recovered).then(|| settings.build_recovered_cluster(old, &added));
        let recovered_now = new.as_ref().map(|it| (&it.name, &it.state.snapshot.settings));
        let Some((name, Some(members))) =
            recovered_now.or(found.built.as_ref().map(|it| (&it.identity.cluster, &it.settings)))
        else {
            return Err(
                "the recovered data directory has no cluster settings, so the members of the new cluster are unknown"
                    .into(),
            );
        };
        let name = name.clone();
        let cluster_id = members.cluster_id;
        let node = old.identity.node;
        let all = members
            .registered
            .iter()
            .map(|(id, it)| (usize::from(*id) as u64, Addresses { rpc: it.rpc.clone(), http: it.http.clone() }));
        let others: Vec<(u64, Addresses)> = all.filter(|(other, _)| *other != node).collect();
        if !added.iter().all(|new| others.iter().any(|(_, known)| known == new)) {
            let into = self.into.display();
            return Err(format!(
                "{into} already holds a recovered cluster that lacks the nodes given with --add. Start that cluster, and run `kv member add`"
            ));
        }
        let commands = RecoveredNodeCommands { name, cluster_id, node, own, others, config, started, target };
        if let Some(new) = &mut new {
            new.origin.addresses = previous;
            new.origin.command = commands.survivor_command();
            new.started = commands.started.clone();
        }
        apply(&plan, found, DirectoryPlanInputs { new, takeover: Some(takeover), ..DirectoryPlanInputs::default() })
            .await?;
        commands.print_start_commands(!added.is_empty())
    }

    /// Prints the `node recover` command that actually creates the cluster, with the `added` nodes.
    fn print_next_command(&self, added: &[Addresses], jump: RevisionBumpOptions) {
        let path = |path: &Path| path.display().to_string();
        let mut next =
            format!("{} {}", recovered_members::node_command_line("recover"), shell_quote(&path(&self.from)));
        next.extend(self.index.map(|index| format!(" {index}")));
        next += &option("into", &path(&self.into));
        next.extend(self.config.as_ref().map(|config| option("config", &path(config))));
        next.extend(jump.prefers_14_digits.then_some(" --etcd-revisions"));
        next.extend((jump.floor > 0).then(|| option("revision-floor", &jump.floor.to_string())));
        next.extend(self.allow_retired.then_some(" --allow-retired"));
        next += " --accept-lost-writes";
        next.extend(added.iter().map(|Addresses { rpc, http }| option("add", &format!("{rpc},{http}"))));
        let add_hint = ". Each --add has the addresses of a new node; change them as needed";
        print_line(format_args!(
            "Run this command to create the new cluster{}:",
            if added.is_empty() { "" } else { add_hint }
        ));
        print_line(format_args!("{next}"));
    }
}

/// Prints how much of the log the survivor has, and which writes a recovery from it loses.
fn print_survivor_summary(old: &OldStore, found: &DataDirectoryInspection) -> Result<(), String> {
    let node = old.identity.node;
    let cluster = &old.identity.cluster;
    let stored = &old.stored;
    print_line(format_args!(
        "node {node} of cluster {cluster:?} has everything that was decided in the first {} slots of the log, and {} {} that it voted for and \
             does not know to be decided",
        stored.decided,
        stored.accepted.len(),
        if stored.accepted.len() == 1 { "entry" } else { "entries" }
    ));
    print_line(format_args!(
        "All other writes are lost, even acknowledged ones: for example, a deleted user may exist again. If \
             another surviving node has more data, recover from that node"
    ));
    print_line(format_args!(
        "The recovery applies the log entries that this node voted for, and skips the missing entries. So a write may take effect \
             even if it was answered with a conflict or was refused"
    ));
    if old.has_left || fence_in(&found.paths.store)?.is_some() {
        print_line(format_args!(
            "This node was removed from the cluster or is fenced (barred from voting and serving), so other nodes may have newer data"
        ));
    }
    if let Some(successor) = &found.successor {
        print_line(format_args!(
            "A recovered cluster has replaced this node in an earlier recovery, so this node lacks that cluster's \
             writes. Keep that cluster stopped if you recover from this node. {successor}"
        ));
    }
    Ok(())
}

/// The addresses of the surviving node and of the other voters, as found in the surviving node's
/// log and configuration.
struct KnownAddresses {
    /// The addresses at which the survivor will run.
    own: Addresses,
    /// The peer addresses at which the survivor last ran.
    previous: Vec<String>,
    /// The addresses of the old cluster's other voters.
    lost: Vec<Addresses>,
}

fn find_known_addresses(old: &OldStore, data: &Path, config: &Options) -> KnownAddresses {
    let id = Id::from(old.identity.node as usize);
    let in_log = |node: Id| {
        let known = old.voted.settings.as_ref()?.registration(node).filter(|known| !known.rpc.is_empty())?;
        Some(Addresses { rpc: known.rpc.clone(), http: known.http.clone() })
    };
    let in_file = |node: Id| {
        config.nodes.get(usize::from(node)).map(|it| Addresses { rpc: (*it.rpc).into(), http: (*it.store).into() })
    };
    // Prefer the configuration file, which says where the node will run, possibly on another host.
    // But if that file gives port 0, only the replicated log has the port that the system chose.
    let is_fixed =
        |addresses: &Addresses| addresses.iter().all(|at| split_host_port(at).is_some_and(|(_, port)| port != 0));
    let own = in_file(id).filter(is_fixed).or(in_log(id)).or(in_file(id));
    let own = own.unwrap_or_else(|| Addresses { rpc: Arc::from("HOST:PORT"), http: Arc::from("HOST:PORT") });
    let voters = old.voted.configurations(&old.replica.configurations).latest().1.voters();
    let lost: Vec<Addresses> = voters.filter(|it| *it != id).filter_map(|it| in_log(it).or(in_file(it))).collect();
    let mut previous = Vec::from_iter(last_configured_peer_address(data, old.identity.node));
    previous.extend(in_log(id).map(|addresses| addresses.rpc.to_string()));
    if previous.is_empty() {
        previous.push(own.rpc.to_string());
    }
    KnownAddresses { own, previous, lost }
}
