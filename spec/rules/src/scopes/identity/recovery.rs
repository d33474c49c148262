//! The property that no replacement is wedged.

use super::action::Action;
use super::judge::Findings;
use super::world::World;

pub(super) const REPLACEMENT_COMPLETES: &str = "replacement-completes";

impl World {
    /// Ends the faults in a copy of this world, and judges whether all of `hosts` then vote for one
    /// write. They all start, and the operator runs `node replace` at each host that has neither
    /// met a peer's store nor been told of its loss. Then they do their chores.
    ///
    /// This can only hold if `hosts` are the members of a cluster, with the latest store of each
    /// number, and if a quorum has kept its stores or the operator has admitted some at once.
    pub fn judge_recovery(&self, hosts: &[usize]) -> Findings {
        let mut world = self.clone();
        let mut found = Findings::default();
        let mut take = |world: &mut World, action: Action| {
            let findings = world.apply(&action);
            for (property, why) in findings.violated {
                found.violated.entry(property).or_insert(format!("once the faults have ended, {why}"));
            }
            findings.voters
        };
        for &host in hosts {
            if !world.is_up(host) {
                take(&mut world, Action::Restart(host));
            }
            for &peer in hosts {
                let (past, node) = (world.past(host), world.node(peer));
                let has_met = past.met.get(&node).is_some_and(|(store, _)| *store == world.past(peer).store);
                if world.past(peer).is_successor && !has_met && !past.told.contains_key(&node) {
                    take(&mut world, Action::Replace(host, peer));
                }
            }
        }
        // Each host may have to lead once: the others may lack a quorum, or have been demoted.
        let mut group = hosts.to_vec();
        let completes = hosts.iter().any(|_| {
            take(&mut world, Action::Chores(group.clone()));
            take(&mut world, Action::Run(group.clone()));
            let voters = take(&mut world, Action::Write(group[0], group.clone()));
            group.rotate_left(1);
            hosts.iter().all(|host| voters.contains(host))
        });
        found.require(REPLACEMENT_COMPLETES, completes, || {
            "once the faults have ended and the loss is declared at each node, some node never votes".into()
        });
        found
    }
}
