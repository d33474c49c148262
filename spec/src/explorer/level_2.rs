//! Shows the scopes of the key-value store at feature level 2 (revisions, leases and watches) in
//! the Explorer.

use super::coarse::{DescribeWorld, TakenStep};
use crate::display::listed;
use crate::rules::collections::collect;
use crate::rules::scopes::identity::Event;
use crate::rules::scopes::level_2::{Action, HostConfig, Level2Scope, World};
use paxos_consensus::replica::Role;
use paxos_store::KeyRange;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn role(world: &World, host: usize) -> &'static str {
    match world.state(host).role {
        Role::Following => "follower",
        Role::Polling { .. } | Role::Preparing(_) => "prepares",
        Role::Leading(_) => "leads",
    }
}

/// Returns the name and value of each field of a host. A step lists the fields that it changes.
fn fields(world: &World, host: usize) -> Vec<(String, String)> {
    let executor = &world.state(host).executor;
    let all = KeyRange::all();
    let store = &executor.machine;
    let fields = [
        ("status", role(world, host).into()),
        ("applied slots", executor.applied.to_string()),
        ("feature level", executor.level().to_string()),
        ("revision", store.revision().to_string()),
        ("keys", listed(store.records(&all), |record| format!("{:?} = {:?}", record.key, record.value))),
        ("leases", listed(store.leases(), |(id, lease)| format!("{id} (renewal {})", lease.serial))),
    ];
    fields.map(|(name, value)| (name.to_owned(), value)).to_vec()
}

impl DescribeWorld for World {
    fn headline(action: &Action) -> (usize, String) {
        (action.host(), action.to_string())
    }

    fn step(&self, scope: &Level2Scope, taken: &TakenStep<World>) -> Value {
        let changes = [taken.changes(self, scope.host_configs.len(), fields), taken.findings.answers.clone()].concat();
        let pair = |event: &Event| match *event {
            Event::Message([from, to]) => Some((from.min(to), from.max(to))),
            _ => None,
        };
        let pairs: BTreeSet<_> = collect(taken.findings.events.iter().filter_map(pair));
        let meets = pairs.iter().map(|(src, dst)| json!({"src": src, "dst": dst, "label": "messages"}));
        taken.to_step_json(changes, meets.collect(), &taken.action.to_string())
    }

    fn card(&self, host: usize, _: &HostConfig) -> Value {
        let role = role(self, host);
        let revision = self.state(host).executor.machine.revision();
        json!({"role": role, "summary": format!("node {host} at revision {revision}"), "fields": fields(self, host)})
    }
}
