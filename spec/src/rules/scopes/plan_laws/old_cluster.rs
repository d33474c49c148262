//! Checks when a recovery may end the old cluster ([`OldCluster::check`]), for every combination of
//! what can run at the addresses of four members.
//!
//! The laws speak of the hosts as they are. The decision sees only their answers.

use crate::rules::scopes::law::{Law, check_laws};
use crate::rules::scopes::probe::{Broken, Tally};
use paxos_consensus::identity::StoreNumber;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_storage::planner::{MemberAnswer, OldCluster, OldClusterRuns};

const CLUSTER_ID: u64 = 7;
const SURVIVOR_DISK: StoreNumber = 10;
const SURVIVOR_DECIDED: u64 = 5;
/// Node 0 is the survivor.
const NODES: usize = 5;
/// The number of voters before and after the latest membership change. All others are learners.
const VOTERS: [[usize; 2]; 7] = [[1, 1], [2, 2], [3, 3], [4, 4], [5, 5], [3, 4], [2, 1]];

const LAWS: &[Law<Hosts>] = &[
    ("a recovery ends no cluster that serves, or would serve if the survivor were started", |it| {
        (it.has_quorum() && it.running_voters() > 0 && !it.original_runs).then_some(it.verdict.is_err())
    }),
    ("a recovery drops no decided entry of a running member", |it| {
        (it.others.contains(&Host::MemberAhead) && !it.original_runs).then_some(it.verdict.is_err())
    }),
    ("no stranger, empty disk, fenced node or minority prevents a recovery", |it| {
        let is_needed = !it.has_quorum() || it.running_voters() == 0;
        (is_needed && !it.others.contains(&Host::MemberAhead)).then_some(it.verdict.is_ok())
    }),
    ("a copy is recovered while its original runs", |it| it.original_runs.then_some(it.verdict.is_ok())),
    ("a refusal names only running members", |it| {
        Some(match it.verdict.as_ref().err()? {
            OldClusterRuns::Quorum(nodes) => nodes.iter().all(|node| it.others[node - 1].is_running_member()),
            OldClusterRuns::MemberIsAhead(node) => it.others[node - 1] == Host::MemberAhead,
        })
    }),
    ("a recovery is a drill exactly if no new node has an address of the old cluster", |it| {
        let is_drill = |new: &[&str]| it.cluster.is_drill(new);
        Some(is_drill(&["x", "y"]) && !is_drill(&["0"]) && !is_drill(&["4"]) && !is_drill(&["x", "1"]))
    }),
];

pub(super) fn check(tally: &Tally) -> Result<(), Broken> {
    let kinds = Host::ALL.len();
    let others = (0..kinds.pow(NODES as u32 - 1))
        .map(|digits| std::array::from_fn(|node| Host::ALL[digits / kinds.pow(node as u32) % kinds]));
    let all = others.flat_map(|others| {
        VOTERS.into_iter().flat_map(move |voters| {
            (0..8).map(move |bits| Hosts::new(others, voters, [1, 2, 4].map(|bit| bits & bit != 0)))
        })
    });
    check_laws(tally, LAWS, all, Hosts::story)
}

/// What runs at the address of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    Nothing,
    /// The member, with as many decided entries as the survivor.
    Member,
    MemberAhead,
    /// The member, fenced or on an empty disk.
    Excluded,
    OtherCluster,
}

impl Host {
    const ALL: [Host; 5] = [Host::Nothing, Host::Member, Host::MemberAhead, Host::Excluded, Host::OtherCluster];

    fn is_running_member(self) -> bool {
        matches!(self, Host::Member | Host::MemberAhead)
    }

    fn answer(self, node: usize, id: Option<u64>) -> Option<MemberAnswer> {
        let is_stranger = self == Host::OtherCluster;
        (self != Host::Nothing).then(|| MemberAnswer {
            node,
            disk: SURVIVOR_DISK + node as StoreNumber,
            cluster: if is_stranger { Some(CLUSTER_ID + 1) } else { id },
            survivor_disk: Some(if is_stranger { 99 } else { SURVIVOR_DISK }),
            takes_part: self != Host::Excluded,
            decided: SURVIVOR_DECIDED + u64::from(self != Host::Member),
        })
    }
}

struct Hosts {
    /// The hosts of nodes 1 to 4.
    others: [Host; NODES - 1],
    voters: [usize; 2],
    /// Whether the survivor's directory is a copy, whose original runs.
    original_runs: bool,
    cluster: OldCluster,
    verdict: Result<(), OldClusterRuns>,
}

impl Hosts {
    fn new(others: [Host; NODES - 1], voters: [usize; 2], [has_id, is_fenced, original_runs]: [bool; 3]) -> Hosts {
        let configuration = |voters| {
            let mut configuration = Configuration::of_voters(voters);
            configuration
                .members
                .extend((voters..NODES).map(|node| (stateright::actor::Id::from(node), Role::Learner)));
            configuration
        };
        let cluster = OldCluster {
            id: has_id.then_some(CLUSTER_ID),
            survivor: 0,
            disk: SURVIVOR_DISK,
            decided: SURVIVOR_DECIDED,
            is_fenced,
            configurations: voters.map(configuration).into(),
            addresses: (0..NODES).map(|node| (node, node.to_string())).collect(),
        };
        let hosts = [if original_runs { Host::MemberAhead } else { Host::Nothing }].into_iter().chain(others);
        let answers = Vec::from_iter(hosts.enumerate().filter_map(|(node, host)| host.answer(node, cluster.id)));
        Hosts { others, voters, original_runs, verdict: cluster.check(&answers), cluster }
    }

    /// How many of the first `voters` nodes run, not counting the survivor.
    fn running_among(&self, voters: usize) -> usize {
        self.others[..voters - 1].iter().filter(|host| host.is_running_member()).count()
    }

    fn running_voters(&self) -> usize {
        self.running_among(self.voters[0].max(self.voters[1]))
    }

    /// Whether the old cluster would serve if the survivor were started.
    fn has_quorum(&self) -> bool {
        let survivor = usize::from(!self.cluster.is_fenced);
        self.voters.iter().all(|voters| 2 * (self.running_among(*voters) + survivor) > *voters)
    }

    fn story(&self) -> Vec<String> {
        vec![
            format!("the survivor describes {:?}", self.cluster),
            format!("the other hosts run {:?}; the original runs: {}", self.others, self.original_runs),
            format!("the planner says {:?}", self.verdict),
        ]
    }
}
