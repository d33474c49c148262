//! The safety properties, and what they assume. `spec/README.md` says the same in words.
//!
//! The judge keeps its own account of each disk. It sees the operator's actions, the verdicts of
//! handshakes, the messages and the replicas' logs. Of an identity it asks only whether it is fenced.
//!
//! Where an assumption is broken, the judge [gives up](World::give_up) on the writes and the fences
//! of that cluster. It goes on judging the rest.

use super::action::Founding;
use super::world::World;
use crate::properties::audit::EntryOf;
use crate::properties::participants::Msg;
use paxos_model::identity::{Refusal, StoreNumber};
use paxos_model::kv::{Answer, Kv};
use paxos_model::replica::ballot::{Ballot, Slot};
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
pub(super) const SAFETY: [&str; 5] =
    [NO_WRITE_LOST, LOST_VOTER_STAYS_OUT, ONE_CLUSTER_SERVES, HEALTHY_NOT_FENCED, REMOVED_IS_NOBODY];

pub(super) const WRITE_ANSWERED: &str = "sometimes a write is answered";
pub(super) const NEW_STORE_FENCED: &str = "sometimes a new store is fenced";
pub(super) const NEW_STORE_VOTES: &str = "sometimes the successor of a lost store votes";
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
    pub(super) voters: BTreeSet<usize>,
}

impl Findings {
    pub(super) fn require(&mut self, property: &'static str, holds: bool, why: impl FnOnce() -> String) {
        self.seen.insert(property);
        if !holds {
            self.violated.entry(property).or_insert_with(why);
        }
    }
}

/// The log that a store takes part in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Lineage {
    /// The cluster that the operator has meant for this site.
    Site(usize),
    /// A cluster that this store founded with a store which had lost its memory.
    Second(u64),
}

/// What the judge knows of a disk. It is copied with the disk.
#[derive(Clone, Debug, Hash)]
pub(super) struct Past {
    /// The number of the store. Stores are numbered in the order of their creation.
    pub(super) store: u64,
    /// How it was made; `None` by a node that joins.
    founding: Option<Founding>,
    /// Whether an earlier store had its node number.
    pub(super) is_successor: bool,
    /// Whether it has shaken hands with a node that the operator had told of the loss, or whose log
    /// has it.
    is_admitted: bool,
    /// Whether it has heard a witness of another store under its number.
    has_heard: bool,
    /// Whether it has stopped listening, or followed a node, before it heard a witness.
    has_gone_ahead: bool,
    /// Whether it, or a store that promised it a ballot, took part in the place of a lost store.
    is_impostor: bool,
    /// Whether another cluster has claimed its address for another store, and it knew no better.
    is_contested: bool,
    /// Whether a node of an earlier release has admitted it, which does not say why.
    is_beside_release: bool,
    has_voted: bool,
    /// Whether it was copied while its node ran, or its store has started elsewhere since.
    pub(super) is_old_copy: bool,
    lineage: Option<Lineage>,
    runs: Vec<u64>,
    /// The store and the run that it last admitted for each member.
    pub(super) met: BTreeMap<Id, (u64, Option<u64>)>,
    /// The numbers whose successor the operator has told it to await, and whether at once.
    pub(super) told: BTreeMap<Id, bool>,
}

/// What the judge knows of the cluster of a site.
#[derive(Clone, Debug, Default, Hash)]
struct Site {
    log: Arc<Vec<EntryOf<Kv>>>,
    settings: Option<Arc<Settings>>,
    /// The tags of the answered writes.
    answered: BTreeSet<u8>,
    /// For each removed number, the slot at which its removal is complete.
    removed: BTreeMap<Id, Slot>,
    /// The latest store of each number.
    stores: BTreeMap<Id, u64>,
    /// For each number that has had several stores, the runs that have gone on since the latest was
    /// made.
    running_at_loss: BTreeMap<Id, BTreeSet<u64>>,
    declared_lost: BTreeSet<Id>,
    is_given_up: bool,
}

/// What the judge remembers beside the disks.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Judge {
    sites: BTreeMap<usize, Site>,
    /// For each store, its latest run on a disk that is no old copy.
    latest_runs: Vec<Option<u64>>,
}

