//! The learner: how every replica finds out which entries are decided.
//!
//! The leader's heartbeats say how far the log is decided. If a replica voted in a decided slot in
//! the leader's ballot, it already has that slot's entry. It fetches the other entries. If the node
//! that it asks has truncated them from its log, the replica receives a snapshot instead
//! ([`super::snapshot`]).

use super::ballot::{Ballot, Slot};
use super::flow::Window;
use super::leader::Leader;
use super::message::{Arrived, Message};
use super::operation::{Entry, entry_bytes, fitting};
use super::room::Allowance;
use super::{Handler, Role};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use stateright::actor::Id;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Follows the leader that sends a heartbeat, and acknowledges it, unless a higher ballot is
    /// promised. The sender must then hear of that promise, which this replica tells only to the
    /// voters that it knows. So it fetches the entries that made the sender a voter.
    ///
    /// All slots below `decided` are decided. If this replica voted in such a slot **in the
    /// leader's ballot**, the entry that it voted for is the decided one. A vote in another ballot
    /// may be for another entry, so the replica must fetch the decided entry. If this replica has
    /// decided more slots than the leader, it sends the leader the missing entries.
    pub(super) fn on_heartbeat(&mut self, src: Id, ballot: Ballot, decided: Slot, round: u64) {
        if ballot < self.state.durable.promised {
            CoveragePoint::HeartbeatBelowPromise.hit();
            if decided > self.state.durable.decided && !self.knows_as_voter(src) {
                self.send_fetch(src);
            }
            return;
        }
        if self.state.following != Some(ballot) {
            if !matches!(self.state.role, Role::Following) {
                CoveragePoint::HeartbeatEndsCandidacy.hit();
            }
            let state = self.state.to_mut();
            state.role = Role::Following;
            state.following = Some(ballot);
            self.arm_flush_if_waiting();
        }
        self.arm_election();
        self.out.send(src, Message::HeartbeatAck { ballot, round });
        while self.state.durable.decided < decided
            && self.state.durable.accepted.get(&self.state.durable.decided) == Some(&ballot)
        {
            CoveragePoint::DecidedByHeartbeat.hit();
            let slot = self.state.durable.decided;
            let entry = self.state.durable.log[&slot].clone();
            self.learn(slot, entry);
        }
        if self.state.durable.decided < decided && !self.state.fetching {
            CoveragePoint::FetchAfterHeartbeat.hit();
            self.fetch_from_leader(src);
        }
        if self.state.durable.decided > decided {
            CoveragePoint::LeaderBehind.hit();
            self.send_decided(src, decided, None);
        }
    }

    /// Records `entry` as decided in `slot`, which must be the first undecided slot, and applies
    /// it. Then answers this node's clients whose writes are in the entry or whose reads waited for
    /// this slot. The decision need not be saved, because it can be recovered from the votes that a
    /// quorum has saved. A change of permissions is saved all the same: a node that restarts
    /// without a quorum must not let in those whom it has already locked out.
    pub(super) fn learn(&mut self, slot: Slot, entry: Entry<S::Command>) {
        assert_eq!(slot, self.state.durable.decided, "slots are decided in order");
        assert_eq!(slot, self.state.executor.applied, "whatever is decided is applied");
        let durable = self.durable_mut();
        durable.accepted.remove(&slot);
        durable.log.insert(slot, entry.clone());
        durable.decided = slot + 1;
        if durable.arriving.as_ref().is_some_and(|arriving| arriving.executor.applied <= slot + 1) {
            CoveragePoint::ArrivingOvertaken.hit();
            durable.arriving = None;
            self.state.to_mut().source = None;
        }
        self.count_lag(slot, &entry);
        let (ruling, _) = self.all_configurations().latest();
        let permissions = self.replica.allowance.saves_permissions.then(|| self.permissions_version());
        let verdicts = self.state.to_mut().executor.apply(slot, &entry, self.replica.configurations.at(slot));
        self.take_snapshot();
        if permissions.is_some_and(|before| before != self.permissions_version()) {
            self.save();
        }
        self.forget_proposal(slot);
        for (key, verdict) in verdicts {
            self.complete(key, verdict);
        }
        self.serve_reads();
        self.lead_new_members(ruling);
    }

    fn permissions_version(&self) -> u64 {
        self.state.executor.machine.permissions_version()
    }

    /// Runs on each resend tick. A voter saves its decisions with its next vote. A replica that is
    /// no voter casts none, and would lose everything since its start in a crash. A store that is
    /// short of space cannot wait for a vote either.
    pub(super) fn save_decisions(&mut self) {
        let Allowance { saves_decisions, is_full, .. } = self.replica.allowance;
        let casts_no_vote = self.state.durable.decided > 0 && !self.knows_as_voter(self.id);
        if (casts_no_vote || saves_decisions) && !is_full {
            self.save();
        }
    }

    /// Sends `dst` the decided entries from slot `from` on, as many as the [`Window`] allows. If
    /// this replica has truncated slot `from` from its log, or if `dst` joins the cluster, sends a
    /// chunk of a snapshot instead. `arriving` says how much of a snapshot `dst` has received.
    pub(super) fn send_decided(&mut self, dst: Id, from: Slot, arriving: Option<Arrived<S::Place>>) {
        let window = self.window();
        if dst == self.id || window.chunks == 0 {
            return;
        }
        let (durable, mut from) = (&self.state.durable, from.max(window.next));
        if from < self.first_for(dst) {
            self.send_snapshot_chunk(dst, arriving);
            return;
        }
        for _ in 0..window.chunks {
            let end = durable.decided.min(from.saturating_add(self.replica.options.fetch_max));
            if from >= end {
                break;
            }
            let sizes = (from..end).map(|slot| entry_bytes::<S>(&durable.log[&slot]));
            let count = fitting(sizes, window.chunk_bytes);
            if (count as u64) < end - from {
                CoveragePoint::DecidedFullOfBytes.hit();
            }
            let entries = (from..end).take(count).map(|slot| durable.log[&slot].clone()).collect();
            self.out.send(dst, Message::Decided { from, entries });
            from += count as u64;
        }
    }

    /// The chunks that this step may send to a member that is behind.
    pub(super) fn window(&self) -> Window {
        let one_chunk = Window { chunks: 1, chunk_bytes: self.replica.options.bytes_max, ..Window::default() };
        self.replica.allowance.window.unwrap_or(one_chunk)
    }

    /// Learns decided entries that were missing here. As long as new ones arrive, fetches the next
    /// ones.
    ///
    /// A leader that receives a decided entry which it did not propose has been deposed: a higher
    /// ballot chose that entry. It must stop at once. Its followers would take its next heartbeat
    /// as the news that *its own* proposal was decided in that slot.
    pub(super) fn on_decided(&mut self, src: Id, from: Slot, entries: Vec<Entry<S::Command>>) {
        let (before, candidacy) = (self.state.durable.decided, self.candidacy());
        if entries.len() > 1 {
            CoveragePoint::DecidedOfSeveral.hit();
        }
        if from > before {
            CoveragePoint::DecidedWithGap.hit();
            if entries.is_empty() {
                self.fetch(src);
            }
            return;
        }
        for (slot, entry) in (from..).zip(entries) {
            if slot == self.state.durable.decided {
                CoveragePoint::DecidedByFetch.hit();
                let proposed = |leader: &Leader<_>| leader.proposals.get(&slot).is_some_and(|own| own.entry == entry);
                if matches!(&self.state.role, Role::Leading(leader) if !proposed(leader)) {
                    CoveragePoint::LeaderOverruled.hit();
                    self.follow_nobody();
                }
                self.learn(slot, entry);
            }
        }
        if self.state.durable.decided > before {
            self.fetch_next(src);
            self.renew_candidacy(candidacy);
            self.lead_if_promised();
            if self.decide_chosen() {
                self.send_heartbeats();
            }
        }
    }
}
