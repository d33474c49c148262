//! The model that predicts throughput, in writes per second, from the cost of each stage of a
//! write. `docs/performance.md` has its formulas.

use crate::stages::{Commits, Costs};
use crate::write::KEY_BYTES;
use paxos::model::replica::Options;

/// The limit on the total size of a node's pending requests, and the overhead that each request
/// adds to its key and value. Both are in bytes.
const ADMITTED_BYTES: f64 = (8 << 20) as f64;
const REQUEST_BYTES: f64 = 256.0;
/// How many bytes an operation counts besides its key and value, towards the size of an entry.
const OPERATION_BYTES: f64 = 64.0;
/// How many threads are woken one after the other between a request and its answer: the leader's
/// event loop, the thread that delivers the `Accept`, the follower's event loop, its disk thread,
/// the thread that delivers the vote, the leader's event loop, and the client.
const WAKES: f64 = 7.0;
/// How many messages the leader and one follower exchange for a slot: accept, accepted, heartbeat,
/// and acknowledgement.
const MESSAGES: f64 = 4.0;
/// How many bytes a second a node can send if it has a machine of its own: 10 Gbit/s.
pub(crate) const NETWORK: f64 = 10e9 / 8.0;

/// Where the nodes run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Deployment {
    /// All nodes and clients run in one process, with one disk.
    Together,
    /// Each node has a machine and a disk of its own, and clients come over HTTP.
    Apart,
}

/// The cluster and its load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) deployment: Deployment,
    /// The number of processors of a machine.
    pub(crate) cores: f64,
    pub(crate) nodes: usize,
    /// The round trip time in seconds.
    pub(crate) round_trip: f64,
    pub(crate) pipeline: u64,
    /// How many writes are under way.
    pub(crate) requests: usize,
    pub(crate) value: usize,
}

/// A predicted throughput.
pub(crate) struct Prediction {
    /// Writes a second.
    pub(crate) rate: f64,
    /// The stage that limits the throughput.
    pub(crate) bound: &'static str,
}

/// Operations that are requested, proposed, voted for and answered together.
struct Group {
    /// The number of operations in a group. A group can consist of several full slots.
    size: f64,
    /// How many such groups are under way at a time.
    count: f64,
}

