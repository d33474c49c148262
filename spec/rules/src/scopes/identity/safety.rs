//! The safety properties of the scopes of identity, and their assumptions. `spec/README.md`
//! describes both in prose.
//!
//! Once an assumption is violated in a cluster, the checker stops checking that cluster's writes
//! and fences. All other checks continue.

use super::action::Bootstrap;
use super::ghost::{AdmittedPeer, Demotion, DiskHistory, Lineage, registered_store};
use super::observation::Event;
use super::repair::DAMAGED_FENCED;
use super::restart::{RESTART_KEEPS, lost_in_restart};
use super::serving::{PAUSED, QUORUM_SERVES};
use super::world::{Disk, World};
use crate::properties::participants::Msg;
use paxos_consensus::kv::Answer;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Message, Operation};
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const NO_WRITE_LOST: &str = "no-answered-write-lost";
pub(super) const LOST_VOTER_STAYS_OUT: &str = "lost-voter-stays-out";
pub(super) const ONE_CLUSTER_SERVES: &str = "one-cluster-serves";
pub(super) const HEALTHY_NOT_FENCED: &str = "healthy-is-not-fenced";
pub(super) const REMOVED_IS_NOBODY: &str = "removed-is-nobody";
/// The properties that are checked in every step.
pub(crate) const SAFETY: [&str; 6] =
    [NO_WRITE_LOST, LOST_VOTER_STAYS_OUT, ONE_CLUSTER_SERVES, HEALTHY_NOT_FENCED, QUORUM_SERVES, REMOVED_IS_NOBODY];

pub(super) const WRITE_ANSWERED: &str = "sometimes a write is answered";
pub(super) const NEW_STORE_FENCED: &str = "sometimes a new store is fenced";
pub(crate) const NEW_STORE_VOTES: &str = "sometimes the successor of a lost store votes";
pub(super) const SECOND_CLUSTER_FENCED: &str = "sometimes a node of a second cluster is fenced";
pub(super) const COPY_FENCED: &str = "sometimes a copy is fenced";
pub(super) const OLD_STORE_FENCED: &str = "sometimes a store that was replaced is fenced";
pub(super) const REMOVED_FENCED: &str = "sometimes a removed node is fenced";
pub(super) const FOREIGN_HANDSHAKE: &str = "sometimes nodes of two clusters shake hands";
pub(super) const UNDETECTABLE: &str = "sometimes an assumption is broken";

/// The results of checking one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// The violated properties, each with an explanation.
    pub violated: BTreeMap<&'static str, String>,
    /// The properties that the action exercised, and the witnesses that it reached.
    pub seen: BTreeSet<&'static str>,
    /// The hosts that voted during the action.
    pub voters: BTreeSet<usize>,
    /// The events within the action, in order.
    pub events: Vec<Event>,
    /// The answers that clients received, as text.
    pub answers: Vec<String>,
}

impl Findings {
    pub(crate) fn require(&mut self, property: &'static str, holds: bool, why: impl FnOnce() -> String) {
        self.seen.insert(property);
        if !holds && !self.violated.contains_key(property) {
            self.violated.insert(property, why());
        }
    }

    /// Like [`Self::require`], but a check that passes exercises the property only if `is_event`:
    /// the event has happened without which the property holds vacuously.
    pub(crate) fn require_at_event(
        &mut self,
        property: &'static str,
        is_event: bool,
        holds: bool,
        why: impl FnOnce() -> String,
    ) {
        if is_event || !holds {
            self.require(property, holds, why);
        }
    }
}

