//! The store of a simulated node: the production storage code, with small thresholds, in memory or
//! on a real disk. The simulation decides when a checkpoint ends. It can make the store full or
//! nearly full, or fail a commit. It also detects outputs that leave a node before the state that
//! they depend on is saved.

use super::Stored;
use super::event_log::EventLog;
use super::memory_files::InMemory;
use crate::outbox::Outbox;
use crate::random::Random;
use paxos::node::OutputRouter;
use paxos::storage::disk::DiskStore;
use paxos::storage::identity::Identity;
use paxos::storage::{CommitError, OpenError, Store, Usage};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::configuration::{Configuration, Configurations};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::room::{Credit, Room};
use paxos_model::storage::equivalence::starts_alike;
use paxos_model::storage::{Event, Limits};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CLUSTER: &str = "simulation";
const BYTES_MAX: usize = 16 << 20;

/// Counters that rise in every run.
pub const JOURNAL_COUNTERS: [&str; 3] = ["checkpoints", "growths of a journal", "wraps of a journal"];
pub(super) const TORN: &str = "torn records";
pub(super) const CRASH_IN_CHECKPOINT: &str = "crashes within a checkpoint";

/// What the disk has no free space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Full {
    /// No space for further log entries or a snapshot. The promised ballot and the number of
    /// decided slots can still be saved.
    Log,
    /// No space for anything.
    All,
}

enum Backend {
    Memory(Box<InMemory>),
    /// An LMDB store, its directory, and the node's number. The store is `None` before it is first
    /// opened and while it is being reopened.
    Lmdb(Option<Box<DiskStore<Mvcc>>>, PathBuf, u64),
}

/// The store of a node. It outlives the node's processes.
pub(crate) struct Disk {
    backend: Backend,
    random: Random,
    /// The members in the node's configuration file.
    pub(crate) file: Configurations,
    /// If set, the store is marked as that of an initial member when it is first opened. The value
    /// is the new cluster's feature level.
    bootstrap_level: Option<u32>,
    /// What the disk currently has no free space for.
    pub(crate) full: Option<Full>,
    /// Whether the disk reports that it is nearly full.
    pub(crate) nearly_full: bool,
    /// If set, the next commit reports a failure. The value says whether the commit is written all
    /// the same.
    pub(crate) fail_next_commit: Option<bool>,
    /// The last value that was committed.
    pub(crate) committed: Option<Stored>,
    /// The outputs of the node, as they were before the present commit.
    pub(crate) outputs: Option<Outputs>,
    /// Whether an output left a node before the commit that it had to wait for.
    pub(crate) output_before_commit: bool,
}

/// The places where outputs of a node appear: messages to peers, and answers to clients.
pub(crate) struct Outputs {
    outbox: Arc<Outbox<Mvcc>>,
    router: Arc<OutputRouter<Mvcc>>,
    /// How many requests were unanswered.
    waiting: usize,
}

impl Outputs {
    /// Remembers the present state of the outputs. The outbox must be empty.
    pub(crate) fn new(outbox: Arc<Outbox<Mvcc>>, router: Arc<OutputRouter<Mvcc>>) -> Outputs {
        let waiting = router.clients().waiting();
        Outputs { outbox, router, waiting }
    }

    fn have_changed(&self) -> bool {
        !self.outbox.is_empty() || self.router.clients().waiting() != self.waiting
    }
}

impl Disk {
    /// Creates an empty store for `node`, in a subdirectory of `directory` if there is one, and in
    /// memory otherwise. If `bootstrap_level` is set, the store is created for a new cluster at
    /// that feature level.
    pub(crate) fn new(directory: Option<&Path>, node: u64, bootstrap_level: Option<u32>, seed: u64) -> Disk {
        let backend = match directory {
            Some(directory) => Backend::Lmdb(None, directory.join(node.to_string()), node),
            None => Backend::Memory(InMemory::new(Identity::new(CLUSTER, node)).into()),
        };
        Disk {
            backend,
            random: Random::new(seed, 7000 + node),
            file: Configurations::new(Configuration::of_voters(0)),
            bootstrap_level,
            full: None,
            nearly_full: false,
            fail_next_commit: None,
            committed: None,
            outputs: None,
            output_before_commit: false,
        }
    }

    /// A store in memory that holds `value`.
    pub(crate) fn with_value(node: u64, value: &Stored) -> Disk {
        let mut disk = Disk::new(None, node, None, value.incarnation);
        disk.write(value).expect("a store in memory takes any value");
        disk
    }

