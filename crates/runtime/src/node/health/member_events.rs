//! Describes membership changes for the list of recent events.

use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::settings::Settings;

/// Returns a sentence for each member whose role has changed. The sentence includes the slot, to
/// distinguish repeated changes.
pub(crate) fn describe_role_changes(before: &Settings, after: &Settings) -> Vec<String> {
    let old = &before.latest().members;
    let (slot, new) = after.configurations.latest();
    let gone = old.keys().filter(|node| !new.members.contains_key(*node)).map(|node| (node, "is removed"));
    let changed = new.members.iter().filter_map(|(node, role)| match (old.get(node), role) {
        (None, Role::Learner) => Some((node, "joins as a learner")),
        (Some(Role::Voter), Role::Learner) => Some((node, "is a learner")),
        (None | Some(Role::Learner), Role::Voter) => Some((node, "is a voter")),
        (Some(_), _) => None,
    });
    changed.chain(gone).map(|(node, what)| format!("node {} {what} from slot {slot} on", usize::from(*node))).collect()
}
