//! Checks the ways to recover from the loss of a majority, on clusters of whole nodes.
//!
//! Nodes 0, 1 and 2 form a cluster, and each node's address is its number. The operator assumes
//! that node 0 is the only survivor. The other two may have continued without it, and may come
//! back. A lock's fencing token is the revision of a write, so checking revisions also checks
//! tokens.

use super::nodes::Cluster;
use super::nodes::step::{Group, members};
use crate::collections::{VecMap, VecSet};
use crate::scopes::coarse::{self, Coarse};
use crate::scopes::identity::Findings;
use crate::scopes::identity::restart::lost_in_restart;
use crate::scopes::space::salted;
use crate::scopes::standalone::{Found, Method, StandaloneScope};
use RecoveryStep::{
    Dial, Grow, Rebuild, Recover, RecoverNew, RecoverWithoutClock, Restore, StartOld, WriteNew, WriteOld,
};
use paxos_consensus::identity::succession::{self, Predecessor, Predecessors};
use paxos_consensus::identity::{Holder, Identity, Origin, Participation, PeerDiskId, Record, View};
use paxos_consensus::node::ClientAnswer;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Done, Outcome, Request};
use paxos_consensus::replica::{Options, Replica};
use paxos_store::{Call, Caller, LeaseId, Mvcc, Reply, Response, Revision, RevisionBumpOptions, WithLease, Write};
use stateright::actor::Id;
use std::fmt;
use std::sync::Arc;

const REVISIONS_RISE: &str = "revisions-rise";
const OLD_CLUSTER_ENDS: &str = "old-cluster-ends";
const LEASE_IDS_DIFFER: &str = "lease-ids-differ";
const LOST_WRITE: &str = "sometimes a new cluster answers a write after the old one has lost some";
const OLD_FENCED: &str = "sometimes an old node is fenced";
const RETIRED: &str = "sometimes the survivor's old disk does not start";
const DRILL: &str = "sometimes the old cluster serves beside a drill";

/// An address that no node of the old cluster has.
const ELSEWHERE: usize = 3;
/// The microseconds between two of the operator's commands. No cluster makes this many revisions in
/// that time.
const PAUSE: i64 = 1000;
const GROUPS: [Group; 7] = ["0", "1", "2", "01", "02", "12", "012"];
/// The clock reading at the operator's first command.
pub(super) const CLOCK: i64 = 1 << 50;

pub const SCOPES: [StandaloneScope; 3] = [
    StandaloneScope {
        name: "lost-majority",
        description: "After each way back from a lost majority, also twice, no revision is given out again.",
        bounds: "3 nodes, a scripted beginning, then 2 ways back, 1 from the new cluster, 2 writes before and 2 after, in coarse steps",
        method: Method::CoarseSteps,
        default: true,
        property: REVISIONS_RISE,
        explore: || {
            let recoveries = vec![Recover(0), Restore];
            let before = vec![WriteOld("12"), WriteOld("01")];
            scope(vec![(2, before), (2, recoveries), (1, vec![RecoverNew]), (2, vec![WriteNew])], &[LOST_WRITE])
        },
    },
    StandaloneScope {
        name: "old-cluster-returns",
        description: "Old nodes return beside a recovered cluster, or go on beside a drill.",
        bounds: "3 nodes, a scripted beginning, then 2 recoveries, 2 more from the new cluster, a new member and 3 returns, in coarse steps",
        method: Method::CoarseSteps,
        default: true,
        property: OLD_CLUSTER_ENDS,
        explore: || {
            let returns = vec![Dial(1), Dial(2), StartOld(0), StartOld(1), WriteOld("12")];
            let moves =
                vec![(2, vec![Recover(0), Recover(ELSEWHERE)]), (2, vec![RecoverNew]), (1, vec![Grow]), (3, returns)];
            scope(moves, &[OLD_FENCED, RETIRED, DRILL])
        },
    },
    StandaloneScope {
        name: "cluster-rebuilt",
        description: "A cluster that is rebuilt empty, restored or recovered gives out no lease ID of an earlier one.",
        bounds: "3 nodes, a scripted beginning, then 2 new clusters, 1 write before and 2 after, in coarse steps",
        method: Method::CoarseSteps,
        default: true,
        property: LEASE_IDS_DIFFER,
        explore: || {
            let recoveries = vec![Rebuild, Restore, Recover(0), RecoverWithoutClock];
            scope(vec![(1, vec![WriteOld("12")]), (2, recoveries), (2, vec![WriteNew])], &[LOST_WRITE])
        },
    },
];

