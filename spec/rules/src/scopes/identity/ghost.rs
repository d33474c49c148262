//! Ghost state: the checker's own history of each disk and each cluster.
//!
//! The history is derived from the operator's actions, the verdicts of handshakes, the messages and
//! the replicas' logs. The checker asks the identity code only whether a node is fenced.

use super::action::Bootstrap;
use super::reverting::DiskContent;
use super::safety::{FOREIGN_HANDSHAKE, ONE_CLUSTER_SERVES, UNDETECTABLE};
use super::world::{Disk, World};
use crate::collections::VecMap;
use crate::properties::audit::EntryOf;
use paxos_consensus::identity::{HandshakeMessage, Holder, Known, Refusal, StoreNumber};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A deterministic substitute for a random number. Different inputs give different results, which
/// use all bits and have no particular order.
pub(super) fn scrambled(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The disk ID for the store number [`DiskHistory::store`]. The lower 64 bits are that number.
pub(super) fn disk_id(store: u64) -> StoreNumber {
    StoreNumber::from(scrambled(store)) << 64 | StoreNumber::from(store)
}

/// The store number ([`DiskHistory::store`]) of the disk that `settings` register for `node`.
pub(super) fn registered_store(settings: &Settings, node: Id) -> Option<u64> {
    StoreNumber::from_str_radix(&settings.registration(node)?.store, 16).ok().map(|id| id as u64)
}

/// The cluster whose log a store takes part in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lineage {
    /// The cluster that the operator intended for this site.
    Site(usize),
    /// A second cluster, which the store with this number bootstrapped together with a node that
    /// had lost its data.
    Second(u64),
}

/// Ghost state of one disk. Copying the disk also copies this history.
#[derive(Clone, Debug, Hash)]
pub(super) struct DiskHistory {
    /// The number of the store. Stores are numbered in the order of their creation.
    pub(super) store: u64,
    /// The bootstrap mode in which the disk was created, or `None` if its node joined a cluster.
    pub(super) bootstrap_mode: Option<Bootstrap>,
    /// How many stores had been created when this disk was put into its host.
    pub(super) mounted_at: u64,
    /// Whether this disk was in its host when another initial member of its cluster took part for
    /// the first time, after waiting for all of them.
    pub(super) has_seen_bootstrap: bool,
    /// Whether an earlier store had the same node number.
    pub(super) is_successor: bool,
    /// Whether this store has had a handshake with a node that admits it: the operator declared the
    /// loss at that node, or that node's log registers this store.
    pub(super) is_admitted: bool,
    /// Whether a peer has given this store evidence of another store under the same node number.
    pub(super) has_evidence: bool,
    /// Whether a node with data admitted this store, while it was empty, in place of a lost one. No
    /// other cluster may fence such a store, or a second cluster could fence replaced nodes.
    pub(super) is_replacement: bool,
    /// Like `is_replacement`, but the operator declared the loss at an empty node or in a second
    /// cluster.
    pub(super) is_wrongly_admitted: bool,
    /// Whether this store stopped listening for peers, or followed a node, before it received
    /// evidence of its predecessor.
    pub(super) has_gone_ahead: bool,
    /// Whether this store, or one that promised it a ballot, took part in consensus in place of a
    /// lost store.
    pub(super) is_impostor: bool,
    /// Whether this store was misled: another cluster claimed its number while it was empty, or an
    /// old copy removed or replaced it. This excuses a fence in the same action only.
    pub(super) is_contested: bool,
    /// Whether a node of an early release has admitted this store. Such a node gives no reason.
    pub(super) is_admitted_by_release: bool,
    pub(super) has_voted: bool,
    /// Whether this store has learned the ID of its cluster.
    pub(super) knows_cluster: bool,
    /// The ID of the cluster in which this store has voted for an answered write: see `serving.rs`.
    pub(super) serves: Option<u64>,
    /// The number of listening periods until this node ends its pause.
    pub(super) pause: u8,
    /// Whether this store was created by a repair.
    pub(super) has_files_aside: bool,
    /// Whether this disk was copied while its node ran, or its original has been started since.
    pub(super) is_old_copy: bool,
    /// Whether this is an old copy that the operator has forced to be the valid store.
    pub(super) is_forced_copy: bool,
    /// The highest floor that a peer has reported to this forced copy, or should have reported.
    pub(super) reported_floor: Slot,
    /// Whether this is a forced copy, and the original was seen by a peer that does not know of the
    /// forced replacement.
    pub(super) is_detected_copy: bool,
    /// Whether this is a copy that has admitted another copy whose configuration file lists peers.
    pub(super) has_admitted_copy: bool,
    /// Whether this is a copy whose configuration file lists no peers, and which stopped listening
    /// before it admitted another copy.
    pub(super) is_lone_copy: bool,
    pub(super) lineage: Option<Lineage>,
    pub(super) runs: Vec<u64>,
    /// For each member, the store and the incarnation that this node admitted last.
    pub(super) last_admitted: VecMap<Id, AdmittedPeer>,
    /// For each member, what its disk held when it last reported its position to this node.
    pub(super) seen_disks: VecMap<Id, DiskContent>,
    /// The node numbers that the operator has declared lost at this node, each with whether the
    /// successor is to be admitted at once, without a quorum.
    pub(super) awaited_successors: VecMap<Id, bool>,
    /// For each node number, its latest store at the time when the operator last declared it lost
    /// at this node.
    pub(super) latest_store_at_declaration: VecMap<Id, Option<u64>>,
    /// For each node number, the first undecided slot on this disk at the time when the operator
    /// last forced that node's replacement here.
    pub(super) decided_when_forced: VecMap<Id, Slot>,
}

