//! Holds a node's [`Identity`]: what it knows about its own disk and the disks of its peers. The
//! disk ID that a node has recorded for a peer is called a *pin* in the released API.
//!
//! The rules are in [`paxos_consensus::identity`]. This module passes them the replica's state, and
//! saves their changes (`identity_files.rs`). `verification.rs` applies them to handshakes.

use super::explanation;
use super::identity_files::{IdentityContent, IdentityFiles, binary_version};
use super::positions_file::{POSITIONS_FILE, Positions, PositionsFile};
use super::predecessors::PredecessorFile;
use super::refused_stores::DiskRefusals;
use crate::errors::Failure;
use crate::host;
use crate::identity::arrivals::PeerConnectionSignals;
use crate::identity::roster::PeerRoster;
use crate::node::ParticipationStatus;
use crate::node::deadlines::TimeoutSource;
use crate::storage::identity::StoreId;
use crate::telemetry::log_throttle;
use crate::tls::Tls;
use crate::wire::versions::PeerVersions;
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use paxos_consensus::identity::repair::Request;
use paxos_consensus::identity::succession::Predecessors;
use paxos_consensus::identity::{
    Fence, HandshakeMessage, History, Holder, Identity, Opened, Position, Record, Refusal, View,
};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The file in a node's data directory that holds the disk IDs of its peers.
pub const FILE: &str = "peers.json";
/// The file in a node's data directory that holds its identity [`Record`]: what it knows about its
/// own disk and its peers' disks. Earlier releases ignore this file.
pub const RECORD_FILE: &str = "identity.json";
/// How long a handshake waits for `identity.json` to be saved. This is shorter than the time for
/// which the dialing peer waits for the answer.
const IDENTITY_SAVE_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) fn node_id_from_number(node: u64) -> Id {
    Id::from(node as usize)
}

/// Returns the current Unix time in milliseconds, as the creation time of a new store.
pub(crate) fn now_ms() -> u64 {
    (host::unix_time().as_millis() as u64).max(1)
}

#[derive(Debug)]
pub(crate) struct IdentityState {
    pub(crate) identity: Identity,
    pub(crate) node: u64,
    /// Whether the store was empty or held data, such as votes, when it was opened.
    history: History,
    /// The content of the identity files, as this node last read it from disk or wrote it to disk.
    pub(crate) saved: IdentityContent,
    /// The last handshake of each peer that was admitted, and whether this node would still admit
    /// it.
    pub(crate) handshakes: BTreeMap<u64, (HandshakeMessage, Result<(), Refusal>)>,
}

impl IdentityState {
    /// Applies `change` directly to the identity record, bypassing the checks of [`Identity`], and
    /// rebuilds `self.identity` from the changed record.
    pub(crate) fn edit_record<T>(&mut self, change: impl FnOnce(&mut Record) -> T) -> T {
        let mut record = self.identity.record().clone();
        let result = change(&mut record);
        self.start_identity(record, None);
        result
    }

    /// Rebuilds `self.identity` from `record`, for the start with the random number `run`.
    fn start_identity(&mut self, record: Record, run: Option<u64>) {
        let positions = self.identity.seen_positions().clone();
        self.identity = Identity::start(node_id_from_number(self.node), record, run).with_seen_positions(positions);
    }

    /// Whether the identity record has an unsaved change that is needed to keep a replacement disk
    /// from voting unsafely. Such a change concerns the disk ID of `peer`, or the slot below which
    /// a lost disk of `peer` or of this node may have voted (the field `floor`).
    pub(crate) fn has_unsaved_changes_for_peer(&self, peer: Id) -> bool {
        let pin = |record: &Record| record.peer_disk_ids.get(&peer).map(|pin| (pin.holder.store(), pin.floor));
        let record = self.identity.record();
        let saved = &self.saved.record;
        pin(record) != pin(saved) || record.floor > saved.floor
    }

    /// Whether the identity record has a change that must be saved at once. Other changes are saved
    /// later by a background task.
    fn needs_immediate_save(&self) -> bool {
        let urgent_fields = |record: &Record| {
            (
                record.origin,
                record.fence,
                record.cluster,
                record.is_replacement,
                record.is_repairable,
                record.member_restored_alone,
            )
        };
        let record = self.identity.record();
        urgent_fields(record) != urgent_fields(&self.saved.record)
            || record.peer_disk_ids.keys().any(|peer| self.has_unsaved_changes_for_peer(*peer))
    }
}

