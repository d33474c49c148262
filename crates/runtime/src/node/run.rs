//! The threads of the node loop.
//!
//! The *actor* thread takes inputs from the queues of [`NodeHandle`] and hands them to the
//! [`ReplicaDriver`]. The *disk* thread does the driver's storage work: mainly, it commits the
//! replica's state changes in batches. While the disk thread commits one batch, the actor thread
//! fills the next. A third thread speaks for them while either is busy: see `keepalive.rs`.

use super::doorbell::Doorbell;
use super::driver::disk::{self, Order, Report};
use super::driver::keepalive;
use super::driver::output_router::{OutputRouter, Peers};
use super::driver::timers::now;
use super::driver::{ReplicaDriver, Settings};
use super::handle::{Admission, Common, Delivered, NodeHandle, NumberedRequest, Status};
use super::health::cluster_settings::DifferenceLog;
use super::health::differing_state;
use super::health::leadership::Leadership;
use super::health::member_events;
use super::health::peer_contact::PeerContact;
use super::health::vitals::{EventKind, OfLoop};
use super::memory_guard::MemoryGuard;
use super::requests::applied_state::StatePublisher;
use super::requests::delegation::Delegator;
use super::requests::pending_requests::PendingRequests;
use super::stale_snapshot::StaleSnapshot;
use crate::StoredOf;
use crate::machine::{Hosted, PermissionsRecord};
use crate::memory::{self, Pressure};
use crate::storage::identity::Identity;
use crate::storage::{CommitError, OpenError, Store, Usage};
use crate::telemetry::trace::Trace;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use paxos_model::identity::{Participation, View};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::Message;
use paxos_model::replica::room::{Credit, Room};
use paxos_model::replica::settings::Settings as CommonSettings;
use paxos_model::replica::snapshot_items::SnapshotItem;
use stateright::actor::Id;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The most rounds of inputs between two checks of the timers. A round takes at most one input from
/// each queue.
const DRAIN_MAX: usize = 1024;
/// The loop looks at least this often at what rings no bell: its memory, its admission, and whether
/// its handles or its disk thread are gone.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two early snapshots while memory is only tight, as it may be for good.
const TIGHT_INTERVAL: Duration = Duration::from_millis(150);
/// How long a node that stops waits for its last commits, at least.
const STOP_TIME: Duration = Duration::from_secs(5);

/// How a node ended: an error says why it had to stop.
pub type Ended = Result<(), String>;

/// Starts a node on `store`, with its threads. The node runs until it is told to stop, or fails.
/// Join the returned thread to learn how it ended.
pub fn start<M: Hosted, S: Store<M>>(
    settings: Settings,
    store: S,
    peers: Arc<dyn Peers<M>>,
    trace: Option<Trace<M>>,
) -> Result<(NodeHandle<M>, JoinHandle<Ended>), String> {
    start_boxed(settings, Loaded::of(Box::new(store))?, peers, trace, watch::channel(Admission::default()).1, false)
}

/// A store, and the value that was read from it.
pub(crate) struct Loaded<M: Hosted> {
    store: Begun<M>,
    stored: Option<StoredOf<M>>,
}

impl<M: Hosted> Loaded<M> {
    pub(crate) fn of(store: Box<dyn Store<M>>) -> Result<Self, String> {
        let mut store = Begun(store);
        Ok(Loaded { stored: store.load().map_err(|error| error.to_string())?, store })
    }
}

