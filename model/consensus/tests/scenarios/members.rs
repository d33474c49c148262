//! Tests membership changes: nodes that missed a change, nodes that join, and promises that a
//! change invalidates.

use crate::cluster::Cluster;
use crate::helpers::{is_applied, opened_session, put, write, write_in_session};
use paxos_consensus::kv::Command as KvCommand;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::{Act, Done, Message, Operation, Outcome, Request};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, Timer};
use stateright::actor::Id;

/// Returns options with which a membership change completes after a few slots. They lower
/// `horizon`, the number of undecided slots for which a node accepts proposals.
pub(crate) fn small_limits() -> Options {
    Options { window: 2, horizon: 2, ..Options::default() }
}

impl Cluster {
    /// Starts `count` nodes at feature level 0, and elects node 0. Nodes that the configuration
    /// does not list are not members yet.
    pub(crate) fn with_leader(configuration: Configuration, count: usize, options: Options) -> Cluster {
        let mut cluster = Cluster::with_configuration(configuration, options);
        cluster.add_nodes_up_to(count);
        cluster.elect(0);
        cluster
    }

    /// Starts `count` nodes at feature level 1. The first three are voters, and node 0 leads.
    pub(crate) fn at_level_1(count: usize) -> Cluster {
        let mut cluster = Cluster::with_leader(Configuration::of_voters(3), count, small_limits());
        cluster.raise_level();
        cluster
    }

    /// Sends `node` a client request for the operation `act`, and returns the number of the
    /// request.
    pub(crate) fn submit(&mut self, node: usize, act: Act<KvCommand>) -> u64 {
        let number = 1000 + self.replies.len() as u64;
        self.request(node, number, Request::Write { session: None, act });
        number
    }

    /// Fires `timer` at each node that is not isolated.
    fn fire_timer_everywhere(&mut self, timer: Timer) {
        for node in 0..self.nodes.len() {
            if !self.isolated.contains(&node) {
                self.fire_timer(node, timer.clone());
                self.run_until_idle();
            }
        }
    }

    /// Submits `act` at `node`, and fires resend and election timers until it is answered. Returns
    /// the number of the request. No other node may have a pending request.
    pub(crate) fn submit_and_wait(&mut self, node: usize, act: Act<KvCommand>) -> u64 {
        let number = self.submit(node, act);
        for tick in 1..40 {
            self.run_until_idle();
            if let Some(outcome) = self.reply(number) {
                assert!(
                    !matches!(outcome, Outcome::Done(Done::Set { allowed: false, .. })),
                    "the change of settings was refused"
                );
                return number;
            }
            self.fire_timer_everywhere(if tick % 4 == 0 { Timer::Election } else { Timer::Resend });
        }
        panic!("node {node} does not answer");
    }

    /// Submits a write at `node`, and returns whether it was applied.
    pub(crate) fn can_write_at(&mut self, node: usize) -> bool {
        let number = self.submit_and_wait(node, put("k", "v"));
        is_applied(self.reply(number))
    }

    fn raise_level(&mut self) {
        let Replica { configurations, options, .. } = &self.replica;
        let settings = Settings { horizon: options.horizon, ..Settings::of_file(configurations.at(0), options) };
        self.submit_and_wait(0, Act::RaiseLevel(settings.into()));
    }

    /// Builds the operation that makes `voters` and `learners` the cluster's members. It is based
    /// on the version of the settings that `node` has applied.
    pub(crate) fn membership_change(&self, node: usize, voters: &[usize], learners: &[usize]) -> Act<KvCommand> {
        let voters = voters.iter().map(|voter| (Id::from(*voter), Role::Voter));
        let members = voters.chain(learners.iter().map(|learner| (Id::from(*learner), Role::Learner))).collect();
        let based_on = self.nodes[node].executor.settings.as_ref().expect("the node has reached feature level 1").since;
        Act::ChangeMembers { based_on, members }
    }