/// The disk IDs that this node has recorded (*pinned*) for its peers, and the files that store
/// them. It also holds the other state that the node's handshakes share.
#[derive(Debug)]
pub struct PeerDiskIds {
    /// The identity files, or `None` if nothing is saved to disk. The mutex is held while the files
    /// are written. Code that needs both mutexes must lock `files` before `state`.
    files: Option<Mutex<IdentityFiles>>,
    /// Like `files`, for the peers' positions.
    positions_file: Option<Mutex<PositionsFile>>,
    state: Mutex<IdentityState>,
    /// The state of the replica, as far as the identity checks need it. Unset until the replica
    /// runs.
    view: OnceLock<watch::Receiver<View>>,
    /// Publishes whether this node may vote and serve. Receivers are also notified when this node
    /// starts or stops accepting one of its connected peers.
    pub(crate) admission: watch::Sender<ParticipationStatus>,
    /// The new disk IDs of replaced peers that have dialed this node and are not admitted yet.
    pub(crate) newcomers: watch::Sender<BTreeMap<u64, StoreId>>,
    /// Wakes the task that admits the new disks of replaced peers (`cluster/replacement.rs`).
    /// Notified when such a peer connects with its new disk, and when a new disk cannot take part
    /// in the cluster until this node proposes a write.
    pub(crate) wake_replacement_task: Notify,
    /// Pending repair requests of damaged peers, by node.
    pub(crate) repair_requests: watch::Sender<BTreeMap<u64, Request>>,
    /// Delivers the identity record for the store that will replace this node's damaged one. The
    /// record is sent during a repair, once the peers have registered the new disk ID.
    pub(crate) successor: watch::Sender<Option<Record>>,
    pub(crate) timeouts: TimeoutSource,
    /// Asks the background task to save the identity files now.
    pub(crate) save_requested: Notify,
    /// Notified each time the background task has tried to save the identity files.
    pub(crate) save_tried: watch::Sender<()>,
    /// The peers whose disks this node currently refuses, and the peers that refuse this node's
    /// disk. They are reported to the operator.
    pub refused: Arc<DiskRefusals>,
    /// The versions that the peers have advertised.
    pub versions: Arc<PeerVersions>,
    pub(crate) predecessors: PredecessorFile,
    /// Signals that a peer has connected.
    pub(crate) arrivals: PeerConnectionSignals,
    /// The peers and their addresses.
    pub roster: PeerRoster,
    /// How connections are encrypted, if they are.
    pub(crate) tls: Option<Arc<Tls>>,
    /// The local address from which this node connects to peers: see
    /// [`ServingOptions::peer_source`](crate::options::ServingOptions::peer_source).
    pub(crate) source: Option<IpAddr>,
    /// Whether the store was created by restoring a snapshot: see [`View::is_restored`].
    pub(crate) is_restored: bool,
    /// See [`View::bootstraps_with_majority`].
    pub(crate) bootstraps_with_majority: bool,
    /// For each peer that this node dials, whether the first attempt has ended.
    pub(crate) first_dials: watch::Sender<BTreeMap<u64, bool>>,
    /// Keeps a node that was restored from a snapshot from voting before its first handshakes have
    /// finished. Such a node waits briefly at startup. Each handshake that it begins during the
    /// wait holds the read lock, and the task that ends the wait must first take the write lock.
    pub(crate) initial_handshakes: tokio::sync::RwLock<()>,
}

/// Returns why the node with the data in `directory` is fenced (barred from voting and serving), or
/// `None` if it is not fenced. This may be called while the node is running.
pub fn fence_in(directory: &Path) -> Result<Option<String>, String> {
    Ok(IdentityFiles::new(directory)
        .read_identity_file()?
        .and_then(|content| content.record.fence)
        .map(explanation::explain_fence))
}

/// Lets a fenced node vote and serve again, as `node init --force` does. The node must be stopped,
/// and `directory` is its data directory. Returns false, and changes nothing, if the node is not
/// fenced.
pub fn unfence_directory(directory: &Path) -> Result<bool, String> {
    let _lock = crate::storage::directory::lock(directory).map_err(|error| error.to_string())?;
    Ok(fence_in(directory)?.is_some()
        && PeerDiskIds::load_from_directory(Some(directory), 0, true, true)?.init(true)?)
}

