//! Tests flow control. Clients write at half of what the slowest link and disk can carry, without
//! waiting for answers, and one disturbance happens. `verdict.rs` checks what they saw.

mod verdict;

use super::cluster::{Cluster, Member};
use super::plan::{Capacity, Disturbance, Fault, FaultKind, Moment, Target};
use super::{faults, journal};
use crate::random::Random;
use crate::workload::grpc::{Call, Connections, LEASE_GRANT, PUT, RANGE};
use crate::workload::protobuf::{Message, message};
use parking_lot::Mutex;
use paxos_runtime::host::{self, Stream};
use paxos_simulation::Link;
use std::ops::Range;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use verdict::{Observations, Request};

/// Nearly the default limit of a request.
const LARGE_VALUE_BYTES: u64 = (3 << 19) - 1024;
/// A leader keeps this many bytes in flight. A slot uses its share until its decision is synced.
const PROPOSED_BYTES_MAX: u64 = 16 << 20;
/// The share of a link's bandwidth that is left beside the headers of packets, in percent.
const PAYLOAD_PERCENT: u64 = 96;
/// The most bytes that TCP has in flight.
const TCP_WINDOW_BYTES: u64 = 3 << 20;
/// Nodes learn each other's load from probes, which is too slow for much shorter deadlines.
const SHORT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const URGENT_REQUEST_INTERVAL: Duration = Duration::from_millis(250);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(2);
/// The lease that the urgent requests renew.
const LEASE: i64 = 1;
const LEASE_TTL_SECONDS: i64 = 3600;

/// The load and the times of a run, which follow from its plan. Times count from the nodes' start.
#[derive(Debug)]
struct Schedule {
    /// The throughput of the slowest link or disk. Clients send half of it.
    bytes_per_second: u64,
    value_bytes: u64,
    /// The time in which the cluster must recover: 10 s or 30 rounds, and transfers.
    recovery: Duration,
    disturbed: Range<Duration>,
    /// The timeout of the writes that begin during the disturbance, if it is not `recovery`.
    short_timeout: Option<Duration>,
    /// When a member that the disturbance has hit must serve again.
    caught_up_at: Duration,
    /// When the clients stop.
    end: Duration,
}

impl Schedule {
    fn new(plan: &Capacity, tcp_bytes_per_second: u64) -> Schedule {
        let round_trip = 2 * plan.slowest_link().latency;
        let slot_time = 2 * round_trip + 4 * plan.slowest_sync();
        let bytes_per_second = tcp_bytes_per_second.min(PROPOSED_BYTES_MAX * 1000 / slot_time.as_millis() as u64);
        let transfer_time = |bytes: u64| Duration::from_millis(bytes * 1000 / bytes_per_second);
        let value_bytes = (bytes_per_second * plan.value_ms / 1000).min(LARGE_VALUE_BYTES);
        let recovery =
            Duration::from_secs(10).max(30 * (round_trip + plan.slowest_sync())) + transfer_time(4 * value_bytes);
        // Half of the capacity is left for a large value. An election may move it three times more.
        let lasts = match plan.disturbance {
            Disturbance::Outage { ms } => Duration::from_millis(ms),
            Disturbance::LargeValue => transfer_time(2 * LARGE_VALUE_BYTES),
            Disturbance::LargeValueAndRestart => transfer_time(4 * LARGE_VALUE_BYTES),
            Disturbance::Overload => 4 * recovery,
            _ => 2 * recovery,
        };
        let disturbed = 2 * recovery..2 * recovery + lasts;
        // At half the capacity, catching up takes as long as the member was away.
        let caught_up_at = disturbed.end + recovery + lasts * 3 / 2;
        let end = recovery + if verdict::leaves_members_behind(plan) { caught_up_at } else { disturbed.end + recovery };
        // A value travels to the leader, and from there to the followers.
        let lone_write = slot_time + transfer_time(2 * value_bytes);
        let short_timeout =
            plan.short_deadline_percent.map(|percent| SHORT_TIMEOUT_MIN.max(lone_write * percent / 100));
        Schedule { bytes_per_second, value_bytes, recovery, disturbed, short_timeout, caught_up_at, end }
    }
}