    /// Opens the store, as a new process of the node does.
    pub(crate) fn open(&mut self, event_log: &mut EventLog) -> Result<(), String> {
        match &mut self.backend {
            Backend::Memory(store) => {
                if store.has_checkpoint() {
                    event_log.count(CRASH_IN_CHECKPOINT);
                }
                store.reopen(&mut self.random)?;
            }
            Backend::Lmdb(store, path, node) => {
                // A process must not open an LMDB environment twice.
                *store = None;
                let opened = DiskStore::with_limits(path, CLUSTER, *node, BYTES_MAX, Limits::SMALL);
                *store = Some(Box::new(opened.map_err(|error| error.to_string())?));
            }
        }
        self.count_events(event_log);
        if let Some(level) = self.bootstrap_level.take() {
            self.write(&Arc::new(Durable::of_founder_at(0, level))).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Counts what storage has done since the last call.
    pub(crate) fn count_events(&mut self, event_log: &mut EventLog) {
        let events = match &mut self.backend {
            Backend::Memory(store) => std::mem::take(&mut store.files.events),
            Backend::Lmdb(store, ..) => store.as_mut().map(|store| store.simulated_events()).unwrap_or_default(),
        };
        let names = [Event::Checkpointed, Event::Grown, Event::Wrapped]
            .into_iter()
            .zip(JOURNAL_COUNTERS)
            .chain([(Event::Torn, TORN)]);
        for (kind, name) in names {
            events.iter().filter(|event| **event == kind).for_each(|_| event_log.count(name));
        }
    }

    /// Simulates a power failure while `value` is written. The store keeps its previous value.
    pub(crate) fn tear_commit(&mut self, value: &Stored) {
        if let Backend::Memory(store) = &mut self.backend {
            store.files.loses_power = true;
            store.commit(value).expect_err("no commit returns without a sync");
        }
    }

    /// Ends all faults of the disk.
    pub(crate) fn repair(&mut self) {
        self.full = None;
        self.nearly_full = false;
        self.fail_next_commit = None;
    }

    fn lacks_space(&self, value: &Stored) -> bool {
        match self.full {
            None => false,
            Some(Full::All) => true,
            Some(Full::Log) => self.committed.as_ref().is_none_or(|before| {
                !value.log.ptr_eq(&before.log) && value.log != before.log
                    || value.snapshot.applied != before.snapshot.applied
                    || value.arriving != before.arriving
            }),
        }
    }

    fn backend(&self) -> &dyn Store<Mvcc> {
        match &self.backend {
            Backend::Memory(store) => &**store,
            Backend::Lmdb(store, ..) => store.as_deref().expect("the store is open while its node runs"),
        }
    }

    fn backend_mut(&mut self) -> &mut dyn Store<Mvcc> {
        match &mut self.backend {
            Backend::Memory(store) => &mut **store,
            Backend::Lmdb(store, ..) => store.as_deref_mut().expect("the store is open while its node runs"),
        }
    }

    fn write(&mut self, value: &Stored) -> Result<(), CommitError> {
        if self.random.percent(25) {
            self.while_idle();
        }
        self.backend_mut().commit(value)?;
        self.committed = Some(value.clone());
        Ok(())
    }
}

impl Store<Mvcc> for Disk {
    fn identity(&self) -> Identity {
        self.backend().identity()
    }

    fn load(&mut self) -> Result<Option<Stored>, OpenError> {
        let found = self.backend_mut().load()?;
        let is_alike = match (&found, &self.committed) {
            (Some(found), Some(saved)) => starts_alike(found, saved, &self.file),
            (found, saved) => found == saved,
        };
        assert!(is_alike, "what was committed is stored: {:?}, and not {found:?}", self.committed);
        self.committed.clone_from(&found);
        Ok(found)
    }

    fn commit(&mut self, value: &Stored) -> Result<(), CommitError> {
        self.output_before_commit |= self.outputs.take().is_some_and(|outputs| outputs.have_changed());
        if let Some(written) = self.fail_next_commit.take() {
            if written {
                self.write(value)?;
            }
            return Err(CommitError::Failed("the simulation says so".into()));
        }
        if self.lacks_space(value) {
            return Err(CommitError::Full("the simulation says so".into()));
        }
        self.write(value)
    }

    fn usage(&self) -> Usage {
        if self.nearly_full { Usage { used: 95, limit: 100 } } else { self.backend().usage() }
    }

    fn has_room(&mut self) -> bool {
        self.full.is_none() && self.backend_mut().has_room()
    }

    fn has_room_for(&mut self, value: &Stored) -> bool {
        self.full.is_none() && self.backend_mut().has_room_for(value)
    }

    /// A store in memory grants the credit of a small reserve.
    fn room(&self) -> Option<Room> {
        let held = if self.nearly_full { 0 } else { 2 << 20 };
        let simulated = Room { held, held_max: 2 << 20, free: held, is_tight: self.nearly_full };
        Some(self.backend().room().filter(|_| !self.nearly_full).unwrap_or(simulated))
    }

    fn compacts(&self) -> bool {
        self.nearly_full || self.backend().compacts()
    }

    fn owe(&mut self, credit: Credit) {
        self.backend_mut().owe(credit);
    }

    fn expect_entries(&mut self, bytes: usize) {
        self.backend_mut().expect_entries(bytes);
    }

    fn allow_compaction(&mut self, configurations: Configurations) {
        self.backend_mut().allow_compaction(configurations);
    }

    fn wants_applied(&self) -> bool {
        self.backend().wants_applied()
    }

    fn offer_applied(&mut self, applied: Executor<Mvcc>) {
        self.backend_mut().offer_applied(applied);
    }

    /// The pause is long enough for a checkpoint to end.
    fn while_idle(&mut self) {
        match &mut self.backend {
            Backend::Memory(store) => store.await_checkpoint(),
            Backend::Lmdb(store, ..) => store.iter_mut().for_each(|store| _ = store.await_checkpoint()),
        }
        self.backend_mut().while_idle();
    }
}