fn scope(moves: Vec<(u8, Vec<RecoveryStep>)>, witnesses: &[&'static str]) -> Found {
    coarse::explore::<LostMajorityWorld>(Vec::new(), vec![WriteOld("012")], moves, Vec::new(), witnesses)
}

#[derive(Clone, Debug)]
enum RecoveryStep {
    WriteOld(&'static str),
    WriteNew,
    Recover(usize),
    RecoverNew,
    RecoverWithoutClock,
    Rebuild,
    Restore,
    Grow,
    Dial(usize),
    StartOld(usize),
}

impl fmt::Display for RecoveryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WriteOld(group) => write!(f, "old nodes {group} run, and a client writes at the first"),
            WriteNew => write!(f, "a client writes at the new cluster"),
            Recover(address) => {
                write!(f, "`node recover` on the disk of node 0; the new node starts at address {address}")
            }
            RecoverNew => write!(f, "`node recover` on the disk of the new cluster's first node"),
            RecoverWithoutClock => write!(f, "`node recover` on the disk of node 0, whose clock is not set"),
            Rebuild => write!(f, "an empty cluster takes the place of the old one"),
            Restore => write!(f, "a backup of the disk of node 0 is restored into an empty cluster"),
            Grow => write!(f, "the new cluster's only node moves away, and a node that has joined takes its address"),
            Dial(node) => write!(f, "old node {node} dials the addresses of its members"),
            StartOld(node) => write!(f, "old node {node} is started with its old command line"),
        }
    }
}

pub(super) fn replica(nodes: usize) -> Replica<Mvcc> {
    Replica::new(Configuration::of_voters(nodes), Options { pre_vote: false, ..Options::default() })
}

/// Starts a cluster of one node, whose configuration file lists `file` nodes.
fn start_alone(file: usize, stored: Durable<Mvcc>) -> Cluster {
    Cluster::of_nodes(vec![(replica(file), stored)])
}

fn stored(cluster: &Cluster, node: usize) -> Durable<Mvcc> {
    Durable::clone(&cluster.hosts[node].disk.stored)
}

/// Sends `request` to the first node of `group`, which tries to lead. Returns the revision and the
/// lease ID in the answer.
fn ask(cluster: &mut Cluster, group: Group, request: paxos_store::Request) -> Option<(Revision, LeaseId)> {
    let first = members(group).next()?;
    let act = Act::Apply(Call::new(Caller::Anonymous, request).into());
    cluster.submit(first, Request::Write { session: None, act }, None);
    cluster.run(group);
    cluster.elect(group);
    let asked = (first, cluster.hosts[first].last_request);
    let (.., answer) =
        cluster.answers.replace(Vec::new())?.into_iter().find(|(at, number, _)| (*at, *number) == asked)?;
    let ClientAnswer::Outcome(Outcome::Done(Done::Applied(Reply::Returned(returned)))) = answer else { return None };
    returned.result.as_ref().ok().map(|response| match response {
        Response::Written(record) => (returned.revision, record.lease),
        _ => (returned.revision, 0),
    })
}

fn put() -> paxos_store::Request {
    paxos_store::Request::Write(Write {
        key: "k".into(),
        value: "v".into(),
        lease: WithLease::New(5),
        ..Write::default()
    })
}

/// The newest cluster that the operator has created.
#[derive(Clone, Debug, Hash)]
struct Successor {
    cluster: Cluster,
    /// The number of nodes in its configuration file.
    file: usize,
    address: usize,
    predecessors: Predecessors,
}

#[derive(Clone, Debug, Hash)]
struct LostMajorityWorld {
    old: Cluster,
    /// The identity of each old node that runs.
    identities: VecMap<usize, Identity>,
    /// The identity record of node 0 while it is stopped.
    survivor_record: Record,
    /// Whether the disk of node 0 has been retired, so that it no longer starts.
    is_survivor_retired: bool,
    new: Option<Successor>,
    clock: i64,
    /// Ghost state: the highest revision that a client has received.
    highest: Revision,
    /// Ghost state: the lease IDs that clients have received.
    leases: VecSet<LeaseId>,
    /// Ghost state: the old nodes that a successor has answered, or whose address it has taken.
    replaced: Vec<usize>,
    /// Ghost state: whether the old cluster has answered a write that node 0 lacks.
    has_lost: bool,
}

impl LostMajorityWorld {
    fn view(&self, node: usize) -> View {
        View::of(3, self.old.node(node).state(), self.old.node(node).stored())
    }

    fn takes_part(&self, node: usize) -> bool {
        self.identities
            .get(&node)
            .is_some_and(|identity| identity.participation(&self.view(node)) != Participation::Excluded)
    }

