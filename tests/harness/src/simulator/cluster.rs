//! The machines of a run, and the supervisor that keeps a node running on each.

use super::invariants::{Invariants, MemberObserver};
use super::plan::{Binary, Plan};
use super::{disk, journal, rules, system};
use crate::random::Random;
use futures_util::future::LocalBoxFuture;
use parking_lot::{Mutex, MutexGuard};
use paxos::StoreOptions;
use paxos::daemon::serve::{self, DataDirectoryStartPolicy, LocalNodeId, SafetyOverrides, TraceFlags};
use paxos::daemon::signals::SignalHandler;
use paxos::server::Config;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use paxos_runtime::node::{NodeHandle, Status};
use paxos_runtime::options::{Listen, NodeConfig, Options};
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::{STORE_FILE, Store};
use paxos_simulation::{Link, Machine, Network};
use paxos_storage::Limits;
use paxos_store::Mvcc;
use paxos_store::NEWEST_LEVEL;
use serde_json::json;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

/// Enough for five initial members, four that are added, and a restored cluster of three.
pub(super) const MACHINES: usize = 12;
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// Nodes report their absolute paths, which must be the same in each process.
const WORKING_DIRECTORY: &str = "/proc/self/cwd";
const CLUSTER_NAME: &str = "simulated";
/// Without a quota, a node's limits would depend on the real machine.
const MEMORY_MIB: u64 = 1024;
/// The lowest cost of a password hash.
const BCRYPT_COST: u32 = 4;
/// How long the supervisor waits before it restarts a node that has ended by itself.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The arguments with which a member starts.
#[derive(Clone, Debug)]
pub(super) enum Arguments {
    /// An initial member of a cluster of the members on these machines.
    Initial(Vec<usize>),
    /// A member that was added to the members on the machines `peers`.
    Joining { number: u64, cluster_id: u64, peers: Vec<usize> },
    /// `--force-new-cluster`.
    ForceNewCluster,
}

/// A machine, and the node on it. Machine 3 has the name `m3`.
pub(super) struct Member {
    pub(super) index: usize,
    pub(super) machine: Arc<Machine>,
    state: Mutex<MemberState>,
    /// Notified whenever a client has seen the node's latest state.
    pub(super) has_answered: Notify,
    /// Notified whenever a node has loaded its store.
    pub(super) has_started: Notify,
    /// Wakes the supervisor.
    may_start: Notify,
}

#[derive(Default)]
pub(super) struct MemberState {
    /// `None` if the machine is not in use.
    pub(super) arguments: Option<Arguments>,
    pub(super) id: Option<Id>,
    /// The node loop of the running process.
    pub(super) node: Option<NodeHandle<Mvcc>>,
    /// Sends SIGTERM to the running process.
    pub(super) terminate: Option<oneshot::Sender<()>>,
    /// How many processes have ended. Their connections may never answer again.
    pub(super) ended_processes: u32,
    pub(super) started_at: Duration,
    /// When the process last started, or was last paused.
    pub(super) interrupted_at: Duration,
    // How many faults of each kind are in force.
    pub(super) outages: u32,
    pub(super) pauses: u32,
    pub(super) slow_links: u32,
    pub(super) lossy_links: u32,
    pub(super) slow_disks: u32,
    pub(super) broken_disks: u32,
    /// What the slow and lossy links among these faults are like, oldest first.
    pub(super) degraded_links: Vec<Link>,
    /// Whether the operator has begun to remove the member.
    pub(super) is_leaving: bool,
    /// Whether the machine lacks the disk that its peers know.
    pub(super) has_lost_disk: bool,
    /// Whether the machine's disk was reverted, and its peers have not repaired it yet.
    pub(super) awaits_repair: bool,
}

