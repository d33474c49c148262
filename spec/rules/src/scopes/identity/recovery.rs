//! The property that no replacement or removal is wedged.

use super::action::Action;
use super::judge::Findings;
use super::world::World;

pub(super) const EVERY_MEMBER_VOTES: &str = "every-member-votes";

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
        }
        let begun = world.clone();
        // Each host may have to lead once: the others may lack a quorum, or have been demoted.
        let mut group = hosts.to_vec();
        let completes = hosts.iter().any(|_| {
            for (host, peer) in hosts.iter().flat_map(|host| hosts.iter().map(move |peer| (*host, *peer))) {
                if host != peer && world.must_be_told(host, peer, &begun) {
                    take(&mut world, Action::Replace(host, peer));
                }
            }
            take(&mut world, Action::Chores(group.clone()));
            take(&mut world, Action::Run(group.clone()));
            // The chores must get there without the help of a client's write.
            let voters = take(&mut world.clone(), Action::Write(group[0], group.clone()));
            group.rotate_left(1);
            hosts.iter().all(|host| voters.contains(host))
        });
        found.require(EVERY_MEMBER_VOTES, completes, || {
            "once the faults have ended and the loss is declared at each node, some node never votes".into()
        });
        found
    }

    /// Whether the operator has yet to tell `host` that `peer` has a new store. A declaration is
    /// spent if the log has since registered a store that was lost, too.
    fn must_be_told(&self, host: usize, peer: usize, begun: &World) -> bool {
        let (past, node, store) = (self.past(host), self.node(peer), self.past(peer).store);
        let has_met = past.met.get(&node).is_some_and(|(met, _)| *met == store);
        let registered = self.registered(host, node);
        let is_spent = registered != begun.registered(host, node) && registered != Some(store);
        self.past(peer).is_successor && !has_met && (is_spent || !past.told.contains_key(&node))
    }
}
