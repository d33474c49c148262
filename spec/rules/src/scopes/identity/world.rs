//! The hosts with their disks and processes, and what the operator and the hardware do to them.

use super::action::{Action, Bootstrap};
use super::ghost::{DiskHistory, GhostState, disk_id, scrambled};
use super::repair::Repairs;
use super::safety::Findings;
use super::transport::{DelayedMessage, RecordedStep, Transport};
use crate::collections::collect;
use crate::properties::audit::{Audit, Tagged};
use crate::scopes::space::salted;
use paxos_consensus::identity::{
    Abandoned, Addresses, Contact, Dialer, HandshakeMessage, History, Identity, Opened, Origin, Participation,
    Position, Record, RunEnds, SeenPositions, View, is_pair,
};
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, State};
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;

/// The fixed configuration of a host: its command line and its configuration file. The index of a
/// host is its address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostConfig {
    /// The host's node number.
    pub node: usize,
    /// The number of nodes in its configuration file, or 0 if it joins an existing cluster.
    pub file: usize,
    /// The address at which this host expects each node, by node number.
    pub addresses: Vec<usize>,
    /// The cluster that the operator intends this host for. Only the checker knows this.
    pub site: usize,
    /// Whether the host's new stores carry the bootstrap mark of an initial member. Stores without
    /// it stand for those that an earlier release has created, and begin at feature level 0.
    pub is_marked: bool,
    /// The horizon of a cluster that the host bootstraps, if it is not the shipped one.
    pub horizon: Option<u64>,
    /// Whether the host runs one of the first two releases until it is upgraded: see
    /// `migration.rs`.
    pub is_release: bool,
    /// Another host whose address this host takes over while that host is down.
    pub in_place_of: Option<usize>,
}

impl HostConfig {
    /// The hosts of a cluster of `nodes` nodes. The file lists the first `file`; the others join.
    pub fn cluster(nodes: usize, file: usize) -> Vec<HostConfig> {
        let host_config = |node| {
            let file = if node < file { file } else { 0 };
            let addresses = (0..nodes).collect();
            HostConfig {
                node,
                file,
                addresses,
                site: 0,
                is_marked: true,
                horizon: None,
                is_release: false,
                in_place_of: None,
            }
        };
        (0..nodes).map(host_config).collect()
    }

    /// Like [`HostConfig::cluster`], with a horizon of one slot, so that membership changes are
    /// short.
    pub fn short_horizon(nodes: usize, file: usize) -> Vec<HostConfig> {
        HostConfig::cluster(nodes, file)
            .into_iter()
            .map(|host_config| HostConfig { horizon: Some(1), ..host_config })
            .collect()
    }

    /// Like [`HostConfig::cluster`], with stores that an earlier release has created.
    pub fn old_disks(nodes: usize, file: usize) -> Vec<HostConfig> {
        HostConfig::cluster(nodes, file)
            .into_iter()
            .map(|host_config| HostConfig { is_marked: false, ..host_config })
            .collect()
    }
}

/// The part of a host that survives a crash.
#[derive(Clone, Debug, Hash)]
pub(super) struct Disk {
    /// The replica's state as it was last saved.
    pub(super) durable: Arc<Durable<Audit>>,
    /// The identity record as of the last crash. A running process holds the current one, and every
    /// change to it counts as saved at once.
    pub(super) record: Record,
    pub(super) seen_positions: SeenPositions,
    pub(super) run_ends: RunEnds,
    /// The peer addresses at the last start.
    pub(super) addresses: Addresses,
    pub(super) abandoned: Abandoned,
    pub(super) history: DiskHistory,
}

/// The part of a host that a crash loses.
#[derive(Clone, Debug, Hash)]
pub(super) struct Process {
    /// `None` only while a handler runs.
    pub(super) state: Option<State<Audit>>,
    pub(super) identity: Identity,
    pub(super) dialing: Dialer,
    pub(super) repairs: Repairs,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Host {
    pub(super) disk: Option<Disk>,
    pub(super) process: Option<Process>,
    pub(super) image: Option<Arc<Disk>>,
    /// The process at the time of the image, if a snapshot of the whole machine was taken.
    pub(super) memory_image: Option<Arc<Process>>,
    pub(super) is_release: bool,
    /// The number of times that the host has started.
    pub(super) starts: u64,
}

/// The parts of a host that no action changes.
#[derive(Clone, Debug)]
pub(super) struct HostSetup {
    pub(super) host_config: HostConfig,
    pub(super) replica: Replica<Audit>,
}

impl Host {
    pub(super) fn disk(&self) -> &Disk {
        self.disk.as_ref().expect("the host has a disk")
    }

    pub(super) fn disk_mut(&mut self) -> &mut Disk {
        self.disk.as_mut().expect("the host has a disk")
    }

