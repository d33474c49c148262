//! Checks that the replicas refine the abstract protocol when each store, rather than each node
//! number, counts as a node.
//!
//! `refines-spec` shows that each step is a step of the abstract protocol over node numbers.
//! `counted-by-store` closes the gap between node numbers and stores:
//!
//! - When a leader counts a voter's promise, vote or confirmation of a read in a slot, the message
//!   comes from the store that is this voter in that slot. So its quorums are quorums of stores.
//! - Only one store leads in a ballot. So a leader remembers all proposals of its ballot.
//!
//! The checker sees which host sent each message, and reads the members from the decided log. It
//! does not rely on the identity code.

use crate::collections::VecMap;
use crate::properties::audit::Audit;
use crate::properties::seen::{Extent, Seen};
use crate::properties::{ballots, refines};
use crate::scopes::identity::ghost::registered_store;
use crate::scopes::identity::transport::RecordedStep;
use crate::scopes::identity::{Findings, World};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, State};
use paxos_consensus::trace::Input;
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
pub(super) const SUCCESSOR_HEARS_OLD_BALLOT: &str =
    "sometimes the successor hears a ballot whose owner takes the lost store for a voter";
pub(super) const BELOW_FLOOR: &str = "sometimes the successor refuses a peer that lacks the slots below its floor";
pub(super) const READ_CONFIRMED: &str = "sometimes the successor confirms a read";
pub(super) const SNAPSHOT_AT_CANDIDATE: &str = "sometimes a candidate installs a snapshot";

/// The host of each voter.
type Voters = VecMap<Id, usize>;

/// Ghost state for `counted-by-store`. Promises and ballots are recorded only for node numbers that
/// several hosts share.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct PromiseLedger {
    /// The voters after each membership change, by the first slot in which they are in effect.
    voters: Arc<VecMap<Slot, Voters>>,
    /// Maps a candidate or leader, and a node number, to the host whose promise it holds.
    promises: VecMap<(usize, Id), usize>,
    /// The host that has led in each ballot.
    leaders: VecMap<Ballot, usize>,
}

impl PromiseLedger {
    /// Forgets the promises that `host` holds, because its ballot has ended.
    pub(super) fn forget(&mut self, host: usize) {
        self.promises.retain(|(owner, _), _| *owner != host);
    }

    pub(super) fn check_step(&mut self, world: &World, step: &RecordedStep, findings: &mut Findings) {
        let RecordedStep { host, input, before, stored_before, after, stored_after, sends, .. } = step;
        let seen = Seen { node: world.node(*host), input, before, stored_before, after, stored_after, sends };
        let broken =
            refines::broken(world.host_configs[*host].replica.configurations.at(0), &seen, Extent::AtWhatChanges);
        let is_protocol_step = after.durable.promised != before.durable.promised
            || after.durable.accepted != before.durable.accepted
            || after.durable.decided > before.durable.decided;
        findings.require_at_event(REFINES_SPEC, is_protocol_step, broken.is_none(), || {
            format!("host {host} {}", broken.unwrap_or_default())
        });
        self.note_voters(world, after);
        let delivered = step.sender.zip(seen.delivered().map(|(_, message)| message));
        if let (Role::Leading(leader), Some((sender, message))) = (&before.role, delivered) {
            match message {
                Message::Accepted { ballot, slot }
                    if *ballot == leader.ballot && leader.proposals.contains_key(slot) =>
                {
                    self.count(world, *host, "vote", sender, *slot, findings);
                }
                Message::HeartbeatAck { ballot, round } if *ballot == leader.ballot => {
                    for (slot, _) in leader.rounds.range(..=round).map(|(_, reads)| reads) {
                        self.count(world, *host, "confirmation of a read", sender, *slot, findings);
                        findings.seen.extend(world.is_successor(sender).then_some(READ_CONFIRMED));
                    }
                }
                _ => {}
            }
        }
        self.note_promises(world, step, findings);
        if let Role::Leading(leader) = &after.role {
            // A read relies on the promises for the next slot, so that slot is included.
            for slot in after.durable.decided..=leader.next {
                for (_, giver) in self.promises.iter().filter(|((owner, _), _)| owner == host) {
                    self.count(world, *host, "promise", *giver, slot, findings);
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

    /// Records which host is each voter. A voter is the store that is registered when the
    /// membership change is decided. With a window of one slot, the first replica to apply a change
    /// applies nothing after it in the same step, so `state` has exactly those registrations.
    fn note_voters(&mut self, world: &World, state: &State<Audit>) {
        let Some(settings) = &state.executor.settings else { return };
        let (first, latest) = settings.configurations.latest();
        if !self.voters.contains_key(&first) {
            let host = |node: Id| match registered_store(settings, node) {
                Some(store) => world.hosts_of(node).find(|host| world.history(*host).store == store),
                None => world.hosts_of(node).next(),
            };
            let voters = latest.voters().filter_map(|node| Some((node, host(node)?))).collect();
            Arc::make_mut(&mut self.voters).insert(first, voters);
        }
    }

    fn voter(&self, slot: Slot, node: Id) -> Option<usize> {
        self.voters.iter().rfind(|(from, _)| **from <= slot)?.1.get(&node).copied()
    }

    fn note_promises(&mut self, world: &World, step: &RecordedStep, findings: &mut Findings) {
        let RecordedStep { host, before, after, .. } = step;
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
            let has_promise = match &after.role {
                Role::Preparing(now) => now.promised.contains(&node),
                _ => matches!(step.input, Input::Deliver { msg: Message::Promise { .. }, .. }),
            };
            if has_promise && !proposer.promised.contains(&node) && world.shares_number(sender) {
                self.promises.insert((*host, node), sender);
                findings.seen.extend(world.is_lost(sender).then_some(LOST_PROMISE_TAKEN));
            }
        }
    }

    /// Checks that `giver` is the voter in `slot`, when `host` counts a promise, vote or
    /// confirmation from it. `what` names the kind of message.
    fn count(&self, world: &World, host: usize, what: &str, giver: usize, slot: Slot, findings: &mut Findings) {
        let Some(voter) = self.voter(slot, world.node(giver)) else { return };
        findings.require(COUNTED_BY_STORE, voter == giver, || {
            format!("host {host} counts a {what} of host {giver} in slot {slot}, whose voter is host {voter}")
        });
        findings.seen.extend(world.is_lost(giver).then_some(LOST_STORE_COUNTS));
        findings.seen.extend(world.is_successor(giver).then_some(SUCCESSOR_COUNTS));
    }

    fn note_witnesses(&self, world: &World, step: &RecordedStep, findings: &mut Findings) {
        let RecordedStep { host, sender, before, after, .. } = step;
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
            (SUCCESSOR_HEARS_OLD_BALLOT, is_successor && sender.is_some_and(is_stale)),
            (SNAPSHOT_AT_CANDIDATE, has_installed && is_part && matches!(before.role, Role::Preparing(_))),
        ];
        findings.seen.extend(witnesses.into_iter().filter_map(|(witness, is_reached)| is_reached.then_some(witness)));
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
        self.history(host).is_successor
    }
}