    /// Submits a membership change at `node`, and waits for the answer.
    pub(crate) fn change_members(&mut self, node: usize, voters: &[usize], learners: &[usize]) {
        self.submit_and_wait(node, self.membership_change(node, voters, learners));
    }
}

/// Replaces node 0 with node 3 while node 2 is isolated. Then restarts node 2, which falls back to
/// feature level 0 because it had not saved its decisions. Finally isolates all nodes except 2 and
/// 3.
fn leave_a_voter_at_level_0(cluster: &mut Cluster) {
    cluster.isolated.insert(2);
    cluster.change_members(0, &[0, 1, 2], &[3]);
    cluster.change_members(0, &[1, 2, 3], &[]);
    assert!(cluster.nodes[0].has_left(0.into()));
    cluster.restart(2);
    assert_eq!(cluster.nodes[2].executor.level(), 0, "node 2 had not yet saved the decision that raised the level");
    cluster.isolated = [0, 1].into();
}

#[test]
fn a_voter_at_level_0_catches_up_from_a_member_missing_from_its_initial_configuration() {
    for asked in [2, 3] {
        let mut cluster = Cluster::at_level_1(4);
        leave_a_voter_at_level_0(&mut cluster);
        assert!(cluster.can_write_at(asked));
    }
}

/// Nodes of release 0.2.0 send the whole log, instead of a snapshot, to a node that joins. The test
/// imitates that for node 3.
#[test]
fn a_voter_at_level_0_catches_up_from_a_member_that_joined_without_a_snapshot() {
    let mut cluster = Cluster::at_level_1(4);
    let entries = cluster.nodes[0].durable.log.values().cloned().collect();
    cluster.deliver(0, 3, Message::Decided { from: 0, entries });
    leave_a_voter_at_level_0(&mut cluster);
    assert!(cluster.can_write_at(3));
    assert_eq!([2, 3].map(|node| cluster.nodes[node].durable.snapshot.applied), [0, 0]);
}

#[test]
fn a_higher_promise_is_reported_to_a_candidate_that_is_known_as_a_learner() {
    // Nothing measures the links here, so flow control would route requests to nodes that are down.
    let mut cluster = Cluster::at_level_1(6);
    cluster.replica.options.flow_control = false;
    cluster.joining.options.flow_control = false;
    cluster.change_members(0, &[0, 1, 2], &[3, 4, 5]);
    // Node 5 reports that it has caught up, and is then cut off.
    cluster.submit(0, cluster.membership_change(0, &[3, 4, 5], &[]));
    cluster.run_until_idle();
    cluster.isolated.insert(5);
    cluster.run_until_idle_with_resend();
    assert!(cluster.nodes[0].has_left(0.into()));
    // Node 4 begins a ballot that only node 5 promises. Then node 4 is cut off.
    cluster.isolated = [0, 1, 2].into();
    cluster.restart(3);
    cluster.fire_timer(5, Timer::Election);
    cluster.fire_timer(4, Timer::Election);
    cluster.run_until_idle_dropping(|sent| match sent.msg {
        Message::Prepare { .. } => sent.dst != 5,
        Message::Promise { .. } => true,
        _ => false,
    });
    assert_eq!(cluster.nodes[5].durable.promised.node, 4.into());
    cluster.isolated.insert(4);
    assert!(cluster.can_write_at(3));
}

#[test]
fn a_node_that_joins_does_not_apply_level_0_with_its_own_limits() {
    let mut cluster =
        Cluster::with_leader(Configuration { sessions_max: 2, ..Configuration::of_voters(3) }, 4, small_limits());
    let first = cluster.submit_and_wait(0, Act::OpenSession);
    let ended = opened_session(cluster.reply(first));
    cluster.submit_and_wait(0, Act::OpenSession);
    cluster.request(0, 1, write_in_session(ended, 1, "k", "never"));
    cluster.run_until_idle();
    cluster.raise_level();
    cluster.change_members(0, &[0, 1, 2], &[3]);
    assert_eq!(cluster.value(0, "k"), "");
    assert_eq!(cluster.nodes[3].executor, cluster.nodes[0].executor);
}

