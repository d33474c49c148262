//! Keeps a node's [`Identity`]: what it knows of its own store, and of those of its peers.
//!
//! The rules are in [`paxos_model::identity`]. This file feeds them the replica's state, and saves
//! what they change (`identity_files.rs`). `verification.rs` applies them to handshakes.

use super::explanation;
use super::identity_files::{Content, Files, version};
use super::predecessors::PredecessorFile;
use super::refused_stores::RefusedStores;
use crate::errors::Failure;
use crate::identity::arrivals::Arrivals;
use crate::identity::roster::Roster;
use crate::node::Admission;
use crate::node::deadlines::TimeoutSource;
use crate::storage::identity::StoreId;
use crate::telemetry::log_throttle;
use crate::tls::Tls;
use crate::util::mutex::Mutex;
use crate::wire::versions::PeerVersions;
use paxos_model::identity::repair::Request;
use paxos_model::identity::succession::Predecessors;
use paxos_model::identity::{Fence, Greeting, History, Holder, Identity, Opened, Record, Refusal, View};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The name of the file in a node's data directory.
pub const FILE: &str = "peers.json";
/// The name of the file beside it that has the whole record. Earlier releases ignore it.
pub const RECORD_FILE: &str = "identity.json";
/// How long a handshake waits for the disk. The caller waits longer for its answer.
const SAVE_TIME: Duration = Duration::from_millis(250);

pub(crate) fn id(node: u64) -> Id {
    Id::from(node as usize)
}

/// The creation time of a store that is created now.
#[allow(clippy::disallowed_methods, reason = "the time only says which of two clusters at level 0 yields")]
pub(crate) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(1, |time| time.as_millis() as u64)
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) identity: Identity,
    pub(crate) node: u64,
    /// The history of the store when it was opened.
    history: History,
    /// What the files hold, and the addresses that they are to hold.
    pub(crate) saved: Content,
    /// The greeting with which each peer was last admitted, and whether it still is.
    pub(crate) sessions: BTreeMap<u64, (Greeting, Result<(), Refusal>)>,
}

impl State {
    /// Changes the record other than by a step of the running node.
    pub(crate) fn edit<T>(&mut self, change: impl FnOnce(&mut Record) -> T) -> T {
        let mut record = self.identity.record().clone();
        let result = change(&mut record);
        self.identity = Identity::start(id(self.node), record, None);
        result
    }

    /// Whether the files lack something that keeps `peer`, or this node, from voting wrongly.
    pub(crate) fn is_unsaved_for(&self, peer: Id) -> bool {
        let pin = |record: &Record| record.pins.get(&peer).map(|pin| (pin.holder.store(), pin.floor));
        let record = self.identity.record();
        let saved = &self.saved.record;
        pin(record) != pin(saved) || record.floor > saved.floor
    }

    /// Whether the files lack more than what can wait for a background task.
    fn must_save(&self) -> bool {
        let own = |record: &Record| {
            (
                record.origin,
                record.fence,
                record.cluster,
                record.is_replacement,
                record.is_repairable,
                record.lone_founder,
            )
        };
        let record = self.identity.record();
        own(record) != own(&self.saved.record) || record.pins.keys().any(|peer| self.is_unsaved_for(*peer))
    }
}

