//! Checks that linearizable reads miss nothing: a read sees every value that was chosen before the
//! read was requested.
//!
//! The leader confirms reads in *rounds*. Each round has a slot, its *read index*. The reads of a
//! round are served once all slots below the read index are applied (compare D. Ongaro's thesis,
//! section 6.4).
//!
//! The theorem `ReadMissesNothing` in `spec/tla/MultiPaxos.tla` says that this is safe under two
//! conditions:
//!
//! - The read index is above all slots in which the leader had proposed when the round began.
//! - After the round began, a quorum had still promised no higher ballot. The quorum is one of the
//!   membership in effect at the read index.
//!
//! So a step must keep these rules:
//!
//! 1. Each read-index request of a node has a new number, and covers only reads that have already
//!    arrived.
//! 2. The read index of a new round is above all of the leader's proposals. The round covers only
//!    requests that the leader has already received.
//! 3. The leader counts a member's acknowledgement of a round only if it has received one.
//! 4. A node is given a read index, and a read is answered, only after a quorum has acknowledged
//!    the round. The request stands for its origin's acknowledgement if the origin vouches for the
//!    leader with it: see the theorem `VouchedReadMissesNothing`.
//! 5. A node follows only a ballot in which its owner has led, since it vouches for that one.

use super::known::{is_member, leader, memory_before};
use crate::display;
use crate::properties::checked_machine::CheckedMachine;
use crate::properties::seen::Seen;
use crate::properties::transition::stored_or_empty;
use crate::refinement::protocol::Domain;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::client_requests::{ClientRequests, PendingRead, ReadStage};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::message::{Message, MessageOf, Outcome, ReadId, Request};
use stateright::actor::Id;
use std::collections::BTreeMap;

/// Checks a step against the rules in the module documentation. The error describes the violation.
pub(super) fn check_reads<S: CheckedMachine>(
    configuration: &Configuration,
    domain: &Domain,
    seen: &Seen<'_, S>,
) -> Result<(), String> {
    let led = memory_before(seen).and_then(leader);
    let delivered = seen.delivered();
    if let Some(ballot) = seen.after.following
        && memory_before(seen).and_then(|before| before.following) != Some(ballot)
        && leader(seen.after).is_none_or(|leads| leads.ballot != ballot)
        && !matches!(delivered, Some((src, &Message::Heartbeat { ballot: b, .. })) if b == ballot && src == b.node)
    {
        return Err(format!("follows ballot {ballot}, but has had no heartbeat of its leader"));
    }
    // Any node, even a removed one, may request a read or relay an answer. But an acknowledgement
    // of the leader's heartbeat round counts only if it comes from a member.
    let by_member = delivered.filter(|(src, _)| is_member(configuration, seen.before, *src));
    let reads = Reads { domain, seen, led, delivered, acknowledged: acknowledged::<S>(led, by_member) };
    reads.numbers().and_then(|()| reads.rounds()).and_then(|()| reads.slots()).and_then(|()| reads.answers())
}

/// For each member, the latest heartbeat round that it has acknowledged to the leader. An
/// acknowledgement that arrives in this step counts, too.
fn acknowledged<S: CheckedMachine>(
    led: Option<&Leader<S::Command>>,
    delivered: Option<(Id, &MessageOf<S>)>,
) -> BTreeMap<Id, u64> {
    let Some(led) = led else { return BTreeMap::new() };
    let mut acknowledged = led.acknowledged.clone();
    if let Some((src, Message::HeartbeatAck { ballot, round })) = delivered
        && *ballot == led.ballot
    {
        let latest = acknowledged.entry(src).or_default();
        *latest = (*latest).max(*round);
    }
    acknowledged
}

struct Reads<'a, S: CheckedMachine> {
    domain: &'a Domain,
    seen: &'a Seen<'a, S>,
    /// The leader's state before the step, if the replica was the leader.
    led: Option<&'a Leader<S::Command>>,
    /// The message that arrived.
    delivered: Option<(Id, &'a MessageOf<S>)>,
    /// For each member, the latest round that it has acknowledged to this leader.
    acknowledged: BTreeMap<Id, u64>,
}