#[test]
fn a_learner_that_is_far_behind_is_not_promoted() {
    let mut cluster = Cluster::at_level_1(4);
    cluster.isolated.insert(3);
    cluster.change_members(0, &[0, 1, 2], &[3]);
    cluster.isolated.clear();
    let number = cluster.submit(0, cluster.membership_change(0, &[0, 1, 2, 3], &[]));
    for _ in 0..3 {
        cluster.run_until_idle_dropping(|sent| matches!(sent.msg, Message::Fetch { .. }));
        cluster.fire_timer(0, Timer::Resend);
    }
    assert_eq!(cluster.reply(number), None);
}

/// The test removes all voters except node 0, so that node 0's vote alone chooses the value of the
/// log slot under test. A new leader that has promises only from the removed nodes must not
/// overwrite that value.
#[test]
fn a_leader_needs_new_promises_after_voters_are_removed() {
    let options = Options { pipeline: 2, batch_max: 1, pre_vote: false, ..small_limits() };
    let mut cluster = Cluster::with_leader(Configuration::of_voters(3), 3, options);
    cluster.raise_level();
    let slot = cluster.nodes[0].durable.decided + 3;
    cluster.submit(0, cluster.membership_change(0, &[0], &[]));
    cluster.run_until_idle_dropping(|sent| sent.dst == 2 || matches!(sent.msg, Message::Heartbeat { .. }));
    let chosen = cluster.nodes[0].durable.log[&slot].clone();
    cluster.fire_timer(1, Timer::Election);
    cluster.run_until_idle_dropping(|sent| sent.dst == 0 || matches!(sent.msg, Message::Accept { .. }));
    let open = |node: usize| Operation::Open { node: node.into(), incarnation: 9 };
    cluster.deliver(2, 1, Message::Forward { operations: [open(1), open(2)].into(), relayed: true });
    cluster.fire_timer(1, Timer::Resend);
    cluster.run_until_idle_dropping(|sent| sent.dst == 0 && !matches!(sent.msg, Message::Accept { .. }));
    assert_eq!(cluster.nodes[0].durable.log[&slot], chosen);
}

#[test]
fn a_candidate_does_not_lead_on_the_promise_of_a_lost_disk() {
    for snapshot_every in [0, 1] {
        let options = Options { pre_vote: false, snapshot_every, tail: 0, ..small_limits() };
        let mut cluster = Cluster::with_leader(Configuration::of_voters(5), 5, options);
        cluster.raise_level();
        cluster.isolated = [0, 3, 4].into();
        for _ in 0..3 {
            cluster.fire_timer(1, Timer::Election);
            cluster.run_until_idle();
        }
        cluster.disks[2] = None;
        cluster.restart(2);
        cluster.isolated = [1, 2].into();
        cluster.change_members(0, &[0, 1, 3, 4], &[2]);
        cluster.isolated = [1].into();
        cluster.change_members(0, &[0, 1, 2, 3, 4], &[]);
        cluster.isolated = [1, 3].into();
        cluster.request(0, 1, write("answered", "v"));
        cluster.run_until_idle();
        assert!(is_applied(cluster.reply(1)));
        // Node 1 gets its third promise from node 3, which does not have the acknowledged write.
        // One of the earlier promises came from the disk that node 2 has lost, so node 1 must not
        // lead yet.
        cluster.isolated = [0, 2, 4].into();
        cluster.fire_timer(1, Timer::Resend);
        cluster.run_until_idle();
        assert_eq!(cluster.nodes[1].durable.decided, cluster.nodes[3].durable.decided);
        assert!(!cluster.is_leader(1));
        cluster.isolated = [0, 4].into();
        assert!(cluster.can_write_at(1));
        assert_eq!(cluster.value(1, "answered"), "v");
    }
}
