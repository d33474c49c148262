//! The safety properties, and what they assume. `spec/README.md` says the same in words.
//!
//! Where an assumption is broken, the judge gives up on the writes and the fences
//! of that cluster. It goes on judging the rest.

use super::action::Founding;
use super::past::{Lineage, Past, registered_store};
use super::repair::DAMAGED_FENCED;
use super::restart::{RESTART_KEEPS, lost_in_restart};
use super::seen::Event;
use super::serving::{PAUSED, QUORUM_SERVES};
use super::world::World;
use crate::properties::participants::Msg;
use paxos_model::kv::Answer;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Role;
use paxos_model::replica::message::{Act, Message, Operation};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const NO_WRITE_LOST: &str = "no-answered-write-lost";
pub(super) const LOST_VOTER_STAYS_OUT: &str = "lost-voter-stays-out";
pub(super) const ONE_CLUSTER_SERVES: &str = "one-cluster-serves";
pub(super) const HEALTHY_NOT_FENCED: &str = "healthy-is-not-fenced";
pub(super) const REMOVED_IS_NOBODY: &str = "removed-is-nobody";
/// The properties that are judged in every step.
pub(crate) const SAFETY: [&str; 6] =
    [NO_WRITE_LOST, LOST_VOTER_STAYS_OUT, ONE_CLUSTER_SERVES, HEALTHY_NOT_FENCED, QUORUM_SERVES, REMOVED_IS_NOBODY];

pub(super) const WRITE_ANSWERED: &str = "sometimes a write is answered";
pub(super) const NEW_STORE_FENCED: &str = "sometimes a new store is fenced";
pub(crate) const NEW_STORE_VOTES: &str = "sometimes the successor of a lost store votes";
pub(super) const SECOND_CLUSTER_FENCED: &str = "sometimes a node of a second cluster is fenced";
pub(super) const COPY_FENCED: &str = "sometimes a copy is fenced";
pub(super) const OLD_STORE_FENCED: &str = "sometimes a store that was replaced is fenced";
pub(super) const REMOVED_FENCED: &str = "sometimes a removed node is fenced";
pub(super) const FOREIGN_MET: &str = "sometimes nodes of two clusters shake hands";
pub(super) const UNDETECTABLE: &str = "sometimes an assumption is broken";

/// What the judge has found in one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// The properties that are violated, each with the reason.
    pub violated: BTreeMap<&'static str, String>,
    /// The properties that had something to judge, and the witnesses that were seen.
    pub seen: BTreeSet<&'static str>,
    /// The hosts that have voted.
    pub voters: BTreeSet<usize>,
    /// What has happened, in order.
    pub events: Vec<Event>,
    /// What clients were told, in words.
    pub answers: Vec<String>,
}

impl Findings {
    pub(crate) fn require(&mut self, property: &'static str, holds: bool, why: impl FnOnce() -> String) {
        self.seen.insert(property);
        if !holds && !self.violated.contains_key(property) {
            self.violated.insert(property, why());
        }
    }
}