/// Estimates how long one cycle takes for a group of operations that share a disk commit. A cycle
/// lasts from the proposal of the operations until their clients have sent the next requests.
/// Returns the parts of that time, each with its name and its duration in seconds.
fn in_turn(costs: &Costs, setting: &Setting, &Group { size, count }: &Group) -> [(&'static str, f64); 5] {
    let steps = costs.steps[&(setting.nodes, setting.value)];
    let (commits, together) = (commits(costs, setting), setting.deployment == Deployment::Together);
    let [idle, busy] = costs.wake;
    let chain = [steps.propose, steps.encode, steps.decode, steps.vote, steps.decide];
    // One thread sends all requests if everything runs in one process.
    let asking = size * if together { costs.request } else { costs.http[&setting.value] / http_threads(setting) };
    let chain = chain.iter().map(|line| line.at(size)).sum::<f64>();
    // The rest of the work for the group is done by the same processors, at the same time.
    let in_chain = chain + asking + commits.cpu.at(size) + WAKES * busy.cpu;
    let work = work(costs, setting, size);
    let rest = if together { (work - in_chain).max(0.0) / setting.cores } else { 0.0 };
    // Groups come in waves. So each one finds the processors busy with the others.
    let others = (count - 1.0) * work / setting.cores;
    // In one process, the thread that delays messages wakes a little late.
    let beside = match setting.deployment {
        Deployment::Together if setting.round_trip == 0.0 => 0.0,
        Deployment::Together => 2.0 * costs.lateness,
        Deployment::Apart => 2.0 * costs.socket.time,
    };
    // When a node has to save a vote, its disk may be busy with another commit. The vote then waits
    // for half a commit on average before its own commit begins.
    let shared = setting.pipeline > 1 && setting.requests > 1;
    let commit = commits.time.at(size) * if shared { 1.5 } else { 1.0 };
    [
        ("round trip", setting.round_trip + beside),
        ("commit", commit),
        ("steps in turn", chain + WAKES * idle.time),
        ("clients", asking),
        ("processors", rest + others),
    ]
}

/// How many threads of a node serve clients. One processor is left to the loop.
fn http_threads(setting: &Setting) -> f64 {
    (setting.cores - 1.0).max(1.0)
}

/// Estimates the processor time, in seconds, for `size` operations that share a disk commit. It
/// covers all nodes and clients if they share a machine, and otherwise only the leader's machine.
fn work(costs: &Costs, setting: &Setting, size: f64) -> f64 {
    let steps = costs.steps[&(setting.nodes, setting.value)];
    let (nodes, others) = (setting.nodes as f64, setting.nodes as f64 - 1.0);
    let commit = commits(costs, setting).cpu.at(size);
    let [_, busy] = costs.wake;
    let leads = steps.propose.at(size) + steps.own_vote.at(size) + steps.decide.at(size) + steps.encode.at(size);
    if setting.deployment == Deployment::Together {
        let follows = steps.vote.at(size) + steps.learn.at(size) + steps.decode.at(size);
        // Counts thread wake-ups. A commit wakes each node's disk thread and then its event loop.
        // Each message wakes the thread that delivers it and the receiver's event loop. The final
        // `2.0` adds one wake-up of the leader's event loop and one of the client.
        let wakes = 2.0 * nodes + 2.0 * MESSAGES * others + 2.0;
        leads + others * follows + nodes * commit + wakes * busy.cpu + size * costs.request
    } else {
        // Only one end of each message is on this machine.
        let messages = MESSAGES * others * costs.socket.cpu / 2.0;
        // The leader's event loop is woken three times: by the requests, by the votes and by its
        // disk thread. The disk thread is woken once.
        let wakes = 4.0;
        leads + commit + wakes * busy.cpu + messages + size * costs.http[&setting.value]
    }
}

fn commits(costs: &Costs, setting: &Setting) -> Commits {
    let at_a_time = if setting.deployment == Deployment::Together { setting.nodes } else { 1 };
    costs.commits[&(at_a_time, setting.value)]
}

/// Estimates the size of a group, and how many groups are in progress at a time. A group is a set
/// of operations that share one disk commit.
///
/// Requests that arrive during a commit share the next commit. They are answered together, and
/// their clients then send the next requests together, so a group stays together. While one group
/// is being committed, earlier groups are still waiting for the network. The number of groups is
/// therefore `1 + round trip time / commit time`, capped at the pipeline depth.
fn groups(costs: &Costs, setting: &Setting) -> Group {
    let options = Options::default();
    let bytes = (KEY_BYTES + setting.value) as f64;
    let most = (options.batch_max as f64).min((options.bytes_max as f64 / (OPERATION_BYTES + bytes)).floor());
    let requests = (setting.requests.min(options.requests_max) as f64).min(ADMITTED_BYTES / (REQUEST_BYTES + bytes));
    let mut group = Group { size: 1.0, count: 1.0 };
    // The count and the size depend on each other: with more groups, each is smaller and commits
    // faster, which allows more groups. A few iterations approximate the fixed point.
    for _ in 0..20 {
        let under_way = setting.round_trip / commits(costs, setting).time.at(group.size);
        group.count = (1.0 + under_way).min(setting.pipeline as f64);
        // The operations that wait for the next group are as many as those in one group.
        group.size = (requests / (group.count + 1.0)).max(1.0);
    }
    if group.size > most {
        // A full slot does not wait for others.
        Group { size: requests.min(most * options.window as f64), count: 1.0 }
    } else {
        Group { count: group.count.min(requests), ..group }
    }
}

pub(crate) fn predict(costs: &Costs, setting: &Setting) -> Prediction {
    let group = groups(costs, setting);
    let Group { size, count } = group;
    let steps = costs.steps[&(setting.nodes, setting.value)];
    let parts = in_turn(costs, setting, &group);
    let time: f64 = parts.iter().map(|(_, time)| time).sum();
    let longest = parts.iter().max_by(|a, b| a.1.total_cmp(&b.1)).expect("there are some").0;
    // One thread takes all steps of the leader.
    let leads = steps.propose.at(size) + steps.own_vote.at(size) + steps.decide.at(size);
    let under_way = size * count;
    let mut bounds = vec![
        (longest, under_way / time),
        ("processors", size * setting.cores / work(costs, setting, size)),
        ("leader's loop", size / leads),
        ("disk", under_way / commits(costs, setting).time.at(under_way)),
    ];
    if setting.deployment == Deployment::Apart {
        let others = setting.nodes as f64 - 1.0;
        bounds.push(("network", size * NETWORK / (others * steps.bytes.at(size))));
        bounds.push(("clients", http_threads(setting) / costs.http[&setting.value]));
    }
    let (bound, rate) = bounds.into_iter().min_by(|a, b| a.1.total_cmp(&b.1)).expect("there are some");
    Prediction { rate, bound }
}