    pub(super) fn process(&self) -> &Process {
        self.process.as_ref().expect("the host runs")
    }

    pub(super) fn process_mut(&mut self) -> &mut Process {
        self.process.as_mut().expect("the host runs")
    }

    pub(super) fn state(&self) -> &State<Audit> {
        self.process().state.as_ref().expect("no handler runs")
    }

    /// The disk as a crash would leave it now.
    pub(super) fn saved(&self) -> Option<Disk> {
        let disk = self.disk.clone()?;
        Some(match &self.process {
            Some(process) if process.repairs.successor.is_none() => {
                let identity = &process.identity;
                let seen_positions = identity.seen_positions().clone();
                Disk {
                    record: identity.record().clone(),
                    seen_positions,
                    run_ends: identity.run_ends().clone(),
                    ..disk
                }
            }
            _ => disk,
        })
    }

    pub(super) fn stop(&mut self) {
        self.disk = self.saved();
        self.process = None;
    }
}

/// A few hosts, and the checker's ghost state about them.
#[derive(Clone, Debug)]
pub struct World {
    pub(super) host_configs: Arc<[HostSetup]>,
    pub(super) hosts: Vec<Host>,
    pub(super) held: Vec<DelayedMessage>,
    /// The number of writes that clients have sent.
    pub(super) writes: u8,
    pub(super) ghost: GhostState,
    /// The results of checking the current action so far.
    pub(super) findings: Findings,
    /// The replicas' steps, if the caller has asked to record them.
    pub(super) handled: Option<Vec<RecordedStep>>,
    /// Whether nodes tell each other how far their disks have got.
    pub(super) reports_positions: bool,
}

impl World {
    /// A world in which no host has a disk yet.
    pub fn new(host_configs: &[HostConfig]) -> World {
        let options = Options { pre_vote: false, window: 1, snapshot_every: 0, ..Options::default() };
        let replica = |host_config: &HostConfig| {
            let mut replica = Replica::new(Configuration::of_voters(host_config.file), options.clone());
            // The levels from 2 on change nothing in this state machine.
            replica.level = paxos_store::NEWEST_LEVEL;
            // As on a node, a quorum raises an old cluster without the other members.
            replica.lowest_level = 1;
            replica.bootstrap_horizon = host_config.horizon;
            replica
        };
        World {
            host_configs: host_configs
                .iter()
                .map(|host_config| HostSetup { host_config: host_config.clone(), replica: replica(host_config) })
                .collect(),
            hosts: host_configs
                .iter()
                .map(|host_config| Host { is_release: host_config.is_release, ..Host::default() })
                .collect(),
            held: Vec::new(),
            writes: 0,
            ghost: GhostState::default(),
            findings: Findings::default(),
            handled: None,
            reports_positions: true,
        }
    }

    /// A hash of all mutable state.
    pub fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    pub(super) fn salted(&self, salt: u64) -> u64 {
        salted(salt, &(&self.hosts, &self.held, self.writes, &self.ghost))
    }

    /// Performs `action`, and returns the results of checking it. Any action is allowed: an
    /// impossible one changes nothing, and hosts that are down are left out of a group.
    pub fn apply(&mut self, action: &Action) -> Findings {
        match action {
            Action::Empty(host, bootstrap_mode) => self.start_empty(*host, *bootstrap_mode),
            Action::Stop(host) => self.hosts[*host].stop(),
            Action::Restart(host) => self.start(*host),
            Action::Image(host) => self.take_image(*host),
            Action::Restore(from, host) => self.restore(*from, *host),
            Action::Upgrade(host) => self.upgrade(*host),
            Action::Listen => self.listen(),
            Action::Call(caller, callee) => Transport::new(self, &[*caller, *callee]).call(*caller, *callee),
            Action::Meet(group) => Transport::new(self, group).connect(),
            Action::Run(group) => Transport::connected(self, group).run(),
            Action::Write(host, group) => _ = Transport::connected(self, group).write(*host),
            Action::WriteAndBreak(group) => Transport::connected(self, group).write_and_break(),
            Action::Read(host, group) => _ = Transport::connected(self, group).read(*host),
            Action::Hold(group) => Transport::hold(self, group),
            Action::Arrive => Transport::new(self, &[]).deliver_delayed(),
            Action::BackgroundTask(group) => _ = Transport::connected(self, group).run_one_task(),
            Action::BackgroundTaskAndBreak(group) => Transport::connected(self, group).run_one_task_and_break(),
            Action::AllBackgroundTasks(group) => Transport::connected(self, group).run_all_tasks(),
            Action::Replace(host, lost) => self.declare_lost(*host, self.node(*lost)),
            Action::Raise(group) => self.raise(group),
            Action::RaiseAgain(group) => {
                self.change(group, |present| {
                    Some(Act::RaiseLevel(Settings { level: present.level + 1, ..present.clone() }.into()))
                });
            }
            Action::Damage(host) => self.start_damaged(*host),
            Action::SnapshotMachine(host) => self.snapshot_machine(*host),
            Action::RevertMachine(host) => self.revert_machine(*host),
            Action::Add(host, group) => self.add(self.node(*host), group),
            Action::Remove(host, group) => {
                let node = self.node(*host);
                self.site_mut(*host).dismissed.insert(node);
                self.change(group, |settings| change_of_members(settings, node, None));
            }
        }
        self.check_fences();
        self.check_quorums(action);
        std::mem::take(&mut self.findings)
    }

