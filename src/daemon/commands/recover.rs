//! `node recover`: a new cluster from the data of one node, after a majority was lost for good.
//!
//! The old data stays as it is. The new cluster has a name of its own, so that no node of the old
//! one can take part in it, and it fences those that call it.

mod survivor;

pub use survivor::Survivor;

use super::recovered_members::{self, Addresses, host};
use crate::config::{Config, Listen, cluster_name, split};
use crate::daemon::output::print_line;
use crate::daemon::retired::Origin;
use crate::daemon::started_with::{StartedWith, absolute};
use crate::join_command::{is_loopback, join_command, option, word};
use crate::server::limit_store;
use crate::service::revision_jump;
use crate::storage::disk::DiskStore;
use crate::storage::{Store, identity_in};
use crate::tls::names;
use crate::transport::pins::{Pins, has_joined_in, last_address_in};
use paxos_model::identity::succession::Predecessor;
use paxos_model::kv::Versioned;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{Item, ItemKey, Mvcc, RevisionJump, TableItem};
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Configuration;
use paxos_runtime::machine::users::{USERS_KEY, random_text};
use paxos_runtime::storage::{BELOW_ETCD, BOOTSTRAP_FILE, data_directory};
use paxos_runtime::transport::predecessors::PredecessorFile;
use serde_json::{Value, json};
use stateright::actor::{Actor, Id, Out};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What the command line says.
pub struct Recovery {
    /// The configuration file, or the data directory of a node that has none.
    pub from: PathBuf,
    pub index: Option<usize>,
    /// The data directory of the new cluster's first node.
    pub into: PathBuf,
    /// The file with the options of the node in a data directory.
    pub config: Option<PathBuf>,
    /// Whether what may be lost is accepted.
    pub accept_lost_writes: bool,
    /// The addresses of further voters.
    pub add: Vec<String>,
}

/// Where the new cluster's first node goes.
struct Target {
    /// Whether it is a member of `paxos-etcd`. Only its flags know its certificates, so `node join`
    /// would start it without them.
    is_of_etcd: bool,
    /// The directory that its command names.
    into: PathBuf,
    /// Its data directory, which for `paxos-etcd` is below `into`.
    new_data: PathBuf,
}

impl Recovery {
    /// The configuration, the data directory of the node, and where its options are.
    fn find(&self) -> Result<(Config, PathBuf, StartedWith), String> {
        match self.index {
            None if self.from.is_dir() => {
                let data = data_directory(&self.from);
                let started = StartedWith::read(&data, self.config.as_deref())?;
                let mut config = started.options()?;
                if has_joined_in(&data)? {
                    config.nodes.clear();
                }
                Ok((config, data, started))
            }
            None => Err(format!(
                "{} is no directory; after a configuration file comes the index of a node",
                self.from.display()
            )),
            Some(index) => {
                let config = crate::daemon::config_file::read(&self.from).map_err(|error| error.to_string())?;
                let data = config.node(index).map_err(|error| error.to_string())?.data.clone();
                let client_cert_auth = StartedWith::read(&data, Some(&self.from))?.client_cert_auth;
                let started = StartedWith::new(Some(&self.from), config.details(index).listen, client_cert_auth);
                Ok((config, data, started))
            }
        }
    }

    /// The target for the node whose data directory is `data`.
    fn target(&self, data: &Path) -> Result<Target, String> {
        if !absolute(data).ends_with(BELOW_ETCD) && !data.join(BOOTSTRAP_FILE).exists() {
            return Ok(Target { is_of_etcd: false, into: self.into.clone(), new_data: self.into.clone() });
        }
        if !self.add.is_empty() {
            return Err("this is a member of paxos-etcd: leave out --add, and use `etcdctl member add` later".into());
        }
        let above = self.into.ancestors().nth(2).filter(|_| self.into.ends_with(BELOW_ETCD));
        let into = above.map_or_else(|| self.into.clone(), |above| Path::new(".").join(above));
        Ok(Target { is_of_etcd: true, new_data: into.join(BELOW_ETCD), into })
    }

