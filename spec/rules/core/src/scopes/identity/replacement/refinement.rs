//! The refinement of the abstract protocol whose nodes are stores.
//!
//! `refines-spec` shows that a step is one of the abstract protocol, if node numbers are taken for
//! its nodes. `counted-by-store` closes the gap between numbers and stores:
//!
//! - Each promise, vote and confirmation of a read that a leader counts in a slot, under the number
//!   of a voter, comes from the store that is this voter. So its quorums are quorums of stores.
//! - Only one store leads in a ballot. So a leader remembers all proposals of its ballot.
//!
//! The judge sees which host has sent each message, and reads the members from the decided log. It
//! asks no identity.

use crate::collections::VecMap;
use crate::properties::audit::Audit;
use crate::properties::seen::{Extent, Seen};
use crate::properties::{ballots, refines};
use crate::scopes::identity::meeting::Handled;
use crate::scopes::identity::past::registered_store;
use crate::scopes::identity::{Findings, World};
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::message::Message;
use paxos_model::replica::{Role, State};
use paxos_model::trace::Input;
use stateright::actor::Id;
use std::sync::Arc;

const REFINES_SPEC: &str = "refines-spec";
const COUNTED_BY_STORE: &str = "counted-by-store";
pub(super) const PROPERTIES: [&str; 2] = [REFINES_SPEC, COUNTED_BY_STORE];

pub(super) const LOST_PROMISE_TAKEN: &str = "sometimes a candidate takes a promise of the lost store";
pub(super) const LOST_PROMISE_DROPPED: &str = "sometimes a change of members voids a promise of the lost store";
pub(super) const LOST_STORE_COUNTS: &str = "sometimes the lost store counts in a slot that is still its own";
pub(super) const SUCCESSOR_COUNTS: &str = "sometimes the successor counts in a slot";
pub(super) const SUCCESSOR_LEADS: &str = "sometimes the successor leads";
pub(super) const SUCCESSOR_MEETS_OLD_BALLOT: &str =
    "sometimes the successor hears a ballot whose owner takes the lost store for a voter";
pub(super) const BELOW_FLOOR: &str = "sometimes the successor refuses a peer that lacks the slots below its floor";
pub(super) const READ_CONFIRMED: &str = "sometimes the successor confirms a read";
pub(super) const SNAPSHOT_AT_CANDIDATE: &str = "sometimes a candidate installs a snapshot";

/// The host of each voter.
type Voters = VecMap<Id, usize>;

/// What the judge remembers. It notes promises and ballots only of a number with several hosts.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Account {
    /// The voters after each change, by their first slot.
    voters: Arc<VecMap<Slot, Voters>>,
    /// For each candidate or leader and number, the host whose promise it holds.
    promises: VecMap<(usize, Id), usize>,
    /// The host that has led in each ballot.
    leaders: VecMap<Ballot, usize>,
}

impl Account {
    /// A crash ends the ballot of `host`.
    pub(super) fn forget(&mut self, host: usize) {
        self.promises.retain(|(owner, _), _| *owner != host);
    }

    pub(super) fn judge(&mut self, world: &World, step: &Handled, findings: &mut Findings) {
        let Handled { host, input, states: [(before, stored_before), (after, stored_after)], sends, .. } = step;
        let seen = Seen { node: world.node(*host), input, before, stored_before, after, stored_after, sends };
        let broken = refines::broken(world.seats[*host].1.configurations.at(0), &seen, Extent::AtWhatChanges);
        findings.require(REFINES_SPEC, broken.is_none(), || format!("host {host} {}", broken.unwrap_or_default()));
        self.note_voters(world, after);
        let delivered = step.sender.zip(seen.delivered().map(|(_, message)| message));
        if let (Role::Leading(leader), Some((sender, message))) = (&before.role, delivered) {
            match message {
                Message::Accepted { ballot, slot }
                    if *ballot == leader.ballot && leader.proposals.contains_key(slot) =>
                {
                    self.count(world, (*host, "vote", sender), *slot, findings);
                }
                Message::HeartbeatAck { ballot, round } if *ballot == leader.ballot => {
                    for (slot, _) in leader.rounds.range(..=round).map(|(_, reads)| reads) {
                        self.count(world, (*host, "confirmation of a read", sender), *slot, findings);
                        findings.seen.extend(world.is_successor(sender).then_some(READ_CONFIRMED));
                    }
                }
                _ => {}
            }
        }
        self.note_promises(world, step, findings);
        if let Role::Leading(leader) = &after.role {
            // A read rests on the promises for the next slot.
            for slot in after.durable.decided..=leader.next {
                for (_, giver) in self.promises.iter().filter(|((owner, _), _)| owner == host) {
                    self.count(world, (*host, "promise", *giver), slot, findings);
                }
            }
            if world.shares_number(*host) {
                let first = *self.leaders.get_or_insert_with(leader.ballot, || *host);
                findings.require(COUNTED_BY_STORE, first == *host, || {
                    format!("host {host} leads in ballot {}, in which host {first} has led", leader.ballot)
                });
            }
        }
        self.note_witnesses(world, step, findings);
    }

