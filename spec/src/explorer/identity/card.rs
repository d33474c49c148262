//! Describes a host of an identity scope for the Explorer: a summary line, and the fields of its
//! state.

use crate::display::{self, listed};
use crate::rules::scopes::identity::{HostConfig, Seen, World};
use paxos_consensus::identity::{Fence, Holder, Origin, Participation, PeerDiskId};
use paxos_consensus::replica::Role;
use paxos_consensus::replica::configuration::Role as Member;
use serde_json::{Value, json};
use stateright::actor::Id;

/// Returns why a node is fenced, as a clause that follows "because".
pub(super) fn why_fenced(fence: Fence) -> String {
    match fence {
        Fence::OtherStore { witness, .. } => format!("{} knows another store under its number", display::node(witness)),
        Fence::SecondCluster { witness } => format!("{} of another cluster claims its address", display::node(witness)),
        Fence::Copy { witness } => format!("it runs on a copy, and {} has seen the original", display::node(witness)),
        Fence::Damaged { .. } => "its store is damaged, and it asks for a repair".into(),
        Fence::Removed => "it was removed from the cluster".into(),
        other => format!("{other:?}"),
    }
}

/// What a host is doing, in a word or two.
fn role(seen: &Seen<'_>) -> &'static str {
    let Some((state, participation)) = seen.running else { return "down" };
    match (participation, &state.role) {
        (Participation::Excluded, _) if seen.record.fence.is_some() => "fenced",
        (Participation::Excluded, _) => "awaits admission",
        (Participation::Listening, _) => "listens",
        (_, Role::Following) => "follower",
        (_, Role::Polling { .. } | Role::Preparing(_)) => "prepares",
        (_, Role::Leading(_)) => "leads",
    }
}

fn status(seen: &Seen<'_>) -> String {
    match (role(seen), seen.record.fence) {
        ("fenced", Some(fence)) => format!("fenced, because {}", why_fenced(fence)),
        ("listens", _) => "listens for peers before it votes".into(),
        (role, _) => role.into(),
    }
}

fn store(seen: &Seen<'_>) -> String {
    let kind = match seen {
        Seen { is_old_copy: true, .. } => "an old copy of ",
        Seen { is_successor: true, .. } => "the new ",
        _ => "",
    };
    format!("{kind}store {}", seen.store)
}

/// Returns the members as the host knows them: from its log, or else from its configuration file.
pub(super) fn members(seen: &Seen<'_>, host_config: &HostConfig) -> Vec<(Id, Member)> {
    match seen.running.and_then(|(state, _)| state.executor.settings.as_ref()) {
        Some(settings) => settings.latest().members.iter().map(|(node, role)| (*node, *role)).collect(),
        None => (0..host_config.file).map(|node| (node.into(), Member::Voter)).collect(),
    }
}

fn peer_disk_id(node: Id, peer_disk_id: &PeerDiskId) -> String {
    let holder = match peer_disk_id.holder {
        Holder::Met(store) => format!("has store {store}"),
        Holder::Registered(store, _) => format!("has store {store} (in the log)"),
        Holder::Admitted(store) | Holder::Forced(store, _) => format!("has store {store} (a replacement)"),
        Holder::Expected | Holder::Any => "is declared lost".into(),
        other => format!("{other:?}"),
    };
    format!("{} {holder}", display::node(node))
}

/// Returns the name and value of each field of a host. A step lists the fields that it changes.
pub(super) fn fields(world: &World, host: usize, host_config: &HostConfig) -> Vec<(String, String)> {
    let Some(seen) = world.seen(host) else { return vec![("status".into(), "no disk".into())] };
    let durable = seen.running.map_or(seen.durable, |(state, _)| &state.durable);
    let origin = match seen.record.origin {
        Origin::Implicit => "an empty directory",
        Origin::Explicit => "`node init`",
        Origin::Awaiting => "an empty directory, and must not bootstrap",
        _ => "a join, or an earlier release",
    };
    let member = |(node, role): (Id, Member)| {
        format!("{}{}", display::node(node), if role == Member::Learner { " (learner)" } else { "" })
    };
    let fields = [
        ("status", Some(status(&seen))),
        ("store", Some(store(&seen))),
        ("began with", Some(origin.into())),
        ("release", seen.is_release.then(|| "an earlier one".into())),
        ("cluster ID", seen.record.cluster.map(|id| format!("{id:x}"))),
        ("peers", Some(listed(&seen.record.peer_disk_ids, |(node, disk_id)| peer_disk_id(*node, disk_id)))),
        ("members", seen.running.map(|_| listed(members(&seen, host_config), member))),
        ("promised", (durable.promised.round > 0).then(|| durable.promised.to_string())),
        ("decided slots", Some(durable.decided.to_string())),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Returns the data for the card that shows `host` on the page.
pub(super) fn describe(world: &World, host: usize, host_config: &HostConfig) -> Value {
    let node = host_config.node;
    let fields = fields(world, host, host_config);
    let Some(seen) = world.seen(host) else {
        return json!({"role": "down", "summary": format!("node {node}, with no disk yet"), "fields": fields});
    };
    let member =
        members(&seen, host_config).into_iter().find(|(other, _)| usize::from(*other) == node).map(|(_, role)| role);
    json!({
        "role": role(&seen),
        // A host that is down has not read its log.
        "member": seen.running.map(|_| crate::explorer::membership(member)),
        "summary": format!("node {node} on {}: {}", store(&seen), status(&seen)),
        "fields": fields,
    })
}
