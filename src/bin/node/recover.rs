//! `node recover`: a new cluster from the data of one node, after a majority was lost for good.
//!
//! The old data stays as it is. The new cluster has a name of its own, so that no node of the old
//! one can take part in it.

use super::output::print_line;
use super::started_with::{StartedWith, absolute};
use paxos::config::{Config, Listen, split};
use paxos::join_command::{is_loopback, join_command, option};
use paxos::storage::disk::DiskStore;
use paxos::storage::{Store, identity_in};
use paxos::tls::names;
use paxos::transport::pins::{Pins, has_joined_in};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Configuration;
use stateright::actor::{Actor, Id, Out};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// What the command line says.
pub(crate) struct Recovery {
    /// The configuration file, or the data directory of a node that has none.
    pub(crate) from: PathBuf,
    pub(crate) index: Option<usize>,
    /// The data directory of the new cluster's first node.
    pub(crate) into: PathBuf,
    /// The file with the options of the node in a data directory.
    pub(crate) config: Option<PathBuf>,
    /// Whether what may be lost is accepted.
    pub(crate) accept_lost_writes: bool,
}

impl Recovery {
    /// The configuration, the data directory of the node, and where its options are.
    fn find(&self) -> Result<(Config, PathBuf, StartedWith), String> {
        match self.index {
            None if self.from.is_dir() => {
                let started = StartedWith::read(&self.from, self.config.as_deref())?;
                let mut config = started.options()?;
                if has_joined_in(&self.from)? {
                    config.nodes.clear();
                }
                Ok((config, self.from.clone(), started))
            }
            None => Err(format!(
                "{} is no directory; after a configuration file comes the index of a node",
                self.from.display()
            )),
            Some(index) => {
                let config = Config::read(&self.from).map_err(|error| error.to_string())?;
                let data = config.node(index).map_err(|error| error.to_string())?.data.clone();
                let started = StartedWith::new(Some(&self.from), config.details(index).listen);
                Ok((config, data, started))
            }
        }
    }

