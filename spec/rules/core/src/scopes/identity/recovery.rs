//! The property that no replacement or removal is wedged.

use super::action::Action;
use super::judge::Findings;
use super::world::World;
use paxos_model::replica::Role;

pub(super) const EVERY_MEMBER_VOTES: &str = "every-member-votes";
/// How often the operator looks at the cluster. A node that is being replaced refuses the command.
const ROUNDS: usize = 3;

impl World {
    /// Ends the faults in a copy of this world, and judges whether all of `hosts` then admit each
    /// other, and vote for one write. They all start, and the operator runs `node replace` at each
    /// host that has neither met a peer's store nor been told of its loss. Then they do their
    /// chores.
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
        // One host stays the leader: an election would make the others save, and so hide a wedge.
        let mut group = hosts.to_vec();
        let is_awaited = |peer| hosts.iter().any(|host| world.past(*host).told.contains_key(&world.node(peer)));
        // A store that was declared lost in error goes on leading.
        let leads = |host: usize| matches!(world.hosts[host].state().role, Role::Leading(_));
        group.sort_by_key(|host| match is_awaited(*host) {
            true if leads(*host) => 0,
            false if !world.past(*host).is_successor => 1,
            true | false => 2,
        });
        let completes = (0..ROUNDS).any(|_| {
            for (host, peer) in hosts.iter().flat_map(|host| hosts.iter().map(move |peer| (*host, *peer))) {
                if host != peer && world.must_be_told(host, peer, &begun) {
                    take(&mut world, Action::Replace(host, peer));
                }
            }
            for action in [Action::Run, Action::Chores, Action::Run] {
                take(&mut world, action(group.clone()));
            }
            // The chores must get there without the help of a client's write.
            let mut after = world.clone();
            let voters = take(&mut after, Action::Write(group[0], group.clone()));
            let talks = |host: usize| hosts.iter().all(|peer| host == *peer || after.has_met(host, *peer));
            hosts.iter().all(|host| voters.contains(host) && talks(*host))
        });
        found.require(EVERY_MEMBER_VOTES, completes, || {
            "once the faults have ended and the loss is declared at each node, some node stays out".into()
        });
        found
    }

    fn has_met(&self, host: usize, peer: usize) -> bool {
        self.past(host).met.get(&self.node(peer)).is_some_and(|(store, _)| *store == self.past(peer).store)
    }

    /// Whether the operator has yet to tell `host` that `peer` has a new store. A declaration is
    /// spent if the log has since registered a store that was lost, too.
    fn must_be_told(&self, host: usize, peer: usize, begun: &World) -> bool {
        let past = self.past(host);
        let node = self.node(peer);
        let store = self.past(peer).store;
        let registered = self.registered(host, node);
        let is_spent = registered != begun.registered(host, node) && registered != Some(store);
        // A repair needs no operator.
        self.past(peer).is_successor
            && !self.past(peer).has_files_aside
            && !self.has_met(host, peer)
            && (is_spent || past.told_after.get(&node) != Some(&Some(store)))
    }
}