/// The store and the incarnation of a peer at the time of its admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct AdmittedPeer {
    pub(super) store: u64,
    /// `None` if either side runs an early release.
    pub(super) run: Option<u64>,
}

/// The demotion of a voter to a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Demotion {
    /// The store that was registered for the node at that time.
    pub(super) store: u64,
    /// The first slot in which the node is no voter.
    pub(super) effective_from: Slot,
}

impl DiskHistory {
    /// Whether this disk is an old copy of `admitted`: it is the same store, but has never run in
    /// that incarnation.
    pub(super) fn lacks_run(&self, admitted: AdmittedPeer) -> bool {
        admitted.store == self.store && admitted.run.is_some_and(|run| !self.runs.contains(&run))
    }
}

/// Ghost state of the cluster at one site.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Site {
    pub(super) log: Arc<Vec<EntryOf<Kv>>>,
    pub(super) settings: Option<Arc<Settings>>,
    /// The tags of the answered writes.
    pub(super) answered: BTreeSet<u8>,
    /// For each removed node, the slot at which its removal is complete.
    pub(super) removed: VecMap<Id, Slot>,
    /// The latest demotion of each node that was demoted to a learner.
    pub(super) demoted: VecMap<Id, Demotion>,
    /// The latest store of each node number.
    pub(super) stores: VecMap<Id, u64>,
    /// Whether some node has had several stores.
    pub(super) has_lost_disk: bool,
    /// For each node number, the first store that promised or voted.
    pub(super) first_voters: VecMap<Id, u64>,
    /// The stores that the log registered in place of a later store, each with the slot. A node
    /// that has not applied that slot may still trust what the store claims.
    pub(super) taken_back: VecMap<u64, Slot>,
    /// The nodes whose removal the operator has requested.
    pub(super) dismissed: BTreeSet<Id>,
    /// The stores for which a member admitted a copy, because the copy looked like the original at
    /// a new address.
    pub(super) moved: BTreeSet<u64>,
    pub(super) declared_lost: BTreeSet<Id>,
    /// The nodes whose successor the operator has ordered some node to admit without a quorum.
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

/// Ghost state that belongs to no disk.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct GhostState {
    pub(super) sites: VecMap<usize, Site>,
    /// For each store, its latest incarnation on a disk that is not an old copy.
    pub(super) latest_runs: Vec<Option<u64>>,
    /// Whether any host has run on an image of a disk.
    pub(super) has_mounted_image: bool,
}

impl GhostState {
    /// The latest settings that the cluster of `site` has decided.
    pub(super) fn settings(&self, site: usize) -> Option<&Settings> {
        self.sites.get(&site)?.settings.as_deref()
    }
}

impl World {
    pub(super) fn history(&self, host: usize) -> &DiskHistory {
        &self.hosts[host].disk().history
    }

