//! The judge's own account of each disk and each cluster.
//!
//! It comes from the operator's actions, the verdicts of handshakes, the messages and the replicas'
//! logs. Of an identity the judge asks only whether it is fenced.

use super::action::Founding;
use super::judge::{FOREIGN_MET, ONE_CLUSTER_SERVES, UNDETECTABLE};
use super::world::World;
use crate::collections::VecMap;
use crate::properties::audit::EntryOf;
use paxos_model::identity::{Refusal, StoreNumber};
use paxos_model::kv::Kv;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Stands for the random number that a node draws. Results differ, use all bits, and are in no order.
pub(super) fn scrambled(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The disk ID of the store with this [`Past::store`], which is its lower half.
pub(super) fn disk_id(store: u64) -> StoreNumber {
    StoreNumber::from(scrambled(store)) << 64 | StoreNumber::from(store)
}

/// The [`Past::store`] of the disk that `settings` register for `node`.
pub(super) fn registered_store(settings: &Settings, node: Id) -> Option<u64> {
    StoreNumber::from_str_radix(&settings.registration(node)?.store, 16).ok().map(|id| id as u64)
}

/// The log that a store takes part in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lineage {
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
    pub(super) founding: Option<Founding>,
    /// Whether an earlier store had its node number.
    pub(super) is_successor: bool,
    /// Whether it has shaken hands with a node that the operator had told of the loss, or whose log
    /// has it.
    pub(super) is_admitted: bool,
    /// Whether it has heard a witness of another store under its number.
    pub(super) has_heard: bool,
    /// Whether a node with data has admitted it, blank, in the place of a lost store. No other
    /// cluster may fence it: else a second one could fence replaced nodes.
    pub(super) is_replacement: bool,
    /// The same where the operator has told a blank node or a second cluster of the loss.
    pub(super) is_wrongly_admitted: bool,
    /// Whether it has stopped listening, or followed a node, before it heard a witness.
    pub(super) has_gone_ahead: bool,
    /// Whether it, or a store that promised it a ballot, took part in the place of a lost store.
    pub(super) is_impostor: bool,
    /// Whether another cluster has claimed its address at level 0, or an old copy has removed or
    /// replaced it, and it knew no better. This excuses a fence in the same action only.
    pub(super) is_contested: bool,
    /// Whether a node of an earlier release has admitted it, which does not say why.
    pub(super) is_beside_release: bool,
    pub(super) has_voted: bool,
    /// Whether it has learnt the ID of its cluster.
    pub(super) knows_cluster: bool,
    /// The cluster in which it has voted for an answered write: see `serving.rs`.
    pub(super) serves: Option<u64>,
    /// After so many listening periods, its pause ends.
    pub(super) pause: u8,
    /// Whether a repair has made it.
    pub(super) has_files_aside: bool,
    /// Whether it was copied while its node ran, or its store has started elsewhere since.
    pub(super) is_old_copy: bool,
    /// Whether it is an old copy that the operator has made the store.
    pub(super) is_forced_copy: bool,
    /// Whether it is such a copy, and a peer that was not told so has met the original.
    pub(super) is_detected_copy: bool,
    /// Whether it is a copy that has admitted another copy, whose file names peers.
    pub(super) has_met_copy: bool,
    /// Whether it is a copy whose file names no peer, and has stopped listening before that.
    pub(super) is_lone_copy: bool,
    pub(super) lineage: Option<Lineage>,
    pub(super) runs: Vec<u64>,
    /// The store and the run that it last admitted for each member.
    pub(super) met: VecMap<Id, (u64, Option<u64>)>,
    /// The numbers whose successor the operator has told it to await, and whether at once.
    pub(super) told: VecMap<Id, bool>,
    /// The latest store of each number when the operator last told it of a loss.
    pub(super) told_after: VecMap<Id, Option<u64>>,
}

impl Past {
    /// Whether it is the `store` that a node has met, but not in this `run` or a later one.
    pub(super) fn lacks_run(&self, (store, run): (u64, Option<u64>)) -> bool {
        store == self.store && run.is_some_and(|run| !self.runs.contains(&run))
    }
}