    fn write_old(&mut self, group: Group, found: &mut Findings) {
        let group = Vec::from_iter(members(group).filter(|node| self.takes_part(*node)));
        let running = GROUPS.into_iter().find(|running| members(running).eq(group.iter().copied())).unwrap_or_default();
        let Some((revision, lease)) = ask(&mut self.old, running, put()) else { return };
        self.note_lease(lease, found);
        self.has_lost |= !group.contains(&0);
        // Writes that the old cluster answers after it was abandoned are lost in any case.
        if self.new.is_none() {
            self.highest = revision;
        }
        found.seen.extend(self.new.as_ref().filter(|new| new.address == ELSEWHERE).map(|_| DRILL));
        for node in group {
            let view = self.view(node);
            if let Some(identity) = self.identities.get_mut(&node) {
                identity.observe(&view);
            }
        }
    }

    fn write_new(&mut self, found: &mut Findings) {
        let Some(new) = &mut self.new else { return };
        let (revision, lease) = ask(&mut new.cluster, "0", put()).unzip();
        lease.into_iter().for_each(|lease| self.note_lease(lease, found));
        found.require(REVISIONS_RISE, revision > Some(self.highest), || {
            format!("a write gets the revision {revision:?}, and a client received {} before", self.highest)
        });
        found.seen.extend(self.has_lost.then_some(LOST_WRITE));
        self.highest = revision.unwrap_or(self.highest);
    }

    fn note_lease(&mut self, lease: LeaseId, found: &mut Findings) {
        found.require(LEASE_IDS_DIFFER, self.leases.insert(lease), || format!("two clients get the lease ID {lease}"));
    }

    /// Starts a new cluster that knows nothing of earlier revisions, and so may repeat them.
    fn start_unaware(&mut self, file: usize, stored: Durable<Mvcc>) {
        let cluster = start_alone(file, stored);
        self.new = Some(Successor { cluster, file, address: 0, predecessors: Predecessors::default() });
        self.highest = 0;
    }

    /// Stops node 0, and returns what it has saved.
    fn stop_survivor(&mut self) -> Durable<Mvcc> {
        if let Some(identity) = self.identities.remove(&0) {
            self.survivor_record = identity.record().clone();
        }
        self.clock += PAUSE;
        stored(&self.old, 0)
    }

    /// Recovers `stored`, the state of a node 0 whose configuration file lists `file` nodes.
    /// Returns the new store, and the ID of the old cluster.
    fn recovered(&self, file: usize, stored: Durable<Mvcc>, clock: i64) -> (Durable<Mvcc>, Option<u64>) {
        let replica = replica(file);
        let stored = Arc::new(stored);
        let cluster =
            replica.state_with_votes_applied(0.into(), stored.clone()).settings.map(|settings| settings.cluster_id);
        (Mvcc::recover(&replica, 0, stored, self.clock as u64, &[], RevisionBumpOptions::default(), clock), cluster)
    }

    fn recover(&mut self, address: usize, found: &mut Findings) {
        let stored = self.stop_survivor();
        let (recovered, cluster) = self.recovered(3, stored, self.clock);
        let new = recovered.snapshot.settings.as_ref().map(|settings| settings.cluster_id);
        found.require(OLD_CLUSTER_ENDS, new != cluster, || "the new cluster has the ID of the old one".into());
        let predecessors = Predecessors::default().with_newest_predecessor(Predecessor {
            cluster,
            survivor: 0.into(),
            store: self.survivor_record.store,
        });
        self.new = Some(Successor { cluster: start_alone(0, recovered), file: 0, address, predecessors });
        self.is_survivor_retired |= succession::must_retire_survivor_directory(&address.to_string(), &["0".into()]);
        self.replaced.extend((address == 0).then_some(0));
    }

    fn recover_new(&mut self) {
        let Some(mut new) = self.new.take() else { return };
        self.clock += PAUSE;
        let (recovered, cluster) = self.recovered(new.file, stored(&new.cluster, 0), self.clock);
        new.predecessors = new.predecessors.with_newest_predecessor(Predecessor {
            cluster,
            survivor: 0.into(),
            store: self.clock as u128,
        });
        self.new = Some(Successor { cluster: start_alone(0, recovered), file: 0, ..new });
    }

