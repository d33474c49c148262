//! Lease renewals that a lagging host delegates to its leader. They are checked as the lease's
//! holder sees them.

use super::action::{Ask, Group, Loss, hosts};
use super::checker::{ANSWERED_BEHIND, OUTCOME_IGNORED, RENEWED_TWICE, SERIALIZABLE};
use super::serial::ClientResult;
use super::world::World;
use crate::collections::VecMap;
use paxos_store::delegation::{ForwardedLeaseRenewals, Ticket, is_safe_to_submit_twice};

/// The host that delegates.
pub(super) const ORIGIN: usize = 2;

/// The state of all delegations. Commands are identified by their sequence numbers. A delegated
/// command is a *copy* of the command before it.
#[derive(Clone, Debug, Hash)]
pub(super) struct Delegated {
    restarts: u64,
    /// The delegations that wait for an outcome, each with the sequence number of its copy.
    waiting: ForwardedLeaseRenewals<u64>,
    copies: VecMap<u64, Ticket>,
    /// The outcomes in flight. They stay in the network, so each may arrive late, and more than
    /// once.
    outcomes: Vec<(Ticket, ClientResult)>,
}

impl Delegated {
    pub(super) fn new() -> Delegated {
        Delegated {
            restarts: 0,
            waiting: ForwardedLeaseRenewals::new(0),
            copies: VecMap::default(),
            outcomes: Vec::new(),
        }
    }

    pub(super) fn restart(&mut self, host: usize) {
        if host == ORIGIN && !self.copies.is_empty() {
            self.restarts += 1;
            self.waiting = ForwardedLeaseRenewals::new(self.restarts);
        }
    }

    /// Records that a host has answered `command`. If the command is a copy, its outcome is sent to
    /// the origin.
    pub(super) fn note_answer(&mut self, command: u64, shown: &ClientResult) {
        self.outcomes.extend(self.copies.get(&command).map(|ticket| (*ticket, shown.clone())));
    }
}

impl World {
    /// See [`super::Action::Delegate`].
    pub(super) fn delegate(&mut self, ask: Ask, group: Group) {
        self.ask(ORIGIN, ask);
        let own = self.clients.last_sequence();
        let command = self.clients.command(own).command.clone();
        if is_safe_to_submit_twice(&command) {
            self.submit(hosts(group).next().expect("a group has a host"), command, None);
            let ticket = self.delegated.waiting.begin(own + 1);
            self.delegated.copies.insert(own + 1, ticket);
        }
        self.run(group, Loss::Nothing);
    }

    /// See [`super::Action::Outcomes`].
    pub(super) fn deliver_outcomes(&mut self) {
        for (ticket, shown) in self.delegated.outcomes.clone() {
            let Some(copy) = self.delegated.waiting.end(ticket) else {
                self.witness(OUTCOME_IGNORED, true);
                continue;
            };
            self.witness(ANSWERED_BEHIND, self.applied(ORIGIN) < self.checker.decided());
            let why = || format!("host {ORIGIN} answers {shown} to command {copy}, which has had no such result");
            self.findings.require(SERIALIZABLE, self.checker.done.get(&copy) == Some(&shown), why);
            self.findings.answers.push(format!("host {ORIGIN} passes on the outcome of command {copy}: {shown}"));
        }
    }

    /// Checks that the second attempt of a delegated request does not write. Called when `command`
    /// is applied.
    pub(super) fn check_second_attempt(&mut self, command: u64, has_written: bool) {
        let is_copy = |command| self.delegated.copies.contains_key(&command);
        let other = if is_copy(command) { Some(command - 1) } else { is_copy(command + 1).then_some(command + 1) };
        if other.is_some_and(|other| self.checker.done.contains_key(&other)) {
            self.witness(RENEWED_TWICE, true);
            self.findings.require(SERIALIZABLE, !has_written, || format!("command {command} repeats a write"));
        }
    }
}
