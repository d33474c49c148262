//! Background tasks that react to the cluster settings in the replicated log. They update the send
//! queues to the peers, and the record against which this node verifies each peer's identity.

use super::peer_queue::PeerQueues;
use crate::host;
use crate::identity::address_book::AddressBook;
use crate::identity::advice::Remedy;
use crate::identity::peer_disk_ids::{PeerDiskIds, RECORD_FILE};
use crate::identity::verification::warn_if_peer_records_unsaved;
use crate::machine::RuntimeMachine;
use crate::node::{Common, NodeHandle};
use crate::options::NamedPeer;
use crate::telemetry::log_throttle;
use paxos_consensus::identity::{Addresses, Dialer};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// How long a node with an empty store waits for peers to connect, before it bootstraps a cluster
/// without `node init`. The node may be a member of an existing cluster that has lost its disk. The
/// other members then connect once a second, so the node learns of that cluster within this time.
const STARTUP_WAIT_FOR_PEERS: Duration = Duration::from_secs(2);
/// How long a paused node must get no connection from another cluster before it resumes. A node
/// pauses if such connections suggest that it has bootstrapped a second cluster by mistake. The
/// time is long enough for a handshake over a slow link.
const OTHER_CLUSTER_SILENCE_BEFORE_RESUME: Duration = Duration::from_secs(4);
/// How often the node updates its identity record from the replica's state, and saves it, while the
/// cluster settings stay the same.
const IDENTITY_UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the node saves its peers' positions, if they have changed. A crash makes it forget the
/// reports of this last period.
const POSITIONS_SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// Watches the cluster settings that `node` has applied. When they change, updates the peers' send
/// queues, their recorded disk IDs and the feature level that peers must support. Runs until the
/// task is aborted.
pub(crate) async fn follow_cluster_settings<M: RuntimeMachine>(
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
    queues: [PeerQueues; 2],
    node: NodeHandle<M>,
    named_peers: Vec<NamedPeer>,
) {
    let mut log = node.common();
    let Ok(stored) = log.wait_for(|log| *log != Common::default()).await.map(|log| log.clone()) else { return };
    decide_initial_dialing_policy(
        &book,
        addresses_by_node_number(node, &named_peers).await.unwrap_or_default(),
        &peer_disk_ids,
        &stored,
    );
    let mut has_cluster_id = stored.settings.is_some();
    let mut known = peer_disk_ids.roster.known.subscribe();
    loop {
        let present = log.borrow_and_update().clone();
        if present
            .settings
            .as_ref()
            .is_some_and(|settings| peer_disk_ids.versions.set_cluster_feature_level(settings.level))
        {
            // Make the connections check their peers again: a peer that does not support the new
            // feature level may still be connected.
            peer_disk_ids.admission.send_modify(|_| ());
        }
        // Update this node's identity record from the replica's new state. `apply_identity_rule`
        // does that before it calls the closure, so the closure can be empty.
        peer_disk_ids.apply_identity_rule(|_, _| ());
        if present.settings.is_some() && !std::mem::replace(&mut has_cluster_id, true) {
            peer_disk_ids.refused.forget_own_removal();
        }
        peer_disk_ids.roster.known.send_modify(|known| known.log = present);
        let addresses = known.borrow_and_update().addresses(&book);
        queues.iter().for_each(|queues| queues.update_peers(&addresses));
        let changed = tokio::select! {
            biased;
            changed = log.changed() => changed,
            changed = known.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Converts `named`, which holds addresses by member name, to addresses by node number.
async fn addresses_by_node_number<M: RuntimeMachine>(node: NodeHandle<M>, named: &[NamedPeer]) -> Option<Addresses> {
    named.first()?;
    let state = node.applied().await.ok()?;
    let address = |node| {
        let peer = named.iter().find(|peer| state.machine.member_name(node) == Some(&peer.name))?;
        Some((node, peer.address.clone()))
    };
    let members = state.settings.as_ref()?.latest().members.keys();
    Some(members.filter_map(|node| address(usize::from(*node) as u64)).collect())
}

/// Decides at startup whether this node may connect to the peer addresses that are recorded in the
/// replicated log, and saves the decision. If the addresses have changed, the node may be running
/// on a copy of another node's data, and must not contact the original cluster.
fn decide_initial_dialing_policy(book: &AddressBook, named: Addresses, peer_disk_ids: &PeerDiskIds, stored: &Common) {
    let own = peer_disk_ids.roster.own_address();
    if peer_disk_ids.lock().saved.addresses.get(&book.me.from).is_some_and(|last| *last != own) {
        peer_disk_ids.apply_identity_rule(|identity, view| identity.handle_address_change(view));
    }
    let mut file = named.clone();
    file.extend(book.addresses.clone().into_iter().chain([(book.me.from, own)]));
    let replica = (peer_disk_ids.apply_identity_rule(|_, view| view.history), stored.settings.as_deref());
    let saved = peer_disk_ids.edit_and_save_files(|content| {
        let saved = (&mut content.addresses, &mut content.abandoned);
        let (mut dialing, have_all_moved) = Dialer::start((book.me.from, file), saved, replica);
        peer_disk_ids.roster.defer_dialing_if_address_moved(&mut dialing, stored);
        if have_all_moved {
            let joined = peer_disk_ids.refused.advice(book.me.from).remedy(Remedy::NamePeers);
            tracing::warn!(
                "all nodes have new addresses, so this node may be running on a copy of another cluster's data, and \
                 does not connect to the old addresses. To move a cluster, move one node at a time, and keep the \
                 current addresses of the other nodes in its configuration{joined}"
            );
        }
        peer_disk_ids.roster.known.send_modify(|known| {
            known.dialing = dialing;
            known.named = named;
        });
    });
    warn_if_peer_records_unsaved(saved);
}

/// Ends the period at startup in which a node with a new address waits for a peer to dial it. Logs
/// a warning if the node must keep waiting.
fn end_wait_for_incoming_peer(peer_disk_ids: &PeerDiskIds) {
    let known = &peer_disk_ids.roster.known;
    known.send_if_modified(|known| known.dialing.listened());
    if known.borrow().dialing.awaits_incoming_dial() {
        tracing::warn!(
            "this member has a new address, and may be a copy of a member that still runs, so it waits for a \
             peer to connect. If you moved the member on purpose, run `etcdctl member update`. If that command fails \
             for lack of a quorum, first restart this member with an --initial-cluster that lists all members by \
             their old names and current addresses"
        );
    }
}

/// Keeps this node's identity record up to date: periodically updates the record from the replica's
/// state, and saves it and the peers' positions. Also drives the identity's two timers,
/// [`STARTUP_WAIT_FOR_PEERS`] and [`OTHER_CLUSTER_SILENCE_BEFORE_RESUME`]. Runs until the task is
/// aborted.
pub(crate) async fn keep_identity_record_updated(peer_disk_ids: Arc<PeerDiskIds>) {
    peer_disk_ids.roster.wait_until_log_applied().await;
    // Count intervals instead of reading the clock, so that time in which the process is suspended
    // does not count.
    let mut intervals = interval_at(Instant::now() + IDENTITY_UPDATE_INTERVAL, IDENTITY_UPDATE_INTERVAL);
    let mut listened = Duration::ZERO;
    intervals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut logged_wait = None;
    loop {
        let mut saves_positions = false;
        tokio::select! {
            biased;
            _ = intervals.tick() => {
                listened = listened.saturating_add(IDENTITY_UPDATE_INTERVAL);
                if listened.as_millis().is_multiple_of(OTHER_CLUSTER_SILENCE_BEFORE_RESUME.as_millis()) {
                    peer_disk_ids.apply_identity_rule(|identity, view| identity.end_pause_unless_renewed(view));
                }
                if listened == STARTUP_WAIT_FOR_PEERS {
                    let _ended = peer_disk_ids.initial_handshakes.write().await;
                    peer_disk_ids.apply_identity_rule(|identity, _| identity.listened());
                    end_wait_for_incoming_peer(&peer_disk_ids);
                }
                if listened >= STARTUP_WAIT_FOR_PEERS
                    && let Some(why) = peer_disk_ids.explain_bootstrap_wait()
                    && logged_wait.as_ref() != Some(&why)
                {
                    tracing::warn!("{why}");
                    logged_wait = Some(why);
                }
                saves_positions = listened.as_millis().is_multiple_of(POSITIONS_SAVE_INTERVAL.as_millis());
            }
            () = peer_disk_ids.save_requested.notified() => {}
        }
        let task_pins = peer_disk_ids.clone();
        // Save on a blocking thread, since the disk may hang. If the disk is full, the save is
        // retried in the next interval.
        let saved = host::spawn_blocking(move || {
            if task_pins.apply_identity_rule(|identity, view| identity.owes_vote(view)) {
                task_pins.wake_replacement_task.notify_one();
            }
            let saved = task_pins.save_identity_if_changed();
            if saves_positions {
                task_pins.save_positions();
            }
            saved
        });
        if let Ok(Err(error)) = saved.await {
            log_throttle::warn(
                "cannot save the disk ID of a peer",
                "pin",
                format_args!("{RECORD_FILE} cannot be written: {error}"),
            );
        }
        peer_disk_ids.save_tried.send_replace(());
    }
}