impl World {
    /// `host` has admitted `peer`, while `peers` would have answered it.
    pub(super) fn judge_admission(&mut self, host: usize, peer: usize, peers: &[usize]) {
        let node = self.node(peer);
        self.past_mut(host).knows_cluster |= self.is_blank(host) && self.past(peer).knows_cluster;
        let told = self.past_mut(host).told.remove(&node);
        if let Some(at_once) = told {
            self.judge_replacement(host, peer, at_once);
        }
        // A blank copy gets the admission of its original again.
        let is_readmitted = self.past(peer).is_old_copy && self.site(host).declared_lost.contains(&node);
        let takes_place = self.is_blank(peer) && (self.past(peer).is_admitted && !self.is_blank(host) || is_readmitted);
        self.past_mut(peer).is_replacement |= takes_place;
        let own = self.past(host);
        let other = self.past(peer);
        let met = own.met.get(&node).copied();
        let is_known_copy = met.is_some_and(|(store, run)| {
            let is_original = |other: &usize| *other != peer && self.past(*other).store == store;
            other.lacks_run((store, run)) || store == other.store && run.is_some() && peers.iter().any(is_original)
        });
        let in_log = self.site(host).registered(node);
        let is_newer =
            other.is_admitted && (met.is_none_or(|(store, _)| store < other.store) || in_log == Some(other.store));
        let is_replaced = !other.is_admitted && self.registered(host, node).is_some_and(|store| store > other.store);
        let applied = self.hosts[host].state().executor.settings.as_ref().map_or(0, |settings| settings.since);
        let is_taken_back = self.site(host).taken_back.get(&other.store).is_some_and(|slot| applied < *slot);
        let is_unknown =
            told.is_none() && !is_taken_back && (is_replaced || !is_newer && self.knows_other_store(host, peer));
        let is_copy = other.is_old_copy && !own.is_old_copy;
        let is_judged = self.is_judged(host);
        let has_runs = !self.hosts[host].is_release && !self.hosts[peer].is_release;
        let meeting = (other.store, other.runs.last().copied().filter(|_| has_runs));
        if is_judged {
            self.findings.require(LOST_VOTER_STAYS_OUT, !is_unknown, || {
                format!("host {host} admits host {peer}, and knows another store under that number")
            });
            self.findings.require(LOST_VOTER_STAYS_OUT, !(is_copy && is_known_copy), || {
                format!("host {host} admits the copy at host {peer}, and has met the original since, or hears it")
            });
        }
        if is_copy && !self.is_kept_apart(peer, host) {
            self.site_mut(host).moved.extend((!is_known_copy).then_some(meeting.0));
            self.give_up(host);
        }
        if self.past(host).is_old_copy && self.past(peer).is_old_copy && self.seat(peer).file > 1 {
            self.past_mut(host).has_met_copy = true;
        }
        let settings = self.hosts[host].state().executor.settings.as_ref();
        if settings.map_or(usize::from(node) < self.seat(host).file, |settings| settings.has_had(node)) {
            self.past_mut(host).met.insert(node, meeting);
        }
    }

    /// `host` has admitted `peer` in the place of a store that the operator has declared lost
    /// there.
    fn judge_replacement(&mut self, host: usize, peer: usize, at_once: bool) {
        let own = self.past(host);
        let other = self.past(peer);
        let site = self.site(host);
        let is_release = self.hosts[host].is_release || self.hosts[peer].is_release || other.is_beside_release;
        let brings_log = matches!((own.lineage, other.lineage), (Some(Lineage::Site(_)), Some(Lineage::Second(_))));
        let is_blank = self.is_blank(peer);
        let is_wrong = self.would_admit_wrongly(host, peer);
        // At level 0 it looks like a store that another member has admitted.
        let is_at_level_0 = self.hosts[host].state().executor.settings.is_none();
        let looks_admitted = is_at_level_0 && brings_log && !is_blank && other.is_wrongly_admitted;
        let holds = !brings_log || is_release || other.founding == Some(Founding::Init) || is_blank || looks_admitted;
        let has_come_back = site.stores[&self.node(host)] != own.store && site.declared_lost.contains(&self.node(host));
        let takes_copy = at_once && other.is_old_copy;
        let still_leads = brings_log && is_blank && self.is_leading(peer);
        // At level 0 no log says which of two successors is the later one.
        let was_met = own.met.get(&self.node(peer)).is_some_and(|(store, _)| *store == other.store);
        let runs_again = !at_once && site.settings.is_none() && other.is_admitted && other.is_old_copy && was_met;
        self.findings.require(ONE_CLUSTER_SERVES, holds, || {
            format!("host {host} admits host {peer} in the place of a lost store, with a second cluster's log")
        });
        if at_once && has_come_back
            || takes_copy && self.is_quorum_alone(peer)
            || still_leads
            || runs_again
            || looks_admitted
        {
            self.site_mut(host).is_given_up = true;
            self.findings.seen.insert(UNDETECTABLE);
        }
        let past = &mut self.hosts[peer].disk_mut().past;
        past.is_admitted = true;
        past.is_wrongly_admitted |= is_wrong;
        if brings_log && is_blank {
            past.lineage = None;
        }
        if takes_copy {
            // The operator has made this copy the store.
            (past.is_old_copy, past.is_forced_copy) = (false, true);
            self.judge.latest_runs[past.store as usize - 1] = past.runs.last().copied();
        }
    }

    fn is_leading(&self, host: usize) -> bool {
        matches!(self.hosts[host].state().role, paxos_model::replica::Role::Leading(_))
    }