impl Member {
    pub(super) fn state(&self) -> MutexGuard<'_, MemberState> {
        self.state.lock()
    }

    pub(super) fn client_address(&self) -> SocketAddr {
        SocketAddr::new(self.machine.address(), CLIENT_PORT)
    }

    pub(super) fn peer_address(&self) -> SocketAddr {
        SocketAddr::new(self.machine.address(), PEER_PORT)
    }

    /// Returns the node's status, if it is running.
    pub(super) fn status(&self) -> Option<Status> {
        self.state().node.as_ref().map(|node| node.status().borrow().clone())
    }

    /// Returns the node's first undecided slot, if it is running.
    pub(super) fn decided(&self) -> Option<u64> {
        self.state().node.as_ref().map(|node| node.status().borrow().decided)
    }

    /// Whether the machine is in use, by a member that is meant to stay.
    pub(super) fn is_current(&self) -> bool {
        let state = self.state();
        state.arguments.is_some() && !state.is_leaving && !state.has_lost_disk
    }

    /// Keeps the supervisor from starting the node, until [`Member::end_outage`].
    pub(super) fn begin_outage(&self) {
        self.state().outages += 1;
    }

    pub(super) fn end_outage(&self) {
        self.state().outages -= 1;
        self.may_start.notify_one();
    }

    /// Has the supervisor keep the node running with `arguments`, or not at all.
    pub(super) fn set_arguments(&self, arguments: Option<Arguments>) {
        self.state().arguments = arguments;
        self.may_start.notify_one();
    }

    /// Kills the node, calls `work` once its files are closed, and lets it start again.
    pub(super) async fn while_down<T>(&self, work: impl FnOnce() -> T) -> T {
        self.begin_outage();
        self.machine.kill();
        self.until_down().await;
        let result = work();
        self.end_outage();
        result
    }

    /// Waits until the supervisor has cleaned up after the node's process.
    pub(super) async fn until_down(&self) {
        while self.machine.is_running() || self.state().node.is_some() {
            sleep(Duration::from_millis(5)).await;
        }
    }
}

pub(super) struct Cluster {
    pub(super) plan: Plan,
    pub(super) network: Network,
    pub(super) members: Vec<Member>,
    /// The machine of the clients and the operator. No fault touches it or its links.
    pub(super) client_machine: Arc<Machine>,
    pub(super) invariants: Mutex<Invariants>,
    /// How many faults cut the link from one machine to another.
    pub(super) cuts: Mutex<BTreeMap<(usize, usize), u32>>,
    disturbed_at: Mutex<Duration>,
}

/// Lets a future that is not `Send`, as the `main` of a binary need not be, become a task.
struct OnOneThread<T>(LocalBoxFuture<'static, T>);

#[allow(unsafe_code, reason = "tokio's `spawn` demands `Send` also where there is one thread")]
// SAFETY: a run has one thread, and its runtime never leaves that thread.
unsafe impl<T> Send for OnOneThread<T> {}

impl<T> Future for OnOneThread<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.0.as_mut().poll(cx)
    }
}

/// The addresses are on loopback, so that not even a real connection could leave the machine.
fn address_of(machine: usize) -> IpAddr {
    Ipv4Addr::new(127, 77, 0, machine as u8 + 1).into()
}

