//! Makes a cluster of one node from a backup, or from the directory of a survivor.
//!
//! All checks come before the first change. The node's ticket is saved last, after the survivor is
//! retired. So no interruption leaves two directories that both start. A survivor whose disk is
//! read-only cannot be retired, which is logged.

use crate::node::{listen, of_peek, of_store, refuse_retired};
use crate::shared::Shared;
use crate::ticket::write_line;
use crate::{Backup, Config, Node, StartError, Ticket};
use paxos_model::identity::lineage;
use paxos_model::identity::succession::retires_survivor;
use paxos_model::machine::StateMachine;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::settings::Settings;
use paxos_model::storage::planner::{Facts, Refusal, Request, plan};
use paxos_runtime::cluster::recovery::{OldStore, RETIRED_FILE};
use paxos_runtime::machine::Hosted;
use paxos_runtime::options::Options;
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::{OpenError, STORE_FILE, Store, can_create_store, is_in_use, refuse_network};
use paxos_runtime::tls;
use paxos_runtime::transport::pins::{Pins, has_joined_in, last_address_in};
use paxos_runtime::transport::predecessors::PredecessorFile;
use stateright::actor::Id;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Both start a cluster of one node at `address`, in an unused `directory`. Grow it with
/// [`Handle::add`](crate::Handle::add), and start it again with [`Node::open`]. No node of the old
/// cluster can take part in it. Stop them all first, or both clusters may serve.
impl<M: Hosted> Node<M> {
    /// Begins a new cluster with the state of `backup`. The node has the number 0.
    pub async fn restore(
        config: &Config,
        backup: Backup<M>,
        address: &str,
        directory: impl Into<PathBuf>,
    ) -> Result<Node<M>, StartError> {
        let first = Settings::of_file(&Configuration::of_voters(1), &Options::from(&config.options).of_replica());
        // The state stands for slot 0, so every later member gets it as a snapshot.
        let settings = Some(Arc::new(Settings { level: backup.level.max(first.level), since: 1, ..first }));
        let snapshot = Executor { applied: 1, machine: Shared(backup.state), settings, sessions: Default::default() };
        Node::begin_again(
            config,
            Durable { decided: 1, snapshot, ..Durable::default() },
            None,
            address,
            &directory.into(),
        )
        .await
    }

    /// Begins a new cluster with the data of the stopped node in `survivor`, after a majority was
    /// lost for good. **Acknowledged writes that the survivor lacks are lost.**
    ///
    /// The node keeps its number, and the survivor's data stays as it is. If `address` is the
    /// survivor's, no node starts on that directory any more, and old members that call are fenced.
    pub async fn recover(
        config: &Config,
        survivor: impl AsRef<Path>,
        address: &str,
        directory: impl Into<PathBuf>,
    ) -> Result<Node<M>, StartError> {
        let survivor = survivor.as_ref();
        let is_in_use = is_in_use(survivor);
        if !survivor.join(STORE_FILE).exists() {
            return Err(StartError::Storage(format!("{} has no node's data", survivor.display())));
        }
        // Its successor has the later writes.
        refuse_retired(survivor)?;
        let founders = if has_joined_in(survivor) == Ok(true) { 0 } else { config.addresses.len() };
        let read = || OldStore::<Shared<M>>::read(survivor, founders, &Options::from(&config.options));
        let old = (!is_in_use).then(read).transpose().map_err(of_peek)?;
        let facts = Facts { is_in_use, survivor: old.as_ref().map(|old| old.facts.clone()), ..Facts::default() };
        let old = match (plan(Request::Recover { accepts_loss: true }, &facts), old) {
            (Ok(_), Some(old)) => old,
            (Err(Refusal::InUse), _) => return Err(of_store(OpenError::InUse(survivor.into()))),
            _ => {
                return Err(StartError::Storage(format!(
                    "{} has no data: use a member that has served",
                    survivor.display()
                )));
            }
        };
        let id = Id::from(old.identity.node as usize);
        let mut state = old.replica.recover(id, old.replica.decide_votes(id, old.stored.clone()));
        // No client outlives its node, and a reply that cannot be stored must not prevent this.
        state.snapshot.sessions.clear();
        Node::begin_again(config, state, Some(old), address, &directory.into()).await
    }

