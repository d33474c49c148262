//! Keeps the transport in step with the members that the log names.

use super::address_book::AddressBook;
use super::peer_queue::PeerQueues;
use crate::identity::pins::{Pins, RECORD_FILE};
use crate::node::Common;
use crate::telemetry::log_throttle;
use paxos_model::identity::{Abandoned, Calling};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// How long a store that would found implicitly listens first. Members call a lost node's address
/// once a second.
const LISTEN_TIME: Duration = Duration::from_secs(2);
/// How often the rules of identity look at a replica whose settings stay the same.
const INTERVAL: Duration = Duration::from_millis(250);

/// Watches `log`, the cluster settings that this node has applied. When they change, updates the
/// peers' send queues, their pinned store IDs and the feature level that peers must support. Runs
/// until the task is aborted.
pub(crate) async fn follow_log(
    book: Arc<AddressBook>,
    pins: Arc<Pins>,
    queues: [PeerQueues; 2],
    mut log: watch::Receiver<Common>,
) {
    let Ok(stored) = log.wait_for(|log| *log != Common::default()).await.map(|log| log.clone()) else { return };
    abandon_addresses(&book, &pins, &stored);
    let mut known = pins.roster.known.subscribe();
    loop {
        let present = log.borrow_and_update().clone();
        if present.settings.as_ref().is_some_and(|settings| pins.versions.set_level(settings.level)) {
            // A peer that lacks the new level may still be connected.
            pins.admission.send_modify(|_| ());
        }
        pins.apply(|_, _| ());
        pins.roster.known.send_modify(|known| known.log = present);
        let addresses = known.borrow_and_update().addresses(&book);
        queues.iter().for_each(|queues| queues.follow(&addresses));
        let changed = tokio::select! {
            changed = log.changed() => changed,
            changed = known.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

fn abandon_addresses(book: &AddressBook, pins: &Pins, stored: &Common) {
    let mut file = book.addresses.clone();
    file.insert(book.me.from, pins.roster.own_address());
    let replica = (pins.apply(|_, view| view.history), stored.settings.as_deref());
    let saved = pins.save_with(|content| {
        let saved = (&mut content.addresses, &mut content.abandoned);
        let (calling, have_all_moved) = Calling::start((book.me.from, file), saved, replica);
        if have_all_moved {
            tracing::warn!(
                "all nodes have new addresses, so this node may be a copy and does not call the old ones. To move one node at a time, \
                 keep the present addresses of the others in its configuration. Start a node that has joined with --peer"
            );
        }
        pins.roster.known.send_modify(|known| known.calling = calling);
    });
    warn_unless(saved);
}

/// Abandons the addresses that the admitted peer `node` has `abandoned`, if this node cannot tell by
/// itself. The peer's own `address` is called in any case.
pub(crate) fn abandon_with_peer((node, address): (u64, &str), abandoned: &Abandoned, pins: &Pins) {
    let known = &pins.roster.known;
    if known.send_if_modified(|known| known.calling.follow(abandoned) | known.calling.met_at(node, address)) {
        warn_unless(pins.save_with(|content| content.abandoned.clone_from(known.borrow().calling.abandoned())));
    }
}

fn warn_unless(saved: io::Result<()>) {
    if let Err(error) = saved {
        tracing::warn!(%error, "{RECORD_FILE} cannot be written");
    }
}

/// Tells the rules of identity when the node has listened, lets them see what the replica stores,
/// and saves what could wait. Runs until the task is aborted.
pub(crate) async fn follow_store(pins: Arc<Pins>) {
    pins.roster.started().await;
    // Intervals are counted, so that the time in which a process is stopped does not count.
    let (mut intervals, mut listened) = (interval_at(Instant::now() + INTERVAL, INTERVAL), Duration::ZERO);
    intervals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = pins.unsaved.notified() => {}
            _ = intervals.tick() => {
                listened = listened.saturating_add(INTERVAL);
                if listened == LISTEN_TIME {
                    pins.apply(|identity, _| identity.listened());
                    pins.roster.known.send_if_modified(|known| known.calling.listened());
                }
            }
        }
        let of_disk = pins.clone();
        // The disk may hang. If it is full, the next interval tries again.
        let saved = spawn_blocking(move || {
            if of_disk.apply(|identity, view| identity.owes_vote(view)) {
                of_disk.awaited.notify_one();
            }
            of_disk.save()
        });
        if let Ok(Err(error)) = saved.await {
            log_throttle::warn("cannot pin", "pin", format_args!("{RECORD_FILE} cannot be written: {error}"));
        }
        pins.save_tried.send_replace(());
    }
}