impl World {
    /// Checks and records that `host` has admitted `peer`. `peers` lists the hosts that would have
    /// answered a probe from `host` at that time.
    pub(super) fn check_admission(&mut self, host: usize, peer: usize, peers: &[usize]) {
        let node = self.node(peer);
        self.history_mut(host).knows_cluster |= self.has_empty_store(host) && self.history(peer).knows_cluster;
        let declared_at_once = self.history_mut(host).awaited_successors.remove(&node);
        if let Some(at_once) = declared_at_once {
            self.check_replacement(host, peer, at_once);
        }
        // An empty copy of a disk is admitted again, just as its original was.
        let is_readmitted = self.history(peer).is_old_copy && self.site(host).declared_lost.contains(&node);
        let takes_place = self.has_empty_store(peer)
            && (self.history(peer).is_admitted && !self.has_empty_store(host) || is_readmitted);
        self.history_mut(peer).is_replacement |= takes_place;
        let own = self.history(host);
        let other = self.history(peer);
        let last_admitted = own.last_admitted.get(&node).copied();
        let is_known_copy = last_admitted.is_some_and(|admitted @ AdmittedPeer { store, run }| {
            let is_original = |other: &usize| *other != peer && self.history(*other).store == store;
            other.lacks_run(admitted) || store == other.store && run.is_some() && peers.iter().any(is_original)
        });
        let in_log = self.site(host).registered(node);
        let is_later_than_known = last_admitted.is_none_or(|admitted| admitted.store < other.store);
        let is_newer = other.is_admitted && (is_later_than_known || in_log == Some(other.store));
        let is_replaced = !other.is_admitted && self.registered(host, node).is_some_and(|store| store > other.store);
        let applied = self.hosts[host].state().executor.settings.as_ref().map_or(0, |settings| settings.since);
        let is_taken_back = self.site(host).taken_back.get(&other.store).is_some_and(|slot| applied < *slot);
        let is_unknown = declared_at_once.is_none()
            && !is_taken_back
            && (is_replaced || !is_newer && self.knows_other_store(host, peer));
        let is_copy = other.is_old_copy && !own.is_old_copy;
        let is_checked = self.is_checked(host);
        let has_runs = !self.hosts[host].is_release && !self.hosts[peer].is_release;
        let admitted = AdmittedPeer { store: other.store, run: other.runs.last().copied().filter(|_| has_runs) };
        if is_checked {
            self.findings.require(LOST_VOTER_STAYS_OUT, !is_unknown, || {
                format!("host {host} admits host {peer}, and knows another store under that number")
            });
            self.findings.require(LOST_VOTER_STAYS_OUT, !(is_copy && is_known_copy), || {
                format!("host {host} admits the copy at host {peer}, and has verified the original since, or hears it")
            });
        }
        // A copy that lacks what this node has seen is no excuse: `check_connection` judges it.
        if is_copy && !self.is_isolated_copy(peer, host) && !self.has_seen_further(host, peer) {
            self.site_mut(host).moved.extend((!is_known_copy).then_some(admitted.store));
            self.give_up(host);
        }
        if self.history(host).is_old_copy && self.history(peer).is_old_copy && self.host_config(peer).file > 1 {
            self.history_mut(host).has_admitted_copy = true;
        }
        let settings = self.hosts[host].state().executor.settings.as_ref();
        if settings.map_or(usize::from(node) < self.host_config(host).file, |settings| settings.has_had(node)) {
            self.history_mut(host).last_admitted.insert(node, admitted);
        }
        self.note_reported_position(host, peer);
    }

    /// Checks and records that `host` has admitted `peer` in place of a disk that the operator
    /// declared lost at `host`.
    fn check_replacement(&mut self, host: usize, peer: usize, at_once: bool) {
        if at_once {
            let node = self.node(peer);
            self.history_mut(host).seen_disks.remove(&node);
        }
        let own = self.history(host);
        let other = self.history(peer);
        let site = self.site(host);
        let is_release = self.hosts[host].is_release || self.hosts[peer].is_release || other.is_admitted_by_release;
        let brings_log = matches!((own.lineage, other.lineage), (Some(Lineage::Site(_)), Some(Lineage::Second(_))));
        let is_empty = self.has_empty_store(peer);
        let is_wrong = self.would_admit_wrongly(host, peer);
        // At level 0, this disk cannot be distinguished from one that another member has admitted.
        let is_at_level_0 = self.hosts[host].state().executor.settings.is_none();
        let looks_admitted = is_at_level_0 && brings_log && !is_empty && other.is_wrongly_admitted;
        let holds =
            !brings_log || is_release || other.bootstrap_mode == Some(Bootstrap::Init) || is_empty || looks_admitted;
        let has_come_back = site.stores[&self.node(host)] != own.store && site.declared_lost.contains(&self.node(host));
        let takes_copy = at_once && other.is_old_copy;
        let still_leads = brings_log && is_empty && self.is_leading(peer);
        self.findings.require(ONE_CLUSTER_SERVES, holds, || {
            format!("host {host} admits host {peer} in the place of a lost store, with a second cluster's log")
        });
        let is_forced_by_old_store = at_once && has_come_back;
        let takes_lone_copy = takes_copy && self.is_quorum_alone(peer);
        if is_forced_by_old_store || takes_lone_copy || still_leads || looks_admitted {
            self.site_mut(host).is_given_up = true;
            self.findings.seen.insert(UNDETECTABLE);
        }
        let history = &mut self.hosts[peer].disk_mut().history;
        history.is_admitted = true;
        history.is_wrongly_admitted |= is_wrong;
        if brings_log && is_empty {
            history.lineage = None;
        }
        if takes_copy {
            // By forcing the replacement, the operator has made this copy the valid disk.
            history.is_old_copy = false;
            history.is_forced_copy = true;
            self.ghost.latest_runs[history.store as usize - 1] = history.runs.last().copied();
        }
    }