impl Cluster {
    /// Creates the machines, with their disks in the working directory. No node runs yet.
    pub(super) fn new(plan: Plan) -> &'static Cluster {
        let network = Network::new(plan.seed);
        network.set_default_link(plan.link);
        let client_machine = network.add_machine(address_of(100), "clients".into());
        let add_member = |index| {
            let machine = network.add_machine(address_of(index), format!("{WORKING_DIRECTORY}/m{index}").into());
            machine.change_disk(|disk| disk.commit_time = plan.commit_time.clone());
            disk::attach(&machine, plan.may_lose_power());
            network.set_link(client_machine.address(), machine.address(), Some(Link::default()));
            network.set_link(machine.address(), client_machine.address(), Some(Link::default()));
            Member {
                index,
                machine,
                state: Mutex::default(),
                has_answered: Notify::new(),
                has_started: Notify::new(),
                may_start: Notify::new(),
            }
        };
        let members = (0..MACHINES).map(add_member).collect();
        let invariants = Mutex::new(Invariants::new(plan.members));
        let cluster = Cluster {
            plan,
            network,
            members,
            client_machine,
            invariants,
            cuts: Mutex::default(),
            disturbed_at: Mutex::default(),
        };
        // Tasks borrow the cluster until the process ends.
        let cluster: &Cluster = Box::leak(Box::new(cluster));
        for member in &cluster.members {
            member.machine.observe::<Mvcc>(Box::new(MemberObserver { cluster, member }));
        }
        cluster
    }

    /// Starts the supervisors, and the initial members.
    pub(super) fn start(&'static self) {
        self.members.iter().for_each(|member| drop(host::spawn(self.supervise(member))));
        let initial = Vec::from_iter(0..self.plan.members);
        initial.iter().for_each(|index| self.members[*index].set_arguments(Some(Arguments::Initial(initial.clone()))));
    }

    /// Notes that a fault, a start or a change of members has begun or ended.
    pub(super) fn record_disturbance(&self) {
        *self.disturbed_at.lock() = system::elapsed();
    }

    /// Returns the time since the last disturbance.
    pub(super) fn quiet_time(&self) -> Duration {
        system::elapsed() - *self.disturbed_at.lock()
    }

    pub(super) fn current_members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_current())
    }

    /// Returns the running member that leads with the highest ballot.
    pub(super) fn leader(&self) -> Option<&Member> {
        let statuses = self.members.iter().filter_map(|member| Some((member, member.status()?)));
        let leaders = statuses.filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.ballot).map(|(member, _)| member)
    }

    /// Returns the highest feature level that a node has applied.
    pub(super) fn level(&self) -> u32 {
        self.settings().map_or(0, |settings| settings.level)
    }

    /// Returns the latest settings that a node has applied. There are none at feature level 0.
    pub(super) fn settings(&self) -> Option<Arc<Settings>> {
        self.invariants.lock().latest_settings.clone()
    }

    /// Returns the node numbers of the voters.
    pub(super) fn voters(&self) -> Vec<Id> {
        match self.settings() {
            Some(settings) => settings.latest().voters().collect(),
            None => (0..self.plan.members).map(Id::from).collect(),
        }
    }

    /// Runs the node of `member` whenever it has arguments and no outage, as systemd would.
    async fn supervise(&'static self, member: &'static Member) {
        let mut random = Random::new(self.plan.seed, 100 + member.index as u64);
        loop {
            let arguments = Some(member.state()).filter(|it| it.outages == 0).and_then(|it| it.arguments.clone());
            let Some(arguments) = arguments else {
                member.may_start.notified().await;
                continue;
            };
            let ended = self.run_process(member, arguments).await;
            disk::tear_unsynced_writes(&member.machine, &mut random);
            if ended.is_some() {
                sleep(RESTART_DELAY).await;
            }
        }
    }

    /// Runs one process. Returns its result, or `None` if it was killed.
    async fn run_process(&'static self, member: &'static Member, arguments: Arguments) -> Option<Result<(), String>> {
        journal::note(format_args!("m{} starts", member.index));
        self.record_disturbance();
        let (terminate, terminated) = oneshot::channel();
        member.machine.boot();
        member.state().terminate = Some(terminate);
        member.state().started_at = system::elapsed();
        member.state().interrupted_at = system::elapsed();
        let main = OnOneThread(Box::pin(self.main(member, arguments, SignalHandler::simulated(terminated))));
        // A process that is killed at a sync can still reach its end, with an error.
        let ended = member.machine.spawn(main).await.ok().filter(|_| member.machine.is_running());
        if let Some(result) = &ended {
            let state = member.state();
            let has_reason =
                state.terminate.is_none() || state.is_leaving || state.has_lost_disk || state.broken_disks > 0;
            let what = format!("m{} exits with {result:?}", member.index);
            if has_reason { journal::note(what) } else { journal::violate(rules::STAYS_UP, what) }
        }
        member.machine.kill();
        member.machine.ended().await;
        member.state().node = None;
        member.state().ended_processes += 1;
        self.record_disturbance();
        ended
    }

    /// What the binary's `main` does after it has set up its process.
    async fn main(&self, member: &Member, arguments: Arguments, signals: SignalHandler) -> Result<(), String> {
        match self.plan.binary {
            Binary::PaxosEtcd => {
                let flags = self.etcd_flags(member, &arguments);
                paxos::daemon::etcd::run_simulated(flags, signals, |options| self.plan.tuning.apply(options)).await
            }
            Binary::Node { initial_level } => {
                let (mut options, local_node) = self.node_options(member, arguments)?;
                self.plan.tuning.apply(&mut options);
                if let LocalNodeId::InFile(index) = local_node {
                    // A disk that fails here also fails the node's start, which reports that.
                    let _ = create_store_at_level(&options, index, initial_level);
                }
                let policy = DataDirectoryStartPolicy { requires_init: false, may_repair: true };
                let overrides = SafetyOverrides { insecure: true, allow_network_disk: true };
                let trace = TraceFlags::default();
                let store =
                    StoreOptions { is_auth_open: true, bcrypt_cost: Some(BCRYPT_COST), ..StoreOptions::default() };
                serve::run_node_with_signals(
                    signals,
                    Config { node: options, store },
                    None,
                    local_node,
                    policy,
                    &trace,
                    overrides,
                )
                .await
            }
        }
    }

    fn etcd_flags(&self, member: &Member, arguments: &Arguments) -> Vec<String> {
        let (listed, mode) = match arguments {
            Arguments::Initial(members) => (members.clone(), "--initial-cluster-state=new"),
            Arguments::Joining { peers, .. } => {
                ([peers, &[member.index][..]].concat(), "--initial-cluster-state=existing")
            }
            Arguments::ForceNewCluster => (vec![member.index], "--force-new-cluster"),
        };
        let entry = |index: &usize| format!("m{index}=http://{}", self.members[*index].peer_address());
        let mut flags = vec![
            format!("--name=m{}", member.index),
            format!("--data-dir={}", member.machine.directory().display()),
            format!("--listen-peer-urls=http://{}", member.peer_address()),
            format!("--initial-advertise-peer-urls=http://{}", member.peer_address()),
            format!("--listen-client-urls=http://{}", member.client_address()),
            format!("--advertise-client-urls=http://{}", member.client_address()),
            format!("--initial-cluster={}", listed.iter().map(entry).collect::<Vec<_>>().join(",")),
            format!("--memory-max-mib={MEMORY_MIB}"),
            format!("--bcrypt-cost={BCRYPT_COST}"),
            "--allow-network-disk".into(),
            mode.into(),
        ];
        flags.extend(self.plan.tuning.store_mib.map(|mib| format!("--quota-backend-bytes={}", (mib << 20) / 10 * 9)));
        flags
    }

    pub(super) fn node_options(&self, member: &Member, arguments: Arguments) -> Result<(Options, LocalNodeId), String> {
        let config_of = |member: &Member| NodeConfig {
            data: member.machine.directory().into(),
            rpc: member.peer_address().to_string(),
            store: member.client_address().to_string(),
            transport: None,
        };
        let (options, local_node) = match arguments {
            Arguments::Initial(members) => {
                let nodes = Vec::from_iter(members.iter().map(|index| config_of(&self.members[*index])));
                let position = members.iter().position(|index| *index == member.index).ok_or("it is not listed")?;
                let file = json!({"cluster": CLUSTER_NAME, "nodes": nodes}).to_string();
                (Options::parse(&file), LocalNodeId::InFile(position))
            }
            Arguments::Joining { number, cluster_id, .. } => (
                Options::default().of_joining(CLUSTER_NAME.into(), config_of(member), Listen::default()),
                LocalNodeId::Joining { number, cluster_id },
            ),
            Arguments::ForceNewCluster => return Err("`node` has no --force-new-cluster".into()),
        };
        let mut options = options.map_err(|error| error.to_string())?;
        options.memory = Gauge::new(Some(MEMORY_MIB << 20));
        Ok((options, local_node))
    }
}

/// Creates the store of the initial member `index` as an earlier release would have, unless it has
/// one. Its cluster then begins at `level`, and raises itself.
fn create_store_at_level(options: &Options, index: usize, level: u32) -> Option<()> {
    let data = &options.nodes[index].data;
    if level == NEWEST_LEVEL || data.join(STORE_FILE).exists() {
        return None;
    }
    let limits = if options.has_small_journal { Limits::SMALL } else { Limits::PRODUCTION };
    let bytes_max = options.store_max_mib << 20;
    let mut store = DiskStore::<Mvcc>::with_limits(data, &options.cluster, index as u64, bytes_max, limits).ok()?;
    store.commit(&Arc::new(Durable::of_initial_member_at(store.identity().store.0 as u64, level))).ok()
}