/// [`start`] without a type parameter, so that it is compiled once, and not with each program.
/// `admission` says how far the node takes part.
pub(crate) fn start_boxed<M: Hosted>(
    settings: Settings,
    Loaded { mut store, stored }: Loaded<M>,
    peers: Arc<dyn Peers<M>>,
    trace: Option<Trace<M>>,
    admission: watch::Receiver<Admission>,
    has_fixed_pipeline: bool,
) -> Result<(NodeHandle<M>, JoinHandle<Ended>), String> {
    settings.options.validate()?;
    let differences = DifferenceLog::new(CommonSettings::of_file(&settings.configuration, &settings.options));
    store.allow_compaction(Configurations::new(settings.configuration.clone()));
    let usage = store.usage();
    let router = Arc::new(OutputRouter::new(settings.id, peers, trace));
    router.start_granting(&mut store, stored.as_ref());
    let store_router = router.clone();
    store.0.on_long_commit(Box::new(move || store_router.keepalive().set_writes_snapshot(true)));
    let clients = router.clients().clone();
    let (orders, for_disk) = bounded(1);
    let (done, reports) = bounded(1);
    let disk_router = router.clone();
    let (bell, disk_bell) = (Doorbell::default(), Doorbell::default());
    let bells = (disk_bell.clone(), bell.clone());
    let disk = thread::Builder::new().name("disk".into());
    let disk = disk.spawn(move || disk::work(&mut store, &disk_router, (&for_disk, &bells.0), (&done, &bells.1)));
    let disk = disk.map_err(|error| no_thread(&error))?;
    let (keeps_alive, ended) = bounded(0);
    let (keepalive_router, pause) = (router.clone(), settings.options.resend);
    let keepalive = thread::Builder::new().name("keepalive".into());
    keepalive.spawn(move || keepalive::work(&keepalive_router, pause, &ended)).map_err(|error| no_thread(&error))?;
    let (peer_sender, peers) = bounded(settings.inputs_max);
    let (request_sender, requests) = bounded(settings.inputs_max);
    let (urgent_sender, urgent) = bounded(settings.inputs_max);
    let publish_state = StatePublisher::new(bell.clone());
    let (hand_over_sender, hand_overs) = bounded(1);
    let (stop, stopping) = bounded(1);
    let (publish, status) = watch::channel(Status::default());
    let (publish_common, common) = watch::channel(Common::default());
    let (publish_permissions, permissions) = watch::channel(None);
    let (publish_view, view) = watch::channel(View::default());
    let inbox_bytes = Arc::new(AtomicUsize::new(0));
    let memory_guard = MemoryGuard::default();
    let handle = NodeHandle {
        peers: peer_sender,
        inbox_bytes: inbox_bytes.clone(),
        requests: request_sender,
        urgent: urgent_sender,
        wake: bell.clone(),
        states: publish_state.channel.clone(),
        hand_overs: hand_over_sender,
        stop,
        clients: clients.clone(),
        status,
        common,
        permissions,
        view,
        admission: admission.clone(),
        stays_out: memory_guard.stays_out.clone(),
        vitals: router.vitals.clone(),
        links: router.peers.links().unwrap_or_default(),
        delegator: Arc::new(Delegator::new(Some(Arc::downgrade(&router.peers)))),
    };
    let (id, members, begin) = (settings.id, settings.configuration.members.keys().copied(), now());
    let leadership = Leadership::new(id, begin);
    let contact = PeerContact::new(id, members, settings.options.election.end, begin);
    let actor = thread::Builder::new().name("actor".into());
    let actor = actor.spawn(move || {
        let _closing = CloseOnDrop(clients.clone());
        let mut driver = ReplicaDriver::new(&settings, stored, usage, router.clone(), rand::random(), now());
        if has_fixed_pipeline {
            driver.fix_pipeline();
        }
        let mut running = ActorThread {
            driver,
            router,
            _keeps_alive: keeps_alive,
            turns: 0,
            clients,
            orders,
            reports,
            peers,
            inbox_bytes,
            requests,
            urgent,
            bell,
            disk_bell: disk_bell.clone(),
            hand_overs,
            stopping,
            publish,
            publish_state,
            publish_common,
            publish_permissions,
            publish_view,
            admission,
            admitted: Admission::default(),
            status: Status::default(),
            leadership,
            contact,
            differences,
            vitals_due: begin,
            memory_due: begin,
            memory_guard,
            stale_snapshot: StaleSnapshot::new(begin),
            resend: pause,
        };
        let ended = running.run();
        let hangs = running.driver.awaits_disk() && ended.is_err();
        drop(running);
        disk_bell.ring();
        if !hangs {
            let _ = disk.join();
        }
        ended
    });
    let actor = actor.map_err(|error| no_thread(&error))?;
    Ok((handle, actor))
}