    fn is_leading(&self, host: usize) -> bool {
        matches!(self.hosts[host].state().role, paxos_consensus::replica::Role::Leading(_))
    }

    /// Records that `host` is connected to `peer`. A connection that was opened before the log of
    /// `host` registered the peer's disk ID counts as an admission from now on.
    pub(super) fn note_connection(&mut self, host: usize, peer: usize) {
        let node = self.node(peer);
        let other = self.history(peer);
        let has_runs = !self.hosts[host].is_release && !self.hosts[peer].is_release;
        let admitted = AdmittedPeer { store: other.store, run: other.runs.last().copied().filter(|_| has_runs) };
        if !self.history(host).last_admitted.contains_key(&node) && self.registered(host, node) == Some(other.store) {
            self.history_mut(host).last_admitted.insert(node, admitted);
        }
    }

    /// Whether `host` considers itself the only voter of some future slot. A disk that is copied at
    /// such a time can form a cluster by itself.
    fn is_quorum_alone(&self, host: usize) -> bool {
        let state = self.hosts[host].state();
        let configurations = state.executor.configurations(&self.host_configs[host].replica.configurations);
        configurations.over(state.durable.decided..Slot::MAX).any(|members| members.voters().eq([self.node(host)]))
    }

    /// Whether the operator has isolated `copy` from `host`: their configuration files share no
    /// address, and the copy can detect that all nodes have moved.
    fn is_isolated_copy(&self, copy: usize, host: usize) -> bool {
        let is_shared = |address: &usize| self.host_config(host).addresses.contains(address);
        !self.host_config(copy).addresses.iter().any(is_shared) && !self.history(copy).is_lone_copy
    }

    /// Checks that `host` does not vote in `slot` while the lost disk that it replaces still counts
    /// as a voter there.
    ///
    /// A candidate may hold the lost disk's promise for every slot before the demotion takes
    /// effect. Choosing a second value with that promise would need a window of three slots, so the
    /// vote itself is treated as the violation.
    fn check_vote(&mut self, host: usize, slot: Slot) {
        let node = self.node(host);
        let site = self.site(host);
        let needs_demotion = self.is_checked(host) && !site.forced.contains(&node);
        if let Some(&Demotion { store: lost, effective_from: ruling }) =
            site.demoted.get(&node).filter(|_| needs_demotion)
        {
            let holds = self.history(host).store <= lost || slot >= ruling;
            self.findings.require(LOST_VOTER_STAYS_OUT, holds, || {
                format!(
                    "host {host} votes in slot {slot}, where the lost store counts: its demotion rules from {ruling}"
                )
            });
        }
    }