    /// `host` has a connection with `peer`. If it was made before the log of `host` registered the
    /// peer's store, it counts as their meeting from now on.
    pub(super) fn note_connection(&mut self, host: usize, peer: usize) {
        let node = self.node(peer);
        let other = self.past(peer);
        let has_runs = !self.hosts[host].is_release && !self.hosts[peer].is_release;
        let meeting = (other.store, other.runs.last().copied().filter(|_| has_runs));
        if !self.past(host).met.contains_key(&node) && self.registered(host, node) == Some(other.store) {
            self.past_mut(host).met.insert(node, meeting);
        }
    }

    /// Whether `host` is the only voter that it knows for a slot to come. A copy from such a time
    /// is a cluster of its own.
    fn is_quorum_alone(&self, host: usize) -> bool {
        let state = self.hosts[host].state();
        let configurations = state.executor.configurations(&self.seats[host].1.configurations);
        configurations.over(state.durable.decided..Slot::MAX).any(|members| members.voters().eq([self.node(host)]))
    }

    /// Whether the operator has done what keeps `copy` from calling `host`: their files have no
    /// address in common, and the copy can tell that all nodes have moved.
    fn is_kept_apart(&self, copy: usize, host: usize) -> bool {
        let is_shared = |address: &usize| self.seat(host).addresses.contains(address);
        !self.seat(copy).addresses.iter().any(is_shared) && !self.past(copy).is_lone_copy
    }

    /// `host` votes in `slot`. A candidate may hold a lost store's promise for each slot before its
    /// demotion rules. It takes a window of three slots to choose a second value with that promise,
    /// so the vote itself is judged.
    fn judge_vote(&mut self, host: usize, slot: Slot) {
        let node = self.node(host);
        let site = self.site(host);
        let needs_demotion = self.is_judged(host) && !site.forced.contains(&node);
        if let Some(&(lost, ruling)) = site.demoted.get(&node).filter(|_| needs_demotion) {
            let holds = self.past(host).store <= lost || slot >= ruling;
            self.findings.require(LOST_VOTER_STAYS_OUT, holds, || {
                format!(
                    "host {host} votes in slot {slot}, where the lost store counts: its demotion rules from {ruling}"
                )
            });
        }
    }

    /// `host` sends `message`.
    pub(super) fn judge_sent(&mut self, host: usize, message: &Msg) {
        if matches!(message, Message::Heartbeat { .. }) {
            self.note_leading(host);
        }
        if !takes_part(message) {
            return;
        }
        if let Message::Accepted { slot, .. } = message {
            self.judge_vote(host, *slot);
            self.findings.voters.insert(host);
            self.past_mut(host).has_voted = true;
        }
        let node = self.node(host);
        let store = self.past(host).store;
        let is_first_voter = *self.site_mut(host).first_voters.get_or_insert_with(node, || store) == store;
        let past = self.past(host);
        // A learner that is lost before its first promise has forgotten nothing.
        let is_new_member = past.founding.is_none() && is_first_voter;
        if past.is_successor && !past.is_admitted && !past.is_old_copy && !is_new_member {
            let is_excused = match past.founding {
                Some(Founding::Implicit | Founding::Restore) => past.has_gone_ahead,
                Some(Founding::Init) => true,
                Some(Founding::RequireInit) | None => false,
            };
            self.findings.require(LOST_VOTER_STAYS_OUT, is_excused, || {
                format!("host {host} promises or votes in the place of a lost store, and was not admitted")
            });
            self.past_mut(host).is_impostor |= is_excused;
        }
        if matches!(message, Message::Accept { .. }) {
            self.note_leading(host);
        }
        if self.past(host).is_impostor || !self.is_replaced_safely(host) {
            self.give_up(host);
        }
        if matches!(self.past(host), Past { is_successor: true, is_admitted: true, has_voted: true, .. }) {
            self.findings.seen.insert(NEW_STORE_VOTES);
        }
    }

    /// Whether the operator has done what a replacement at level 0 needs, now that `host` takes
    /// part: the store that was declared lost stays away, and in a cluster of more than three every
    /// other node has restarted since the loss.
    fn is_replaced_safely(&self, host: usize) -> bool {
        let node = self.node(host);
        let site = self.site(host);
        let nodes = self.seat(host).file;
        let Some(running) = site.running_at_loss.get(&node) else { return true };
        if site.settings.is_some() || !site.declared_lost.contains(&node) {
            true
        } else if site.stores[&node] == self.past(host).store {
            nodes <= 3 || self.runs_beside(host).all(|run| !running.contains(&run))
        } else {
            nodes <= 2
        }
    }