impl<S: CheckedMachine> Reads<'_, S> {
    /// Whether this replica has issued `read` for its own clients' reads.
    fn is_own(&self, read: &ReadId) -> bool {
        let gateway = &self.seen.after.gateway;
        read.origin == self.seen.node
            && Some(read.incarnation) == gateway.incarnation
            && read.number <= gateway.read_rounds
    }

    /// Whether the leader has been asked for `read` by the node `src`.
    fn was_asked(&self, src: Id, read: &ReadId) -> bool {
        let known = |led: &Leader<S::Command>| {
            led.reads.iter().chain(led.rounds.values().flat_map(|(_, reads)| reads)).any(|other| *other == (src, *read))
        };
        let arrives_now = matches!(self.delivered, Some((sender, Message::ReadIndex { read: other, .. })) if (sender, other) == (src, read));
        self.led.is_some_and(known) || arrives_now || src == self.seen.node && self.is_own(read)
    }

    /// Checks rule 1 of the module documentation: a read-index request must cover only reads that
    /// arrived before the request was numbered. So if this step assigns a read to a request, the
    /// number of that request must have been issued in this step, too.
    fn numbers(&self) -> Result<(), String> {
        let after = &self.seen.after.gateway;
        let before = self.before();
        let given = before.map_or(0, |before| before.read_rounds);
        let number = |stage: ReadStage| match stage {
            ReadStage::Waiting => None,
            ReadStage::Asked(number) | ReadStage::From(number, _) => Some(number),
        };
        if after.read_rounds < given {
            return Err("counts its rounds of reads from the beginning again".into());
        }
        if after.incarnation != before.and_then(|before| before.incarnation)
            && after
                .incarnation
                .is_some_and(|incarnation| incarnation <= stored_or_empty(self.seen.stored_before).incarnation)
        {
            return Err("asks for reads in an incarnation that is not new".into());
        }
        for (key, read) in &after.reads {
            let was = before.and_then(|before| before.reads.get(key)).filter(|was| was.client == read.client);
            let was = was.and_then(|read| number(read.stage));
            if let Some(now) = number(read.stage)
                && was != Some(now)
                && !(given < now && now <= after.read_rounds)
            {
                return Err(format!(
                    "counts the read of request {key} as asked for under number {now}, which is older than the request"
                ));
            }
        }
        Ok(())
    }

    /// Rules 2 and 3: the rounds that a leader has after the step.
    fn rounds(&self) -> Result<(), String> {
        let Some(leads) = leader(self.seen.after) else { return Ok(()) };
        let led = self.led.filter(|led| led.ballot == leads.ballot);
        let acknowledged = |(node, round): &(&Id, &u64)| {
            led.is_some() && self.acknowledged.get(node).is_some_and(|latest| latest >= round)
        };
        if let Some((node, round)) = leads.acknowledged.iter().find(|of_node| !acknowledged(of_node)) {
            return Err(format!(
                "counts read round {round} as acknowledged by node {}, which did not acknowledge it",
                usize::from(*node)
            ));
        }
        // The read index of a new round must be at least `next`, the leader's first unused slot
        // before this step. A node that became leader in this step had no such slot, so use its
        // `next` after the step. That slot lies above those in which the new leader proposed values
        // of earlier ballots again.
        let before = led.map_or(0, |led| led.round);
        let next = led.map_or(leads.next, |led| led.next);
        let is_valid_round =
            |round: u64, slot: Slot, reads: &[(Id, ReadId)]| match led.and_then(|led| led.rounds.get(&round)) {
                Some((begun_at, asked)) => slot == *begun_at && reads == asked.as_slice(),
                None => {
                    before < round
                        && round <= leads.round
                        && slot >= next
                        && reads.iter().all(|(src, read)| self.was_asked(*src, read))
                }
            };
        match leads.rounds.iter().find(|(round, (slot, reads))| !is_valid_round(**round, *slot, reads)) {
            Some((round, (slot, _))) => {
                Err(format!("has a read round {round} from slot {slot}, but did not begin it so"))
            }
            None if !leads.reads.iter().all(|(src, read)| self.was_asked(*src, read)) => {
                Err("queues a read that nobody asked for".into())
            }
            None if leads.round < before => Err(format!("goes back to read round {}", leads.round)),
            None => Ok(()),
        }
    }

    /// Whether a quorum of the members of `slot` has acknowledged this round. A replica that is a
    /// quorum by itself needs no acknowledgement.
    fn is_acknowledged(&self, slot: Slot, round: Option<u64>) -> bool {
        let by = |node: &Id| {
            let latest = self.acknowledged.get(node);
            *node == self.seen.node || round.is_some_and(|round| latest.is_some_and(|latest| *latest >= round))
        };
        self.domain.quorums_at(slot).accepting.iter().any(|quorum| quorum.iter().all(by))
    }

    /// Returns the read index of each round that a quorum has acknowledged and that contains a
    /// matching read: one that comes from `src` and satisfies `is_match`.
    fn confirmed(&self, src: Id, is_match: impl Fn(&ReadId) -> bool) -> Vec<Slot> {
        let asked = |reads: &[(Id, ReadId)]| reads.iter().any(|(sender, read)| *sender == src && is_match(read));
        let rounds = self.led.into_iter().flat_map(|led| &led.rounds);
        let confirmed =
            rounds.filter(|(round, (slot, reads))| asked(reads) && self.is_acknowledged(*slot, Some(**round)));
        confirmed.map(|(_, (slot, _))| *slot).collect()
    }

    /// Whether `slot` is a valid read index without a round of heartbeats, because the leader alone
    /// is a quorum of that slot's members.
    fn is_alone(&self, slot: Slot) -> bool {
        self.led.is_some_and(|led| led.next <= slot) && self.is_acknowledged(slot, None)
    }

    /// Whether `slot` is a valid read index without a round of heartbeats, because the origin of
    /// `read` vouches for the leader in this step and the two form a quorum.
    fn is_vouched_for(&self, read: ReadId, slot: Slot) -> bool {
        let both = [self.seen.node, read.origin].into();
        self.delivered == Some((read.origin, &Message::ReadIndex { read, relayed: true }))
            && self.led.is_some_and(|led| led.next == slot)
            && self.domain.quorums_at(slot).accepting.iter().any(|quorum| quorum.is_subset(&both))
    }

    /// The confirmed read indexes that this replica has for its own read-index request `round`.
    fn read_indexes_for(&self, round: u64) -> Vec<Slot> {
        let node = self.seen.node;
        let incarnation = self.seen.after.gateway.incarnation;
        let is_own =
            |read: &ReadId| read.origin == node && read.number == round && Some(read.incarnation) == incarnation;
        let mut slots = self.confirmed(node, is_own);
        if let Some((_, Message::ReadSlot { read, slot })) = self.delivered
            && is_own(read)
        {
            slots.push(*slot);
        }
        slots
    }

    /// Checks rule 4 for read indexes: those that the replica sends, and those that it keeps for
    /// its own reads.
    fn slots(&self) -> Result<(), String> {
        for (dst, message) in self.seen.sends {
            if let Message::ReadIndex { read, .. } = message {
                let relays =
                    matches!(self.delivered, Some((_, Message::ReadIndex { read: other, .. })) if other == read);
                if !relays && !self.is_own(read) {
                    return Err(format!("asks for {}, but has not given out that number", display::read_id(read)));
                }
            }
            if let Message::ReadSlot { read, slot } = message {
                let relays = self.delivered.is_some_and(|(_, delivered)| delivered == message);
                let at_once = self.is_alone(*slot) && self.was_asked(*dst, read) || self.is_vouched_for(*read, *slot);
                if !relays && !at_once && !self.confirmed(*dst, |other| other == read).contains(slot) {
                    return Err(format!(
                        "lets node {} serve {} from slot {slot} on, but no quorum confirmed that",
                        usize::from(*dst),
                        display::read_id(read)
                    ));
                }
            }
        }
        let stage = |number: &u64| self.before().and_then(|before| before.reads.get(number)).map(|read| read.stage);
        for (number, read) in &self.seen.after.gateway.reads {
            if let ReadStage::From(round, slot) = read.stage
                && stage(number) != Some(read.stage)
                && !self.is_alone(slot)
                && !self.read_indexes_for(round).contains(&slot)
            {
                return Err(format!(
                    "would serve the read of request {number} from slot {slot} on, but no quorum confirmed that"
                ));
            }
        }
        Ok(())
    }

    /// Rule 4, for answers to clients: a read is answered only once a quorum has confirmed its read
    /// index and all slots below that index are applied.
    fn answers(&self) -> Result<(), String> {
        let is_served = |stage: ReadStage, applied: Slot| {
            let is_applied = |round| self.read_indexes_for(round).iter().any(|slot| *slot <= applied);
            self.led.is_some_and(|led| (led.next..=applied).any(|slot| self.is_alone(slot)))
                || match stage {
                    ReadStage::Waiting => false,
                    ReadStage::Asked(round) => is_applied(round),
                    ReadStage::From(round, slot) => slot <= applied || is_applied(round),
                }
        };
        let was_current = self.before().is_some_and(|before| before.current);
        let mut is_current = was_current;
        for (dst, message) in self.seen.sends {
            let Message::Reply { number, outcome: Outcome::Answer { applied, .. } | Outcome::Passed { applied } } =
                message
            else {
                continue;
            };
            let is_match = |read: &PendingRead<S>| (read.client.id, read.client.number) == (*dst, *number);
            let waited = self.before().is_some_and(|before| {
                before.reads.values().any(|read| is_match(read) && is_served(read.stage, *applied))
            });
            let is_local = matches!(self.seen.delivered(),
                Some((src, Message::Request { number: asked, request: Request::LocalRead(_) | Request::LocalBarrier, .. })) if (src, asked) == (*dst, number));
            if !(waited || is_local && was_current) {
                return Err(format!(
                    "answers read #{number} of client {}, but no quorum confirmed it",
                    usize::from(*dst)
                ));
            }
            is_current |= waited;
        }
        if self.seen.after.gateway.current && !is_current {
            return Err("takes its applied state for current, but answers no confirmed read".into());
        }
        Ok(())
    }

    fn before(&self) -> Option<&ClientRequests<S>> {
        memory_before(self.seen).map(|state| &state.gateway)
    }
}
