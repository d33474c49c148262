//! What the store held after each command, as far as generated requests can see it.
//!
//! The timeline supplies only the order of events, which a checker would otherwise search for. The
//! reference store must still explain each of its steps by a request, or by an expiry.

use super::keyspace::{KEYS, LEASES};
use crate::simulator::cluster::MACHINES;
use crate::simulator::system;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Entry;
use paxos_consensus::replica::operation::{Act, Operation};
use paxos_store::{Command, LeaseId, Maintenance, Mvcc, Record, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The keys and leases of the generated requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Data {
    /// A record for each of [`KEYS`], also if the key is absent.
    pub(super) records: Vec<Record>,
    /// The TTL of each lease.
    pub(super) leases: BTreeMap<LeaseId, i64>,
}

impl Data {
    pub(super) fn existing(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|record| record.exists())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) compacted_by_client: Revision,
    pub(super) data: Arc<Data>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) record: Record,
    pub(super) previous: Option<Record>,
}

pub(in crate::simulator) struct Timeline {
    /// Applies the chosen entries. There is none until [`Timeline::begin`].
    executor: Option<Executor<Mvcc>>,
    pub(super) states: Vec<State>,
    /// When the first node applied each state.
    pub(super) times: Vec<Duration>,
    /// The events of each revision that has any, in the order of their keys.
    pub(super) events: BTreeMap<Revision, Vec<Event>>,
    /// For each machine, the revisions that its nodes have applied, and when.
    applied: Vec<Vec<(Duration, Revision)>>,
}

impl Timeline {
    pub(in crate::simulator) fn new() -> Timeline {
        let applied = vec![vec![(Duration::ZERO, 0)]; MACHINES];
        Timeline { executor: None, states: Vec::new(), times: Vec::new(), events: BTreeMap::new(), applied }
    }

    /// Begins to record after `latest`, the state of all slots that any node has applied.
    pub(in crate::simulator) fn begin(&mut self, latest: &Executor<Mvcc>) {
        self.record(&latest.machine);
        self.executor = Some(latest.clone());
    }

    /// Applies the entry of the next slot, and records the state after each of its commands.
    pub(in crate::simulator) fn apply(&mut self, entry: &Entry<Command>) {
        let Some(before) = self.executor.take() else { return };
        let settings = before.settings.as_ref().expect("a cluster that serves has settings");
        let after = |entry: &Entry<Command>| {
            let mut executor = before.clone();
            executor.apply(before.applied, entry, settings.configurations.at(before.applied));
            executor
        };
        let mut machine = before.machine.clone();
        for (last, operation) in entry.operations().iter().enumerate() {
            let next = after(&Entry::Batch(entry.operations()[..=last].into())).machine;
            // Only this command can take several revisions: one for each lease.
            if let Operation::InSession { act: Act::Apply(Command::Maintain(maintenance)), .. } = operation
                && let Maintenance::Expire(all) = &**maintenance
                && next.revision() > machine.revision() + 1
            {
                for expiry in all {
                    machine.apply(&Maintenance::Expire(vec![*expiry]).into());
                    self.record(&machine);
                }
            }
            machine = next;
            self.record(&machine);
        }
        self.executor = Some(after(entry));
    }

    fn record(&mut self, store: &Mvcc) {
        let before = self.states.last().cloned().unwrap_or_default();
        let records = Vec::from_iter(KEYS.map(|key| store.get(&key.into())));
        // A write with a TTL creates a lease, whose ID the node picks.
        let ids = LEASES.into_iter().chain(records.iter().map(|it| it.lease)).chain(before.data.leases.keys().copied());
        let leases = ids.filter_map(|id| Some((id, store.lease(id)?.ttl))).collect();
        let data = Data { records, leases };
        let state = State {
            revision: store.revision(),
            compacted: store.compacted(),
            compacted_by_client: store.client_compacted_revision(),
            data: if data == *before.data { before.data.clone() } else { Arc::new(data) },
        };
        if state == before {
            return;
        }
        for (old, new) in before.data.records.iter().zip(&state.data.records) {
            if old != new && (old.exists() || new.exists()) {
                let record = Record { mod_revision: state.revision, ..new.clone() };
                let previous = old.exists().then(|| old.clone());
                self.events.entry(state.revision).or_default().push(Event { record, previous });
            }
        }
        self.states.push(state);
        self.times.push(system::elapsed());
    }

    /// The index of the latest state.
    pub(super) fn now(&self) -> usize {
        self.states.len() - 1
    }

    pub(super) fn latest(&self) -> &State {
        &self.states[self.now()]
    }

    pub(super) fn data_at(&self, revision: Revision) -> &Data {
        &self.states[self.states.partition_point(|state| state.revision <= revision).saturating_sub(1)].data
    }

    /// Notes that the node on `machine` is at `revision`. That is 0 at its start.
    pub(in crate::simulator) fn note_applied(&mut self, machine: usize, revision: Revision) {
        if self.applied[machine].last().is_some_and(|(_, last)| *last != revision) {
            self.applied[machine].push((system::elapsed(), revision));
        }
    }

    /// The highest revision that a node on `machine` had applied by `time`.
    pub(super) fn highest_applied_by(&self, machine: usize, time: Duration) -> Revision {
        self.applied[machine].iter().take_while(|(at, _)| *at <= time).map(|(_, it)| *it).max().unwrap_or(0)
    }

    /// The lowest revision that a node on `machine` has been at since `time`.
    pub(super) fn lowest_applied_since(&self, machine: usize, time: Duration) -> Revision {
        let applied = &self.applied[machine];
        let since = &applied[applied.partition_point(|(at, _)| *at <= time) - 1..];
        since.iter().map(|(_, revision)| *revision).min().unwrap_or(0)
    }
}
