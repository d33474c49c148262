//! Shows clusters of whole nodes in the Explorer.

use super::coarse::{DescribeWorld, TakenStep};
use crate::display::listed;
use crate::rules::collections::collect;
use crate::rules::scopes::identity::Event;
use paxos_consensus::node::Node;
use paxos_consensus::replica::Role;
use paxos_rules::store::nodes::{Cluster, NodesScope, Setup, Step};
use paxos_store::{KeyRange, Mvcc};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn role(node: &Node<Mvcc>) -> &'static str {
    match node.state().role {
        Role::Following => "follower",
        Role::Polling { .. } | Role::Preparing(_) => "prepares",
        Role::Leading(_) => "leads",
    }
}

fn disk(node: &Node<Mvcc>) -> &'static str {
    match (node.awaits_disk(), node.is_full()) {
        (true, _) => "busy",
        (false, true) => "full",
        (false, false) => "idle",
    }
}

/// Returns the name and value of each field of a node. A step lists the fields that it changes.
pub(super) fn fields(node: &Node<Mvcc>) -> Vec<(String, String)> {
    let executor = &node.state().executor;
    let all = KeyRange::all();
    let store = &executor.machine;
    let start_of = |value: &[u8]| format!("{:.8}", String::from_utf8_lossy(value));
    let fields = [
        ("status", role(node).into()),
        ("applied slots", executor.applied.to_string()),
        ("feature level", executor.level().to_string()),
        ("revision", store.revision().to_string()),
        ("keys", listed(store.records(&all), |record| format!("{:?} = {:?}", record.key, start_of(&record.value)))),
        ("leases", listed(store.leases(), |(id, lease)| format!("{id} (renewal {})", lease.serial))),
        ("disk", disk(node).into()),
        ("synced votes in slots", listed(node.stored().accepted.keys(), ToString::to_string)),
        ("messages held back", node.waiting_messages().to_string()),
    ];
    fields.map(|(name, value)| (name.to_owned(), value)).to_vec()
}

pub(super) fn card(node: &Node<Mvcc>, number: usize) -> Value {
    let revision = node.state().executor.machine.revision();
    json!({"role": role(node), "summary": format!("node {number} at revision {revision}"), "fields": fields(node)})
}

/// Returns an arrow for each pair of nodes that has exchanged messages.
pub(super) fn arrows(events: &[Event]) -> Value {
    let pair = |event: &Event| match *event {
        Event::Message([from, to]) if events.len() == 1 => Some((from, to)),
        Event::Message([from, to]) => Some((from.min(to), from.max(to))),
        _ => None,
    };
    let pairs: BTreeSet<_> = collect(events.iter().filter_map(pair));
    pairs.iter().map(|(src, dst)| json!({"src": src, "dst": dst, "label": "messages"})).collect()
}

impl DescribeWorld for Cluster {
    fn headline(step: &Step) -> (usize, String) {
        (step.node(), step.to_string())
    }

    fn step(&self, scope: &NodesScope, taken: &TakenStep<Cluster>) -> Value {
        let changes = taken.changes(self, scope.host_configs.len(), |cluster, at| fields(cluster.node(at)));
        let changes = [changes, taken.findings.answers.clone()].concat();
        taken.to_step_json(changes, arrows(&taken.findings.events), &taken.action.to_string())
    }

    fn card(&self, host: usize, _: &Setup) -> Value {
        card(self.node(host), host)
    }
}
