//! The property `every-member-votes`: no replacement or removal gets stuck.

use super::action::Action;
use super::safety::Findings;
use super::world::World;
use paxos_consensus::replica::Role;

pub(super) const EVERY_MEMBER_VOTES: &str = "every-member-votes";
/// How many times the operator inspects the cluster and acts. One time is not enough, because a
/// node that is being replaced refuses `node replace`.
const ROUNDS: usize = 3;

impl World {
    /// Ends the faults in a copy of this world, and checks that all `hosts` then admit each other
    /// and vote for one write. All hosts start with the present release. The operator runs
    /// `node replace` at each host that has not admitted a peer's store and has not learned of the
    /// loss. Then the hosts raise a cluster that is at level 0, and run their background tasks.
    ///
    /// The check can pass only if `hosts` are the members of one cluster, each with its latest
    /// store. Also, a quorum must have kept its stores, unless the cluster is a pair.
    pub fn check_recovery(&self, hosts: &[usize]) -> Findings {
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
            if world.hosts[host].is_release {
                take(&mut world, Action::Upgrade(host));
            }
            if !world.is_up(host) {
                take(&mut world, Action::Restart(host));
            }
        }
        take(&mut world, Action::Listen);
        let begun = world.clone();
        // Keep one host as the leader. An election would make the others save, which could hide a
        // stuck replacement.
        let mut group = hosts.to_vec();
        let is_awaited =
            |peer| hosts.iter().any(|host| world.history(*host).awaited_successors.contains_key(&world.node(peer)));
        // A store that was declared lost in error goes on leading.
        let leads = |host: usize| matches!(world.hosts[host].state().role, Role::Leading(_));
        group.sort_by_key(|host| match is_awaited(*host) {
            true if leads(*host) => 0,
            false if !world.history(*host).is_successor => 1,
            true | false => 2,
        });
        let completes = (0..ROUNDS).any(|_| {
            for (host, peer) in hosts.iter().flat_map(|host| hosts.iter().map(move |peer| (*host, *peer))) {
                if host != peer && world.needs_replace_command(host, peer, &begun) {
                    take(&mut world, Action::Replace(host, peer));
                }
            }
            // A leader that was declared lost is demoted, and a learner cannot lead.
            let settings = world.hosts[group[0]].state().executor.settings.as_ref();
            if settings.is_some_and(|settings| !settings.latest().is_voter(world.node(group[0]))) {
                group.rotate_left(1);
            }
            take(&mut world, Action::Run(group.clone()));
            if world.hosts[group[0]].state().executor.settings.is_none() {
                take(&mut world, Action::Raise(group.clone()));
            }
            for action in [Action::AllBackgroundTasks, Action::Run] {
                take(&mut world, action(group.clone()));
            }
            // The background tasks must finish without a client's write, so the write goes to a
            // copy.
            let mut after = world.clone();
            let voters = take(&mut after, Action::Write(group[0], group.clone()));
            let talks = |host: usize| hosts.iter().all(|peer| host == *peer || after.has_admitted(host, *peer));
            hosts.iter().all(|host| voters.contains(host) && talks(*host))
        });
        found.require(EVERY_MEMBER_VOTES, completes, || {
            "once the faults have ended and the loss is declared at each node, some node stays out".into()
        });
        found
    }

    fn has_admitted(&self, host: usize, peer: usize) -> bool {
        self.history(host)
            .last_admitted
            .get(&self.node(peer))
            .is_some_and(|admitted| admitted.store == self.history(peer).store)
    }

    /// Whether the operator must still run `node replace` for `peer` at `host`. An earlier
    /// declaration no longer counts if the log has since registered a store that was also lost.
    fn needs_replace_command(&self, host: usize, peer: usize, begun: &World) -> bool {
        let history = self.history(host);
        let node = self.node(peer);
        let store = self.history(peer).store;
        let registered = self.registered(host, node);
        let is_spent = registered != begun.registered(host, node) && registered != Some(store);
        // A repair needs no operator.
        self.history(peer).is_successor
            && !self.history(peer).has_files_aside
            && !self.has_admitted(host, peer)
            && (is_spent || history.latest_store_at_declaration.get(&node) != Some(&Some(store)))
    }
}