/// Returns the peer address that was configured for `node` at the last start on the data in
/// `directory`.
pub fn last_configured_peer_address(directory: &Path, node: u64) -> Option<String> {
    IdentityFiles::new(directory).read_identity_file().ok()??.addresses.remove(&node)
}

/// Whether a node has ever started on the data in `directory`.
pub fn was_ever_started(directory: &Path) -> Result<bool, String> {
    Ok(IdentityFiles::new(directory)
        .read_identity_file()?
        .is_some_and(|content| content.record.runs.latest().is_some()))
}

/// Whether the node with the data in `directory` joined a running cluster, and so is not listed in
/// a configuration file.
pub fn joined_existing_cluster(directory: &Path) -> Result<bool, String> {
    Ok(IdentityFiles::new(directory).read_recorded_cluster_size()? == 0)
}

impl PeerDiskIds {
    /// Creates the identity state that a node uses while it asks its peers to repair its damaged
    /// store. This state is kept only in memory, and is never saved.
    pub(crate) fn for_repair(node: u64, identity: Identity, saved: IdentityContent) -> Result<PeerDiskIds, String> {
        let peer_disk_ids = PeerDiskIds::load_from_directory(None, 0, false, true)?;
        *peer_disk_ids.lock() =
            IdentityState { identity, node, history: History::Voted, saved, handshakes: BTreeMap::new() };
        Ok(peer_disk_ids)
    }