    /// `message` passes from one host to another.
    pub(super) fn judge_delivery(&mut self, from: usize, to: usize, message: &Msg) {
        if from == to {
            return;
        }
        self.judge_late_delivery(self.node(from), to);
        self.judge_late_delivery(self.node(to), from);
        let sender = self.past(from);
        let receiver = self.past(to);
        let lineage = sender.lineage;
        let is_impostor = sender.is_impostor && takes_part(message);
        match (lineage, receiver.lineage) {
            (Some(one), Some(other)) if one != other => {
                let can_tell = self.can_tell_apart(from, to) || self.can_tell_apart(to, from);
                self.findings.require(ONE_CLUSTER_SERVES, !can_tell, || {
                    format!("a message passes from host {from} to host {to}, which belongs to another cluster")
                });
                self.give_up(from);
                self.give_up(to);
            }
            (Some(_), None) if carries_log(message) => {
                let is_foreign = matches!(lineage, Some(Lineage::Site(site)) if site != self.seat(to).site);
                let is_copied = sender.is_old_copy;
                let past = self.past_mut(to);
                past.lineage = lineage;
                past.has_gone_ahead |= past.is_successor && !past.has_heard && !past.is_admitted;
                if is_foreign {
                    self.give_up(from);
                }
                // An empty store cannot tell an old copy from the original.
                if is_copied {
                    self.give_up(to);
                }
            }
            (None, None) => self.past_mut(to).is_impostor |= is_impostor,
            _ => {}
        }
        if is_impostor {
            self.give_up(to);
        }
    }

