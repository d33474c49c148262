//! Simulates the runtime's repair of a damaged disk, and checks the property `repair-is-allowed`.
//!
//! Any report of damage may be a false alarm: the disk is not changed, and a restart uses it again.

use super::action::Bootstrap;
use super::ghost::registered_store;
use super::transport::Transport;
use super::world::{Disk, Process, World};
use crate::collections::VecMap;
use paxos_consensus::identity::repair::{Damage, Request};
use paxos_consensus::identity::{HandshakeMessage, Identity, Record};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::durable::Durable;
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;

pub(super) const REPAIR_IS_ALLOWED: &str = "repair-is-allowed";
pub(super) const DAMAGED_FENCED: &str = "sometimes a damaged node asks for a repair";
pub(super) const FILES_SET_ASIDE: &str = "sometimes damaged files are set aside";

/// The state of repairs in one process.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Repairs {
    /// If this node asks for a repair, the number of the store that it would create.
    pub(super) successor: Option<u64>,
    pub(super) granted: Option<Record>,
    /// The last repair request of each peer, with the reason why it must not be granted, if any.
    requests: VecMap<Id, (Request, Option<&'static str>)>,
}

fn damage_of(disk: &Disk) -> Damage {
    let has_files_aside = disk.history.has_files_aside;
    Damage { may_repair: true, has_files_aside, is_new_version: false, second_store_fits: true }
}

impl World {
    /// See [`super::Action::Damage`].
    pub(super) fn start_damaged(&mut self, host: usize) {
        self.hosts[host].stop();
        let (node, Some(disk)) = (self.node(host), &self.hosts[host].disk) else { return };
        let successor = self.ghost.latest_runs.len() as u64 + 1;
        let Ok(identity) = Identity::start_damaged(node, disk.record.clone(), damage_of(disk), successor) else {
            return;
        };
        self.ghost.latest_runs.push(None);
        self.held.retain(|held| held.to != host);
        let state = Some(self.host_configs[host].replica.on_start(node, &None, &mut Out::new()));
        let dialing = Default::default();
        let repairs = Repairs { successor: Some(successor), ..Repairs::default() };
        self.hosts[host].process = Some(Process { state, identity, dialing, repairs });
    }

    /// Lets `host` ask for a repair, if it is fenced as a copy. Returns whether it has begun to
    /// ask.
    fn ask_for_repair_of_copy(&mut self, host: usize) -> bool {
        let successor = self.ghost.latest_runs.len() as u64 + 1;
        let at = &mut self.hosts[host];
        let damage = damage_of(at.disk());
        let process = at.process_mut();
        if process.repairs.successor.is_some() || process.identity.ask_for_repair_of_copy(damage, successor).is_err() {
            return false;
        }
        at.disk = at.saved();
        at.process_mut().repairs.successor = Some(successor);
        self.ghost.latest_runs.push(None);
        true
    }

    /// Whether the store of `host` has asked for a repair, and the log has registered another
    /// since. If the log has registered the old store again, that counts once `host` has applied
    /// it.
    pub(super) fn is_repaired(&self, host: usize) -> bool {
        let site = self.site(host);
        let store = self.history(host).store;
        let registered = site.settings.as_ref().and_then(|settings| registered_store(settings, self.node(host)));
        let applied = self.hosts[host].state().executor.applied;
        let is_unaware_of_return = site.taken_back.get(&store).is_some_and(|slot| applied < *slot);
        site.alarms.contains(&store) && (registered != Some(store) || is_unaware_of_return)
    }