    pub(super) fn history_mut(&mut self, host: usize) -> &mut DiskHistory {
        &mut self.hosts[host].disk_mut().history
    }

    pub(super) fn site(&self, host: usize) -> &Site {
        &self.ghost.sites[&self.host_config(host).site]
    }

    pub(super) fn site_mut(&mut self, host: usize) -> &mut Site {
        self.ghost.sites.get_or_insert_with(self.host_config(host).site, Default::default)
    }

    /// Records that an assumption is violated in the cluster of `host`, which ends the checks of
    /// its writes and fences.
    pub(super) fn give_up(&mut self, host: usize) {
        if let Some(Lineage::Site(site)) = self.history(host).lineage.filter(|_| !self.history(host).is_old_copy) {
            self.ghost.sites.get_or_insert_with(site, Default::default).is_given_up = true;
        }
        self.findings.seen.insert(UNDETECTABLE);
    }

    /// Whether the safety properties apply to `host`: it belongs to its site's cluster, and the
    /// assumptions hold there.
    pub(super) fn is_checked(&self, host: usize) -> bool {
        let history = self.history(host);
        history.lineage == Some(Lineage::Site(self.host_config(host).site))
            && !history.is_old_copy
            && !self.site(host).is_given_up
    }

    pub(super) fn note_new_store(&mut self, host: usize, bootstrap_mode: Bootstrap) -> DiskHistory {
        self.ghost.latest_runs.push(None);
        self.note_store(host, bootstrap_mode, self.ghost.latest_runs.len() as u64)
    }

    /// Records that `host` gets the store numbered `store`, and returns that store's initial
    /// history.
    pub(super) fn note_store(&mut self, host: usize, bootstrap_mode: Bootstrap, store: u64) -> DiskHistory {
        let node = self.node(host);
        let site = self.site_mut(host);
        let is_successor = site.stores.insert(node, store).is_some();
        site.has_lost_disk |= is_successor;
        // A node of an early release neither listens for peers nor honours their evidence.
        let bootstrap_mode = if self.hosts[host].is_release { Bootstrap::Init } else { bootstrap_mode };
        DiskHistory {
            store,
            bootstrap_mode: (self.host_config(host).file > 0).then_some(bootstrap_mode),
            mounted_at: store,
            has_seen_bootstrap: false,
            is_successor,
            is_admitted: false,
            has_evidence: false,
            is_replacement: false,
            is_wrongly_admitted: false,
            has_gone_ahead: false,
            is_impostor: false,
            is_contested: false,
            is_admitted_by_release: false,
            has_voted: false,
            knows_cluster: false,
            serves: None,
            pause: 0,
            has_files_aside: false,
            is_old_copy: false,
            is_forced_copy: false,
            reported_floor: 0,
            is_detected_copy: false,
            has_admitted_copy: false,
            is_lone_copy: false,
            lineage: None,
            runs: Vec::new(),
            last_admitted: VecMap::new(),
            seen_disks: VecMap::new(),
            awaited_successors: VecMap::new(),
            latest_store_at_declaration: VecMap::new(),
            decided_when_forced: VecMap::new(),
        }
    }

    pub(super) fn note_mounted_image(&mut self, host: usize) {
        self.ghost.has_mounted_image = true;
        self.history_mut(host).mounted_at = self.ghost.latest_runs.len() as u64;
    }

    pub(super) fn note_start(&mut self, host: usize, run: u64) {
        let history = &mut self.hosts[host].disk_mut().history;
        let latest = &mut self.ghost.latest_runs[history.store as usize - 1];
        history.is_old_copy |= history.runs.last() != latest.as_ref();
        history.runs.push(run);
        // After a restart, a restored disk begins its listening again.
        history.pause = history.pause.min((history.bootstrap_mode != Some(Bootstrap::Restore)).into());
        if !history.is_old_copy {
            *latest = Some(run);
        }
    }

    pub(super) fn note_listened(&mut self, host: usize) {
        let names_peers = self.host_config(host).file > 1;
        let history = self.history_mut(host);
        history.pause = history.pause.saturating_sub(1);
        history.has_gone_ahead |= history.is_successor && !history.has_evidence && history.pause == 0;
        history.is_lone_copy |= history.is_old_copy && !names_peers && !history.has_admitted_copy;
    }