    fn restore(&mut self) {
        let revision = replica(3).state_with_votes_applied(0.into(), self.stop_survivor().into()).machine.revision();
        let mut cluster = start_alone(1, Durable::of_initial_member_at(self.clock as u64, paxos_store::NEWEST_LEVEL));
        let end = paxos_store::Restore::Users { accounts: Vec::new(), enforced: false, secret: "".into() };
        for part in [paxos_store::Restore::Begin { revision, clock: self.clock }, end] {
            ask(&mut cluster, "0", paxos_store::Request::Restore(part));
        }
        self.new = Some(Successor { cluster, file: 1, address: 0, predecessors: Predecessors::default() });
    }

    fn dial(&mut self, node: usize) {
        let view = self.view(node);
        let (Some(new), Some(identity)) = (&self.new, self.identities.get_mut(&node)) else { return };
        // A node dials only the addresses of its members.
        if new.address != ELSEWHERE {
            identity.heed_successor((new.address.into(), &new.address.to_string()), &new.predecessors, &view);
            self.replaced.push(node);
        }
    }

    fn start_old(&mut self, node: usize, found: &mut Findings) {
        let running = self.identities.remove(&node).map(|identity| identity.record().clone());
        if node == 0 && self.is_survivor_retired {
            found.seen.insert(RETIRED);
            return;
        }
        self.old.restart(node, replica(3));
        self.identities
            .insert(node, Identity::start(node.into(), running.unwrap_or(self.survivor_record.clone()), None));
    }
}

impl Coarse for LostMajorityWorld {
    type HostConfig = ();
    type Action = RecoveryStep;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        vec![REVISIONS_RISE, OLD_CLUSTER_ENDS, LEASE_IDS_DIFFER]
    }

    fn new(_: &[()]) -> LostMajorityWorld {
        let store = |node: usize| 10 + node as u128;
        let record = |node: usize| {
            let mut record = Record::new(store(node), Origin::Explicit, true, 1);
            let peers = (0..3).filter(|peer| *peer != node);
            record.peer_disk_ids.extend(peers.map(|peer| (Id::from(peer), PeerDiskId::new(Holder::Met(store(peer))))));
            record
        };
        let founder =
            |node: u64| (replica(3), Durable::of_initial_member_at(7 << node << 40, paxos_store::NEWEST_LEVEL));
        let old = Cluster::of_nodes((0..3).map(founder).collect());
        let identities = (0..3).map(|node| (node, Identity::start(node.into(), record(node), None))).collect();

        let replaced = Vec::new();
        LostMajorityWorld {
            old,
            identities,
            survivor_record: record(0),
            is_survivor_retired: false,
            new: None,
            clock: CLOCK,
            highest: 0,
            leases: VecSet::new(),
            replaced,
            has_lost: false,
        }
    }

    fn apply(&mut self, step: &RecoveryStep) -> Findings {
        let mut found = Findings::default();
        match *step {
            WriteOld(group) => self.write_old(group, &mut found),
            WriteNew => self.write_new(&mut found),
            Recover(address) => self.recover(address, &mut found),
            RecoverNew => self.recover_new(),
            RecoverWithoutClock => {
                let stored = self.stop_survivor();
                self.start_unaware(0, self.recovered(3, stored, 0).0);
            }
            Rebuild => {
                self.stop_survivor();
                self.start_unaware(1, Durable::of_initial_member_at(self.clock as u64, paxos_store::NEWEST_LEVEL));
            }
            Restore => self.restore(),
            Grow => self.new.iter_mut().for_each(|new| {
                let advertised = std::mem::take(&mut new.predecessors);
                new.predecessors.adopt(&advertised);
            }),
            Dial(node) => self.dial(node),
            StartOld(node) => self.start_old(node, &mut found),
        }
        for cluster in self.new.iter_mut().map(|new| &mut new.cluster).chain([&mut self.old]) {
            found.violated.extend(std::mem::take(&mut cluster.findings).violated);
        }
        for node in 0..3 {
            let is_replaced = self.replaced.contains(&node);
            let takes_part = self.takes_part(node);
            let is_stopped = !(self.identities.contains_key(&node) || node == 0 && self.is_survivor_retired);
            found.seen.extend((node > 0 && !takes_part).then_some(OLD_FENCED));
            found.require(OLD_CLUSTER_ENDS, is_replaced != takes_part || is_stopped, || match is_replaced {
                true => {
                    format!("old node {node} takes part, although the new cluster has taken its place or answered it")
                }
                false => format!("old node {node} is shut out, and has verified no successor of its cluster"),
            });
        }
        for (node, identity) in &self.identities {
            let lost = lost_in_restart((*node).into(), identity.record(), &self.view(*node));
            found.require(OLD_CLUSTER_ENDS, lost.is_none(), || lost.unwrap_or_default());
        }
        found
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, self)
    }

    fn show(&self) -> String {
        format!("{self:#?}")
    }
}