    /// Shows what the node has, and makes the new cluster from it if that is accepted.
    pub fn run(&self, jump: RevisionJump) -> Result<(), String> {
        let (mut config, data, started) = self.find()?;
        limit_store(&mut config, 2)?;
        let Target { is_of_etcd, into, new_data } = self.target(&data)?;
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
            "node {node} of cluster {cluster:?} has everything that was decided in the first {} slots, and {} {} that it voted for and \
             does not know to be decided",
            stored.decided,
            stored.accepted.len(),
            if stored.accepted.len() == 1 { "entry" } else { "entries" }
        ));
        print_line(format_args!(
            "All other writes are lost, even those that were answered, so a removed user may be back. If another \
             node is left that has more, recover from that one"
        ));
        print_line(format_args!(
            "The entries that it voted for are applied without the lost ones. So a write in them may take effect \
             even if it was answered with a conflict or was refused"
        ));
        let configuration = Configuration::of_voters(config.nodes.len());
        let (id, replica) = (Id::from(node as usize), Replica::<Mvcc>::new(configuration, config.options()));
        let state = replica.on_start(id, &Some(stored.clone()), &mut Out::new());
        if state.has_left(id) || crate::transport::pins::fence_in(&data)?.is_some() {
            print_line(format_args!("This node was removed from the cluster or is fenced, so others may have more"));
        }
        if crate::daemon::retired::refuse(&data).is_err() {
            print_line(format_args!("A recovered cluster has replaced this node, so the nodes of that one have more"));
        }
        let in_log = |node: Id| {
            let known = state.executor.settings.as_ref()?.registration(node).filter(|known| !known.rpc.is_empty())?;
            Some([known.rpc.clone(), known.http.clone()])
        };
        let in_file = |node: Id| config.nodes.get(usize::from(node)).map(|it| [(*it.rpc).into(), (*it.store).into()]);
        // The file says where the node is to run, which may be another host. Only the log has a
        // port that the system chose.
        let is_fixed = |addresses: &Addresses| addresses.iter().all(|at| split(at).is_some_and(|(_, port)| port != 0));
        let own = in_file(id).filter(is_fixed).or(in_log(id)).or(in_file(id));
        let own = own.unwrap_or_else(|| ["HOST:PORT"; 2].map(Arc::from));
        let voters = state.executor.configurations(&replica.configurations).latest().1.voters();
        let lost: Vec<Addresses> = voters.filter(|it| *it != id).filter_map(|it| in_log(it).or(in_file(it))).collect();
        let added = recovered_members::addresses(&self.add, &own, &lost)?;
        if !self.accept_lost_writes {
            self.print_next(if added.is_empty() && !is_of_etcd { &lost } else { &added }, jump);
            return Err("nothing was done; --accept-lost-writes makes a new cluster at this price".into());
        }
        // An interrupted command may have begun there.
        let begun = identity_in(&new_data)
            .ok()
            .filter(|begun| begun.node == node && cluster_name::is_named_after(&begun.cluster, cluster));
        let name = begun.map_or_else(|| cluster_name::recovered(cluster), |begun| begun.cluster);
        let mut new = open(&new_data, &name)?;
        let made = new.load().map_err(|error| error.to_string())?;
        let recovered = made.clone().unwrap_or_else(|| {
            let mut recovered = replica.recover(id, (*stored).clone());
            let jump = RevisionJump { is_short: jump.is_short || is_of_etcd, ..jump };
            revision_jump::begin_again(&mut recovered, &added, jump);
            replace_secret(&mut recovered.snapshot.machine);
            Arc::new(recovered)
        });
        let settings = recovered.snapshot.settings.as_ref().ok_or("the new cluster has no settings")?;
        let others = settings.registered.iter().filter(|(other, _)| *other != id);
        let others: Vec<(u64, Addresses)> =
            others.map(|(other, it)| (usize::from(*other) as u64, [it.rpc.clone(), it.http.clone()])).collect();
        if !added.iter().all(|new| others.iter().any(|(_, known)| known == new)) {
            let into = self.into.display();
            return Err(format!(
                "{into} has a recovered cluster without these nodes. Start it, and run `kv member add`"
            ));
        }
        let into = absolute(&into).display().to_string();
        let start = |number: u64, addresses: &Addresses, data: &str, started: &StartedWith| {
            let mut command = join_command((&name, settings.cluster_id), number, &addresses[0], &addresses[1], data);
            // The certificates of the old cluster count by their hosts, which only the log has.
            let peers = others.iter().map(|(peer, at)| (*peer, at)).chain([(node, &own)]);
            for (peer, [rpc, _]) in peers.filter(|(peer, _)| config.tls.is_some() && ![*peer, node].contains(&number)) {
                command += &option("peer-host", &format!("{peer}={}", host(rpc)));
            }
            command + &options_to_keep(&config, started, addresses)
        };
        let of_etcd = || format!("paxos-etcd ITS-OTHER-FLAGS{}", option("data-dir", &into));
        let command = if is_of_etcd { of_etcd() } else { start(node, &own, &into, &started) };
        if made.is_none() {
            let unwritten = |error: &dyn Display| format!("{into}: {error}");
            Pins::open(Some(&new_data), 0, false)?;
            let cluster = state.executor.settings.as_ref().map(|settings| settings.cluster_id);
            let latest = Predecessor { cluster, survivor: id, store: identity.store.0 };
            let predecessors = PredecessorFile::open(&data).get().after(latest);
            PredecessorFile::write(&new_data, &predecessors).map_err(|error| unwritten(&error))?;
            let mut addresses = Vec::from_iter(last_address_in(&data, node));
            addresses.extend(in_log(id).map(|[rpc, _]| rpc.to_string()));
            if addresses.is_empty() {
                addresses.push(own[0].to_string());
            }
            let origin = Origin {
                data: absolute(&data),
                store: identity.store.to_string(),
                addresses,
                command: command.clone(),
            };
            origin.record(&new_data).map_err(|error| unwritten(&error))?;
            started.record(&new_data);
            new.commit(&recovered).map_err(|error| unwritten(&error))?;
        }
        if is_of_etcd {
            print_line(format_args!(
                "The new cluster has this member alone. Start it, and add others with `etcdctl member add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        if config.tls.is_some() {
            print_line(format_args!(
                "The node keeps TLS. Its certificate counts if it names the host in {}, as those of `node certs` do, or else {}",
                own[0],
                names::of_node(&name, node)
            ));
        } else if started.config.is_none() {
            print_line(format_args!(
                "No file of options is known, so the command below starts the node without TLS. To keep TLS and other \
                 options, repeat this command with --config FILE"
            ));
        }
        if added.is_empty() {
            print_line(format_args!(
                "The new cluster is called {name:?} and has this node alone. Start it, and add others with `kv member add`:"
            ));
            print_line(format_args!("{command}"));
            return Ok(());
        }
        recovered_members::certify(&others, &name, &config, &options_file(&started).unwrap_or_default())?;
        print_line(format_args!(
            "The new cluster is called {name:?}. Start each node on its host, and put the command into its unit. The first \
             serves at once, and the others vote as soon as they have caught up:"
        ));
        print_line(format_args!("{command}"));
        let of_others = StartedWith::new(started.config.as_deref(), Listen::default(), started.client_cert_auth);
        for (number, addresses) in &others {
            print_line(format_args!("{}", start(*number, addresses, &format!("{into}-{number}"), &of_others)));
        }
        Ok(())
    }

    /// Prints this command with the options that make a cluster with the `added` nodes.
    fn print_next(&self, added: &[Addresses], jump: RevisionJump) {
        let path = |path: &Path| path.display().to_string();
        let mut next = format!("{} {}", recovered_members::command("recover"), word(&path(&self.from)));
        next.extend(self.index.map(|index| format!(" {index}")));
        next += &option("into", &path(&self.into));
        next.extend(self.config.as_ref().map(|config| option("config", &path(config))));
        next.extend(jump.is_short.then_some(" --etcd-revisions"));
        next.extend((jump.floor > 0).then(|| option("revision-floor", &jump.floor.to_string())));
        next += " --accept-lost-writes";
        next.extend(added.iter().map(|addresses| option("add", &addresses.join(","))));
        let of_added = ". Each --add has the addresses of a new node; change them as needed";
        print_line(format_args!("This makes the new cluster{}:", if added.is_empty() { "" } else { of_added }));
        print_line(format_args!("{next}"));
    }
}