impl Judge {
    /// The latest settings that the cluster of `site` has decided.
    pub(super) fn settings(&self, site: usize) -> Option<&Settings> {
        self.sites.get(&site)?.settings.as_deref()
    }
}

/// What the judge notes.
impl World {
    pub(super) fn past(&self, host: usize) -> &Past {
        &self.hosts[host].disk().past
    }

    fn past_mut(&mut self, host: usize) -> &mut Past {
        &mut self.hosts[host].disk_mut().past
    }

    fn site(&self, host: usize) -> &Site {
        &self.judge.sites[&self.seat(host).site]
    }

    fn site_mut(&mut self, host: usize) -> &mut Site {
        self.judge.sites.entry(self.seat(host).site).or_default()
    }

    /// An assumption is broken in the cluster of `host`.
    fn give_up(&mut self, host: usize) {
        if let Some(Lineage::Site(site)) = self.past(host).lineage.filter(|_| !self.past(host).is_old_copy) {
            self.judge.sites.entry(site).or_default().is_given_up = true;
        }
        self.findings.seen.insert(UNDETECTABLE);
    }

    /// Whether `host` is part of the cluster of its site, and the assumptions hold there.
    fn is_judged(&self, host: usize) -> bool {
        let past = self.past(host);
        past.lineage == Some(Lineage::Site(self.seat(host).site)) && !past.is_old_copy && !self.site(host).is_given_up
    }

    pub(super) fn note_new_store(&mut self, host: usize, founding: Founding) -> Past {
        self.judge.latest_runs.push(None);
        let (node, store) = (self.node(host), self.judge.latest_runs.len() as u64);
        let running = self.runs_beside(host).collect();
        let site = self.site_mut(host);
        let is_successor = site.stores.insert(node, store).is_some();
        if is_successor {
            site.running_at_loss.insert(node, running);
        }
        // A node of an earlier release neither listens nor heeds a witness.
        let founding = if self.hosts[host].is_release { Founding::Init } else { founding };
        Past {
            store,
            founding: (self.seat(host).file > 0).then_some(founding),
            is_successor,
            is_admitted: false,
            has_heard: false,
            has_gone_ahead: false,
            is_impostor: false,
            is_contested: false,
            is_beside_release: false,
            has_voted: false,
            is_old_copy: false,
            lineage: None,
            runs: Vec::new(),
            met: BTreeMap::new(),
            told: BTreeMap::new(),
        }
    }

