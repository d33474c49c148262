//! The property `quorum-keeps-serving`: no foreign node can stop a cluster.
//!
//! From level 1 on, the original disks that have voted for an answered write keep serving as long
//! as they form a quorum. This holds for every cluster, even one that was bootstrapped by accident
//! or that violates an assumption of the safety properties. A disk drops out only if it is lost or
//! damaged, if the operator replaces or removes it, or if a copy takes its place while it is
//! unreachable. To peers, that last case looks like a move to a new address.
//!
//! There are two exceptions. One is the pause of a single-node cluster, for which this file checks
//! both the shortest and the longest duration. The other is `node recover`, which is not modelled.

use super::action::{Action, Bootstrap};
use super::observation::Event;
use super::transport::Transport;
use super::world::World;
use paxos_consensus::identity::Participation;
use paxos_consensus::replica::ballot::Slot;
use stateright::actor::Id;
use std::collections::BTreeSet;

pub(super) const QUORUM_SERVES: &str = "quorum-keeps-serving";
pub(super) const PAUSED: &str = "sometimes a node pauses for a witness";
/// A pause lasts for the rest of the current listening period, and for one more.
const PAUSE_PERIODS: u8 = 2;

impl World {
    /// Checks that every quorum which has served a write can still serve. Runs at the end of
    /// `action`.
    pub(super) fn check_quorums(&mut self, action: &Action) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].disk.is_some() && self.drops_out(host, action) {
                self.history_mut(host).serves = None;
            } else if self.findings.voters.contains(&host)
                && self.findings.events.iter().any(|event| matches!(event, Event::Written(_)))
            {
                self.history_mut(host).serves =
                    self.hosts[host].state().executor.settings.as_ref().map(|settings| settings.cluster_id);
            }
        }
        for host in 0..self.hosts.len() {
            let Some(quorum) = self.quorum_of(host) else { continue };
            let fence = self.hosts[host].process().identity.record().fence;
            let takes_part = self.participation(host) != Participation::Excluded;
            self.findings.require(QUORUM_SERVES, takes_part, || {
                format!("hosts {quorum:?} have served on their original disks, and host {host} is fenced: {fence:?}")
            });
            // A cluster can also be stopped without a fence, so try a write after each handshake
            // with a foreign node.
            let is_foreign = |peer: usize| self.is_up(peer) && self.history(peer).lineage != self.history(host).lineage;
            let is_foreign_handshake = |event: &Event| {
                let Event::Handshake([caller, callee], _) = *event else { return false };
                caller == host && is_foreign(callee) || callee == host && is_foreign(caller)
            };
            if self.findings.events.iter().any(is_foreign_handshake) {
                let mut probed = self.clone();
                let is_answered = Transport::connected(&mut probed, &quorum).write(host);
                // The write can complete a promotion, after which the hosts are too few.
                self.findings.require(QUORUM_SERVES, is_answered || !probed.is_quorum_at_each(&quorum), || {
                    format!("hosts {quorum:?} have served on their original disks, and now answer no write")
                });
            }
        }
    }

    fn drops_out(&self, host: usize, action: &Action) -> bool {
        let node = self.node(host);
        let history = self.history(host);
        let site = self.site(host);
        // A request of the operator may take effect at any later time.
        let is_dismissed = site.declared_lost.contains(&node) || site.dismissed.contains(&node);
        history.is_old_copy
            || site.moved.contains(&history.store)
            || is_dismissed
            || site.alarms.contains(&history.store)
            || *action == Action::Damage(host)
    }

    /// The running hosts that have served a write together with `host`, if they are still required
    /// to serve.
    fn quorum_of(&self, host: usize) -> Option<Vec<usize>> {
        let serves = |host: usize| self.is_up(host).then(|| self.history(host).serves).flatten();
        let cluster = serves(host).filter(|_| self.history(host).pause == 0)?;
        let hosts = Vec::from_iter((0..self.hosts.len()).filter(|other| serves(*other) == Some(cluster)));
        self.is_quorum_at_each(&hosts).then_some(hosts)
    }

    /// Whether each of `hosts` counts them as a quorum of all its undecided slots.
    fn is_quorum_at_each(&self, hosts: &[usize]) -> bool {
        let nodes = BTreeSet::from_iter(hosts.iter().map(|host| self.node(*host)));
        let is_quorum = |host: &usize| {
            let state = self.hosts[*host].state();
            let configurations = state.executor.configurations(&self.host_configs[*host].replica.configurations);
            configurations.over(state.durable.decided..Slot::MAX).all(|members| members.is_majority(&nodes))
        };
        hosts.iter().all(is_quorum)
    }

    /// Records that `caller` reports to `host` what it knows about node `meant`, which may make
    /// `host` pause. `peers` are the hosts that `caller` is connected to.
    pub(super) fn note_claim(&mut self, caller: usize, peers: &[usize], host: usize, meant: Id, is_at_address: bool) {
        let own = self.history(host);
        let other = self.history(caller);
        let known = self.registered(caller, meant).or(other.last_admitted.get(&meant).map(|admitted| admitted.store));
        let is_denied = other.awaited_successors.contains_key(&meant) || known.is_some_and(|store| store != own.store);
        let is_witness =
            is_denied && !self.has_empty_store(caller) && self.participation(caller) != Participation::Excluded;
        let members = self.hosts[caller]
            .state()
            .executor
            .configurations(&self.host_configs[caller].replica.configurations)
            .latest()
            .1;
        let nodes = peers.iter().chain([&caller]).map(|peer| self.node(*peer)).chain([meant]).collect();
        let is_missed = is_at_address && members.members.contains_key(&meant) && members.is_majority(&nodes);
        let settings = self.hosts[host].state().executor.settings.as_ref();
        let is_alone = settings.map_or(self.host_config(host).file, |settings| settings.next_number) == 1;
        let pauses = match own.bootstrap_mode {
            Some(Bootstrap::Restore) => self.has_empty_store(host),
            Some(Bootstrap::Implicit | Bootstrap::Majority) => {
                is_alone && is_missed && self.is_above_level_0(host) && own.lineage != other.lineage
            }
            _ => false,
        };
        if is_witness && pauses {
            self.history_mut(host).pause = PAUSE_PERIODS;
        }
    }

    /// Whether `host` has voted in a cluster that it knows to be above level 0.
    pub(super) fn is_above_level_0(&self, host: usize) -> bool {
        let is_bootstrapping = self.host_config(host).is_marked && self.hosts[host].state().executor.applied == 0;
        !self.has_empty_store(host) && (self.history(host).knows_cluster || is_bootstrapping)
    }
}