    pub(super) fn note_declared(&mut self, host: usize, lost: Id, at_once: bool) {
        let latest = self.site(host).stores.get(&lost).copied();
        self.history_mut(host).awaited_successors.insert(lost, at_once);
        self.history_mut(host).latest_store_at_declaration.insert(lost, latest);
        let decided = self.hosts[host].disk().durable.decided;
        if at_once {
            self.history_mut(host).decided_when_forced.insert(lost, decided);
        }
        let history = self.history(host);
        let is_unaware =
            !history.is_admitted && !history.has_evidence && history.bootstrap_mode != Some(Bootstrap::RequireInit);
        let is_undetected_successor = history.is_successor && (is_unaware || !history.has_voted && decided > 0);
        let looks_whole = at_once && (is_undetected_successor || self.is_undetectably_incomplete_copy(host));
        let is_replaced = at_once && self.site(host).stores[&self.node(host)] != history.store;
        let site = self.site_mut(host);
        site.forced.extend(at_once.then_some(lost));
        site.declared_lost.insert(lost);
        site.is_given_up |= looks_whole || is_replaced;
    }

    /// Whether `host` is a forced copy that lacks a decided entry, although it has stored every
    /// slot below the floor that it was told. Its peer was lost before the copy had caught up.
    fn is_undetectably_incomplete_copy(&self, host: usize) -> bool {
        let Disk { durable, history, .. } = self.hosts[host].disk();
        let mut later_entries = (0..).zip(self.site(host).log.iter()).skip(durable.decided as usize);
        history.is_forced_copy
            && durable.decided >= history.reported_floor
            && later_entries.any(|(slot, entry): (Slot, _)| durable.log.get(&slot) != Some(entry))
    }

    /// Records the floor that a forced copy at `host` learns from the `handshake` of `peer`. A peer
    /// that reports less than its disk held excuses nothing.
    pub(super) fn note_reported_floor(&mut self, host: usize, peer: usize, handshake: &HandshakeMessage) {
        let least_floor = self.history(peer).decided_when_forced.get(&self.node(host)).copied().unwrap_or(0);
        let report = Some(&handshake.disk_evidence).filter(|evidence| !evidence.is_excluded);
        let own_store = self.hosts[host].disk().record.store;
        let history = self.history_mut(host);
        if let Some(Known::Pinned { holder: holder @ Holder::Forced(..), floor }) = report.map(|it| it.of_receiver)
            && history.is_forced_copy
            && holder.store() == Some(own_store)
        {
            history.reported_floor = history.reported_floor.max(floor).max(least_floor);
        }
    }

    /// Records that `host` leads. If its store has taken part in no log yet, it begins a new one.
    pub(super) fn note_leading(&mut self, host: usize) {
        let site = Lineage::Site(self.host_config(host).site);
        let is_given_up = self.site(host).is_given_up;
        let history = self.history_mut(host);
        let is_second = history.is_impostor || history.is_wrongly_admitted && is_given_up;
        history.lineage.get_or_insert(if is_second { Lineage::Second(history.store) } else { site });
    }

    pub(super) fn has_empty_store(&self, host: usize) -> bool {
        let durable = &self.hosts[host].state().durable;
        durable.decided == 0 && durable.accepted.values().all(|ballot| *ballot == Ballot::default())
    }

    /// Whether `peer` is empty, and `host` might admit it into a cluster other than the original
    /// one.
    pub(super) fn would_admit_wrongly(&self, host: usize, peer: usize) -> bool {
        let must_be_fenced = self.history(peer).has_evidence && !self.history(peer).is_admitted;
        let is_second = matches!(self.history(host).lineage, Some(Lineage::Second(_)));
        self.has_empty_store(peer) && if self.has_empty_store(host) { !must_be_fenced } else { is_second }
    }

    pub(super) fn is_fenced(&self, host: usize) -> bool {
        !self.hosts[host].is_release && self.hosts[host].process().identity.record().fence.is_some()
    }

    pub(super) fn registered(&self, host: usize, node: Id) -> Option<u64> {
        let settings = self.hosts[host].state().executor.settings.as_ref()?;
        registered_store(settings, node)
    }