/// A store that has a value from the beginning: the one with which a replica starts on a new disk.
struct Begun<M: Hosted>(Box<dyn Store<M>>);

impl<M: Hosted> Store<M> for Begun<M> {
    fn identity(&self) -> Identity {
        self.0.identity()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        Ok(Some(self.0.load()?.unwrap_or_else(|| self.0.identity().first_value_of())))
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), CommitError> {
        self.0.commit(value)
    }

    fn usage(&self) -> Usage {
        self.0.usage()
    }

    fn has_room(&mut self) -> bool {
        self.0.has_room()
    }

    fn has_room_for(&mut self, value: &StoredOf<M>) -> bool {
        self.0.has_room_for(value)
    }

    fn room(&self) -> Option<Room> {
        self.0.room()
    }

    fn owe(&mut self, credit: Credit) {
        self.0.owe(credit);
    }

    fn expect_entries(&mut self, bytes: usize) {
        self.0.expect_entries(bytes);
    }

    fn allow_compaction(&mut self, configurations: Configurations) {
        self.0.allow_compaction(configurations);
    }

    fn wants_applied(&self) -> bool {
        self.0.wants_applied()
    }

    fn offer_applied(&mut self, applied: Executor<M>) {
        self.0.offer_applied(applied);
    }

    fn while_idle(&mut self) {
        self.0.while_idle();
    }
}

pub(crate) fn no_thread(error: &std::io::Error) -> String {
    format!(
        "cannot start a thread: {error}. Allow this user more processes (`ulimit -u`, or `TasksMax` of systemd), or this \
         process more address space (`ulimit -v`)"
    )
}

/// Answers all waiting clients when the actor thread ends, even if it panics.
struct CloseOnDrop<M: Hosted>(Arc<PendingRequests<M>>);

impl<M: Hosted> Drop for CloseOnDrop<M> {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct ActorThread<M: Hosted> {
    driver: ReplicaDriver<M>,
    router: Arc<OutputRouter<M>>,
    /// The keepalive thread ends when this is dropped.
    _keeps_alive: Sender<()>,
    /// The number of turns of the loop so far.
    turns: u64,
    clients: Arc<PendingRequests<M>>,
    orders: Sender<Order<M>>,
    reports: Receiver<Report<M>>,
    peers: Receiver<Delivered<M>>,
    inbox_bytes: Arc<AtomicUsize>,
    requests: Receiver<NumberedRequest<M>>,
    /// Taken even when the driver admits no further request.
    urgent: Receiver<NumberedRequest<M>>,
    /// Rings for every input.
    bell: Doorbell,
    disk_bell: Doorbell,
    hand_overs: Receiver<Option<Id>>,
    stopping: Receiver<()>,
    publish: watch::Sender<Status>,
    publish_state: StatePublisher<M>,
    publish_common: watch::Sender<Common>,
    publish_permissions: watch::Sender<Option<PermissionsRecord>>,
    publish_view: watch::Sender<View>,
    admission: watch::Receiver<Admission>,
    /// Copies of what `admission` and `publish` hold, which the loop reads without a lock.
    admitted: Admission,
    status: Status,
    leadership: Leadership,
    contact: PeerContact,
    differences: DifferenceLog,
    vitals_due: Instant,
    memory_due: Instant,
    memory_guard: MemoryGuard,
    stale_snapshot: StaleSnapshot,
    resend: Duration,
}

impl<M: Hosted> ActorThread<M> {
    fn run(&mut self) -> Ended {
        self.follow_admission();
        loop {
            self.begin_turn();
            if self.admission.has_changed().unwrap_or(false) {
                self.follow_admission();
            }
            match self.reports.try_recv() {
                Ok(report) => self.take_report(report)?,
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return Err("the disk thread ended".into()),
            }
            if self.stopping.try_recv() != Err(TryRecvError::Empty) {
                return self.finish();
            }
            while let Ok(to) = self.hand_overs.try_recv() {
                self.driver.hand_over(to, now());
            }
            self.follow_memory();
            self.drain();
            self.driver.run_timers(now());
            self.order_disk();
            if let Some(slot) = self.publish_status() {
                return Err(differing_state::why(slot));
            }
            self.log_changes();
            if !self.has_more() {
                self.wait();
            }
        }
    }