/// What the judge knows of the cluster of a site.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Site {
    pub(super) log: Arc<Vec<EntryOf<Kv>>>,
    pub(super) settings: Option<Arc<Settings>>,
    /// The tags of the answered writes.
    pub(super) answered: BTreeSet<u8>,
    /// For each removed number, the slot at which its removal is complete.
    pub(super) removed: VecMap<Id, Slot>,
    /// For each number that was demoted, its registered store then, and the slot from which the
    /// demotion rules.
    pub(super) demoted: VecMap<Id, (u64, Slot)>,
    /// The latest store of each number.
    pub(super) stores: VecMap<Id, u64>,
    /// For each number that has had several stores, the runs that have gone on since the latest was
    /// made.
    pub(super) running_at_loss: VecMap<Id, BTreeSet<u64>>,
    /// The first store of each number that has promised or voted.
    pub(super) first_voters: VecMap<Id, u64>,
    /// The stores that the log has registered in the place of a later one, with the slot. A node
    /// that has not applied it may take the store's word for it.
    pub(super) taken_back: VecMap<u64, Slot>,
    /// The numbers whose removal the operator has asked for.
    pub(super) dismissed: BTreeSet<Id>,
    /// The stores whose copy a member has admitted, and could not tell from a move of the original.
    pub(super) moved: BTreeSet<u64>,
    pub(super) declared_lost: BTreeSet<Id>,
    /// The numbers whose successor some node was told to admit without a quorum.
    pub(super) forced: BTreeSet<Id>,
    /// The stores that have asked a peer for a repair.
    pub(super) alarms: BTreeSet<u64>,
    pub(super) is_given_up: bool,
}

impl Site {
    /// The store that the latest decided settings register for `node`.
    pub(super) fn registered(&self, node: Id) -> Option<u64> {
        registered_store(self.settings.as_ref()?, node)
    }
}

/// What the judge remembers beside the disks.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Judge {
    pub(super) sites: VecMap<usize, Site>,
    /// For each store, its latest run on a disk that is no old copy.
    pub(super) latest_runs: Vec<Option<u64>>,
}

impl Judge {
    /// The latest settings that the cluster of `site` has decided.
    pub(super) fn settings(&self, site: usize) -> Option<&Settings> {
        self.sites.get(&site)?.settings.as_deref()
    }
}

impl World {
    pub(super) fn past(&self, host: usize) -> &Past {
        &self.hosts[host].disk().past
    }

    pub(super) fn past_mut(&mut self, host: usize) -> &mut Past {
        &mut self.hosts[host].disk_mut().past
    }

    pub(super) fn site(&self, host: usize) -> &Site {
        &self.judge.sites[&self.seat(host).site]
    }

    pub(super) fn site_mut(&mut self, host: usize) -> &mut Site {
        self.judge.sites.get_or_insert_with(self.seat(host).site, Default::default)
    }

    /// An assumption is broken in the cluster of `host`.
    pub(super) fn give_up(&mut self, host: usize) {
        if let Some(Lineage::Site(site)) = self.past(host).lineage.filter(|_| !self.past(host).is_old_copy) {
            self.judge.sites.get_or_insert_with(site, Default::default).is_given_up = true;
        }
        self.findings.seen.insert(UNDETECTABLE);
    }

    /// Whether `host` is part of the cluster of its site, and the assumptions hold there.
    pub(super) fn is_judged(&self, host: usize) -> bool {
        let past = self.past(host);
        past.lineage == Some(Lineage::Site(self.seat(host).site)) && !past.is_old_copy && !self.site(host).is_given_up
    }

    pub(super) fn note_new_store(&mut self, host: usize, founding: Founding) -> Past {
        self.judge.latest_runs.push(None);
        self.note_store(host, founding, self.judge.latest_runs.len() as u64)
    }