    /// The runs of the other nodes of the site of `host`.
    fn runs_beside(&self, host: usize) -> impl Iterator<Item = u64> + '_ {
        let is_beside = move |other: &usize| {
            self.is_up(*other) && self.seat(*other).site == self.seat(host).site && self.node(*other) != self.node(host)
        };
        (0..self.hosts.len()).filter(is_beside).filter_map(|other| self.past(other).runs.last().copied())
    }

    pub(super) fn note_start(&mut self, host: usize, run: u64) {
        let past = &mut self.hosts[host].disk_mut().past;
        let latest = &mut self.judge.latest_runs[past.store as usize - 1];
        past.is_old_copy |= past.runs.last() != latest.as_ref();
        past.runs.push(run);
        if !past.is_old_copy {
            *latest = Some(run);
        }
    }

    pub(super) fn note_listened(&mut self, host: usize) {
        let past = self.past_mut(host);
        past.has_gone_ahead |= past.is_successor && !past.has_heard;
    }

    pub(super) fn note_declared(&mut self, host: usize, lost: Id, accepts_lost_writes: bool, at_once: bool) {
        self.past_mut(host).told.insert(lost, at_once);
        let (past, decided) = (self.past(host), self.hosts[host].disk().durable.decided);
        let is_unaware = !past.is_admitted && !past.has_heard && past.founding != Some(Founding::RequireInit);
        let looks_whole = at_once && past.is_successor && (is_unaware || !past.has_voted && decided > 0);
        let site = self.site_mut(host);
        site.declared_lost.insert(lost);
        site.is_given_up |= accepts_lost_writes || looks_whole;
    }

    /// A store that leads, and has taken part in no log, begins one.
    fn note_leading(&mut self, host: usize) {
        let site = Lineage::Site(self.seat(host).site);
        let past = self.past_mut(host);
        past.lineage.get_or_insert(if past.is_impostor { Lineage::Second(past.store) } else { site });
    }

    fn is_blank(&self, host: usize) -> bool {
        let durable = &self.hosts[host].state().durable;
        durable.decided == 0 && durable.accepted.values().all(|ballot| *ballot == Ballot::default())
    }

    fn is_fenced(&self, host: usize) -> bool {
        !self.hosts[host].is_release && self.hosts[host].process().identity.record().fence.is_some()
    }

    pub(super) fn registered(&self, host: usize, node: Id) -> Option<u64> {
        let settings = self.hosts[host].state().executor.settings.as_ref()?;
        StoreNumber::from_str_radix(&settings.registration(node)?.store, 16).ok()?.try_into().ok()
    }

    /// Whether `host` has met or applied another store under the number of `peer`, and not this one.
    fn knows_other_store(&self, host: usize, peer: usize) -> bool {
        let node = self.node(peer);
        let known = [self.past(host).met.get(&node).map(|(store, _)| *store), self.registered(host, node)];
        known != [None, None] && !known.contains(&Some(self.past(peer).store))
    }

    /// `host` is about to take the greeting of `peer`, and its verdict if `peer` was called.
    pub(super) fn note_greeting(&mut self, host: usize, peer: usize, verdict: Option<Result<(), Refusal>>) {
        if self.past(host).lineage.zip(self.past(peer).lineage).is_some_and(|(own, other)| own != other) {
            self.findings.seen.extend([FOREIGN_MET, ONE_CLUSTER_SERVES]);
        }
        let (node, own, other) = (self.node(host), self.past(host), self.past(peer));
        let is_release = self.hosts[peer].is_release;
        let is_told = other.told.contains_key(&node);
        let is_witness =
            self.knows_other_store(peer, host) && !is_told && !self.is_blank(peer) && !self.is_fenced(peer);
        // A store that has voted heeds only evidence about its address. A node of an earlier release
        // gives evidence only by its verdict, and only to a blank store.
        let is_heard = match (is_release, self.is_blank(host)) {
            (true, is_blank) => is_blank && verdict.is_some(),
            (false, true) => true,
            (false, false) => self.seat(peer).addresses.get(usize::from(node)) == Some(&host) && !own.is_beside_release,
        };
        let is_second = matches!(other.lineage, Some(Lineage::Second(_)));
        let hears = is_witness && is_heard && !is_second && own.is_successor && own.founding != Some(Founding::Init);
        let knows_better = self.knows_other_store(host, peer) && own.store < other.store;
        let is_foreign = is_second || self.seat(peer).site != self.seat(host).site;
        let settings = self.hosts[peer].state().executor.settings.as_ref();
        let has_removed = settings.is_some_and(|all| all.has_had(node) && !all.latest().members.contains_key(&node));
        let is_claimed = if has_removed { other.store < own.store } else { is_witness && is_heard };
        let is_contested = is_claimed && is_foreign && !knows_better;
        let is_misled = is_release && other.is_successor && verdict == Some(Ok(()));
        let is_let_in = is_told || self.registered(peer, node) == Some(own.store) && !is_second;
        let is_admitted = is_let_in && own.is_successor && own.founding != Some(Founding::Init);
        let past = self.past_mut(host);
        if is_misled {
            // The peer has forgotten that it refused this store.
            (past.founding, past.has_heard) = (Some(Founding::Init), false);
        }
        past.is_admitted |= is_admitted;
        past.has_heard |= hears;
        past.is_beside_release |= is_release && verdict == Some(Ok(()));
        past.is_contested |= is_contested && past.founding == Some(Founding::Implicit);
    }
}