    fn begin_turn(&mut self) {
        self.turns += 1;
        self.router.keepalive().begin_turn(self.turns);
    }

    fn follow_admission(&mut self) {
        self.admitted = self.admission.borrow_and_update().clone();
        self.driver.set_participation(self.admitted.participation);
    }

    fn follow_memory(&mut self) {
        let (now, pressure) = (now(), memory::pressure());
        self.driver.set_pressure(pressure);
        if now >= self.memory_due {
            self.memory_due = now + if pressure == Pressure::Tight { TIGHT_INTERVAL } else { CHECK_INTERVAL };
            self.memory_guard.follow(now);
            if pressure >= Pressure::Tight || self.stale_snapshot.is_due(self.driver.state(), now) {
                self.driver.free_log();
            }
        }
    }

    /// Whether there is an input that no signal will announce again.
    fn has_more(&self) -> bool {
        let asked = || !self.urgent.is_empty() || self.driver.admits() && !self.requests.is_empty();
        !self.driver.is_stalled() && (self.driver.has_own() || !self.peers.is_empty() || asked())
    }

    /// Hands the waiting inputs to the driver.
    fn drain(&mut self) {
        while self.driver.take_own(now()) {}
        for _ in 0..DRAIN_MAX {
            if self.driver.is_stalled() {
                return;
            }
            let peer = self.peers.try_recv();
            let urgent = self.urgent.try_recv();
            let request = if self.driver.admits() { self.requests.try_recv().ok() } else { None };
            if peer.is_err() && urgent.is_err() && request.is_none() {
                return;
            }
            if let Ok(delivered) = peer {
                self.take_delivered(delivered);
            }
            for request in urgent.into_iter().chain(request) {
                self.driver.take_request(request, now());
            }
        }
    }

    fn take_delivered(&mut self, (src, mut envelope, bytes): Delivered<M>) {
        self.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let now = now();
        self.contact.heard(src, now);
        if !self.memory_guard.admits::<M>(&envelope.0, bytes, now) {
            return;
        }
        // The old state stays until the whole snapshot is here.
        if let Message::Part { pieces, .. } = &mut envelope.0 {
            for (_, piece) in pieces {
                if let SnapshotItem::Item(item) = piece {
                    self.driver.applied().machine.share_memory(item);
                }
            }
        }
        self.driver.take_with_report(src, envelope, now);
    }

    fn take_report(&mut self, report: Report<M>) -> Result<(), String> {
        if matches!(report, Report::Full { .. }) {
            self.leadership.restarted();
        }
        self.driver.take_report(report, now())
    }

    /// Gives the disk thread its next order, if it is idle and there is one.
    fn order_disk(&mut self) {
        // The state comes first: whoever sees an answer or a status may ask for it at once.
        self.publish_state.update(self.driver.applied());
        if self.driver.take_progress() {
            self.publish_progress();
        }
        if let Some(order) = self.driver.next_order(now()) {
            self.orders.send(order).expect("the disk thread lives as long as this one");
            self.disk_bell.ring();
        }
    }

    /// Publishes what other threads must know before the outputs of the latest steps leave.
    fn publish_progress(&mut self) {
        // Answers depend on these: see `NodeHandle::permissions`.
        let permissions = self.driver.applied().machine.permissions();
        if self.publish_permissions.borrow().as_ref().is_none_or(|(version, _)| *version != permissions.0) {
            self.publish_permissions.send_replace(Some(permissions));
        }
        // The rules of identity must know of votes and new ballots before a peer does.
        let view = self.driver.view();
        self.publish_view.send_if_modified(|known| {
            *known = view;
            false
        });
        self.publish_common();
    }

    /// Sleeps until there may be something to do.
    fn wait(&mut self) {
        // The disk thread sends its report before it swaps the flag, so one sees the other.
        self.router.awaits_report.swap(self.driver.has_outputs(), Ordering::SeqCst);
        if !self.reports.is_empty() {
            return;
        }
        let next = self.driver.next_wake();
        let pause = next.map(|at| at.saturating_duration_since(now()));
        self.router.keepalive().begin_turn(0);
        self.bell.wait(pause.map_or(CHECK_INTERVAL, |pause| pause.min(CHECK_INTERVAL)));
    }