    /// Shows what the node has, and makes the new cluster from it if that is accepted.
    pub(crate) fn run(&self) -> Result<(), String> {
        let (config, data, started) = self.find()?;
        let in_data = |why: String| format!("{}: {why}", data.display());
        let identity = identity_in(&data).map_err(|error| in_data(error.to_string()))?;
        let (cluster, node) = (&identity.cluster, identity.node);
        let bytes_max = config.store_max_mib << 20;
        let open = |path: &Path, cluster: &str| {
            DiskStore::<Mvcc>::of_machine(path, cluster, node, bytes_max).map_err(|error| error.to_string())
        };
        let mut old = open(&data, cluster)?;
        let stored = old.load().map_err(|error| in_data(error.to_string()))?;
        let stored = stored.ok_or_else(|| in_data("this node has stored nothing".into()))?;
        print_line(format_args!(
            "node {node} of cluster {cluster:?} has everything that was decided in the first {} slots, and {} entries that it voted for and \
             does not know to be decided",
            stored.decided,
            stored.accepted.len()
        ));
        print_line(format_args!(
            "All other writes are lost, even those that were answered. If another node is left that has more, \
             recover from that one"
        ));
        print_line(format_args!(
            "The entries that it voted for are applied without the lost ones. So a write in them may take effect \
             even if it was answered with a conflict or was refused"
        ));
        let configuration = Configuration::of_voters(config.nodes.len());
        let (id, replica) = (Id::from(node as usize), Replica::<Mvcc>::new(configuration, config.options()));
        if replica.on_start(id, &Some(stored.clone()), &mut Out::new()).has_left(id)
            || paxos::transport::pins::fence_in(&data)?.is_some()
        {
            print_line(format_args!("This node was removed from the cluster or is fenced, so the others had more"));
        }
        if !self.accept_lost_writes {
            return Err("nothing was done; --accept-lost-writes makes a new cluster at this price".into());
        }
        // An interrupted command may have begun there.
        let begun =
            identity_in(&self.into).ok().filter(|begun| begun.node == node && is_named_after(&begun.cluster, cluster));
        let name = begun.map_or_else(|| new_name(cluster), |begun| begun.cluster);
        let mut new = open(&self.into, &name)?;
        let made = new.load().map_err(|error| error.to_string())?;
        let recovered = match &made {
            Some(made) => (**made).clone(),
            None => {
                let mut recovered = replica.recover(id, (*stored).clone());
                if let Some(settings) = &mut recovered.snapshot.settings {
                    Arc::make_mut(settings).cluster_id = rand::random::<u64>().max(1);
                }
                let store = &mut recovered.snapshot.machine;
                store.leave_revisions_behind(store.revision(), clock_us());
                recovered
            }
        };
        let cluster_id = recovered.snapshot.settings.as_ref().map_or(0, |settings| settings.cluster_id);
        let registered = recovered.snapshot.settings.as_ref().and_then(|settings| {
            let own = settings.registration(id)?;
            Some([own.rpc.to_string(), own.http.to_string()])
        });
        let in_file = || config.nodes.get(node as usize).map(|of_file| [of_file.rpc.clone(), of_file.store.clone()]);
        // The file says where the node is to run, which may be another host. Only the log has a port
        // that the system chose.
        let is_fixed =
            |addresses: &[String; 2]| addresses.iter().all(|at| split(at).is_some_and(|(_, port)| port != 0));
        let [rpc, http] = in_file()
            .filter(is_fixed)
            .or(registered)
            .or_else(in_file)
            .unwrap_or_else(|| ["HOST:PORT"; 2].map(str::to_owned));
        if made.is_none() {
            Pins::open(Some(&self.into), 0, false)?;
            new.commit(&Arc::new(recovered)).map_err(|error| format!("{}: {error:?}", self.into.display()))?;
        }
        let command = join_command((&name, cluster_id), node, &rpc, &http, &absolute(&self.into).display().to_string())
            + &options_to_keep(&config, &started, [&rpc, &http]);
        if config.tls.is_some() {
            print_line(format_args!(
                "The node keeps TLS. Its certificate counts if it names the host in {rpc}, as those of `node certs` do, or else {}",
                names::of_node(&name, node)
            ));
        } else if started.config.is_none() {
            print_line(format_args!(
                "No file of options is known, so the command below starts the node without TLS. To keep TLS and other \
                 options, repeat this command with --config FILE"
            ));
        }
        print_line(format_args!(
            "The new cluster is called {name:?} and has this node alone. Start it, and add others with `kv member add`:"
        ));
        print_line(format_args!("{command}"));
        Ok(())
    }
}

/// The time in microseconds since 1970.
#[allow(clippy::disallowed_methods, reason = "only the time tells two recoveries from the same data apart")]
fn clock_us() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros().try_into().unwrap_or(i64::MAX))
}

/// The options of `node join` with which a node at these `addresses` runs as it did before.
fn options_to_keep(config: &Config, started: &StartedWith, addresses: [&String; 2]) -> String {
    let Listen { rpc, http } = started.listen();
    let listens = [rpc.as_ref().unwrap_or(addresses[0]), http.as_ref().unwrap_or(addresses[1])];
    let is_insecure = config.tls.is_none() && !listens.iter().all(|address| is_loopback(address));
    // A pipe cannot be read again.
    let file =
        started.config.as_ref().map(|file| if file.is_file() { file.display().to_string() } else { "FILE".into() });
    let options = [("listen-rpc", rpc), ("listen-http", http), ("config", file)];
    let options: String = options.into_iter().filter_map(|(name, value)| Some(option(name, &value?))).collect();
    options + if is_insecure { " --insecure" } else { "" }
}

/// Whether [`new_name`] gives such a name to what is made from `cluster`.
fn is_named_after(name: &str, cluster: &str) -> bool {
    let before = name.rsplit_once('-').map(|(before, _)| before);
    before.is_some_and(|before| !before.is_empty() && cluster.starts_with(before))
}

/// A name that no other cluster has.
fn new_name(cluster: &str) -> String {
    /// The longest name of a cluster, in bytes.
    const NAME_MAX: usize = 64;
    let suffix = format!("-{:08x}", rand::random::<u32>());
    let end = cluster.floor_char_boundary(NAME_MAX - suffix.len());
    cluster[..end].to_owned() + &suffix
}
