//! Linearizable reads: the leader confirms that it still leads, and names the slot to wait for.
//!
//! Reads are confirmed as in D. Ongaro's thesis, section 6.4, without the optional leases that rely
//! on clocks. The leader groups the waiting reads into a round and then sends a heartbeat with the
//! number of that round. The round is confirmed when a quorum has acknowledged such a heartbeat. No
//! member of that quorum had promised a higher ballot, so no higher ballot had chosen anything when
//! the reads arrived. Every entry chosen by then therefore lies in a slot below `Leader::next`:
//! this leader found the entry decided, took it over in phase 1, or proposed it itself. The value
//! of `next` when the round begins is the round's *read index*. A read is served once every slot
//! below that index is applied, so it sees all those entries.

use super::ballot::Ballot;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::message::{Message, ReadId};
use crate::replica::{Handler, Role, Timer};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::time::Duration;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Queues a request of node `src` for a read index. The leader's next round of heartbeats
    /// confirms it.
    pub(crate) fn enqueue_read(&mut self, src: Id, read: ReadId) {
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        let mut known = leader.reads.iter().chain(leader.rounds.values().flat_map(|(_, reads)| reads));
        if known.any(|other| *other == (src, read)) {
            CoveragePoint::ReadKnown.hit();
            return;
        }
        if leader.reads.len() >= self.replica.options.requests_max {
            CoveragePoint::ReadsFull.hit();
            return;
        }
        self.leader_mut().reads.push((src, read));
        self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
    }

    /// Sends a round of heartbeats to confirm this replica's leadership for the waiting reads.
    /// `wait` is the time until another round may overlap one that is still in flight. `None`
    /// forbids overlapping. If the new round is postponed for that reason, returns `wait`, after
    /// which the caller should try again.
    pub(crate) fn begin_read_index_round(&mut self, wait: Option<Duration>) -> Option<Duration> {
        let Role::Leading(leader) = &self.state.role else { return None };
        CoveragePoint::RoundsFull
            .hit_if(leader.rounds.len() as u64 >= self.state.executor.window(&self.replica.options));
        if leader.reads.is_empty() || leader.rounds.len() as u64 >= self.state.executor.window(&self.replica.options) {
            return None;
        }
        if !leader.rounds.is_empty() && wait != Some(Duration::ZERO) {
            CoveragePoint::RoundWaitsForTime.hit_if(wait.is_some());
            return wait;
        }
        CoveragePoint::ThirdRoundOverlaps.hit_if(leader.rounds.len() >= 2);
        let leader = self.leader_mut();
        leader.round += 1;
        let reads = std::mem::take(&mut leader.reads);
        leader.rounds.insert(leader.round, (leader.next, reads));
        self.send_heartbeats();
        self.answer_confirmed_reads();
        None
    }

    /// Handles a member's acknowledgement of a heartbeat, which shows that the member has promised
    /// no higher ballot. Answers the reads that a quorum has now confirmed.
    pub(crate) fn on_heartbeat_ack(&mut self, src: Id, ballot: Ballot, round: u64) {
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        if leader.ballot != ballot {
            CoveragePoint::AckOutdated.hit();
            return;
        }
        let newer = round > leader.acknowledged.get(&src).copied().unwrap_or(0);
        if newer || !leader.contacts.contains(&src) {
            let leader = self.leader_mut();
            leader.contacts.insert(src);
            if newer {
                leader.acknowledged.insert(src, round);
                self.answer_confirmed_reads();
            }
        }
    }

    /// Ends the batches of reads whose heartbeats a quorum has acknowledged, and sends each batch's
    /// read index to the nodes that asked for it.
    fn answer_confirmed_reads(&mut self) {
        while let Role::Leading(leader) = &self.state.role
            && let Some((round, (slot, reads))) = leader.rounds.first_key_value()
        {
            let mut confirmed: BTreeSet<Id> = leader
                .acknowledged
                .iter()
                .filter(|(_, acknowledged)| *acknowledged >= round)
                .map(|(node, _)| *node)
                .collect();
            confirmed.insert(self.id);
            // `slot` is the read index. A later leader needs promises from an electing quorum of
            // the same slot, which shares a voter with every accepting one.
            if !self.all_configurations().at(*slot).can_accept(&confirmed) {
                return;
            }
            CoveragePoint::ReadConfirmed.hit();
            let round = *round;
            let slot = *slot;
            let reads = reads.clone();
            let waiting = !leader.reads.is_empty();
            self.leader_mut().rounds.remove(&round);
            if waiting {
                self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
            }
            for (src, read) in reads {
                if src == self.id {
                    self.on_read_slot(read, slot);
                } else {
                    self.out.send(src, Message::ReadSlot { read, slot });
                }
            }
        }
    }
}