    /// Commits and releases the outputs of all steps so far, and ends.
    fn finish(&mut self) -> Ended {
        let time = STOP_TIME.max(self.driver.hang_time());
        let end = now() + time;
        self.router.keepalive().begin_turn(0);
        self.driver.save_learned(now());
        loop {
            self.order_disk();
            self.driver.drop_own();
            if !self.driver.awaits_disk() {
                self.router.send_to_peers(Vec::new(), end);
                return Ok(());
            }
            // Requests that arrive meanwhile do not wake this thread, but have deadlines, too.
            let next = end.min(now() + CHECK_INTERVAL);
            match self.reports.recv_deadline(next) {
                // The store had no room for the last batch, so its messages are never sent. A
                // running node would now restart its replica, but this node is stopping anyway.
                Ok(Report::Full { .. }) => return Ok(()),
                Ok(report) => self.driver.take_report(report, now())?,
                Err(RecvTimeoutError::Disconnected) => return Err("the disk thread ended".into()),
                Err(RecvTimeoutError::Timeout) if now() >= end => {
                    return Err(format!(
                        "the disk did not answer for {time:.0?}, and the node ended without it; no answered write is lost"
                    ));
                }
                Err(RecvTimeoutError::Timeout) => self.clients.end_overdue(now()),
            }
        }
    }

    /// Logs a change of the leader, and peers that have fallen silent.
    fn log_changes(&mut self) {
        let now = now();
        self.publish_vitals(now);
        // A fenced node hears nobody, which says nothing about the leader or the peers.
        if self.admitted.participation == Participation::Excluded {
            self.leadership.pause(now);
            self.contact.look(false, now);
            return;
        }
        self.leadership.observe(self.driver.leadership(), &self.router.vitals, now);
        self.contact.look(self.leadership.hears_all(), now);
    }

    fn publish_vitals(&mut self, now: Instant) {
        if now >= self.vitals_due {
            self.vitals_due = now + CHECK_INTERVAL;
            if self.driver.state().following.is_some() {
                self.router.vitals.leader_known_at.store(Some(now));
            }
            self.contact.silent_time = self.driver.timeouts().leaderless();
            let (durable, heard, silent_time) =
                (&self.driver.state().durable, self.contact.last_heard(), self.contact.silent_time);
            let votes = durable.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect();
            self.router
                .vitals
                .publish(OfLoop { heard, silent_time, resend: self.resend, decided: durable.decided, votes }, now);
        }
    }

    /// Publishes what all nodes have in common, if it has changed.
    fn publish_common(&mut self) {
        let common = Common::of(self.driver.applied());
        if *self.publish_common.borrow() == common {
            return;
        }
        if let Some(settings) = &common.settings {
            let before = self.publish_common.borrow().settings.as_ref().map_or(0, |before| before.level);
            if before < settings.level {
                tracing::info!(level = settings.level, "the cluster has this feature level");
            }
            if let Some(before) = &self.publish_common.borrow().settings {
                member_events::between(before, settings)
                    .into_iter()
                    .for_each(|text| self.router.vitals.note_event(EventKind::Other, text));
            }
            self.differences.look(settings);
            self.contact.follow(settings.latest().members.keys().copied(), now());
        }
        self.publish_common.send_replace(common);
    }

    /// Publishes the node's status, if it has changed. If this node's state was found to differ
    /// from that of a majority, returns the slot at which the states were compared.
    fn publish_status(&mut self) -> Option<Slot> {
        let mut node = self.driver.status();
        node.removed |= self.admitted.is_removed;
        let differs = node.differs;
        if node.removed && !self.status.removed {
            tracing::warn!("this node was removed from the cluster, and can be switched off");
            self.clients.interrupt_admitted();
        }
        if node != self.status {
            self.status = node.clone();
            self.publish.send_replace(node);
        }
        differs
    }
}