    /// Checks that `host` may send `message`, and records any promise or vote in it.
    pub(super) fn check_sent(&mut self, host: usize, message: &Msg) {
        if matches!(message, Message::Heartbeat { .. }) {
            self.note_leading(host);
        }
        if !takes_part(message) {
            return;
        }
        if let Message::Accepted { slot, .. } = message {
            self.check_vote(host, *slot);
            self.findings.voters.insert(host);
            self.history_mut(host).has_voted = true;
        }
        let node = self.node(host);
        let store = self.history(host).store;
        let is_first_voter = *self.site_mut(host).first_voters.get_or_insert_with(node, || store) == store;
        self.check_bootstrap(host, is_first_voter);
        let history = self.history(host);
        // A disk that is lost before its first promise has forgotten nothing.
        let is_new_member = is_first_voter && (history.bootstrap_mode.is_none() || self.waits_for_all(host));
        if history.is_successor && !history.is_admitted && !history.is_old_copy && !is_new_member {
            let is_excused = match history.bootstrap_mode {
                Some(Bootstrap::Implicit | Bootstrap::Majority | Bootstrap::Restore) => history.has_gone_ahead,
                Some(Bootstrap::Init) => true,
                Some(Bootstrap::RequireInit) | None => false,
            };
            self.findings.require(LOST_VOTER_STAYS_OUT, is_excused, || {
                format!("host {host} promises or votes in the place of a lost store, and was not admitted")
            });
            self.history_mut(host).is_impostor |= is_excused;
        }
        if matches!(message, Message::Accept { .. }) {
            self.note_leading(host);
        }
        if self.history(host).is_impostor {
            self.give_up(host);
        }
        if matches!(self.history(host), DiskHistory { is_successor: true, is_admitted: true, has_voted: true, .. }) {
            self.findings.seen.insert(NEW_STORE_VOTES);
        }
    }

    /// Checks that `message` may pass between the two hosts, and records which cluster's log the
    /// receiver now follows.
    pub(super) fn check_delivery(&mut self, from: usize, to: usize, message: &Msg) {
        if from == to {
            return;
        }
        self.check_not_removed(self.node(from), to);
        self.check_not_removed(self.node(to), from);
        let sender = self.history(from);
        let receiver = self.history(to);
        let lineage = sender.lineage;
        let is_impostor = sender.is_impostor && takes_part(message);
        match (lineage, receiver.lineage) {
            (Some(one), Some(other)) if one != other => {
                let can_distinguish = self.detects_other_cluster(from, to) || self.detects_other_cluster(to, from);
                self.findings.require(ONE_CLUSTER_SERVES, !can_distinguish, || {
                    format!("a message passes from host {from} to host {to}, which belongs to another cluster")
                });
                self.give_up(from);
                self.give_up(to);
            }
            (Some(_), None) if carries_log(message) => {
                let is_foreign = matches!(lineage, Some(Lineage::Site(site)) if site != self.host_config(to).site);
                let is_copied = sender.is_old_copy;
                let history = self.history_mut(to);
                history.lineage = lineage;
                history.has_gone_ahead |= history.is_successor && !history.has_evidence && !history.is_admitted;
                if is_foreign {
                    self.give_up(from);
                }
                // A node with an empty disk cannot distinguish an old copy from the original.
                if is_copied {
                    self.give_up(to);
                }
            }
            (None, None) => self.history_mut(to).is_impostor |= is_impostor,
            _ => {}
        }
        if is_impostor {
            self.give_up(to);
        }
    }

