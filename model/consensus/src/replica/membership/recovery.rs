//! Disaster recovery: builds a new cluster from one node's disk after a majority of the old cluster
//! is permanently lost.
//!
//! The node becomes the only member. It keeps its decided entries and its votes. As a quorum by
//! itself, it leads, proposes the undecided entries that it voted for, and fills the holes between
//! them with no-ops. Real nodes apply those entries before the recovery instead
//! ([`Replica::treat_votes_as_decided`]), so that the entries have the results that clients were
//! given.
//!
//! From the node's first undecided slot on, the new log may differ from the old one, so it may
//! contradict any answer that depended on those slots:
//!
//! - A write that only the lost nodes held is gone, even if it was answered as done.
//! - A write that the node voted for is applied to the state that the node has. The old cluster may
//!   have applied it after entries that the node lacks, in the same slot or, if the vote was
//!   overruled, in a later one. So it may succeed although it was answered with a conflict, or was
//!   refused because its session had ended. It may also conflict although it was answered as done.
//!
//! The old cluster's nodes and messages must never reach the new cluster.

use super::configuration::{Configuration, Configurations, Role};
use super::registration::{Promotion, Registration};
use super::settings::Settings;
use crate::machine::StateMachine;
use crate::replica::durable::Durable;
use crate::replica::executor::Executor;
use crate::replica::operation::Entry;
use crate::replica::{Replica, State};
use imbl::OrdMap;
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;

impl<S: StateMachine> Replica<S> {
    /// The initial state of node `id` in the new cluster, given its `stored` state in the old one.
    pub fn recover(&self, id: Id, stored: Durable<S>) -> Durable<S> {
        let State { durable, executor, .. } = self.on_start(id, &Some(Arc::new(stored)), &mut Out::new());
        let file = || Arc::new(Settings::of_file(self.configurations.at(0), &self.options));
        let settings = executor.settings.clone().unwrap_or_else(file);
        let configuration = Configuration { members: OrdMap::unit(id, Role::Voter), ..settings.latest().clone() };
        let registered = settings.registered.iter().filter(|(node, _)| *node == id).cloned().collect();
        let alone = Settings {
            since: executor.applied,
            configurations: Configurations::new(configuration),
            registered,
            next_number: settings.next_number.max(usize::from(id) + 1),
            ..Settings::clone(&settings)
        };
        let (_, log) = durable.log.split(&durable.decided);
        let first = durable.log.get(&durable.decided).map(|entry| (durable.decided, entry.clone()));
        Durable {
            log: first.into_iter().chain(log).collect(),
            snapshot: Executor { settings: Some(Arc::new(alone)), ..executor },
            arriving: None,
            ..Durable::clone(&durable)
        }
    }

    /// Returns the applied state that results from applying all decided entries in `stored`, and
    /// then all entries that the node has only voted for. A cluster that is recovered from `stored`
    /// has this state before its first write. The votes matter because a node saves its decisions
    /// lazily, so a vote may hold a write that was already acknowledged to a client.
    pub fn state_with_votes_applied(&self, id: Id, stored: Arc<Durable<S>>) -> Executor<S> {
        let State { durable, mut executor, .. } = self.on_start(id, &Some(stored), &mut Out::new());
        let end = durable.log.get_max().map_or(0, |(slot, _)| slot + 1);
        for slot in durable.decided..end {
            executor.apply(slot, durable.log.get(&slot).unwrap_or(&Entry::Noop), self.configurations.at(slot));
        }
        executor
    }

    /// Returns `stored` with all its votes decided and applied. Nodes pass the result to
    /// [`Replica::recover`]. The entries must be applied first, because recovery changes the
    /// members and revisions. An entry that was applied afterwards could have a different result
    /// than its client was given.
    pub fn treat_votes_as_decided(&self, id: Id, stored: Arc<Durable<S>>) -> Durable<S> {
        let snapshot = self.state_with_votes_applied(id, stored.clone());
        let Durable { promised, incarnation, .. } = *stored;
        Durable { promised, incarnation, decided: snapshot.applied, snapshot, ..Durable::default() }
    }
}

impl Settings {
    /// Gives a recovered cluster, which has not started yet, its own ID. Adds a learner for each
    /// element of `added`, which holds a peer address and a client address. These learners become
    /// voters once they have caught up.
    pub fn prepare_recovered_cluster(&mut self, cluster_id: u64, added: &[[Arc<str>; 2]]) {
        let mut configuration = self.latest().clone();
        for [rpc, http] in added.iter().cloned() {
            let node = Id::from(self.next_number);
            self.next_number += 1;
            configuration.members.insert(node, Role::Learner);
            self.registered
                .push((node, Registration { rpc, http, promotion: Promotion::Votes, store: Arc::default() }));
        }
        self.cluster_id = cluster_id;
        self.configurations = Configurations::new(configuration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Command, Kv, Put};
    use crate::replica::message::{Message, Operation};
    use crate::replica::{Options, Role as ElectionRole, Timer};
    use stateright::actor::Command as Output;
    use std::borrow::Cow;

    #[test]
    fn the_node_leads_alone_and_proposes_what_it_voted_for() {
        // The case of 0 members stands for a node that has no configuration file, and so knows no
        // other member.
        for members in [0, 3] {
            assert_recovered_node_leads_alone(&Replica::new(Configuration::of_voters(members), Options::default()));
        }
    }

    fn assert_recovered_node_leads_alone(replica: &Replica<Kv>) {
        let id = Id::from(1);
        let mut stored = Durable::<Kv>::default();
        let put = Put { key: "k".into(), val: "v".into(), ver: None };
        stored.snapshot.machine.apply(&Command::Write { puts: vec![put], atomic: false });
        stored.snapshot.applied = 4;
        stored.log = (3u64..8).map(|slot| (slot, Entry::Noop)).collect();
        let open = Entry::Batch([Operation::Open { node: id, incarnation: 1 }].into());
        stored.log.insert(7, open.clone());
        stored.decided = 6;
        stored.promised.round = 5;
        stored.accepted = [(6u64, stored.promised), (7, stored.promised)].into_iter().collect();
        let new = replica.recover(id, stored);
        assert_eq!((new.first(), new.snapshot.applied, new.log.len(), new.snapshot.level()), (6, 6, 2, 1));
        assert_eq!(new.snapshot.machine.get(&"k".into()).val.as_ref(), "v");

        let mut out = Out::new();
        let state = replica.on_start(id, &Some(Arc::new(new)), &mut out);
        let mut state = Cow::Owned(state);
        replica.on_timeout(id, &mut state, &Timer::Election, &mut out);
        assert!(matches!(state.role, ElectionRole::Leading(_)));
        let settings = state.executor.settings.as_ref().expect("a new cluster has settings");
        assert!(settings.are_valid(), "the settings must be valid, so that other nodes can join");
        let proposed: Vec<_> = out
            .into_iter()
            .filter_map(|output| match output {
                Output::Send(to, Message::Accept { slot, entry, .. }) => Some((to, slot, entry)),
                _ => None,
            })
            .collect();
        assert_eq!(proposed, [(id, 6, Entry::Noop), (id, 7, open)]);
    }
}