/// Returns the bytes per second of one busy connection on `link`. With loss the rate varies widely,
/// and a write needs several connections at once. So this is the lower quartile over time.
async fn measure_tcp(cluster: &Cluster, link: Link) -> u64 {
    let round_trip = 2 * link.latency;
    if link.lost_per_mille == 0 {
        let by_window = TCP_WINDOW_BYTES * 1000 / round_trip.as_millis() as u64;
        return by_window.min(link.bytes_per_second * PAYLOAD_PERCENT / 100);
    }
    let [.., sender, receiver] = &cluster.members[..] else { unreachable!("there are spare machines") };
    let listener = host::Host::listen(&*receiver.machine, 0).expect("the machine is unused");
    let address = listener.local_addr();
    sender.machine.boot();
    sender.machine.spawn(async move {
        let mut stream = Stream::connect(address).await.expect("the other machine listens");
        while stream.write_all(&[0; 1 << 16]).await.is_ok() {}
    });
    let mut stream = Stream::Simulated(std::future::poll_fn(|cx| listener.poll_accept(cx)).await);
    let period = Duration::from_millis(100) + 30 * round_trip;
    let mut buffer = vec![0; 1 << 16];
    let mut rates = [0; 40];
    for rate in &mut rates {
        let end = Instant::now() + period;
        while let Ok(Ok(bytes)) = timeout_at(end, stream.read(&mut buffer)).await {
            *rate += bytes as u64 * 1000 / period.as_millis() as u64;
        }
    }
    sender.machine.kill();
    rates.sort_unstable();
    rates[rates.len() / 4]
}

/// What the tasks of a run share.
struct Run {
    cluster: &'static Cluster,
    plan: &'static Capacity,
    schedule: Schedule,
    began: Instant,
    observed: Mutex<Observations>,
}

pub(super) async fn run(cluster: &'static Cluster, plan: &'static Capacity) {
    let members = &cluster.members[..cluster.plan.members];
    for member in members {
        let sync = Duration::from_millis(plan.syncs_ms[member.index]);
        member.machine.change_disk(|disk| disk.commit_time = sync * 4 / 5..sync);
        for other in members {
            let link = plan.link(member.index, other.index);
            cluster.network.set_link(member.machine.address(), other.machine.address(), Some(link));
        }
    }
    let schedule = Schedule::new(plan, measure_tcp(cluster, plan.slowest_link()).await);
    cluster.start();
    let run: &Run =
        Box::leak(Box::new(Run { cluster, plan, schedule, began: Instant::now(), observed: Mutex::default() }));
    tokio::join!(run.write_steadily(), run.send_urgent_requests(), run.compact(), run.disturb(), run.watch_cluster());
    run.observed.lock().check(plan, &run.schedule);
}

impl Run {
    fn is_over(&self) -> bool {
        self.began.elapsed() >= self.schedule.end || journal::has_failed()
    }