    pub(super) fn host_config(&self, host: usize) -> &HostConfig {
        &self.host_configs[host].host_config
    }

    pub(super) fn node(&self, host: usize) -> Id {
        self.host_config(host).node.into()
    }

    pub(super) fn is_up(&self, host: usize) -> bool {
        self.hosts[host].process.is_some()
    }

    pub(super) fn view(&self, host: usize) -> View {
        let mut view =
            View::of(self.host_config(host).file, self.hosts[host].state(), &self.hosts[host].disk().durable);
        view.is_restored = self.history(host).bootstrap_mode == Some(Bootstrap::Restore);
        view.bootstraps_with_majority = self.history(host).bootstrap_mode == Some(Bootstrap::Majority);
        view
    }

    /// The handshake message that `host` sends to `peer`.
    pub(super) fn handshake_message(
        &self,
        identity: &Identity,
        host: usize,
        peer: usize,
        contact: Contact,
    ) -> HandshakeMessage {
        let mut handshake = identity.handshake_message(self.node(peer), contact, &self.view(host));
        handshake.position.take_if(|_| !self.reports_positions);
        handshake
    }

    pub(super) fn participation(&self, host: usize) -> Participation {
        let at = &self.hosts[host];
        if at.is_release { Participation::Full } else { at.process().identity.participation(&self.view(host)) }
    }

    fn start_empty(&mut self, host: usize, bootstrap_mode: Bootstrap) {
        let host_config = self.host_config(host).clone();
        // A node joins with the ID of its cluster.
        let cluster = self.ghost.settings(host_config.site).map(|settings| settings.cluster_id);
        if host_config.file == 0 && cluster.is_none() {
            return;
        }
        let is_release = self.hosts[host].is_release;
        let joins = host_config.file == 0;
        let is_marked = host_config.is_marked && !is_release && !joins;
        let history = self.note_new_store(host, bootstrap_mode);
        let store = disk_id(history.store);
        let created = history.store;
        let durable =
            if is_marked { Durable::of_initial_member(created << 40) } else { Durable::of_new_store(created << 40) };
        // An early release stores only its peers' disk IDs. Any other node begins with a record
        // that belongs to no store.
        let mut record = Record::new(if is_release { store } else { 0 }, Origin::Existing, false, 0);
        record.adopt(store, Opened::of(&durable, joins), created);
        record.cluster = cluster.filter(|_| joins);
        match bootstrap_mode {
            Bootstrap::Implicit | Bootstrap::Majority | Bootstrap::Restore => {}
            Bootstrap::RequireInit => record.require_init(History::Empty),
            Bootstrap::Init => _ = record.init(false),
        }
        let (seen_positions, run_ends, addresses, abandoned) = Default::default();
        let disk = Disk { durable: Arc::new(durable), record, seen_positions, run_ends, addresses, abandoned, history };
        let at = &mut self.hosts[host];
        at.stop();
        if let Some(lost) = at.disk.replace(disk) {
            at.image = Some(Arc::new(lost));
            at.memory_image = None;
        }
        self.start(host);
    }

    pub(super) fn start(&mut self, host: usize) {
        self.hosts[host].stop();
        if self.hosts[host].disk.is_none() {
            return;
        }
        self.held.retain(|held| held.to != host);
        self.hosts[host].starts += 1;
        let run = scrambled(1000 * host as u64 + self.hosts[host].starts);
        self.note_start(host, run);
        self.note_missing_content(host, run);
        let state = self.replica_from_disk(host);
        let dialing = self.start_dialing(host, &state);
        let node = self.node(host);
        let at = &mut self.hosts[host];
        let mut identity = Identity::start(node, at.disk().record.clone(), (!at.is_release).then_some(run))
            .with_seen_positions(at.disk().seen_positions.clone());
        if self.reports_positions {
            identity.end_earlier_runs(&at.disk().run_ends, Position::of(&at.disk().durable));
        }
        at.process = Some(Process { state: Some(state), identity, dialing, repairs: Repairs::default() });
        self.check_restart(host, true);
        self.check_bootstrap_is_kept(host);
        let view = self.view(host);
        self.hosts[host].process_mut().identity.observe(&view);
    }

