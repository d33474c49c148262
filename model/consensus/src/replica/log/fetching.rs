//! Sends decided entries to a member that lacks them, and handles those that a peer sends.

use super::operation::{Entry, count_within_byte_limit, entry_bytes};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::leader::Leader;
use crate::replica::message::{Arrived, Message};
use crate::replica::{Handler, Role};
use stateright::actor::Id;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Sends `dst` the decided entries from slot `from` on, as many as the send window allows. If
    /// this replica has truncated slot `from` from its log, or if `dst` joins the cluster, sends a
    /// chunk of a snapshot instead. `arriving` says how much of a snapshot `dst` has received.
    pub(crate) fn send_decided_entries(&mut self, dst: Id, from: Slot, arriving: Option<Arrived<S::Place>>) {
        let window = self.catch_up_send_window();
        CoveragePoint::WindowClosed.hit_if(window.chunks == 0);
        if dst == self.id || window.chunks == 0 {
            return;
        }
        CoveragePoint::EntriesUnderWay.hit_if(window.next > from);
        let durable = &self.state.durable;
        let mut from = from.max(window.next);
        if from < self.first_sendable_slot(dst) {
            self.send_snapshot_chunk(dst, arriving);
            return;
        }
        for _ in 0..window.chunks {
            let end = durable.decided.min(from.saturating_add(self.replica.options.fetch_max));
            if from >= end {
                break;
            }
            let sizes = (from..end).map(|slot| entry_bytes::<S>(&durable.log[&slot]));
            let count = count_within_byte_limit(sizes, window.chunk_bytes);
            if (count as u64) < end - from {
                CoveragePoint::DecidedFullOfBytes.hit();
            }
            let entries = (from..end).take(count).map(|slot| durable.log[&slot].clone()).collect();
            self.out.send(dst, Message::Decided { from, entries });
            from += count as u64;
        }
    }

    /// Learns decided entries that were missing here. As long as new ones arrive, fetches the next
    /// ones.
    ///
    /// A leader that receives a decided entry which it did not propose has been deposed: a higher
    /// ballot chose that entry. It must stop at once. Its followers would take its next heartbeat
    /// to mean that *its own* proposal was decided in that slot.
    pub(crate) fn on_decided(&mut self, src: Id, from: Slot, entries: Vec<Entry<S::Command>>) {
        let before = self.state.durable.decided;
        let candidate_ballot_and_slot = self.candidate_ballot_and_slot();
        if entries.len() > 1 {
            CoveragePoint::DecidedOfSeveral.hit();
        }
        if from > before {
            CoveragePoint::DecidedWithGap.hit();
            if entries.is_empty() {
                self.fetch_missing_entries(src);
            }
            return;
        }
        for (slot, entry) in (from..).zip(entries) {
            if slot == self.state.durable.decided {
                CoveragePoint::DecidedByFetch.hit();
                let proposed = |leader: &Leader<_>| leader.proposals.get(&slot).is_some_and(|own| own.entry == entry);
                if matches!(&self.state.role, Role::Leading(leader) if !proposed(leader)) {
                    CoveragePoint::LeaderOverruled.hit();
                    self.become_leaderless_follower();
                }
                self.learn(slot, entry);
            }
        }
        if self.state.durable.decided > before {
            self.fetch_more_entries(src);
            self.restart_candidacy_if_members_changed(candidate_ballot_and_slot);
            self.lead_if_quorum_promised();
            if self.decide_entries_with_quorum() {
                self.send_heartbeats();
            }
        }
    }
}
