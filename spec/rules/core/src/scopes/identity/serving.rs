//! The property that no stranger stops a cluster.
//!
//! From level 1 on, the original disks that have voted for an answered write go on serving for as
//! long as they are a quorum. That holds for every cluster, also one that was bootstrapped by
//! accident, and also where an assumption of the safety properties is broken. A disk drops out only
//! by what happens to itself: it is lost or damaged, or the operator replaces or removes it. Or a
//! copy of it takes its place while it is out of reach, which is just what a move looks like.
//!
//! There are two exceptions. One is the pause of a cluster of one, which this file bounds from both
//! sides. The other is `node recover`, which is no action here.

use super::action::{Action, Founding};
use super::meeting::Meeting;
use super::seen::Event;
use super::world::World;
use paxos_model::identity::Participation;
use paxos_model::replica::ballot::Slot;
use stateright::actor::Id;
use std::collections::BTreeSet;

pub(super) const QUORUM_SERVES: &str = "quorum-keeps-serving";
pub(super) const PAUSED: &str = "sometimes a node pauses for a witness";
/// A pause outlasts the listening period of the call, and ends with the next.
const PAUSE_PERIODS: u8 = 2;

impl World {
    /// At the end of `action`.
    pub(super) fn judge_quorums(&mut self, action: &Action) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].disk.is_some() && self.drops_out(host, action) {
                self.past_mut(host).serves = None;
            } else if self.findings.voters.contains(&host)
                && self.findings.events.iter().any(|it| matches!(it, Event::Written(_)))
            {
                self.past_mut(host).serves =
                    self.hosts[host].state().executor.settings.as_ref().map(|it| it.cluster_id);
            }
        }
        for host in 0..self.hosts.len() {
            let Some(quorum) = self.quorum_of(host) else { continue };
            let fence = self.hosts[host].process().identity.record().fence;
            let takes_part = self.participation(host) != Participation::Excluded;
            self.findings.require(QUORUM_SERVES, takes_part, || {
                format!("hosts {quorum:?} have served on their original disks, and host {host} is fenced: {fence:?}")
            });
            // A fence is not the only way to stop a cluster. So try a write after each meeting with
            // a stranger.
            let is_stranger = |peer: usize| self.is_up(peer) && self.past(peer).lineage != self.past(host).lineage;
            let meets = |event: &Event| matches!(*event, Event::Handshake([a, b], _) if a == host && is_stranger(b) || b == host && is_stranger(a));
            if self.findings.events.iter().any(meets) {
                let is_answered = Meeting::connected(&mut self.clone(), &quorum).write(host);
                self.findings.require(QUORUM_SERVES, is_answered, || {
                    format!("hosts {quorum:?} have served on their original disks, and now answer no write")
                });
            }
        }
    }

    fn drops_out(&self, host: usize, action: &Action) -> bool {
        let node = self.node(host);
        let past = self.past(host);
        let site = self.site(host);
        // A request of the operator may take effect at any later time.
        let is_dismissed = site.declared_lost.contains(&node) || site.dismissed.contains(&node);
        past.is_old_copy
            || site.moved.contains(&past.store)
            || is_dismissed
            || site.alarms.contains(&past.store)
            || *action == Action::Damage(host)
    }

    /// The running hosts that have served with `host`, if they must still be able to.
    fn quorum_of(&self, host: usize) -> Option<Vec<usize>> {
        let serves = |host: usize| self.is_up(host).then(|| self.past(host).serves).flatten();
        let cluster = serves(host).filter(|_| self.past(host).pause == 0)?;
        let hosts = Vec::from_iter((0..self.hosts.len()).filter(|other| serves(*other) == Some(cluster)));
        let nodes = BTreeSet::from_iter(hosts.iter().map(|host| self.node(*host)));
        let is_quorum = |host: &usize| {
            let state = self.hosts[*host].state();
            let configurations = state.executor.configurations(&self.seats[*host].1.configurations);
            configurations.over(state.durable.decided..Slot::MAX).all(|members| members.is_quorum(&nodes))
        };
        hosts.iter().all(is_quorum).then_some(hosts)
    }

    /// `caller`, which is connected to `peers`, tells `host` what it knows of node `meant`.
    pub(super) fn note_claim(
        &mut self,
        (caller, peers): (usize, &[usize]),
        host: usize,
        meant: Id,
        is_at_address: bool,
    ) {
        let own = self.past(host);
        let other = self.past(caller);
        let known = self.registered(caller, meant).or(other.met.get(&meant).map(|(store, _)| *store));
        let is_denied = other.told.contains_key(&meant) || known.is_some_and(|store| store != own.store);
        let is_witness = is_denied && !self.is_blank(caller) && self.participation(caller) != Participation::Excluded;
        let members =
            self.hosts[caller].state().executor.configurations(&self.seats[caller].1.configurations).latest().1;
        let nodes = peers.iter().chain([&caller]).map(|peer| self.node(*peer)).chain([meant]).collect();
        let is_missed = is_at_address && members.members.contains_key(&meant) && members.is_quorum(&nodes);
        let is_alone =
            self.hosts[host].state().executor.settings.as_ref().map_or(self.seat(host).file, |it| it.next_number) == 1;
        let pauses = match own.founding {
            Some(Founding::Restore) => self.is_blank(host),
            Some(Founding::Implicit) => is_alone && is_missed && self.is_immune(host) && own.lineage != other.lineage,
            _ => false,
        };
        if is_witness && pauses {
            self.past_mut(host).pause = PAUSE_PERIODS;
        }
    }

    /// Whether `host` has voted in a cluster that is not at level 0, as far as it can know.
    pub(super) fn is_immune(&self, host: usize) -> bool {
        let is_founding = self.seat(host).is_marked && self.hosts[host].state().executor.applied == 0;
        !self.is_blank(host) && (self.past(host).knows_cluster || is_founding)
    }
}