/// What the judge judges.
impl World {
    /// `host` has admitted `peer`, while it had connections with `peers`.
    pub(super) fn judge_admission(&mut self, host: usize, peer: usize, peers: &[usize]) {
        let node = self.node(peer);
        let told = self.past_mut(host).told.remove(&node);
        if told.is_some() {
            let past = &mut self.hosts[peer].disk_mut().past;
            past.is_admitted = true;
            if told == Some(true) && past.is_old_copy {
                // The operator has made this copy the store.
                past.is_old_copy = false;
                self.judge.latest_runs[past.store as usize - 1] = past.runs.last().copied();
            }
        }
        let (own, other) = (self.past(host), self.past(peer));
        let met = own.met.get(&node).copied();
        let is_known_copy = met.is_some_and(|(store, run)| {
            let is_original = |other: &usize| *other != peer && self.past(*other).store == store;
            store == other.store && run.is_some_and(|run| !other.runs.contains(&run) || peers.iter().any(is_original))
        });
        let is_newer = other.is_admitted && met.is_none_or(|(store, _)| store < other.store);
        let is_replaced = !other.is_admitted && self.registered(host, node).is_some_and(|store| store > other.store);
        let is_unknown = told.is_none() && (is_replaced || !is_newer && self.knows_other_store(host, peer));
        let (is_copy, is_judged) = (other.is_old_copy && !own.is_old_copy, self.is_judged(host));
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
        if is_copy {
            self.give_up(host);
        }
        let settings = self.hosts[host].state().executor.settings.as_ref();
        if settings.map_or(usize::from(node) < self.seat(host).file, |settings| settings.has_had(node)) {
            self.past_mut(host).met.insert(node, meeting);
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
        if matches!(message, Message::Accepted { .. }) {
            self.findings.voters.insert(host);
            self.past_mut(host).has_voted = true;
        }
        let past = self.past(host);
        if past.is_successor && !past.is_admitted {
            let is_excused = match past.founding {
                Some(Founding::Implicit) => past.has_gone_ahead,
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
        let (node, site, nodes) = (self.node(host), self.site(host), self.seat(host).file);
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
        let (sender, receiver) = (self.past(from), self.past(to));
        let (lineage, is_impostor) = (sender.lineage, sender.is_impostor && takes_part(message));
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
                let past = self.past_mut(to);
                past.lineage = lineage;
                past.has_gone_ahead |= past.is_successor && !past.has_heard && !past.is_admitted;
                if is_foreign {
                    self.give_up(from);
                }
            }
            (None, None) => self.past_mut(to).is_impostor |= is_impostor,
            _ => {}
        }
        if is_impostor {
            self.give_up(to);
        }
    }

    /// Whether `host` has a cluster ID, and `other` has one, too, or has applied a slot at level 0
    /// although the cluster of `host` began at level 1.
    fn can_tell_apart(&self, host: usize, other: usize) -> bool {
        let (own, other) = (self.hosts[host].state(), &self.hosts[other].state().executor);
        let raises =
            |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(_), .. });
        let is_founded = own.durable.log.get(&0).is_some_and(|entry| entry.operations().iter().any(raises));
        let began_at_level_1 = is_founded && self.seat(host).is_marked && self.seat(host).file > 0;
        own.executor.settings.is_some() && (other.settings.is_some() || began_at_level_1 && other.applied > 0)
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
        if !self.is_judged(host) {
            return;
        }
        let (state, site) = (self.hosts[host].state(), self.seats[host].0.site);
        let site = self.judge.sites.entry(site).or_default();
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
                    site.removed.entry(node).or_insert(settings.complete_at());
                }
            }
            site.settings = Some(Arc::clone(settings));
        }
    }

    /// `host` has answered a client.
    fn judge_answer(&mut self, host: usize) {
        let Past { lineage, has_heard, .. } = *self.past(host);
        if matches!(lineage, Some(Lineage::Second(_))) {
            self.findings.require(ONE_CLUSTER_SERVES, !has_heard, || {
                format!("host {host} serves a second cluster, and has heard a witness of the first")
            });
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

    /// At the end of an action.
    pub(super) fn judge_fences(&mut self) {
        for host in 0..self.hosts.len() {
            if !self.is_up(host) {
                continue;
            }
            let (excuse, is_fenced) = (self.why_not_healthy(host), self.is_fenced(host));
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
        let (node, past, site) = (self.node(host), self.past(host), self.site(host));
        let is_latest = site.stores[&node] == past.store;
        let may_be_lost_disk = past.founding != Some(Founding::Init) && self.is_blank(host);
        if past.is_old_copy {
            Some(COPY_FENCED)
        } else if matches!(past.lineage, Some(Lineage::Second(_))) {
            Some(SECOND_CLUSTER_FENCED)
        } else if site.removed.contains_key(&node) {
            Some(REMOVED_FENCED)
        } else if may_be_lost_disk || past.is_successor && !(past.is_admitted && past.has_voted) {
            Some(NEW_STORE_FENCED)
        } else if !is_latest && site.declared_lost.contains(&node) {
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