    /// Whether `host` has a cluster ID, and `other` has another, or has applied a slot at level 0
    /// although the cluster of `host` began at level 1.
    fn can_tell_apart(&self, host: usize, other: usize) -> bool {
        let own = self.hosts[host].state();
        let other = &self.hosts[other].state().executor;
        let raises =
            |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(_), .. });
        let is_founded = own.durable.log.get(&0).is_some_and(|entry| entry.operations().iter().any(raises));
        let began_at_level_1 = is_founded && self.seat(host).is_marked && self.seat(host).file > 0;
        match (&own.executor.settings, &other.settings) {
            (Some(own), Some(other)) => own.cluster_id != other.cluster_id,
            (Some(_), None) => began_at_level_1 && other.applied > 0,
            (None, _) => false,
        }
    }

    /// A message passes between `host` and the node with the number `node`.
    pub(super) fn judge_late_delivery(&mut self, node: Id, host: usize) {
        if let Some(&complete) = self.site(host).removed.get(&node).filter(|_| self.is_judged(host)) {
            let holds = self.hosts[host].state().executor.applied < complete;
            self.findings.require(REMOVED_IS_NOBODY, holds, || {
                format!("host {host} talks with node {}, and has applied its whole removal", usize::from(node))
            });
        }
    }

    /// `host` has decided the slots from `first` on.
    pub(super) fn judge_decisions(&mut self, host: usize, first: Slot) {
        self.past_mut(host).knows_cluster |= self.hosts[host].state().executor.settings.is_some();
        if !self.is_judged(host) {
            return;
        }
        let state = self.hosts[host].state();
        let site = self.seats[host].0.site;
        let site = self.judge.sites.get_or_insert_with(site, Default::default);
        for (slot, entry) in state.durable.log.range(first..state.durable.decided) {
            match site.log.get(*slot as usize) {
                Some(known) => self.findings.require(NO_WRITE_LOST, known == entry, || {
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
                    site.demoted.insert(node, (store, settings.configurations.latest().0));
                }
            }
            site.settings = Some(Arc::clone(settings));
        }
    }

    /// `host` has answered a client.
    fn judge_answer(&mut self, host: usize) {
        let Past { lineage, has_heard, is_replacement, is_wrongly_admitted, pause, .. } = *self.past(host);
        if matches!(lineage, Some(Lineage::Second(_))) || self.seat(host).in_place_of.is_some() {
            self.findings.require(
                ONE_CLUSTER_SERVES,
                !has_heard && pause == 0 || is_replacement || is_wrongly_admitted,
                || format!("host {host} serves a second cluster, and has heard a witness of the first"),
            );
        }
    }

    pub(super) fn judge_write(&mut self, host: usize, tag: u8) {
        self.judge_answer(host);
        if self.is_judged(host) {
            self.site_mut(host).answered.insert(tag);
            self.findings.seen.insert(WRITE_ANSWERED);
        }
    }

    pub(super) fn judge_read(&mut self, host: usize, answer: &Answer) {
        self.judge_answer(host);
        if self.is_judged(host) {
            let shows = |tag: &u8| matches!(answer, Answer::Keys(keys) if keys.contains(&tag.to_string().into()));
            let lost = self.site(host).answered.iter().copied().find(|tag| !shows(tag));
            self.findings.require(NO_WRITE_LOST, lost.is_none(), || {
                format!("a read at host {host} does not show write {}, which was answered", lost.unwrap_or_default())
            });
        }
    }

    /// Supervisors restart a fenced node, and the witness of a lost disk may restart at any time.
    /// So whatever a restart loses may also let a lost voter in.
    pub(super) fn judge_restart(&mut self, host: usize, is_starting: bool) {
        let at = &self.hosts[host];
        let saved = if is_starting { &at.disk().record } else { at.process().identity.record() };
        let lost = lost_in_restart(self.node(host), saved, &self.view(host));
        if saved.fence.is_some() || lost.is_some() {
            self.findings.require(LOST_VOTER_STAYS_OUT, lost.is_none(), || lost.clone().unwrap_or_default());
        }
        self.findings.require(RESTART_KEEPS, lost.is_none(), || lost.unwrap_or_default());
    }

    /// At the end of an action.
    pub(super) fn judge_fences(&mut self) {
        for host in 0..self.hosts.len() {
            if !self.is_up(host) {
                continue;
            }
            self.judge_restart(host, false);
            let waits = self.hosts[host].process().identity.waits_for().is_some();
            let excuse = self.why_not_healthy(host);
            let is_fenced = self.is_fenced(host) || waits;
            if !is_fenced && self.past(host).is_contested {
                self.past_mut(host).is_contested = false;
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

    /// Why `host` may be fenced, as the witness that a fence then is.
    fn why_not_healthy(&self, host: usize) -> Option<&'static str> {
        let node = self.node(host);
        let past = self.past(host);
        let site = self.site(host);
        let is_latest = site.stores[&node] == past.store;
        let may_be_lost_disk = past.founding != Some(Founding::Init) && self.is_blank(host);
        let is_overtaken =
            past.founding.is_none() && !past.has_voted && site.registered(node).is_some_and(|it| it != past.store);
        if self.hosts[host].process().repairs.successor.is_some() {
            Some(DAMAGED_FENCED)
        } else if past.is_old_copy || past.is_detected_copy {
            Some(COPY_FENCED)
        } else if past.pause > 0 {
            Some(PAUSED)
        } else if past.founding == Some(Founding::Restore) && self.is_blank(host) {
            None
        } else if matches!(past.lineage, Some(Lineage::Second(_))) {
            Some(SECOND_CLUSTER_FENCED)
        } else if self.seat(host).in_place_of.is_some() && past.has_heard {
            Some(if self.is_blank(host) { NEW_STORE_FENCED } else { SECOND_CLUSTER_FENCED })
        } else if site.removed.contains_key(&node) {
            Some(REMOVED_FENCED)
        } else if may_be_lost_disk || past.is_successor && !(past.is_admitted && past.has_voted) {
            Some(NEW_STORE_FENCED)
        } else if !is_latest && site.declared_lost.contains(&node) || is_overtaken || self.is_repaired(host) {
            Some(OLD_STORE_FENCED)
        } else if site.is_given_up || past.is_contested {
            Some(UNDETECTABLE)
        } else {
            None
        }
    }
}

/// Whether the sender of `message` counts in a quorum.
fn takes_part(message: &Msg) -> bool {
    matches!(
        message,
        Message::Prepare { .. } | Message::Promise { .. } | Message::Accept { .. } | Message::Accepted { .. }
    )
}

/// Whether `message` draws its receiver into the sender's log.
fn carries_log(message: &Msg) -> bool {
    matches!(
        message,
        Message::Promise { .. } | Message::Accept { .. } | Message::Heartbeat { .. } | Message::Decided { .. }
    )
}