    /// Whether `host` can detect that `other` belongs to a different cluster. That requires `host`
    /// to have a cluster ID. Then `other` must have a different ID, or must have applied a slot at
    /// level 0 although the cluster of `host` began at level 1.
    fn detects_other_cluster(&self, host: usize, other: usize) -> bool {
        let own = self.hosts[host].state();
        let other = &self.hosts[other].state().executor;
        let raises =
            |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(_), .. });
        let is_founded = own.durable.log.get(&0).is_some_and(|entry| entry.operations().iter().any(raises));
        let began_at_level_1 = is_founded && self.host_config(host).is_marked && self.host_config(host).file > 0;
        match (&own.executor.settings, &other.settings) {
            (Some(own), Some(other)) => own.cluster_id != other.cluster_id,
            (Some(_), None) => began_at_level_1 && other.applied > 0,
            (None, _) => false,
        }
    }

    /// Checks a message between `host` and node `node`: `host` must not have applied the complete
    /// removal of that node.
    pub(super) fn check_not_removed(&mut self, node: Id, host: usize) {
        if let Some(&complete) = self.site(host).removed.get(&node).filter(|_| self.is_checked(host)) {
            let holds = self.hosts[host].state().executor.applied < complete;
            self.findings.require(REMOVED_IS_NOBODY, holds, || {
                format!("host {host} talks with node {}, and has applied its whole removal", usize::from(node))
            });
        }
    }

    /// Compares the entries that `host` has decided from slot `first` on with its cluster's log,
    /// and records changes of the members.
    pub(super) fn check_decisions(&mut self, host: usize, first: Slot) {
        self.history_mut(host).knows_cluster |= self.hosts[host].state().executor.settings.is_some();
        if !self.is_checked(host) {
            return;
        }
        let is_at_risk = self.are_answered_writes_at_risk(host);
        let state = self.hosts[host].state();
        let site = self.host_configs[host].host_config.site;
        let site = self.ghost.sites.get_or_insert_with(site, Default::default);
        for (slot, entry) in state.durable.log.range(first..state.durable.decided) {
            match site.log.get(*slot as usize) {
                Some(known) => self.findings.require_at_event(NO_WRITE_LOST, is_at_risk, known == entry, || {
                    format!("host {host} decides another entry in slot {slot} than was decided there before")
                }),
                None => Arc::make_mut(&mut site.log).push(entry.clone()),
            }
        }
        let is_later = |settings: &&Arc<Settings>| site.settings.as_ref().is_none_or(|old| old.since < settings.since);
        if let Some(settings) = state.executor.settings.as_ref().filter(is_later) {
            for node in (0..settings.next_number).map(Id::from) {
                if !settings.latest().members.contains_key(&node) {
                    site.removed.get_or_insert_with(node, || settings.complete_at());
                }
                let has_voted = site.settings.as_ref().is_some_and(|old| old.latest().is_voter(node));
                let store = registered_store(settings, node);
                let taken_back = store.filter(|_| store < site.registered(node));
                site.taken_back.extend(taken_back.map(|store| (store, settings.since)));
                let is_demoted = has_voted && settings.latest().members.get(&node) == Some(&Role::Learner);
                if let Some(store) = store.filter(|_| is_demoted) {
                    site.demoted.insert(node, Demotion { store, effective_from: settings.configurations.latest().0 });
                }
            }
            site.settings = Some(Arc::clone(settings));
        }
    }

    /// Whether the cluster of `host` has answered a write, and one of its disks was lost or an old
    /// copy was started.
    fn are_answered_writes_at_risk(&self, host: usize) -> bool {
        let site = self.site(host);
        let is_copy = |disk: &Disk| disk.history.is_old_copy || disk.history.is_forced_copy;
        let has_copy = self.hosts.iter().filter_map(|host| host.disk.as_ref()).any(is_copy);
        !site.answered.is_empty() && (site.has_lost_disk || !site.declared_lost.is_empty() || has_copy)
    }

    /// Checks that `host` may answer a client: it must not serve a second cluster after it has
    /// received evidence of the first.
    fn check_answer(&mut self, host: usize) {
        let DiskHistory { lineage, has_evidence, is_replacement, is_wrongly_admitted, pause, .. } = *self.history(host);
        if matches!(lineage, Some(Lineage::Second(_))) || self.host_config(host).in_place_of.is_some() {
            self.findings.require(
                ONE_CLUSTER_SERVES,
                !has_evidence && pause == 0 || is_replacement || is_wrongly_admitted,
                || format!("host {host} serves a second cluster, and has heard a witness of the first"),
            );
        }
    }

    pub(super) fn check_write(&mut self, host: usize, tag: u8) {
        self.check_answer(host);
        if self.is_checked(host) {
            self.site_mut(host).answered.insert(tag);
            self.findings.seen.insert(WRITE_ANSWERED);
        }
    }

    pub(super) fn check_read(&mut self, host: usize, answer: &Answer) {
        self.check_answer(host);
        if self.is_checked(host) {
            let shows = |tag: &u8| matches!(answer, Answer::Keys(keys) if keys.contains(&tag.to_string().into()));
            let lost = self.site(host).answered.iter().copied().find(|tag| !shows(tag));
            let is_at_risk = self.are_answered_writes_at_risk(host);
            self.findings.require_at_event(NO_WRITE_LOST, is_at_risk, lost.is_none(), || {
                format!("a read at host {host} does not show write {}, which was answered", lost.unwrap_or_default())
            });
        }
    }

    /// Checks that a restart of `host` would lose no identity state.
    ///
    /// Supervisors restart a fenced node, and a peer that knows of a lost disk may restart at any
    /// time. So anything that a restart loses could let a node vote in place of a lost disk.
    pub(super) fn check_restart(&mut self, host: usize, is_starting: bool) {
        let at = &self.hosts[host];
        let saved = if is_starting { &at.disk().record } else { at.process().identity.record() };
        let lost = lost_in_restart(self.node(host), saved, &self.view(host));
        if saved.fence.is_some() || lost.is_some() {
            self.findings.require(LOST_VOTER_STAYS_OUT, lost.is_none(), || lost.clone().unwrap_or_default());
        }
        self.findings.require(RESTART_KEEPS, lost.is_none(), || lost.unwrap_or_default());
    }

    /// Checks that no healthy host is fenced. Runs at the end of each action.
    pub(super) fn check_fences(&mut self) {
        for host in 0..self.hosts.len() {
            if !self.is_up(host) {
                continue;
            }
            self.check_restart(host, false);
            let waits = self.hosts[host].process().identity.paused_by_peer().is_some();
            let excuse = self.why_not_healthy(host);
            let is_fenced = self.is_fenced(host) || waits;
            if !is_fenced && self.history(host).is_contested {
                self.history_mut(host).is_contested = false;
            }
            match excuse {
                Some(witness) if is_fenced => _ = self.findings.seen.insert(witness),
                Some(_) => {}
                None => {
                    let fence = self.hosts[host].process().identity.record().fence;
                    self.findings.require(HEALTHY_NOT_FENCED, !is_fenced, || {
                        format!("host {host} is healthy, and fenced: {fence:?}")
                    });
                }
            }
        }
    }

    /// The reason why `host` may rightly be fenced, as the name of the witness that such a fence
    /// reaches. `None` if the host is healthy.
    fn why_not_healthy(&self, host: usize) -> Option<&'static str> {
        let node = self.node(host);
        let history = self.history(host);
        let site = self.site(host);
        let is_latest = site.stores[&node] == history.store;
        let may_be_lost_disk = history.bootstrap_mode != Some(Bootstrap::Init) && self.has_empty_store(host);
        let is_overtaken = history.bootstrap_mode.is_none()
            && !history.has_voted
            && site.registered(node).is_some_and(|store| store != history.store);
        if self.hosts[host].process().repairs.successor.is_some() {
            Some(DAMAGED_FENCED)
        } else if history.is_old_copy || history.is_detected_copy {
            Some(COPY_FENCED)
        } else if history.pause > 0 {
            Some(PAUSED)
        } else if history.bootstrap_mode == Some(Bootstrap::Restore) && self.has_empty_store(host) {
            None
        } else if matches!(history.lineage, Some(Lineage::Second(_))) {
            Some(SECOND_CLUSTER_FENCED)
        } else if self.host_config(host).in_place_of.is_some() && history.has_evidence {
            Some(if self.has_empty_store(host) { NEW_STORE_FENCED } else { SECOND_CLUSTER_FENCED })
        } else if site.removed.contains_key(&node) {
            Some(REMOVED_FENCED)
        } else if may_be_lost_disk || history.is_successor && !(history.is_admitted && history.has_voted) {
            Some(NEW_STORE_FENCED)
        } else if !is_latest && site.declared_lost.contains(&node) || is_overtaken || self.is_repaired(host) {
            Some(OLD_STORE_FENCED)
        } else if site.is_given_up || history.is_contested {
            Some(UNDETECTABLE)
        } else {
            None
        }
    }
}

/// Whether `message` belongs to phase 1 or 2 of Paxos, so that its sender counts in a quorum.
fn takes_part(message: &Msg) -> bool {
    matches!(
        message,
        Message::Prepare { .. } | Message::Promise { .. } | Message::Accept { .. } | Message::Accepted { .. }
    )
}

/// Whether `message` makes its receiver take part in the sender's log.
fn carries_log(message: &Msg) -> bool {
    matches!(
        message,
        Message::Promise { .. } | Message::Accept { .. } | Message::Heartbeat { .. } | Message::Decided { .. }
    )
}