/// The pinned stores, and the files that keep them.
#[derive(Debug)]
pub struct Pins {
    /// Locked while the files are written, and before `state`.
    files: Option<Mutex<Files>>,
    state: Mutex<State>,
    /// The state of the replica, once it runs.
    view: OnceLock<watch::Receiver<View>>,
    /// How far this node takes part. Its receivers are told of every change of the record.
    pub(crate) admission: watch::Sender<Admission>,
    /// The new stores of replaced peers that have called and are not admitted yet.
    pub(crate) newcomers: watch::Sender<BTreeMap<u64, StoreId>>,
    /// Notified whenever such a store calls, or one waits for a write of this node.
    pub(crate) awaited: Notify,
    /// The answers of damaged peers, until a task has acted on them.
    pub(crate) repair_requests: watch::Sender<BTreeMap<u64, Request>>,
    /// If this node's store is damaged, the record of its successor once the peers have registered
    /// it.
    pub(crate) successor: watch::Sender<Option<Record>>,
    pub(crate) timeouts: TimeoutSource,
    /// Asks the background task to save now.
    pub(crate) unsaved: Notify,
    /// Told whenever that task has tried to.
    pub(crate) save_tried: watch::Sender<()>,
    /// The stores that are refused at present, which the operator is told.
    #[doc(hidden)]
    pub refused: Arc<RefusedStores>,
    /// What the peers have said about their versions.
    #[doc(hidden)]
    pub versions: Arc<PeerVersions>,
    pub(crate) predecessors: PredecessorFile,
    /// Which peers have connected.
    pub(crate) arrivals: Arrivals,
    /// Who the peers are.
    #[doc(hidden)]
    pub roster: Roster,
    /// How connections are encrypted, if they are.
    pub(crate) tls: Option<Arc<Tls>>,
    /// See [`Serving::peer_source`](crate::options::Serving::peer_source).
    pub(crate) source: Option<IpAddr>,
    /// See [`View::is_restored`].
    pub(crate) is_restored: bool,
    /// Read-locked by each handshake that must end before this node stops listening.
    pub(crate) first_calls: tokio::sync::RwLock<()>,
}

/// Why the node with the data in `directory` is fenced, if it is. The node may run.
pub fn fence_in(directory: &Path) -> Result<Option<String>, String> {
    Ok(Files::new(directory).read_record()?.and_then(|content| content.record.fence).map(explanation::of_fence))
}

/// Does what `node init --force` does to the stopped node with the data in `directory`. Returns
/// false, and changes nothing, unless the node is fenced.
#[doc(hidden)]
pub fn unfence_in(directory: &Path) -> Result<bool, String> {
    let _lock = crate::storage::directory::lock(directory).map_err(|error| error.to_string())?;
    Ok(fence_in(directory)?.is_some() && Pins::open_in_log(directory, true)?.init(true)?)
}

/// The address for peers with which `node` has last started on the data in `directory`.
#[doc(hidden)]
pub fn last_address_in(directory: &Path, node: u64) -> Option<String> {
    Files::new(directory).read_record().ok()??.addresses.remove(&node)
}

/// Whether a node has ever started on the data in `directory`.
#[doc(hidden)]
pub fn has_run_in(directory: &Path) -> Result<bool, String> {
    Ok(Files::new(directory).read_record()?.is_some_and(|content| content.record.runs.latest().is_some()))
}

/// Whether the node with the data in `directory` has joined its cluster, and so is in no file.
#[doc(hidden)]
pub fn has_joined_in(directory: &Path) -> Result<bool, String> {
    Ok(Files::new(directory).read_nodes()? == 0)
}

impl Pins {
    /// The pins of a node that asks for a repair. They are never saved.
    pub(crate) fn of_damaged(node: u64, identity: Identity, saved: Content) -> Result<Pins, String> {
        let pins = Pins::read(None, 0, false, true)?;
        *pins.lock() = State { identity, node, history: History::Voted, saved, sessions: BTreeMap::new() };
        Ok(pins)
    }