    /// Lets the damaged `host` set its files aside, and start on the new store `successor`.
    fn set_aside(&mut self, host: usize, successor: u64, record: Record) {
        let node = self.node(host);
        let site = self.site(host);
        let is_out = site.settings.as_ref().is_some_and(|settings| {
            let is_demoted = !settings.latest().is_voter(node) && settings.complete_at() <= site.log.len() as u64;
            is_demoted && registered_store(settings, node) == Some(successor)
        });
        if !site.is_given_up {
            self.findings.require(REPAIR_IS_ALLOWED, is_out, || {
                format!("host {host} sets its files aside before it is wholly demoted and its successor registered")
            });
        }
        self.findings.seen.insert(FILES_SET_ASIDE);
        let mut history = self.note_store(host, Bootstrap::RequireInit, successor);
        history.is_admitted = is_out;
        history.has_files_aside = true;
        let at = &mut self.hosts[host];
        at.stop();
        let durable = Arc::new(Durable::of_new_store(successor << 40));
        at.image = at.disk.replace(Disk { durable, record, history, ..at.disk().clone() }).map(Arc::new);
        self.start(host);
    }
}

impl Transport<'_> {
    /// Records the repair request, if any, in the `handshake` with which `peer` answered `host`.
    pub(super) fn note_request(
        &mut self,
        host: usize,
        peer: usize,
        handshake: &HandshakeMessage,
        is_at_its_address: bool,
    ) {
        if handshake.successor.is_none() {
            return;
        }
        let original_answers = self.peers(host).any(|other| self.world.node(other) == handshake.node);
        let world = &*self.world;
        let asker = self.world.history(peer);
        // An original looks like a copy to a peer that has admitted a copy in its place.
        let is_copy = asker.is_old_copy || asker.is_detected_copy || world.site(peer).is_given_up;
        let objections = [
            (original_answers, "while the original answers"),
            (!is_at_its_address, "at another address than the member's"),
            (world.hosts[peer].disk().record.fence.is_some() && !is_copy, "that is fenced, and no copy"),
            (asker.has_files_aside, "that has files aside"),
        ];
        let objection = objections.into_iter().find(|(applies, _)| *applies).map(|(_, what)| what);
        let dialed_at = world.view(host).settings.map_or(0, |settings| settings.since);
        let store = asker.store;
        let request = Request { peer: handshake.clone(), is_at_its_address, original_answers, dialed_at };
        self.world.site_mut(peer).alarms.insert(store);
        self.world.hosts[host].process_mut().repairs.requests.insert(handshake.node, (request, objection));
    }

    /// The background task for repairs, both at a damaged host and at its peers. Returns whether it
    /// made progress.
    pub(super) fn repair(&mut self, host: usize) -> bool {
        if self.world.ask_for_repair_of_copy(host) {
            return true;
        }
        let repairs = &mut self.world.hosts[host].process_mut().repairs;
        if let (Some(successor), Some(record)) = (repairs.successor, repairs.granted.take()) {
            self.world.set_aside(host, successor, record);
            return true;
        }
        std::mem::take(&mut repairs.requests).into_iter().any(|(node, (request, objection))| {
            let view = self.world.view(host);
            let site = self.world.site(host).clone();
            let Some(act) = self.world.hosts[host].process().identity.repair(&request, &view) else { return false };
            let settings = view.settings.as_ref().expect("an act is based on settings");
            let members = settings.latest();
            let is_out = |other: &Id| *other != node && members.members.get(other) == Some(&Role::Learner);
            let wanted = request.peer.successor.map(|id| id as u64);
            let registered = registered_store(settings, node);
            let objections = [
                (members.is_voter(node) && members.voters().count() < 3, "in a cluster of two"),
                (members.is_voter(node) && site.demoted.keys().any(is_out), "while another node is demoted"),
                (registered > wanted, "by the request of a process that has ended"),
            ];
            let objection = objection.or(objections.into_iter().find(|(applies, _)| *applies).map(|(_, what)| what));
            self.world.findings.require(REPAIR_IS_ALLOWED, objection.is_none(), || {
                format!("host {host} repairs a store of node {} {}", usize::from(node), objection.unwrap_or_default())
            });
            self.submit(host, act) || self.world.view(host).settings != view.settings
        })
    }
}