/// Gives the users a new secret, as a restore does. It signs the names of their sessions, and the
/// new cluster uses the IDs of those that were lost again.
fn replace_secret(store: &mut Mvcc) {
    let replaced = |mut users: Value| {
        users["secret"] = random_text().into();
        users
    };
    let (ver, record) = store.permissions();
    if store.released().is_none() {
        let users = serde_json::from_value(replaced(json!(store.users()))).expect("only a text has changed");
        store.put(ItemKey::Users, Item::Table(TableItem::Users(users)));
    } else if let Ok(users @ Value::Object(_)) = serde_json::from_str(&record) {
        let val = replaced(users).to_string().into();
        store.put(ItemKey::Key(USERS_KEY.into()), Item::Released(Versioned { val, ver }));
    }
}

/// The options of `node join` with which a node at these `addresses` runs as it did before.
fn options_to_keep(config: &Config, started: &StartedWith, addresses: &Addresses) -> String {
    let Listen { rpc, http } = started.listen();
    let listens = [rpc.as_deref().unwrap_or(&addresses[0]), http.as_deref().unwrap_or(&addresses[1])];
    let is_insecure = config.tls.is_none() && !listens.iter().all(|address| is_loopback(address));
    let options = [("listen-rpc", rpc), ("listen-http", http), ("config", options_file(started))];
    let options: String = options.into_iter().filter_map(|(name, value)| Some(option(name, &value?))).collect();
    let flags =
        [(is_insecure, " --insecure"), (started.client_cert_auth && config.tls.is_some(), " --client-cert-auth")];
    flags.iter().filter(|(is_set, _)| *is_set).fold(options, |options, (_, flag)| options + flag)
}

/// The file with the options, for a command. A pipe cannot be read again.
fn options_file(started: &StartedWith) -> Option<String> {
    started.config.as_ref().map(|file| if file.is_file() { file.display().to_string() } else { "FILE".into() })
}