    pub(crate) async fn begin_again(
        config: &Config,
        mut state: Durable<Shared<M>>,
        old: Option<OldStore<Shared<M>>>,
        address: &str,
        directory: &Path,
    ) -> Result<Node<M>, StartError> {
        if M::IS_BUILT_IN {
            return Err(StartError::Config(
                "the key-value store must raise its revisions, which only its server does".into(),
            ));
        }
        let (name, number) =
            old.as_ref().map_or((config.group::<M>(), 0), |old| (old.identity.cluster.clone(), old.identity.node));
        let ticket = Ticket {
            cluster: lineage::recovered(&name, rand::random()),
            machine: M::NAME.into(),
            cluster_id: rand::random::<u64>().max(1),
            number,
            address: address.into(),
            hosts: Default::default(),
        };
        state.snapshot.settings.iter_mut().for_each(|it| Arc::make_mut(it).begin_again(ticket.cluster_id, &[]));

        let options = config.of_joining::<M>(&ticket, directory).map_err(StartError::Config)?;
        if !can_create_store(directory) {
            let remedy = "If its node has run, call `Node::open`. Otherwise move it aside, or name an unused directory";
            return Err(StartError::Storage(format!(
                "nothing was changed: {} is not empty. {remedy}",
                directory.display()
            )));
        }
        refuse_network(directory, false).map_err(StartError::Storage)?;
        Shared::check_snapshot(&state.snapshot, &Executor::default())
            .map_err(|why| StartError::Storage(format!("nothing was changed: {why}")))?;
        options
            .tls
            .iter()
            .try_for_each(|files| tls::open(&options, (files, Default::default()), number, address).map(drop))
            .map_err(StartError::Launch)?;
        let sockets = listen(config, &options, 0).await?;

        let build = || -> Result<(), Box<dyn std::error::Error>> {
            let mut store =
                DiskStore::<Shared<M>>::of_machine(directory, &ticket.cluster, number, options.store_max_mib << 20)?;
            store.load()?;
            Pins::open(Some(directory), 0, false)?;
            old.iter().try_for_each(|old| PredecessorFile::write(directory, &old.predecessors()))?;
            store.commit(&Arc::new(state))?;
            old.into_iter().try_for_each(|old| retire(&old, address, directory))?;
            Ok(ticket.save(directory)?)
        };
        build()
            .map_err(|why| StartError::Storage(format!("{why}. Move {} aside, and try again", directory.display())))?;
        Node::launch(config, (options, 0), sockets, Some(&ticket))
    }
}

/// Keeps the old cluster from starting again at `address`. A drill elsewhere retires nothing.
fn retire<M: Hosted>(old: &OldStore<M>, address: &str, successor: &Path) -> io::Result<()> {
    let in_log = old.voted.settings.as_ref().and_then(|it| it.registration(Id::from(old.identity.node as usize)));
    let before = last_address_in(&old.data, old.identity.node).into_iter().chain(in_log.map(|it| it.rpc.to_string()));
    let successor = std::path::absolute(successor).unwrap_or_else(|_| successor.into());
    if !retires_survivor(address, &Vec::from_iter(before)) {
        return Ok(());
    }
    match write_line(&old.data.join(RETIRED_FILE), successor.display()) {
        // A failing disk may never be writable again, and must not prevent the recovery.
        Err(why) if why.kind() == ErrorKind::ReadOnlyFilesystem => {
            tracing::warn!(%why, "the survivor's directory is not retired: start no node on it");
            Ok(())
        }
        written => written,
    }
}