    fn any_member(&self, random: &mut Random) -> &'static Member {
        &self.cluster.members[random.below(self.cluster.plan.members as u64) as usize]
    }

    /// Makes a call, and records its outcome. `value_bytes` is 0 for an urgent request.
    async fn call(&self, mut connections: Connections, at: &Member, path: &str, request: Message, value_bytes: u64) {
        let began = self.began.elapsed();
        let Schedule { recovery, ref disturbed, short_timeout, .. } = self.schedule;
        let is_large = value_bytes > self.schedule.value_bytes;
        let timeout = if is_large { recovery + (disturbed.end - disturbed.start) } else { recovery };
        let timeout = short_timeout.filter(|_| value_bytes > 0 && disturbed.contains(&began)).unwrap_or(timeout);
        let call = Call { to: at.client_address(), path, token: None, timeout };
        let failure = connections.unary(call, request).await.err();
        let request = Request { member: at.index, value_bytes, time: began..self.began.elapsed(), failure };
        self.observed.lock().requests.push(request);
    }

    async fn put(&self, connections: Connections, at: &Member, key: u64, value_bytes: u64) {
        let put = message().with(1, key.to_string()).with(2, vec![b'v'; value_bytes as usize]);
        self.call(connections, at, PUT, put, value_bytes).await;
    }

    async fn write_steadily(&'static self) {
        let Schedule { bytes_per_second, value_bytes, ref disturbed, .. } = self.schedule;
        let mut random = Random::new(self.cluster.plan.seed, 1);
        let mut connections = Connections::default();
        let mut calls = JoinSet::new();
        let mut next_at = Instant::now();
        while !self.is_over() {
            let member = self.plan.origin.map_or_else(|| self.any_member(&mut random), |it| &self.cluster.members[it]);
            // The keys hold as much as is written in two seconds at the full capacity.
            let key = random.below(2 * bytes_per_second / value_bytes);
            connections.connect(member.client_address()).await;
            host::spawn_in(&mut calls, self.put(connections.clone(), member, key, value_bytes));
            let is_overloaded =
                self.plan.disturbance == Disturbance::Overload && disturbed.contains(&self.began.elapsed());
            let load = if is_overloaded { 3 * bytes_per_second } else { bytes_per_second / 2 };
            next_at += Duration::from_micros(random.below(2 * verdict::wire_bytes(value_bytes) * 1_000_000 / load));
            sleep_until(next_at).await;
        }
        calls.join_all().await;
    }

    /// Reads, and renews a lease. Both must succeed even under overload.
    async fn send_urgent_requests(&'static self) {
        let mut random = Random::new(self.cluster.plan.seed, 2);
        let mut connections = Connections::default();
        let mut calls = JoinSet::new();
        let mut has_lease = false;
        while !self.is_over() {
            let member = self.any_member(&mut random);
            if has_lease {
                let (path, request) = match random.percent(50) {
                    true => (RANGE, message().with(1, "absent")),
                    false => ("/etcdserverpb.Lease/LeaseKeepAlive", message().with_number(1, LEASE)),
                };
                connections.connect(member.client_address()).await;
                host::spawn_in(&mut calls, self.call(connections.clone(), member, path, request, 0));
            } else {
                let call = Call {
                    to: member.client_address(),
                    path: LEASE_GRANT,
                    token: None,
                    timeout: self.schedule.recovery,
                };
                let granted =
                    connections.unary(call, message().with_number(1, LEASE_TTL_SECONDS).with_number(2, LEASE)).await;
                has_lease = granted.err().is_none_or(|failure| failure.says("already exists"));
            }
            sleep(URGENT_REQUEST_INTERVAL).await;
        }
        calls.join_all().await;
    }

    /// Keeps the history short. Otherwise a member that needs a snapshot would receive all values
    /// of the run, and not only those that it has missed.
    async fn compact(&self) {
        let mut connections = Connections::default();
        while !self.is_over() {
            sleep(COMPACTION_INTERVAL).await;
            let Some(leader) = self.cluster.leader() else { continue };
            let call = |path| Call { to: leader.client_address(), path, token: None, timeout: self.schedule.recovery };
            let local_read = message().with(1, "absent").with_number(7, 1);
            if let Ok(range) = connections.unary(call(RANGE), local_read).await {
                let _ = connections
                    .unary(call("/etcdserverpb.KV/Compact"), message().with_number(1, range.revision()))
                    .await;
            }
        }
    }

    /// Records elections, and the traffic between members.
    async fn watch_cluster(&self) {
        let members = &self.cluster.members[..self.cluster.plan.members];
        let addresses = || members.iter().map(|member| member.machine.address());
        let mut ballot = None;
        while !self.is_over() {
            let leading = self.cluster.leader().and_then(Member::status).map(|status| status.ballot);
            if leading > ballot {
                ballot = leading;
                journal::count("leaders");
                self.observed.lock().elected_at.push(self.began.elapsed());
            }
            let sent =
                addresses().flat_map(|from| addresses().map(move |to| self.cluster.network.sent_bytes(from, to)));
            self.observed.lock().sent_bytes.insert(self.began.elapsed().as_secs() + 1, sent.sum());
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn disturb(&self) {
        let Range { start, end } = self.schedule.disturbed;
        let lasts = end - start;
        sleep(start).await;
        let inject =
            async |at, lasts, kind, target| faults::inject(self.cluster, &Fault::new(at, lasts, kind, target)).await;
        let hit_one = async |kind, target| {
            self.observed.lock().victim = faults::resolve(self.cluster, target).first().map(|member| member.index);
            inject(Duration::ZERO, lasts, kind, target).await;
        };
        let leader = self.cluster.leader().unwrap_or(&self.cluster.members[0]);
        let write_large_value = self.put(Connections::default(), leader, 0, LARGE_VALUE_BYTES);
        let crash = FaultKind::Crash(Moment::Now);
        match self.plan.disturbance {
            Disturbance::Outage { .. } => {
                let cut = FaultKind::ISOLATION;
                inject(Duration::ZERO, lasts / 3, cut, Target::All).await;
                inject(lasts / 3, lasts / 3, cut, Target::All).await;
            }
            Disturbance::LargeValue => write_large_value.await,
            Disturbance::LargeValueAndRestart => {
                let at = lasts * Random::new(self.cluster.plan.seed, 3).below(33) as u32 / 100;
                tokio::join!(write_large_value, inject(at, Duration::ZERO, crash, Target::All));
            }
            Disturbance::LeaderDown => hit_one(crash, Target::Leader).await,
            Disturbance::FollowerDown => hit_one(crash, Target::Follower(0)).await,
            Disturbance::LeaderDiskHangs => hit_one(FaultKind::DiskHangs, Target::Leader).await,
            Disturbance::Partition { to_leader, from_leader } => {
                let cut = FaultKind::Cut { outgoing: from_leader, incoming: to_leader, only_one_peer: true };
                inject(Duration::ZERO, lasts, cut, Target::Leader).await;
            }
            Disturbance::Overload => journal::count("overloads"),
        }
    }
}