    /// A voter is the store that is registered when the change that names it is decided. With a
    /// window of one slot, the first replica to apply a change applies nothing after it.
    fn note_voters(&mut self, world: &World, state: &State<Audit>) {
        let Some(settings) = &state.executor.settings else { return };
        let (first, latest) = settings.configurations.latest();
        if !self.voters.contains_key(&first) {
            let host = |node: Id| match registered_store(settings, node) {
                Some(store) => world.hosts_of(node).find(|host| world.past(*host).store == store),
                None => world.hosts_of(node).next(),
            };
            let voters = latest.voters().filter_map(|node| Some((node, host(node)?))).collect();
            Arc::make_mut(&mut self.voters).insert(first, voters);
        }
    }

    fn voter(&self, slot: Slot, node: Id) -> Option<usize> {
        self.voters.iter().rfind(|(from, _)| **from <= slot)?.1.get(&node).copied()
    }

    fn note_promises(&mut self, world: &World, step: &Handled, findings: &mut Findings) {
        let Handled { host, states: [(before, _), (after, _)], .. } = step;
        let ballot = ballots::ballot(after);
        if ballots::ballot(before) != ballot {
            let held_lost = self.promises.iter().any(|((owner, _), giver)| owner == host && world.is_lost(*giver));
            let has_learned =
                matches!(before.role, Role::Preparing(_)) && after.durable.decided > before.durable.decided;
            findings.seen.extend((held_lost && has_learned && ballot.is_some()).then_some(LOST_PROMISE_DROPPED));
            self.forget(*host);
            if ballot.is_some() && world.shares_number(*host) {
                self.promises.insert((*host, world.node(*host)), *host);
            }
        } else if let (Role::Preparing(proposer), Some(sender)) = (&before.role, step.sender) {
            let node = world.node(sender);
            let has_it = match &after.role {
                Role::Preparing(now) => now.promised.contains(&node),
                _ => matches!(step.input, Input::Deliver { msg: Message::Promise { .. }, .. }),
            };
            if has_it && !proposer.promised.contains(&node) && world.shares_number(sender) {
                self.promises.insert((*host, node), sender);
                findings.seen.extend(world.is_lost(sender).then_some(LOST_PROMISE_TAKEN));
            }
        }
    }

    /// `host` counts `what` of the host `giver` in `slot`.
    fn count(&self, world: &World, (host, what, giver): (usize, &str, usize), slot: Slot, findings: &mut Findings) {
        let Some(voter) = self.voter(slot, world.node(giver)) else { return };
        findings.require(COUNTED_BY_STORE, voter == giver, || {
            format!("host {host} counts a {what} of host {giver} in slot {slot}, whose voter is host {voter}")
        });
        findings.seen.extend(world.is_lost(giver).then_some(LOST_STORE_COUNTS));
        findings.seen.extend(world.is_successor(giver).then_some(SUCCESSOR_COUNTS));
    }

    fn note_witnesses(&self, world: &World, step: &Handled, findings: &mut Findings) {
        let Handled { host, sender, states: [(before, _), (after, _)], .. } = step;
        let is_stale = |sender: usize| {
            let state = world.hosts[sender].state();
            let voter = self.voter(state.durable.decided, world.node(*host));
            ballots::ballot(state).is_some() && voter.is_some_and(|voter| world.is_lost(voter))
        };
        let is_successor = world.is_successor(*host);
        let has_learned = after.durable.decided > before.durable.decided;
        let has_installed = has_learned && after.durable.snapshot.applied == after.durable.decided;
        let is_part = matches!(step.input, Input::Deliver { msg: Message::Part { .. }, .. });
        let witnesses = [
            (SUCCESSOR_LEADS, is_successor && matches!(after.role, Role::Leading(_))),
            (SUCCESSOR_MEETS_OLD_BALLOT, is_successor && sender.is_some_and(is_stale)),
            (SNAPSHOT_AT_CANDIDATE, has_installed && is_part && matches!(before.role, Role::Preparing(_))),
        ];
        findings.seen.extend(witnesses.into_iter().filter_map(|(witness, is_seen)| is_seen.then_some(witness)));
    }
}

impl World {
    /// The hosts that run under the number `node`, the earliest store first.
    pub(super) fn hosts_of(&self, node: Id) -> impl Iterator<Item = usize> + '_ {
        (0..self.hosts.len()).filter(move |host| self.node(*host) == node && self.is_up(*host))
    }

    fn shares_number(&self, host: usize) -> bool {
        (0..self.hosts.len()).any(|other| other != host && self.node(other) == self.node(host))
    }

    /// Whether a later store has the number of `host`.
    pub(super) fn is_lost(&self, host: usize) -> bool {
        self.hosts_of(self.node(host)).any(|other| other > host)
    }

    fn is_successor(&self, host: usize) -> bool {
        self.past(host).is_successor
    }
}
