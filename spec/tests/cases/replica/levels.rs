//! Cases of the feature level at which a cluster is bootstrapped, and of raising that level.

use super::{Case, Cluster, elected};
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, Vote};
use paxos_consensus::replica::operation::{OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_spec::rules::properties::audit::Tagged;
use paxos_spec::rules::properties::specified::Specified;
use paxos_spec::rules::scopes::probe::{Broken, Probe, configuration, operation, proposes, receivers};
use paxos_store::Mvcc;
use std::sync::Arc;

pub(super) const CASES: &[Case] =
    &[bootstrap_level, members_asked, quorum_raises, raised_in_memory, machine_is_notified];

/// Checks that a cluster is bootstrapped at the lowest level that an initial member requests. An
/// ordinary vote does not count as such a request.
fn bootstrap_level(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut replica = cluster.listed.clone();
    replica.level = 3;
    let earlier = Ballot { round: 1, node: 1.into() };
    for (own, others) in (1..=3).flat_map(|own| (1..=3).map(move |others| (own, others))) {
        for has_voted in [false, true] {
            cluster.tally.situation();
            let situation = "all stores are for a new cluster, and may have a vote in slot 1";
            let mut node = Probe::start(cluster.tally, &replica, 0, Executor::default(), situation);
            node.state.durable = Arc::new(Durable { promised: earlier, ..Durable::of_initial_member_at(77, own) });
            node.fire(Timer::Election);
            let mut votes = vec![mark(others)];
            votes.extend(has_voted.then_some(Vote { slot: 1, ballot: earlier, entry: Entry::Noop }));
            let promise = Message::Promise { ballot: node.ballot(), first: 0, votes };
            node.deliver(1, promise.clone());
            let level = node.deliver(2, promise).iter().find_map(|(_, sent)| {
                let Message::Accept { slot: 0, entry, .. } = sent else { return None };
                let Operation::InSession { act: Act::RaiseLevel(to), .. } = entry.operations().last()? else {
                    return None;
                };
                Some(to.level)
            });
            node.expect("the level at which it bootstraps the cluster", level, Some(own.min(others)))?;
        }
    }
    let mut node =
        Probe::start(cluster.tally, &replica, 0, Executor::default(), "only another node is an initial member");
    node.fire(Timer::Election);
    let sends = node.deliver(1, Message::Promise { ballot: node.ballot(), first: 0, votes: vec![mark(3)] });
    let proposes = sends.iter().any(|(_, sent)| matches!(sent, Message::Accept { slot: 0, .. }));
    node.expect("whether it leads without waiting for the third voter", proposes, true)
}

/// Returns the bootstrap mark of an initial member that requests `level`.
fn mark(level: u32) -> Vote<Tagged> {
    let opens = (2..level).map(|_| Operation::Open { node: 0.into(), incarnation: 0 });
    Vote {
        slot: 0,
        ballot: Ballot::default(),
        entry: if level == 1 { Entry::Noop } else { Entry::Batch(opens.collect()) },
    }
}

/// Checks that at level 0 the leader takes the members from its own configuration file, and not
/// from the request to raise the level.
fn members_asked(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let plain = cluster.with_sessions(1);
    let mut leader =
        elected(cluster.start(0, plain, "the cluster is at level 0, and a raise names only nodes 0 and 1"));
    let fewer = Settings::of_file(&configuration(&[0, 1], &[]), &cluster.listed.options);
    let sends = leader.forward(&operation(1, Act::RaiseLevel(fewer.into())));
    let asked = receivers(&sends, |sent| matches!(sent, Message::AskLevel { .. }));
    leader.expect("the nodes that it asks for their levels", asked, [1, 2, 3].into())
}

/// Checks that a leader proposes a raise at once, and asks nobody, exactly up to the lowest level.
fn quorum_raises(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for lowest_level in 0..=3 {
        let mut replica = cluster.listed.clone();
        replica.level = 3;
        replica.lowest_level = lowest_level;
        for (level, state) in [(1, cluster.with_sessions(1)), (2, cluster.raised(1))] {
            cluster.tally.situation();
            let situation = format!("the lowest level is {lowest_level}, and no member has confirmed level {level}");
            let mut leader = elected(Probe::start(cluster.tally, &replica, 0, state, &situation));
            let raise = operation(1, Act::RaiseLevel(Settings { level, ..cluster.settings.clone() }.into()));
            let sends = leader.forward(&raise);
            let asks = sends.iter().any(|(_, sent)| matches!(sent, Message::AskLevel { .. }));
            let expected = [level <= lowest_level, level > lowest_level];
            leader.expect(
                "whether it proposes the raise, and whether it asks",
                [proposes(&sends, &raise), asks],
                expected,
            )?;
        }
    }
    Ok(())
}

/// Checks that a store which is raised in memory equals one that is raised through the log.
fn raised_in_memory(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let first = Settings { cluster_id: 7, ..cluster.settings.clone() };
    let raise = |level| Act::RaiseLevel(Settings { level, ..first.clone() }.into());
    // Slot 0 writes a key, and then raises the store to `level`.
    let store_at = |level: u32| {
        let in_session = |(sequence, act)| {
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
            Operation::InSession { id, by_node: true, acknowledged_below: sequence, act }
        };
        let acts = [Act::Apply(Kv::sample(0).into())].into_iter().chain((1..=level).map(raise));
        let open = Operation::Open { node: 0.into(), incarnation: 0 };
        let entry = Entry::Batch([open].into_iter().chain((1..).zip(acts).map(in_session)).collect());
        let mut executor = Executor::<Mvcc>::default();
        executor.apply(0, &entry, first.latest());
        executor
    };
    let lowest = Mvcc::lowest_level();
    for level in 0..=lowest {
        let situation = format!("a store with one key is at level {level}");
        let node = Probe::start(cluster.tally, &cluster.listed, 0, Executor::default(), &situation);
        cluster.tally.situation();
        let old = store_at(level);
        let logged = store_at(lowest);
        node.expect("its levels before and after a raise in the log", [old.level(), logged.level()], [level, lowest])?;
        let raised = old.raised_to_lowest_level(&first);
        node.expect("its settings after a raise in memory", raised.settings, logged.settings)?;
        node.expect("its machine after a raise in memory", raised.machine, logged.machine)?;
    }
    Ok(())
}

/// Checks that the state machine is notified of each raise. The store ignores level 1, but a user's
/// machine may not.
fn machine_is_notified(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, Executor::default(), "raises to the levels 1, 1, 3 and 2 are applied");
    let raise = |(sequence, level): (u64, u32)| {
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
        let act = Act::RaiseLevel(Settings { level, cluster_id: 7, ..cluster.settings.clone() }.into());
        Operation::InSession { id, by_node: true, acknowledged_below: sequence, act }
    };
    let open = Operation::Open { node: 0.into(), incarnation: 0 };
    let entry = Entry::Batch([open].into_iter().chain((1..).zip([1, 1, 3, 2]).map(raise)).collect());
    let mut executor = Executor::<RaiseRecorder>::default();
    executor.apply(0, &entry, cluster.settings.latest());
    node.expect("whether a command needs credit by default", RaiseRecorder::adds_data(&String::new()), false)?;
    node.expect("the levels of which its machine is notified", executor.machine.levels, vec![1, 2])?;
    node.expect("the cluster IDs with which it is seeded", executor.machine.seeds, vec![7])
}

/// A state machine that only records each raise and each seed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RaiseRecorder {
    levels: Vec<u32>,
    seeds: Vec<u64>,
}

impl StateMachine for RaiseRecorder {
    type Command = String;
    type Reply = String;
    type Query = ();
    type Answer = ();
    type Place = String;
    type Item = String;

    fn raise_level(&mut self, level: u32) {
        self.levels.push(level);
    }

    fn set_cluster_id(&mut self, cluster_id: u64) {
        self.seeds.push(cluster_id);
    }

    fn apply(&mut self, _: &String) -> String {
        String::new()
    }

    fn query(&self, (): &()) {}

    fn put(&mut self, _: String, _: String) {}

    fn items(&self, _: Option<&String>) -> impl Iterator<Item = (String, String)> {
        std::iter::empty()
    }
}