    /// Reads the identity files in `directory`. `nodes` is the number of nodes in the configuration
    /// file. `used` says whether the store in `directory` has data, and `in_log` says whether the
    /// members come from the log instead of that file.
    pub fn load_from_directory(
        directory: Option<&Path>,
        nodes: u64,
        used: bool,
        in_log: bool,
    ) -> Result<PeerDiskIds, Failure> {
        let mut files = directory.map(IdentityFiles::new);
        let saved =
            files.as_mut().map_or_else(|| Ok(IdentityContent::default()), |files| files.open(nodes, used, in_log))?;
        let positions_file = directory.map(PositionsFile::open);
        let positions = positions_file.as_ref().map_or_default(|file| file.saved().peers.clone());
        let identity =
            Identity::start(node_id_from_number(0), saved.record.clone(), None).with_seen_positions(positions);
        Ok(PeerDiskIds {
            files: files.map(Mutex::new),
            positions_file: positions_file.map(Mutex::new),
            state: Mutex::new(IdentityState {
                identity,
                node: 0,
                history: History::Empty,
                saved,
                handshakes: BTreeMap::new(),
            }),
            view: OnceLock::new(),
            admission: watch::Sender::default(),
            newcomers: watch::Sender::default(),
            wake_replacement_task: Notify::new(),
            repair_requests: watch::Sender::default(),
            successor: watch::Sender::default(),
            timeouts: TimeoutSource::default(),
            save_requested: Notify::new(),
            save_tried: watch::Sender::default(),
            refused: Arc::default(),
            versions: Arc::default(),
            predecessors: directory.map(PredecessorFile::open).unwrap_or_default(),
            arrivals: PeerConnectionSignals::default(),
            roster: PeerRoster::default(),
            tls: None,
            source: None,
            is_restored: false,
            bootstraps_with_majority: false,
            first_dials: watch::Sender::default(),
            initial_handshakes: Default::default(),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, IdentityState> {
        self.state.lock()
    }

    /// Returns the earlier clusters that this node's cluster has replaced by a recovery, for use in
    /// a handshake. The list is empty while this node is barred from voting and serving.
    pub(crate) fn predecessors_to_advertise(&self) -> Predecessors {
        if self.lock().identity.is_excluded() { Predecessors::default() } else { self.predecessors.get() }
    }

    /// Returns why this node is fenced (barred from voting and serving), or `None` if it is not
    /// fenced.
    pub fn fence(&self) -> Option<Fence> {
        self.lock().identity.record().fence
    }

    /// Whether this node is barred from voting and serving (fenced) for a reason that `node init
    /// --force` can override.
    pub fn can_unfence(&self) -> bool {
        self.fence().is_some() && self.lock().identity.record().clone().init(true)
    }

    /// Whether this node is barred from voting and serving (fenced) until an operator acts. Returns
    /// false for a temporary pause, which ends by itself.
    pub fn is_permanently_fenced(&self) -> bool {
        self.apply_identity_rule(|identity, view| identity.record().fence.is_some() && !identity.is_paused(view))
    }

    /// Sets this node's number to `node` and its disk ID to `store`. Creates the identity record if
    /// the store has none.
    pub(crate) fn bind_to_store(&self, node: u64, store: StoreId, opened: Opened) -> Result<(), String> {
        let mut state = self.lock();
        let history = opened.history();
        state.node = node;
        state.history = history;
        state.edit_record(|record| record.adopt(store.0, opened, now_ms()));
        let is_new = history == History::Empty && state.saved.record.store != store.0;
        drop(state);
        // Save the record now only for a new store. A store with data must start even if the disk
        // is full.
        if is_new {
            self.save_identity_if_changed().map_err(|error| format!("{RECORD_FILE} cannot be written: {error}"))
        } else {
            Ok(())
        }
    }

    /// Makes the identity checks use `node` and `store`, the number and the disk ID that this node
    /// advertises in its handshakes.
    pub(crate) fn set_own_node_and_disk_id(&self, node: u64, store: StoreId) {
        let mut state = self.lock();
        if (state.node, state.identity.record().store) != (node, store.0) {
            state.node = node;
            state.edit_record(|record| record.store = store.0);
        }
    }

    /// Records that this node has started, and draws a random *run number* that identifies this
    /// start. `cluster` is the ID of the cluster that the node joins, or 0 if none was given.
    pub(crate) fn record_node_start(&self, node: u64, store: StoreId, cluster: u64) {
        self.set_own_node_and_disk_id(node, store);
        let before = {
            let mut state = self.lock();
            // The operator may correct the cluster ID as long as the store is empty.
            if cluster != 0 && (state.history == History::Empty || state.identity.record().cluster.is_none()) {
                state.edit_record(|record| record.cluster = Some(cluster));
            }
            let before = state.identity.clone();
            let run = self.files.as_ref().map(|_| host::random());
            state.start_identity(before.record().clone(), run);
            before
        };
        if let Err(error) = self.save_identity_if_changed() {
            // Undo the change, so that peers never see the unsaved run number (the random ID of
            // this start). After a restart, this node would not recognize that number as its own.
            self.lock().identity = before;
            tracing::warn!(%error, "{RECORD_FILE} cannot be written, so this start of the node is not recorded in it");
        }
        let mut state = self.lock();
        let mut view = View::default();
        view.history = state.history;
        self.publish_voting_and_peer_status(&mut state, &view);
    }

    /// Records that the earlier starts of this node ended no further than the position at which
    /// this start has `found` the disk.
    pub(crate) fn end_earlier_runs(&self, found: Position) {
        let Some(file) = self.positions_file.as_ref().map(|file| file.lock()) else { return };
        self.lock().identity.end_earlier_runs(&file.saved().run_ends, found);
    }

    /// Makes the identity checks read the state of the running replica from `view` from now on.
    pub(crate) fn subscribe_to_replica_view(&self, view: watch::Receiver<View>) {
        let _ = self.view.set(view);
    }

    /// Whether the replica is running, so that the identity checks can read its state.
    pub(crate) fn is_replica_running(&self) -> bool {
        self.view.get().is_some()
    }

    /// Runs `rule`, an identity check or update, on this node's identity and the latest state of
    /// the replica. Then saves the identity if it has changes that must be durable at once.
    /// `node_count` matters only if the replica is not running: `rule` then gets the state of an
    /// empty replica in a cluster of that many nodes.
    pub(crate) fn apply_identity_rule_with_node_count<T>(
        &self,
        node_count: u64,
        rule: impl FnOnce(&mut Identity, &View) -> T,
    ) -> T {
        let mut state = self.lock();
        let mut view = View::default();
        view.file = node_count as usize;
        let mut view = self.view.get().map_or(view, |view| view.borrow().clone());
        view.is_restored = self.is_restored;
        view.bootstraps_with_majority = self.bootstraps_with_majority;
        let before = state.identity.clone();
        state.identity.observe(&view);
        let result = rule(&mut state.identity, &view);
        if state.identity != before {
            self.report_replaced_peer_disks(before.record(), state.identity.record());
        }
        let needs_immediate_save = state.needs_immediate_save();
        drop(state);
        if needs_immediate_save && let Err(error) = self.save_identity_if_changed() {
            // Throttle the warning, because anybody who claims to be a peer can trigger it
            // repeatedly.
            log_throttle::warn(
                "cannot save the disk ID of a peer",
                "pin",
                format_args!("{FILE} cannot be written: {error}"),
            );
        }
        self.publish_voting_and_peer_status(&mut self.lock(), &view);
        result
    }

    /// Like [`PeerDiskIds::apply_identity_rule_with_node_count`], for a node whose replica is
    /// running.
    pub(crate) fn apply_identity_rule<T>(&self, rule: impl FnOnce(&mut Identity, &View) -> T) -> T {
        self.apply_identity_rule_with_node_count(0, rule)
    }

    /// Reacts to each peer whose disk ID differs between the old record `before` and the new
    /// `record`. Logs that the peer's new disk is admitted, removes the peer from the list of
    /// refused peers, and wakes the task that connects to it.
    fn report_replaced_peer_disks(&self, before: &Record, record: &Record) {
        for (node, pin) in &record.peer_disk_ids {
            let peer = usize::from(*node) as u64;
            let Some(store) = pin.holder.store().map(StoreId) else { continue };
            if before.peer_disk_ids.get(node).is_some_and(|before| before.holder.store() != Some(store.0)) {
                tracing::info!(peer, %store, "a peer whose disk was replaced is now admitted with its new disk");
                self.newcomers.send_if_modified(|newcomers| newcomers.remove(&peer).is_some());
                self.refused.clear_refusal(peer);
                self.arrivals.signal_for(peer).notify_one();
            }
        }
    }

    /// Recomputes whether this node may vote, and whether each connected peer is still admitted.
    /// Notifies the node loop and the connections if anything has changed.
    fn publish_voting_and_peer_status(&self, state: &mut IdentityState, view: &View) {
        let IdentityState { identity, handshakes, node, .. } = state;
        let mut has_changed = false;
        for (greeting, verdict) in handshakes.values_mut().filter(|_| self.is_replica_running()) {
            let again = identity.recheck_admitted_peer(greeting, view);
            has_changed |= std::mem::replace(verdict, again) != again;
        }
        let admission = ParticipationStatus {
            is_too_small: false,
            participation: identity.participation(view),
            fenced: explanation::explain_why_node_is_excluded(
                identity,
                view,
                self.refused.node_setup_for_error_advice(*node),
                self.refused.advice(*node),
            )
            .map(Arc::from),
            is_removed: identity.record().fence == Some(Fence::Removed),
            awaited: identity.awaited_members(view),
        };
        self.admission.send_if_modified(|known| {
            if known.awaited != admission.awaited {
                // Each step of a bootstrap reaches the peers only in a new handshake.
                self.arrivals.signal_all();
            }
            match (&known.fenced, &admission.fenced) {
                // Log nothing if this node was removed from the cluster, because the node loop
                // already logs that.
                _ if admission.is_removed => {}
                (before, Some(why)) if before.as_ref() != Some(why) => tracing::warn!("this node is fenced: {why}"),
                (Some(_), None) => tracing::info!("this node is no longer fenced, and takes part in the cluster again"),
                _ => {}
            }
            std::mem::replace(known, admission.clone()) != admission || has_changed
        });
    }

    /// Counts and logs a connection or datagram that was dropped for `reason`. A node that is
    /// fenced (barred from voting and serving) refuses all connections of its peers. Those refusals
    /// are only counted, so that they do not bury the log line that tells the operator what to do.
    pub(crate) fn report_dropped_peer_traffic(&self, reason: &'static str, why: fmt::Arguments<'_>) {
        if reason == "recipient" && self.admission.borrow().fenced.is_some() {
            log_throttle::count_dropped(reason);
        } else {
            log_throttle::count_and_log_dropped(reason, why);
        }
    }

    /// Writes and syncs the identity files, if the identity record has changed since the last save.
    pub(crate) fn save_identity_if_changed(&self) -> io::Result<()> {
        self.edit_and_save_files(|_| ())
    }

    /// Like [`PeerDiskIds::save_identity_if_changed`], but first applies `change` to the content
    /// that is written.
    pub(crate) fn edit_and_save_files(&self, change: impl FnOnce(&mut IdentityContent)) -> io::Result<()> {
        let mut files = self.files.as_ref().map(|files| files.lock());
        let (saved, mut content) = {
            let state = self.lock();
            (state.saved.clone(), IdentityContent { record: state.identity.record().clone(), ..state.saved.clone() })
        };
        // Record the version of this binary only once the replica runs, which proves that this
        // version can read the whole store.
        if self.is_replica_running() && content.record.is_repairable {
            content.opened_by = Some(binary_version());
        }
        change(&mut content);
        if content != saved {
            files.as_mut().map_or(Ok(()), |files| files.write_identity_and_peers_files(&content))?;
            self.lock().saved = content;
        }
        Ok(())
    }

    /// Records the `position` that a peer reports on the connection that began with the handshake
    /// `peer`.
    pub(crate) fn record_position(&self, peer: &HandshakeMessage, position: Position) {
        self.lock().identity.record_position(peer, position);
    }

    /// Writes and syncs the positions, if they have changed since the last save. A failure,
    /// as on a full disk, is only logged, because the node can run without that file.
    pub(crate) fn save_positions(&self) {
        let Some(mut file) = self.positions_file.as_ref().map(|file| file.lock()) else { return };
        let state = self.lock();
        let positions =
            Positions { peers: state.identity.seen_positions().clone(), run_ends: state.identity.run_ends().clone() };
        drop(state);
        if let Err(error) = file.save(positions) {
            let why = format_args!("{POSITIONS_FILE} cannot be written: {error}");
            log_throttle::warn("cannot save how far the peers' disks have got", "positions", why);
        }
    }

    /// If this node has an empty disk and waits for the other initial members, returns a message
    /// that names them, and says what to do.
    pub fn explain_bootstrap_wait(&self) -> Option<String> {
        let awaited = self.admission.borrow().awaited.clone()?;
        let has_recorded_peers = !self.lock().identity.record().peer_disk_ids.is_empty();
        let advice = self.refused.advice(self.roster.own_node_id());
        Some(explanation::explain_bootstrap_wait(&awaited, has_recorded_peers, advice))
    }

    /// Whether this node waits for some initial members, although a majority of them runs.
    pub fn waits_beside_a_majority(&self) -> bool {
        self.admission.borrow().awaited.as_ref().is_some_and(|awaited| awaited.is_majority_present)
    }

    /// Whether the identity record has changes that are not saved to disk yet.
    pub(crate) fn has_unsaved_changes(&self) -> bool {
        let state = self.lock();
        *state.identity.record() != state.saved.record
    }

    /// Waits until the identity record is saved. After a handshake, this makes durable the random
    /// ID of the peer's current start (its run number). Gives up after [`IDENTITY_SAVE_TIMEOUT`],
    /// because a full or hanging disk must not cut this node off from its peers.
    pub(crate) async fn wait_until_identity_saved(&self) {
        let mut tried = self.save_tried.subscribe();
        if self.is_replica_running() && self.has_unsaved_changes() {
            self.save_requested.notify_one();
            let _ = timeout(IDENTITY_SAVE_TIMEOUT, tried.changed()).await;
        }
    }

    /// Allows this store to bootstrap a new cluster, as `node init` does. Returns false, and
    /// changes nothing, for a store that has data, unless `force` is set. Fails if the node is
    /// barred from voting and serving (fenced), and this call cannot lift that fence.
    pub fn init(&self, force: bool) -> Result<bool, String> {
        let mut state = self.lock();
        let fence = state.identity.record().fence;
        if state.history != History::Empty && fence.is_none() && !force {
            return Ok(false);
        }
        if let (false, Some(fence)) = (state.edit_record(|record| record.init(force)), fence) {
            return Err(format!("this node is fenced: {}", explanation::explain_fence(fence)));
        }
        drop(state);
        self.save_identity_if_changed()
            .map(|()| true)
            .map_err(|error| format!("{RECORD_FILE} cannot be written: {error}"))
    }

    /// Keeps an empty store from bootstrapping a cluster by itself. Call this before the node
    /// starts.
    pub fn require_init(&self) {
        let mut state = self.lock();
        let history = state.history;
        state.edit_record(|record| record.require_init(history));
    }

    /// Subscribes to the new disk IDs of the replaced peers that wait to be admitted.
    pub fn newcomers(&self) -> watch::Receiver<BTreeMap<u64, StoreId>> {
        self.newcomers.subscribe()
    }

    /// Returns the recorded disk ID of `node`. Returns `None` if there is none, or a new one is
    /// expected.
    pub fn known(&self, node: u64) -> Option<StoreId> {
        self.lock().identity.record().peer_disk_ids.get(&node_id_from_number(node))?.holder.store().map(StoreId)
    }

    /// Whether the disk that this node has recorded for the peer `node` is the replacement of a
    /// disk that the peer lost.
    pub fn is_successor(&self, node: u64) -> bool {
        self.lock().identity.record().peer_disk_ids.get(&node_id_from_number(node)).is_some_and(|pin| pin.floor > 0)
    }

    /// Returns the peers that were declared replaced and whose new disk is not admitted yet.
    pub fn expected(&self) -> impl Iterator<Item = u64> {
        let peer_disk_ids = self.lock().identity.record().peer_disk_ids.clone();
        peer_disk_ids
            .into_iter()
            .filter(|(_, pin)| pin.holder == Holder::Expected)
            .map(|(node, _)| usize::from(node) as u64)
    }

    /// Makes this node expect a new disk at the peer `node`. The peer is refused until
    /// its new disk ID is recorded.
    ///
    /// Returns whether this node had a disk ID for the peer. The peer is refused even if there was
    /// none: it may have sent votes to other nodes, and lost those votes with its old disk.
    pub fn expect_new(&self, node: u64) -> io::Result<bool> {
        let was_known = self.lock().edit_record(|record| record.declare_lost(node_id_from_number(node), false));
        self.save_identity_if_changed().map(|()| was_known)
    }

    /// Forgets the disk ID of the peer `node`. The next ID that the peer presents is then accepted
    /// and recorded, even if the replicated log lists a different one. Returns false if no ID was
    /// recorded.
    pub fn forget(&self, node: u64) -> io::Result<bool> {
        let was_known = self.lock().edit_record(|record| {
            let is_any =
                record.peer_disk_ids.get(&node_id_from_number(node)).is_some_and(|pin| pin.holder == Holder::Any);
            record.declare_lost(node_id_from_number(node), true) && !is_any
        });
        self.save_identity_if_changed().map(|()| was_known)
    }

    /// Whether this node's store is known to lack nothing that the node ever stored. A store that
    /// has replaced a lost disk may lack data until it has caught up. `stored` is the store's first
    /// undecided slot.
    pub fn is_whole(&self, stored: u64) -> bool {
        self.lock().identity.record().is_whole(stored)
    }

    /// Whether this node knows the disk IDs of at least half of the nodes in its configuration
    /// file, counting itself. `nodes` is the number of nodes in that file. If so, this node may use
    /// the file even though the replicated log defines the membership: see
    /// [`Identity::has_met_majority_of`].
    pub(crate) fn knows_at_least_half_of_disk_ids(&self, nodes: usize) -> bool {
        self.lock().identity.has_met_majority_of(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::replica::durable::Durable;
    use std::fs;

    const WITHOUT_CHECKSUM: &str = r#"{"nodes": 3, "stores": {"1": 338953138925153547590470800371487866880, "2": 7}}"#;

    fn open(directory: &Path) -> Result<PeerDiskIds, String> {
        Ok(PeerDiskIds::load_from_directory(Some(directory), 3, true, false)?)
    }

    impl PeerDiskIds {
        /// Whether node 0 accepts the handshake of `node` with the disk ID `store`.
        fn admit(&self, node: u64, store: StoreId) -> bool {
            use crate::transport::AddressBook;
            use crate::transport::codec::{HandshakeHeader, PROTOCOL};
            let book = |from, store| AddressBook {
                me: HandshakeHeader { protocol: PROTOCOL, cluster: "c".into(), nodes: 3, from, to: from, store },
                addresses: BTreeMap::new(),
            };
            let of_peer = PeerDiskIds::load_from_directory(None, 3, false, false).unwrap();
            let peer = book(node, store).build_handshake(0, Default::default(), &of_peer);
            book(0, StoreId(5)).check_handshake(&peer, None, Default::default(), self).is_ok()
        }
    }

    #[test]
    fn a_file_with_a_flipped_bit_or_a_missing_end_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let peer_disk_ids = PeerDiskIds::load_from_directory(Some(directory.path()), 3, false, false).unwrap();
        assert!(peer_disk_ids.admit(1, StoreId(u128::MAX / 3)) && peer_disk_ids.admit(2, StoreId(7)));
        let whole = fs::read(&file).unwrap();
        assert!(open(directory.path()).is_ok());
        let refused = |bytes: &[u8], what: &str| {
            fs::write(&file, bytes).unwrap();
            let why = open(directory.path()).expect_err(what);
            assert!(why.contains("peers.json is damaged") && why.contains("Restore an exact copy"), "{what}: {why}");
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
        let other = PeerDiskIds::load_from_directory(Some(directory.path()), 5, true, false).unwrap_err();
        assert!(other.to_string().contains("a cluster of 3 nodes, and the configuration has 5"), "{other}");
        assert_eq!(fs::read_to_string(&file).unwrap(), WITHOUT_CHECKSUM);
        let peer_disk_ids = open(directory.path()).unwrap();
        assert!(!peer_disk_ids.admit(2, StoreId(8)) && peer_disk_ids.admit(2, StoreId(7)));
        let rewritten = fs::read_to_string(&file).unwrap();
        assert!(rewritten.contains("\"checksum\": \""), "{rewritten}");
        fs::write(&file, rewritten.replace("\"2\": 7", "\"2\": 8")).unwrap();
        assert!(open(directory.path()).unwrap_err().contains("stored checksum is"));
        for bad in [r#"[3, {}]"#, r#"{"nodes": 3, "stores": {}, "checksum": null}"#, r#"{"stores": {}}"#] {
            fs::write(&file, bad).unwrap();
            assert!(open(directory.path()).unwrap_err().contains("is damaged"), "{bad}");
        }
    }

    #[test]
    fn the_new_store_of_a_replaced_peer_waits_until_it_is_cleared() {
        let directory = tempfile::tempdir().unwrap();
        let peer_disk_ids = PeerDiskIds::load_from_directory(Some(directory.path()), 3, false, false).unwrap();
        let [old, new] = [7, 8].map(StoreId);
        assert!(!peer_disk_ids.expect_new(2).unwrap(), "nothing was known");
        assert!(!peer_disk_ids.admit(2, new), "and nothing is pinned before it is cleared");
        assert!(peer_disk_ids.forget(2).unwrap() && peer_disk_ids.admit(2, new));
        assert!(peer_disk_ids.admit(1, old) && !peer_disk_ids.admit(1, new) && peer_disk_ids.expect_new(1).unwrap());
        drop(peer_disk_ids);
        let peer_disk_ids = open(directory.path()).unwrap();
        assert!(!peer_disk_ids.admit(1, new) && !peer_disk_ids.admit(1, new));
        assert_eq!((peer_disk_ids.known(1), peer_disk_ids.expected().collect::<Vec<_>>()), (None, vec![1]));
        assert_eq!(*peer_disk_ids.newcomers().borrow(), BTreeMap::from([(1, new)]));
        assert!(peer_disk_ids.forget(1).unwrap() && peer_disk_ids.admit(1, new));
        drop(peer_disk_ids);
        let peer_disk_ids = open(directory.path()).unwrap();
        assert!(peer_disk_ids.admit(1, new) && !peer_disk_ids.admit(1, old));
    }

    #[test]
    fn the_record_survives_a_restart_and_is_refused_if_it_is_altered() {
        let directory = tempfile::tempdir().unwrap();
        let mut peer_disk_ids = PeerDiskIds::load_from_directory(Some(directory.path()), 3, false, false).unwrap();
        peer_disk_ids.bootstraps_with_majority = true;
        peer_disk_ids
            .bind_to_store(0, StoreId(5), Opened::of(&Durable::<paxos_consensus::kv::Kv>::of_initial_member(5), false))
            .unwrap();
        assert!(peer_disk_ids.admit(1, StoreId(u128::MAX / 3)) && peer_disk_ids.expect_new(1).unwrap());
        let record = peer_disk_ids.lock().identity.record().clone();
        assert_eq!(*open(directory.path()).unwrap().lock().identity.record(), record);
        let file = directory.path().join(RECORD_FILE);
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("Implicit", "Explicit")).unwrap();
        assert!(open(directory.path()).unwrap_err().contains("identity.json is damaged"));
    }

    #[test]
    fn a_missing_file_is_refused_if_the_store_was_used() {
        let directory = tempfile::tempdir().unwrap();
        let why = open(directory.path()).unwrap_err();
        assert!(why.contains("peers.json is missing") && why.contains("Restore an exact copy"), "{why}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(PeerDiskIds::load_from_directory(Some(directory.path()), 3, false, false).is_ok());
        assert!(open(directory.path()).is_ok());
    }
}