    /// Whether `host` knows another store under the node number of `peer`, from a handshake or from
    /// its log, and does not know the store of `peer`.
    pub(super) fn knows_other_store(&self, host: usize, peer: usize) -> bool {
        let node = self.node(peer);
        let known =
            [self.history(host).last_admitted.get(&node).map(|admitted| admitted.store), self.registered(host, node)];
        known != [None, None] && !known.contains(&Some(self.history(peer).store))
    }

    /// Records that `caller` dialed the node of host `meant`, but reached `callee`.
    pub(super) fn note_stray_call(&mut self, caller: usize, callee: usize, meant: usize) {
        let knows_meant_node = self.history(caller).last_admitted.contains_key(&self.node(meant));
        let is_witness = knows_meant_node
            && !self.has_empty_store(caller)
            && !self.is_fenced(caller)
            && self.has_empty_store(callee);
        let history = self.history_mut(callee);
        history.has_evidence |= is_witness && history.bootstrap_mode.is_some_and(Bootstrap::is_implicit);
    }

    /// Updates the history of `host` before it handles the handshake message of `peer`. If `host`
    /// dialed, `verdict` is the answer of `peer`.
    pub(super) fn note_handshake(&mut self, host: usize, peer: usize, verdict: Option<Result<(), Refusal>>) {
        if self.history(host).lineage.zip(self.history(peer).lineage).is_some_and(|(own, other)| own != other) {
            self.findings.seen.extend([FOREIGN_HANDSHAKE, ONE_CLUSTER_SERVES]);
        }
        let node = self.node(host);
        let own = self.history(host);
        let other = self.history(peer);
        let is_release = self.hosts[peer].is_release;
        let is_declared_lost = other.awaited_successors.contains_key(&node);
        let is_witness = self.knows_other_store(peer, host)
            && !is_declared_lost
            && !self.has_empty_store(peer)
            && !self.is_fenced(peer);
        // Only an empty store honours the evidence of a peer that may belong to another cluster.
        let is_heard = self.has_empty_store(host) && own.bootstrap_mode != Some(Bootstrap::Restore);
        let is_second = matches!(other.lineage, Some(Lineage::Second(_)));
        let hears =
            is_witness && is_heard && !is_second && own.is_successor && own.bootstrap_mode != Some(Bootstrap::Init);
        let knows_better = self.knows_other_store(host, peer) && own.store < other.store;
        let is_foreign = is_second || self.host_config(peer).site != self.host_config(host).site;
        let settings = self.hosts[peer].state().executor.settings.as_ref();
        let has_removed = settings.is_some_and(|all| all.has_had(node) && !all.latest().members.contains_key(&node));
        let is_claimed = if has_removed { other.store < own.store } else { is_witness && is_heard };
        let is_contested = is_claimed && is_foreign && !knows_better && self.has_empty_store(host);
        let is_outvoted = has_removed || self.registered(peer, node).is_some_and(|store| store > own.store);
        let can_detect_copy =
            own.last_admitted.get(&self.node(peer)).is_some_and(|last_admitted| other.lacks_run(*last_admitted));
        let is_outvoted_by_copy = other.is_old_copy && is_outvoted && !can_detect_copy;
        // An empty node has no cluster to admit a store into, so it lifts no fence.
        let is_forced = other.awaited_successors.get(&node) == Some(&true);
        let is_awaited =
            is_declared_lost && (is_release || !self.has_empty_store(peer) || is_forced && !own.has_evidence);
        let is_let_in = is_awaited || self.registered(peer, node) == Some(own.store) && !is_second;
        let is_admitted = is_let_in && own.is_successor && own.bootstrap_mode != Some(Bootstrap::Init);
        let is_wrongly_admitted =
            self.would_admit_wrongly(peer, host) && (is_awaited || self.registered(peer, node) == Some(own.store));
        let is_detected_copy =
            !is_forced && other.last_admitted.get(&node).is_some_and(|last_admitted| own.lacks_run(*last_admitted));
        let history = self.history_mut(host);
        history.is_wrongly_admitted |= is_wrongly_admitted;
        history.is_detected_copy |= is_detected_copy && history.is_forced_copy;
        history.is_admitted |= is_admitted;
        history.has_evidence |= hears;
        history.is_admitted_by_release |= is_release && verdict == Some(Ok(()));
        history.is_contested |=
            is_contested && history.bootstrap_mode.is_some_and(Bootstrap::is_implicit) || is_outvoted_by_copy;
    }
}