    /// `used` says that the store beside the files has data, and `in_log` that the log has the
    /// members.
    pub(crate) fn read(directory: Option<&Path>, nodes: u64, used: bool, in_log: bool) -> Result<Pins, Failure> {
        let mut files = directory.map(Files::new);
        let saved = files.as_mut().map_or_else(|| Ok(Content::default()), |files| files.open(nodes, used, in_log))?;
        let identity = Identity::start(id(0), saved.record.clone(), None);
        Ok(Pins {
            files: files.map(Mutex::new),
            state: Mutex::new(State { identity, node: 0, history: History::Blank, saved, sessions: BTreeMap::new() }),
            view: OnceLock::new(),
            admission: watch::Sender::default(),
            newcomers: watch::Sender::default(),
            awaited: Notify::new(),
            repair_requests: watch::Sender::default(),
            successor: watch::Sender::default(),
            timeouts: TimeoutSource::default(),
            unsaved: Notify::new(),
            save_tried: watch::Sender::default(),
            refused: Arc::default(),
            versions: Arc::default(),
            predecessors: directory.map(PredecessorFile::open).unwrap_or_default(),
            arrivals: Arrivals::default(),
            roster: Roster::default(),
            tls: None,
            source: None,
            is_restored: false,
            first_calls: Default::default(),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The clusters that this node may call replaced. A fenced node gives no evidence.
    pub(crate) fn predecessors(&self) -> Predecessors {
        if self.lock().identity.is_excluded() { Predecessors::default() } else { self.predecessors.get() }
    }

    /// Why this node is fenced.
    #[doc(hidden)]
    pub fn fence(&self) -> Option<Fence> {
        self.lock().identity.record().fence
    }

    /// Whether this node has a fence that `node init --force` ends.
    #[doc(hidden)]
    pub fn can_unfence(&self) -> bool {
        self.fence().is_some() && self.lock().identity.record().clone().init(true)
    }

    /// Whether this node has a fence that does not end by itself.
    #[doc(hidden)]
    pub fn is_permanently_fenced(&self) -> bool {
        self.apply(|identity, view| identity.record().fence.is_some() && !identity.is_paused(view))
    }

    /// Says whose pins these are. A store that has no record gets one.
    pub(crate) fn adopt(&self, (node, store): (u64, StoreId), opened: Opened) -> Result<(), String> {
        let mut state = self.lock();
        let history = opened.history();
        (state.node, state.history) = (node, history);
        state.edit(|record| record.adopt(store.0, opened, now_ms()));
        let is_new = history == History::Blank && state.saved.record.store != store.0;
        drop(state);
        // A store with data must start on a full disk, too.
        if is_new { self.save().map_err(|error| format!("{RECORD_FILE} cannot be written: {error}")) } else { Ok(()) }
    }

    /// Makes the rules go by the number and the store that the handshakes name.
    pub(crate) fn name(&self, node: u64, store: StoreId) {
        let mut state = self.lock();
        if (state.node, state.identity.record().store) != (node, store.0) {
            state.node = node;
            state.edit(|record| record.store = store.0);
        }
    }

    /// Begins a run of the store. `cluster` is the ID of the cluster that the node joins, or 0.
    pub(crate) fn begin_run(&self, node: u64, store: StoreId, cluster: u64) {
        self.name(node, store);
        let before = {
            let mut state = self.lock();
            // The operator may correct the ID until the store has taken part.
            if cluster != 0 && (state.history == History::Blank || state.identity.record().cluster.is_none()) {
                state.edit(|record| record.cluster = Some(cluster));
            }
            let before = state.identity.clone();
            let run = self.files.as_ref().map(|_| rand::random());
            state.identity = Identity::start(id(node), before.record().clone(), run);
            before
        };
        if let Err(error) = self.save() {
            // Peers must meet no run that a restart would forget.
            self.lock().identity = before;
            tracing::warn!(%error, "{RECORD_FILE} cannot be written");
        }
        let mut state = self.lock();
        let mut view = View::default();
        view.history = state.history;
        self.publish(&mut state, &view);
    }

    /// Goes by the state of a replica from now on.
    pub(crate) fn follow(&self, view: watch::Receiver<View>) {
        let _ = self.view.set(view);
    }

    /// Whether the rules go by a running replica.
    pub(crate) fn follows(&self) -> bool {
        self.view.get().is_some()
    }

    /// Applies a rule to the latest state of the replica, and saves what it changes. Without a
    /// replica, the rule sees a blank one whose file has `file` nodes.
    pub(crate) fn apply_with_node_count<T>(&self, file: u64, rule: impl FnOnce(&mut Identity, &View) -> T) -> T {
        let mut state = self.lock();
        let mut view = View::default();
        view.file = file as usize;
        let mut view = self.view.get().map_or(view, |view| view.borrow().clone());
        view.is_restored = self.is_restored;
        let before = state.identity.clone();
        state.identity.observe(&view);
        let result = rule(&mut state.identity, &view);
        if state.identity != before {
            self.tell_admitted(before.record(), state.identity.record());
        }
        let must_save = state.must_save();
        drop(state);
        if must_save && let Err(error) = self.save() {
            // Throttled: anybody who claims to be a peer can cause this again and again.
            log_throttle::warn("cannot pin", "pin", format_args!("{FILE} cannot be written: {error}"));
        }
        self.publish(&mut self.lock(), &view);
        result
    }

    /// [`Pins::apply_with_node_count`] for a running replica.
    pub(crate) fn apply<T>(&self, rule: impl FnOnce(&mut Identity, &View) -> T) -> T {
        self.apply_with_node_count(0, rule)
    }

    /// Ends the wait of each peer whose new store `record` has pinned.
    fn tell_admitted(&self, before: &Record, record: &Record) {
        for (node, pin) in &record.pins {
            let peer = usize::from(*node) as u64;
            let Some(store) = pin.holder.store().map(StoreId) else { continue };
            if before.pins.get(node).is_some_and(|before| before.holder.store() != Some(store.0)) {
                tracing::info!(peer, %store, "the new store of a replaced node is admitted");
                self.newcomers.send_if_modified(|newcomers| newcomers.remove(&peer).is_some());
                self.refused.admit(peer);
                self.arrivals.of(peer).notify_one();
            }
        }
    }

    /// Judges the admitted peers again, and tells the node loop and the connections what changed.
    fn publish(&self, state: &mut State, view: &View) {
        let State { identity, sessions, node, .. } = state;
        let mut has_changed = false;
        for (greeting, verdict) in sessions.values_mut().filter(|_| self.follows()) {
            let again = identity.admit_again(greeting, view);
            has_changed |= std::mem::replace(verdict, again) != again;
        }
        let admission = Admission {
            is_too_small: false,
            participation: identity.participation(view),
            fenced: explanation::of_exclusion(identity, view, self.refused.setup_of(*node)).map(Arc::from),
            is_removed: identity.record().fence == Some(Fence::Removed),
        };
        self.admission.send_if_modified(|known| {
            match (&known.fenced, &admission.fenced) {
                // The node loop says so itself.
                _ if admission.is_removed => {}
                (before, Some(why)) if before.as_ref() != Some(why) => tracing::warn!("this node is fenced: {why}"),
                (Some(_), None) => tracing::info!("the fence has ended, and this node takes part again"),
                _ => {}
            }
            std::mem::replace(known, admission.clone()) != admission || has_changed
        });
    }

    /// Counts and logs input that was dropped for `reason`. A fenced node refuses every call of its
    /// peers, and only counts these, so that they do not bury the line with the remedy.
    pub(crate) fn note_dropped(&self, reason: &'static str, why: fmt::Arguments<'_>) {
        if reason == "recipient" && self.admission.borrow().fenced.is_some() {
            log_throttle::count_dropped(reason);
        } else {
            log_throttle::dropped(reason, why);
        }
    }

    /// Writes and syncs the files, if the record has changed.
    pub(crate) fn save(&self) -> io::Result<()> {
        self.save_with(|_| ())
    }

    /// The same, with a `change` of what the files hold beside the record.
    pub(crate) fn save_with(&self, change: impl FnOnce(&mut Content)) -> io::Result<()> {
        let mut files = self.files.as_ref().map(|files| files.lock());
        let (saved, mut content) = {
            let state = self.lock();
            (state.saved.clone(), Content { record: state.identity.record().clone(), ..state.saved.clone() })
        };
        // A replica runs only once this version has read the whole store.
        if self.follows() && content.record.is_repairable {
            content.opened_by = Some(version());
        }
        change(&mut content);
        if content != saved {
            files.as_mut().map_or(Ok(()), |files| files.write(&content))?;
            self.lock().saved = content;
        }
        Ok(())
    }

    /// Whether [`Pins::save`] would write.
    pub(crate) fn is_unsaved(&self) -> bool {
        let state = self.lock();
        *state.identity.record() != state.saved.record
    }

    /// Waits until the run of a peer that was just admitted is saved. A disk that is full or hangs
    /// must not keep this node from its peers, so the wait is bounded.
    pub(crate) async fn until_saved(&self) {
        let mut tried = self.save_tried.subscribe();
        if self.follows() && self.is_unsaved() {
            self.unsaved.notify_one();
            let _ = timeout(SAVE_TIME, tried.changed()).await;
        }
    }

    /// Makes the store one of a new cluster, as `node init` does. Returns false, and changes
    /// nothing, for a store that has data, unless `force` is set. Fails if the node is fenced.
    pub fn init(&self, force: bool) -> Result<bool, String> {
        let mut state = self.lock();
        let fence = state.identity.record().fence;
        if state.history != History::Blank && fence.is_none() && !force {
            return Ok(false);
        }
        if let (false, Some(fence)) = (state.edit(|record| record.init(force)), fence) {
            return Err(format!("this node is fenced: {}", explanation::of_fence(fence)));
        }
        drop(state);
        self.save().map(|()| true).map_err(|error| format!("{RECORD_FILE} cannot be written: {error}"))
    }

    /// Keeps a store without data from founding a cluster by itself. Call this before the node
    /// starts.
    pub fn require_init(&self) {
        let mut state = self.lock();
        let history = state.history;
        state.edit(|record| record.require_init(history));
    }

    /// The new stores of replaced peers that wait to be admitted.
    pub fn newcomers(&self) -> watch::Receiver<BTreeMap<u64, StoreId>> {
        self.newcomers.subscribe()
    }

    /// The pinned store of `node`. None if there is none, or if a new one is expected.
    pub fn known(&self, node: u64) -> Option<StoreId> {
        self.lock().identity.record().pins.get(&id(node))?.holder.store().map(StoreId)
    }

    /// Whether the pinned store of the peer `node` has taken the place of a lost one.
    #[doc(hidden)]
    pub fn is_successor(&self, node: u64) -> bool {
        self.lock().identity.record().pins.get(&id(node)).is_some_and(|pin| pin.floor > 0)
    }

    /// The peers that were replaced and whose new store is not admitted yet.
    pub fn expected(&self) -> impl Iterator<Item = u64> {
        let pins = self.lock().identity.record().pins.clone();
        pins.into_iter().filter(|(_, pin)| pin.holder == Holder::Expected).map(|(node, _)| usize::from(node) as u64)
    }

    /// Makes this node expect a new store of the peer `node`. The peer is refused until
    /// [`Pins::clear`] pins its new store.
    ///
    /// Returns whether this node had a pin for the peer. The peer is refused even if there was
    /// none: it may have sent votes to other nodes, and lost those votes with its old store.
    pub fn expect_new(&self, node: u64) -> io::Result<bool> {
        let was = self.lock().edit(|record| record.declare_lost(id(node), false));
        self.save().map(|()| was)
    }

    /// Removes the pin of the peer `node`, so that the next store ID that the peer presents is
    /// pinned, whichever store the log names. Returns false if there was no pin.
    pub fn forget(&self, node: u64) -> io::Result<bool> {
        let was = self.lock().edit(|record| {
            let is_any = record.pins.get(&id(node)).is_some_and(|pin| pin.holder == Holder::Any);
            record.declare_lost(id(node), true) && !is_any
        });
        self.save().map(|()| was)
    }

    /// Whether this node's store holds all that was ever stored under its number. `stored` is its
    /// first undecided slot.
    pub fn is_whole(&self, stored: u64) -> bool {
        self.lock().identity.record().is_whole(stored)
    }

    /// Whether a file of `nodes` nodes may be used beside a log that names the members.
    pub(crate) fn has_met_majority_of(&self, nodes: usize) -> bool {
        self.lock().identity.has_met_majority_of(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_model::replica::durable::Durable;
    use std::fs;

    const WITHOUT_CHECKSUM: &str = r#"{"nodes": 3, "stores": {"1": 338953138925153547590470800371487866880, "2": 7}}"#;

    fn open(directory: &Path) -> Result<Pins, String> {
        Pins::open(Some(directory), 3, true)
    }

    #[test]
    fn a_file_with_a_flipped_bit_or_a_missing_end_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let pins = Pins::open(Some(directory.path()), 3, false).unwrap();
        assert!(pins.admit(1, StoreId(u128::MAX / 3)) && pins.admit(2, StoreId(7)));
        let whole = fs::read(&file).unwrap();
        assert!(open(directory.path()).is_ok());
        let refused = |bytes: &[u8], what: &str| {
            fs::write(&file, bytes).unwrap();
            let why = open(directory.path()).expect_err(what);
            assert!(why.contains("peers.json is damaged") && why.contains("Bring it back"), "{what}: {why}");
            assert_eq!(fs::read(&file).unwrap(), bytes, "it is left as it is");
        };
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut altered = whole.clone();
                altered[at] ^= 1 << bit;
                refused(&altered, &format!("bit {bit} of byte {at}"));
            }
            refused(&whole[..at], &format!("{at} bytes"));
        }
        fs::write(&file, &whole).unwrap();
        assert!(!open(directory.path()).unwrap().admit(2, StoreId(8)));
    }

    #[test]
    fn a_file_without_a_checksum_is_read_and_gets_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        fs::write(&file, WITHOUT_CHECKSUM).unwrap();
        let other = Pins::open(Some(directory.path()), 5, true).unwrap_err();
        assert!(other.contains("a cluster of 3 nodes, and the configuration has 5"), "{other}");
        assert_eq!(fs::read_to_string(&file).unwrap(), WITHOUT_CHECKSUM);
        let pins = open(directory.path()).unwrap();
        assert!(!pins.admit(2, StoreId(8)) && pins.admit(2, StoreId(7)));
        let rewritten = fs::read_to_string(&file).unwrap();
        assert!(rewritten.contains("\"checksum\": \""), "{rewritten}");
        fs::write(&file, rewritten.replace("\"2\": 7", "\"2\": 8")).unwrap();
        assert!(open(directory.path()).unwrap_err().contains("its checksum is"));
        for bad in [r#"[3, {}]"#, r#"{"nodes": 3, "stores": {}, "checksum": null}"#, r#"{"stores": {}}"#] {
            fs::write(&file, bad).unwrap();
            assert!(open(directory.path()).unwrap_err().contains("is damaged"), "{bad}");
        }
    }

    #[test]
    fn the_new_store_of_a_replaced_peer_waits_until_it_is_cleared() {
        let directory = tempfile::tempdir().unwrap();
        let pins = Pins::open(Some(directory.path()), 3, false).unwrap();
        let [old, new] = [7, 8].map(StoreId);
        assert!(!pins.expect_new(2).unwrap(), "nothing was known");
        assert!(!pins.admit(2, new), "and nothing is pinned before it is cleared");
        assert!(pins.forget(2).unwrap() && pins.admit(2, new));
        assert!(pins.admit(1, old) && !pins.admit(1, new) && pins.expect_new(1).unwrap());
        drop(pins);
        let pins = open(directory.path()).unwrap();
        assert!(!pins.admit(1, new) && !pins.admit(1, new));
        assert_eq!((pins.known(1), pins.expected().collect::<Vec<_>>()), (None, vec![1]));
        assert_eq!(*pins.newcomers().borrow(), BTreeMap::from([(1, new)]));
        pins.clear(1, new);
        assert!(pins.newcomers().borrow().is_empty());
        drop(pins);
        let pins = open(directory.path()).unwrap();
        assert!(pins.admit(1, new) && !pins.admit(1, old));
    }

    #[test]
    fn the_record_survives_a_restart_and_is_refused_if_it_is_altered() {
        let directory = tempfile::tempdir().unwrap();
        let pins = Pins::open(Some(directory.path()), 3, false).unwrap();
        pins.adopt((0, StoreId(5)), Opened::of(&Durable::<paxos_model::kv::Kv>::of_founder(5), false)).unwrap();
        assert!(pins.admit(1, StoreId(u128::MAX / 3)) && pins.expect_new(1).unwrap());
        let record = pins.lock().identity.record().clone();
        assert_eq!(*open(directory.path()).unwrap().lock().identity.record(), record);
        let file = directory.path().join(RECORD_FILE);
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("Implicit", "Explicit")).unwrap();
        assert!(open(directory.path()).unwrap_err().contains("identity.json is damaged"));
    }

    #[test]
    fn a_missing_file_is_refused_if_the_store_was_used() {
        let directory = tempfile::tempdir().unwrap();
        let why = open(directory.path()).unwrap_err();
        assert!(why.contains("peers.json is missing") && why.contains("Bring it back"), "{why}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(Pins::open(Some(directory.path()), 3, false).is_ok());
        assert!(open(directory.path()).is_ok());
    }
}
