//! Simulates a node's background tasks, one step at a time.
//!
//! A node admits the replacement of a lost disk, saves its decisions for such a replacement, and
//! registers its own disk ID. A leader also promotes learners. The task that repairs a damaged node
//! is in `repair.rs`.

use super::recovery::EVERY_MEMBER_VOTES;
use super::transport::Transport;
use super::world::{ActOf, change_of_members};
use paxos_consensus::identity::{Step, StoreNumber};
use paxos_consensus::replica::configuration::Role as MemberRole;
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::{Role, Timer};
use stateright::actor::Id;

/// If the hosts run this many background tasks in a row, they are assumed never to finish.
const TASKS_MAX: usize = 64;
/// A write that changes nothing. Voting for it makes a node save its decisions.
pub(super) const SAVE: ActOf = Act::ExpireUnused(0);

impl Transport<'_> {
    pub(super) fn run_all_tasks(&mut self) {
        for _ in 0..TASKS_MAX {
            if !self.run_one_task() {
                return;
            }
            self.connect();
        }
        self.world
            .findings
            .require(EVERY_MEMBER_VOTES, false, || "the hosts never finish their background tasks".into());
    }

    /// See [`super::Action::BackgroundTaskAndBreak`].
    pub(super) fn run_one_task_and_break(&mut self) {
        self.breaks = true;
        // Let a candidate repeat its request for promises first. Otherwise no leader would be there
        // to take the task's write.
        if let Some(&candidate) = self.group.first() {
            self.fire(candidate, &Timer::Resend);
        }
        self.run_one_task();
    }

    /// Runs one background task at one host. Returns whether any task made progress.
    pub(super) fn run_one_task(&mut self) -> bool {
        // A promotion comes last: the leader first asks the learner, and waits for a resend tick.
        let tasks: [fn(&mut Self, usize) -> bool; 5] =
            [Self::repair, Self::admit, Self::save, Self::register, Self::promote];
        tasks.into_iter().any(|task| self.group.clone().into_iter().any(|host| task(self, host)))
    }

    fn admit(&mut self, host: usize) -> bool {
        let waiting: Vec<_> = self.waiting.iter().filter(|peer| peer.host == host).copied().collect();
        waiting.into_iter().any(|peer| self.replace(host, peer.node, peer.store))
    }

    fn replace(&mut self, host: usize, peer: Id, store: StoreNumber) -> bool {
        if self.world.hosts[host].is_release {
            return self.replace_as_release(host, peer, store);
        }
        let view = self.world.view(host);
        let process = self.world.hosts[host].process_mut();
        let before = process.identity.record().clone();
        match process.identity.replace(peer, store, &view) {
            Step::Submit(act) => {
                self.submit(host, act) || self.world.view(host).settings != view.settings || self.catch_up(host)
            }
            _ if *process.identity.record() != before => {
                self.recheck_admitted_peer(host);
                true
            }
            _ => self.catch_up(host),
        }
    }

    /// Reads at `host`, as the runtime does each time that a new disk dials. Without the read, the
    /// node might never hear from a leader. Returns whether it has applied more slots.
    fn catch_up(&mut self, host: usize) -> bool {
        let applied = self.world.view(host).applied;
        self.read(host);
        self.world.view(host).applied > applied
    }

    fn save(&mut self, host: usize) -> bool {
        let view = self.world.view(host);
        let identity = &self.world.hosts[host].process().identity;
        let owes = identity.owes_vote(&view)
            || self.group.iter().any(|peer| identity.owes_save(self.world.node(*peer), &view));
        owes && self.submit(host, SAVE) && self.world.view(host).stored > view.stored
    }

    fn register(&mut self, host: usize) -> bool {
        let node = self.world.node(host);
        let view = self.world.view(host);
        let identity = &self.world.hosts[host].process().identity;
        let Some(settings) = view.settings.as_ref().filter(|settings| settings.latest().members.contains_key(&node))
        else {
            return false;
        };
        let known = settings.registration(node).cloned().unwrap_or_default();
        let store = format!("{:032x}", identity.record().store).into();
        if known.store == store || !identity.may_register(&view) {
            return false;
        }
        let registration = Registration { store, rpc: host.to_string().into(), ..known }.into();
        self.submit(host, Act::Register { based_on: settings.since, node, registration })
            || self.world.view(host).settings != view.settings
    }

    fn promote(&mut self, host: usize) -> bool {
        let state = self.world.hosts[host].state();
        let is_candidate = self.group.first() == Some(&host);
        let Some(settings) = &state.executor.settings else { return false };
        let waits = |node: &Id| {
            let registration = settings.registration(*node);
            settings.latest().members.get(node) == Some(&MemberRole::Learner)
                && registration.is_some_and(|known| known.promotion != Promotion::Never && !known.store.is_empty())
        };
        let learner = self.peers(host).map(|peer| self.world.node(peer)).find(waits);
        let act = learner.and_then(|learner| change_of_members(settings, learner, Some(MemberRole::Voter)));
        let leads = is_candidate || matches!(state.role, Role::Leading(_));
        act.filter(|_| leads).is_some_and(|act| self.submit(host, act))
    }
}