    fn start_dialing(&mut self, host: usize, state: &State<Audit>) -> Dialer {
        let host_config = &self.host_configs[host].host_config;
        let disk = self.hosts[host].disk_mut();
        let listed =
            host_config.addresses.iter().copied().enumerate().take(host_config.file).chain([(host_config.node, host)]);
        let file = collect(listed.map(|(node, address)| (node as u64, address.to_string())));
        let view = View::of(host_config.file, state, &disk.durable);
        let saved = (&mut disk.addresses, &mut disk.abandoned);
        Dialer::start((host_config.node as u64, file), saved, (view.history, view.settings.as_deref())).0
    }

    fn replica_from_disk(&self, host: usize) -> State<Audit> {
        let stored = Some(Arc::clone(&self.hosts[host].disk().durable));
        self.host_configs[host].replica.on_start(self.node(host), &stored, &mut Out::new())
    }

    pub(super) fn take_image(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        if let Some(mut image) = at.saved() {
            image.history.is_old_copy |= at.process.is_some();
            at.image = Some(Arc::new(image));
            at.memory_image = None;
        }
    }

    fn restore(&mut self, from: usize, host: usize) {
        // A node refuses a store that has another node number.
        let Some(image) = self.hosts[from].image.clone().filter(|_| self.node(from) == self.node(host)) else { return };
        self.hosts[host].process = None;
        self.hosts[host].disk = Some(Disk::clone(&image));
        self.note_mounted_image(host);
        self.start(host);
    }

    fn listen(&mut self) {
        for host in 0..self.hosts.len() {
            if self.is_up(host) {
                self.hosts[host].process_mut().identity.listened();
                let view = self.view(host);
                self.hosts[host].process_mut().identity.end_pause_unless_renewed(&view);
                self.hosts[host].process_mut().dialing.listened();
                self.note_listened(host);
            }
        }
    }

    fn declare_lost(&mut self, host: usize, lost: Id) {
        if self.hosts[host].disk.is_none() || self.node(host) == lost {
            return;
        }
        self.hosts[host].stop();
        let state = self.replica_from_disk(host);
        if self.hosts[host].disk().record.is_whole(state.durable.decided) {
            let at_once = is_pair(&self.host_configs[host].replica, &state, self.node(host), lost);
            self.hosts[host].disk_mut().record.declare_lost(lost, at_once);
            self.note_declared(host, lost, at_once);
        }
        self.start(host);
    }

    fn raise(&mut self, group: &[usize]) {
        let Some(&host) = group.first().filter(|host| self.is_up(**host) && self.host_config(**host).file > 0) else {
            return;
        };
        let HostSetup { host_config, replica } = &self.host_configs[host];
        let of_file = Settings::of_file(replica.configurations.at(0), &replica.options);
        let settings = Settings { cluster_id: scrambled(self.hosts[host].disk().history.store), horizon: 1, ..of_file };
        // A node of an early release would not support the level.
        let site = host_config.site;
        if (0..self.hosts.len()).all(|other| self.host_config(other).site != site || !self.hosts[other].is_release) {
            Transport::connected(self, group).submit(host, Act::RaiseLevel(settings.into()));
        }
    }

    fn add(&mut self, node: Id, group: &[usize]) {
        let is_added = self.change(group, |settings| {
            change_of_members(settings, node, Some(Role::Learner)).filter(|_| !settings.has_had(node))
        });
        if is_added {
            let registration = Arc::new(Registration { promotion: Promotion::Votes, ..Registration::default() });
            self.change(group, |settings| Some(Act::Register { based_on: settings.since, node, registration }));
        }
    }

    /// Submits the operation that `act` derives from the settings of the group's first host.
    /// Returns whether it took effect.
    fn change(&mut self, group: &[usize], act: impl FnOnce(&Settings) -> Option<ActOf>) -> bool {
        let Some(&host) = group.first().filter(|host| self.is_up(**host)) else { return false };
        let Some(act) = self.hosts[host].state().executor.settings.as_deref().and_then(act) else { return false };
        Transport::connected(self, group).submit(host, act)
    }
}

/// An operation of the state machine under test.
pub(super) type ActOf = Act<Tagged>;

/// The operation that gives `node` this role, or removes it if `role` is `None`. Returns `None` if
/// nothing would change.
pub(super) fn change_of_members(settings: &Settings, node: Id, role: Option<Role>) -> Option<ActOf> {
    let present = &settings.latest().members;
    let others = present.iter().map(|(node, role)| (*node, *role)).filter(|(other, _)| *other != node);
    let members = others.chain(role.map(|role| (node, role))).collect();
    (present.get(&node) != role.as_ref()).then_some(Act::ChangeMembers { based_on: settings.since, members })
}