    /// The same for a store that has its number already.
    pub(super) fn note_store(&mut self, host: usize, founding: Founding, store: u64) -> Past {
        let node = self.node(host);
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
            is_replacement: false,
            is_wrongly_admitted: false,
            has_gone_ahead: false,
            is_impostor: false,
            is_contested: false,
            is_beside_release: false,
            has_voted: false,
            knows_cluster: false,
            serves: None,
            pause: 0,
            has_files_aside: false,
            is_old_copy: false,
            is_forced_copy: false,
            is_detected_copy: false,
            has_met_copy: false,
            is_lone_copy: false,
            lineage: None,
            runs: Vec::new(),
            met: VecMap::new(),
            told: VecMap::new(),
            told_after: VecMap::new(),
        }
    }

    /// The runs of the other nodes of the site of `host`.
    pub(super) fn runs_beside(&self, host: usize) -> impl Iterator<Item = u64> + '_ {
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
        // A restored disk listens anew.
        past.pause = past.pause.min((past.founding != Some(Founding::Restore)).into());
        if !past.is_old_copy {
            *latest = Some(run);
        }
    }

    pub(super) fn note_listened(&mut self, host: usize) {
        let names_peers = self.seat(host).file > 1;
        let past = self.past_mut(host);
        past.pause = past.pause.saturating_sub(1);
        past.has_gone_ahead |= past.is_successor && !past.has_heard && past.pause == 0;
        past.is_lone_copy |= past.is_old_copy && !names_peers && !past.has_met_copy;
    }

    pub(super) fn note_declared(&mut self, host: usize, lost: Id, accepts_lost_writes: bool, at_once: bool) {
        let latest = self.site(host).stores.get(&lost).copied();
        self.past_mut(host).told.insert(lost, at_once);
        self.past_mut(host).told_after.insert(lost, latest);
        let past = self.past(host);
        let decided = self.hosts[host].disk().durable.decided;
        let is_unaware = !past.is_admitted && !past.has_heard && past.founding != Some(Founding::RequireInit);
        let looks_whole = at_once && past.is_successor && (is_unaware || !past.has_voted && decided > 0);
        let is_replaced = at_once && self.site(host).stores[&self.node(host)] != past.store;
        let site = self.site_mut(host);
        site.forced.extend(at_once.then_some(lost));
        site.declared_lost.insert(lost);
        site.is_given_up |= accepts_lost_writes || looks_whole || is_replaced;
    }

    /// A store that leads, and has taken part in no log, begins one.
    pub(super) fn note_leading(&mut self, host: usize) {
        let site = Lineage::Site(self.seat(host).site);
        let is_given_up = self.site(host).is_given_up;
        let past = self.past_mut(host);
        let is_second = past.is_impostor || past.is_wrongly_admitted && is_given_up;
        past.lineage.get_or_insert(if is_second { Lineage::Second(past.store) } else { site });
    }

    pub(super) fn is_blank(&self, host: usize) -> bool {
        let durable = &self.hosts[host].state().durable;
        durable.decided == 0 && durable.accepted.values().all(|ballot| *ballot == Ballot::default())
    }

    /// Whether `peer` is blank, and `host` may admit it, but not to the first cluster.
    pub(super) fn would_admit_wrongly(&self, host: usize, peer: usize) -> bool {
        let must_be_fenced = self.past(peer).has_heard && !self.past(peer).is_admitted;
        let is_second = matches!(self.past(host).lineage, Some(Lineage::Second(_)));
        self.is_blank(peer) && if self.is_blank(host) { !must_be_fenced } else { is_second }
    }

    pub(super) fn is_fenced(&self, host: usize) -> bool {
        !self.hosts[host].is_release && self.hosts[host].process().identity.record().fence.is_some()
    }

    pub(super) fn registered(&self, host: usize, node: Id) -> Option<u64> {
        let settings = self.hosts[host].state().executor.settings.as_ref()?;
        registered_store(settings, node)
    }

    /// Whether `host` has met or applied another store under the number of `peer`, and not this
    /// one.
    pub(super) fn knows_other_store(&self, host: usize, peer: usize) -> bool {
        let node = self.node(peer);
        let known = [self.past(host).met.get(&node).map(|(store, _)| *store), self.registered(host, node)];
        known != [None, None] && !known.contains(&Some(self.past(peer).store))
    }

    /// `caller` has called the number of `meant`, and has reached `callee`.
    pub(super) fn note_stray_call(&mut self, caller: usize, callee: usize, meant: usize) {
        let knows_it = self.past(caller).met.contains_key(&self.node(meant));
        let is_witness = knows_it && !self.is_blank(caller) && !self.is_fenced(caller) && !self.is_immune(callee);
        let past = self.past_mut(callee);
        past.has_heard |= is_witness && past.founding == Some(Founding::Implicit);
    }

    /// `host` is about to take the greeting of `peer`, and its verdict if `peer` was called.
    pub(super) fn note_greeting(&mut self, host: usize, peer: usize, verdict: Option<Result<(), Refusal>>) {
        if self.past(host).lineage.zip(self.past(peer).lineage).is_some_and(|(own, other)| own != other) {
            self.findings.seen.extend([FOREIGN_MET, ONE_CLUSTER_SERVES]);
        }
        let node = self.node(host);
        let own = self.past(host);
        let other = self.past(peer);
        let is_release = self.hosts[peer].is_release;
        let is_told = other.told.contains_key(&node);
        let is_witness =
            self.knows_other_store(peer, host) && !is_told && !self.is_blank(peer) && !self.is_fenced(peer);
        // A store that has voted heeds only evidence about its address, and only at level 0. A node
        // of an earlier release gives evidence only by its verdict, and only to a blank store.
        let is_heard = match (is_release, self.is_blank(host)) {
            (true, is_blank) => is_blank && verdict.is_some(),
            (false, true) => own.founding != Some(Founding::Restore),
            (false, false) if self.is_immune(host) => false,
            (false, false) => self.seat(peer).addresses.get(usize::from(node)) == Some(&host) && !own.is_beside_release,
        };
        let is_second = matches!(other.lineage, Some(Lineage::Second(_)));
        let hears = is_witness && is_heard && !is_second && own.is_successor && own.founding != Some(Founding::Init);
        let knows_better = self.knows_other_store(host, peer) && own.store < other.store;
        let is_foreign = is_second || self.seat(peer).site != self.seat(host).site;
        let settings = self.hosts[peer].state().executor.settings.as_ref();
        let has_removed = settings.is_some_and(|all| all.has_had(node) && !all.latest().members.contains_key(&node));
        let is_claimed = if has_removed { other.store < own.store } else { is_witness && is_heard };
        let is_contested = is_claimed && is_foreign && !knows_better && !self.is_immune(host);
        let is_outvoted = has_removed || self.registered(peer, node).is_some_and(|store| store > own.store);
        let can_tell = own.met.get(&self.node(peer)).is_some_and(|met| other.lacks_run(*met));
        let is_outvoted_by_copy = other.is_old_copy && is_outvoted && !can_tell;
        let is_misled = is_release && other.is_successor && verdict == Some(Ok(()));
        // A blank node knows no cluster into which it could let a store, and so lifts no fence.
        let is_forced = other.told.get(&node) == Some(&true);
        let is_awaited = is_told && (is_release || !self.is_blank(peer) || is_forced && !own.has_heard);
        let is_let_in = is_awaited || self.registered(peer, node) == Some(own.store) && !is_second;
        let is_admitted = is_let_in && own.is_successor && own.founding != Some(Founding::Init);
        let is_wrongly_admitted =
            self.would_admit_wrongly(peer, host) && (is_awaited || self.registered(peer, node) == Some(own.store));
        let is_detected_copy = !is_forced && other.met.get(&node).is_some_and(|met| own.lacks_run(*met));
        let past = self.past_mut(host);
        past.is_wrongly_admitted |= is_wrongly_admitted;
        past.is_detected_copy |= is_detected_copy && past.is_forced_copy;
        if is_misled {
            // The peer has forgotten that it refused this store.
            (past.founding, past.has_heard) = (Some(Founding::Init), false);
        }
        past.is_admitted |= is_admitted;
        past.has_heard |= hears;
        past.is_beside_release |= is_release && verdict == Some(Ok(()));
        past.is_contested |= is_contested && past.founding == Some(Founding::Implicit) || is_outvoted_by_copy;
    }
}
