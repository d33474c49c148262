//! Checks which nodes a replica contacts, and whose answers it counts, in each phase of each small
//! membership change.
//!
//! Node 0 has applied a change from old to new members, and then some no-ops. The scope lets it
//! campaign, lead, hand over and follow, and compares its behaviour with what the two lists of
//! members require.

use paxos_consensus::replica::Replica;
use paxos_consensus::replica::backoff::ElectionBackoff;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::free_space::{Report, SpaceReports};
use paxos_consensus::replica::inputs::{HandoverTarget, SendLimits};
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, ReadId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Timer};
use paxos_spec::rules::display;
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, Nodes, Probe, Sends, Tally};
use paxos_spec::rules::scopes::probe::{applied, change_members, configuration, operation, receivers, subsets};
use paxos_store::NEWEST_LEVEL;
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const WINDOW: Slot = 2;
const HORIZON: Slot = 3;
/// The slot that holds the change.
const CHANGE_SLOT: Slot = 1;
/// The first slot of the new members.
const IN_EFFECT: Slot = CHANGE_SLOT + HORIZON + 1;
/// The number of decided slots with which the change is complete.
const COMPLETE: Slot = IN_EFFECT + HORIZON;
const OTHERS: [usize; 3] = [1, 2, 3];

struct Members {
    voters: Nodes,
    all: Nodes,
}

impl Members {
    fn configuration(&self) -> Configuration {
        let learners: Vec<usize> = self.all.difference(&self.voters).copied().collect();
        configuration(&Vec::from_iter(self.voters.clone()), &learners)
    }

    /// Whether node 0 and `others` are a majority of the voters.
    fn is_quorum_with(&self, others: &Nodes) -> bool {
        2 * self.voters.iter().filter(|voter| **voter == 0 || others.contains(voter)).count() > self.voters.len()
    }
}

struct Situation<'a> {
    old: &'a Members,
    new: &'a Members,
    decided: Slot,
}

impl Situation<'_> {
    fn at(&self, slot: Slot) -> &Members {
        if slot < IN_EFFECT { self.old } else { self.new }
    }

    /// The members of the undecided slots.
    fn open(&self) -> [&Members; 2] {
        [self.at(self.decided), self.new]
    }

    fn others(&self, select: fn(&Members) -> &Nodes) -> Nodes {
        self.open().into_iter().flat_map(select).copied().filter(|node| *node != 0).collect()
    }

    fn may_lead(&self) -> bool {
        self.open().iter().any(|members| members.voters.contains(&0))
    }

    fn is_removed(&self, node: usize) -> bool {
        self.old.all.contains(&node) && !self.new.all.contains(&node) && self.decided >= IN_EFFECT
    }

    /// A voter prepares, and leads with a majority of the voters of every undecided slot.
    fn campaigns(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        let asked = receivers(&node.fire(Timer::Election), |message| matches!(message, Message::Prepare { .. }));
        let voters = if self.may_lead() { self.others(|members| &members.voters) } else { Nodes::new() };
        node.expect("the nodes that it asks to promise", asked, voters)?;
        for promising in subsets(&OTHERS) {
            let mut node = node.clone();
            node.promise(&promising);
            let is_elected = self.may_lead() && self.open().iter().all(|members| members.is_quorum_with(&promising));
            node.expect("whether it leads", node.leads(), is_elected)?;
        }
        node.promise(&OTHERS.into());
        if node.leads() { self.leads(node) } else { Ok(()) }
    }

    /// Checks that a leader completes the change, sends heartbeats to all members, and steps down
    /// without a quorum.
    fn leads(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        let next = COMPLETE.clamp(self.decided, self.decided + WINDOW);
        let asked = (self.decided..next).flat_map(|slot| self.at(slot).voters.iter().map(move |voter| (slot, *voter)));
        let proposed = accepts(&node.flush());
        node.expect("the slots that it fills, with the nodes that it asks to vote", proposed, asked.collect())?;
        self.confirms_reads(&node, next)?;
        self.counts_space(&node, next)?;
        self.decides(node.clone())?;
        let sends = node.clone().fire(Timer::Resend);
        let heartbeat_receivers = receivers(&sends, |message| matches!(message, Message::Heartbeat { .. }));
        node.expect(
            "the nodes that a resend tick sends heartbeats",
            heartbeat_receivers,
            self.others(|members| &members.all),
        )?;
        let successor = self.new.voters.first().filter(|_| !self.new.voters.contains(&0));
        node.expect(
            "to whom a resend tick hands over",
            self.successors(&node, &sends),
            successor.copied().into_iter().collect(),
        )?;
        let asked_on_tick = |successor| {
            let mut node = node.clone();
            node.measured.flow = Some(SendLimits { successor, ..SendLimits::default() });
            let sends = node.fire(Timer::Resend);
            self.successors(&node, &sends)
        };
        node.expect("whom it asks while no successor is due", asked_on_tick(HandoverTarget::Nobody), Nodes::default())?;
        for to in 0..5 {
            let mut node = node.clone();
            let sends = node.deliver(9, Message::HandOver { to: Some(to.into()) });
            let successor = Some(to).filter(|to| *to != 0 && self.new.voters.contains(to));
            node.expect(
                "whom it asks on a tick",
                asked_on_tick(HandoverTarget::Voter(to.into())),
                successor.into_iter().collect(),
            )?;
            node.expect("to whom it hands over", self.successors(&node, &sends), successor.into_iter().collect())?;
        }
        // In the first phase, one vote decides nothing.
        let voting = if self.decided == CHANGE_SLOT + 1 { &[None, Some(1), Some(2)][..] } else { &[None] };
        for (voted, heard) in voting.iter().flat_map(|voted| subsets(&OTHERS).map(move |heard| (*voted, heard))) {
            let ballot = node.ballot();
            let mut node = node.clone();
            if let Some(voter) = voted {
                node.deliver(voter, Message::Accepted { ballot, slot: self.decided });
            }
            node.fire(Timer::Election);
            for member in &heard {
                node.deliver(*member, Message::HeartbeatAck { ballot, round: 0 });
            }
            let sends = node.deliver(9, Message::HandOver { to: None });
            let others = self.new.voters.iter().copied().filter(|voter| *voter != 0);
            let best = others.max_by_key(|voter| (heard.contains(voter), voted == Some(*voter), Reverse(*voter)));
            node.expect("to whom it hands over", self.successors(&node, &sends), best.into_iter().collect())?;
            let mut backoff = ElectionBackoff::default();
            backoff.on_timeout(node.replica, 0.into(), &node.state);
            node.fire(Timer::Election);
            let is_heard = (self.decided..=next).all(|slot| self.at(slot).is_quorum_with(&heard));
            node.expect("whether it still leads", node.leads(), is_heard)?;
            let timeout = backoff.timeout(Duration::from_secs(1), Duration::MAX).as_secs();
            node.expect("whether its timeout stays", timeout == 1, is_heard)?;
        }
        Ok(())
    }

    /// Checks that only voters count towards confirming a read, with or without a read round,
    /// whatever the leader's own future role. The read waits for all slots below `next`.
    fn confirms_reads(&self, node: &Probe<'_>, next: Slot) -> Result<(), Broken> {
        for (origin, vouches) in OTHERS.into_iter().map(|origin| (origin, true)).chain([(1, false)]) {
            let ballot = node.ballot();
            let mut node = node.clone();
            let read = ReadId { origin: origin.into(), incarnation: 1, number: 1 };
            let answer =
                |is_due: bool| Sends::from_iter(is_due.then_some((origin, Message::ReadSlot { read, slot: next })));
            let takes_read_shortcut = vouches && self.decided >= COMPLETE && self.new.is_quorum_with(&[origin].into());
            let sends = node.deliver(origin, Message::ReadIndex { read, relayed: vouches });
            node.expect("its answer without a round", sends, answer(takes_read_shortcut))?;
            for heard in subsets(&OTHERS).filter(|_| !vouches) {
                let mut node = node.clone();
                let mut sends = node.flush();
                sends.extend(
                    heard.iter().flat_map(|src| node.deliver(*src, Message::HeartbeatAck { ballot, round: 1 })),
                );
                sends.retain(|(_, message)| matches!(message, Message::ReadSlot { .. }));
                node.expect("its answer after a round", sends, answer(self.at(next).is_quorum_with(&heard)))?;
            }
        }
        Ok(())
    }

    /// Checks that the leader counts the free space of the voters of slot `next`, in which it
    /// proposes next.
    fn counts_space(&self, node: &Probe<'_>, next: Slot) -> Result<(), Broken> {
        for with_space in subsets(&OTHERS) {
            let mut reports = SpaceReports::default();
            for member in 0..4 {
                let has_space = member == 0 || with_space.contains(&member);
                reports.record_report(member.into(), if has_space { Report::UNLIMITED } else { Report::default() });
            }
            let has = [
                reports.quorum_reserved_bytes_left(node.replica, &node.state) > Some(0),
                reports.quorum_free_space(node.replica, &node.state) > 0,
            ];
            node.expect("whether it has credit and space", has, [self.at(next).is_quorum_with(&with_space); 2])?;
        }
        Ok(())
    }

    /// A leader decides on the votes of a quorum. It stops leading once it hears of another
    /// decision, by the log or by a snapshot.
    fn decides(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        let ballot = node.ballot();
        let slot = self.decided;
        let voters = &self.at(self.decided).voters;
        node.forward(&operation(slot, Act::OpenSession));
        for voting in subsets(&Vec::from_iter(voters.clone())) {
            let mut node = node.clone();
            voting.iter().for_each(|src| drop(node.deliver(*src, Message::Accepted { ballot, slot })));
            node.expect("whether it decides", node.state.durable.decided > slot, 2 * voting.len() > voters.len())?;
        }
        let other = Entry::Batch([Operation::Open { node: 3.into(), incarnation: 9 }].into());
        let pieces = node.state.executor.pieces(None).collect();
        for news in [
            Message::Decided { from: slot, entries: vec![other] },
            Message::Part { slot: slot + 1, after: None, pieces, last: true },
        ] {
            let mut node = node.clone();
            node.deliver(1, news);
            node.expect("whether it still leads", node.leads(), false)?;
        }
        Ok(())
    }

    /// A follower decides on the vote of its leader only if the two are a quorum of that slot.
    fn takes_shortcut(&self, node: &Probe<'_>) -> Result<(), Broken> {
        for leader in OTHERS {
            let mut node = node.clone();
            let ballot = Ballot { round: 2, node: leader.into() };
            let slot = self.decided;
            node.deliver(leader, Message::Heartbeat { ballot, decided: slot, round: 0 });
            node.deliver(leader, Message::Accept { ballot, slot, entry: Entry::Noop });
            for (dst, own) in node.deliver(leader, Message::Accepted { ballot, slot }) {
                node.deliver(dst, own);
            }
            node.expect(
                "whether it decides",
                node.state.durable.decided > slot,
                self.at(slot).is_quorum_with(&[leader].into()),
            )?;
        }
        Ok(())
    }

    /// The nodes that a leader asks to take over from its ballot and its decided slots.
    fn successors(&self, leader: &Probe<'_>, sends: &Sends) -> Nodes {
        receivers(sends, |message| *message == Message::TakeOver { ballot: leader.ballot(), decided: self.decided })
    }

    /// A voter takes over from its own leader, unless it is far behind.
    fn follows(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        let Some(leader) = self.new.voters.iter().copied().find(|voter| *voter != 0) else { return Ok(()) };
        let of_round = |round| Ballot { round, node: leader.into() };
        node.deliver(leader, Message::Heartbeat { ballot: of_round(2), decided: self.decided, round: 0 });
        for (round, ahead) in [(1, 0), (3, 0), (2, 0), (2, HORIZON - 1), (2, HORIZON)] {
            let mut node = node.clone();
            node.deliver(leader, Message::TakeOver { ballot: of_round(round), decided: self.decided + ahead });
            let takes_over = self.may_lead() && round == 2 && ahead < HORIZON;
            node.expect("whether it begins a ballot", node.ballot() != Ballot::default(), takes_over)?;
        }
        Ok(())
    }

    /// Checks a node without a leader. A non-voter keeps contacting the voters until it has left
    /// the cluster. A removed node gets no pre-vote, and is sent the end of the decided log
    /// instead. A node that the log has never listed gets none either, and is asked for its log.
    fn hears_no_leader(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        let is_decided_report =
            |message: &Msg| *message == Message::Decided { from: self.decided, entries: Vec::new() };
        for src in 1..5 {
            let mut node = node.clone();
            let ballot = Ballot { round: 1, node: src.into() };
            let sends = node.deliver(src, Message::PreVote { ballot, promised: Ballot::default() });
            let is_granted = receivers(&sends, |message| *message == Message::PreVoted { ballot }).contains(&src);
            let is_listed = self.old.all.contains(&src) || self.new.all.contains(&src);
            node.expect("whether it grants the pre-vote", is_granted, is_listed && !self.is_removed(src))?;
            if !is_listed {
                let asks = sends.iter().all(|(_, message)| matches!(message, Message::Fetch { .. }));
                node.expect("whether it only asks for the log", asks, true)?;
            } else if !is_granted {
                node.expect(
                    "the nodes to which it reports its decided slots",
                    receivers(&sends, is_decided_report),
                    [src].into(),
                )?;
            }
        }
        if self.may_lead() {
            return Ok(());
        }
        let has_left = self.is_removed(0) && self.decided >= COMPLETE;
        let voters = if has_left { Nodes::new() } else { self.new.voters.clone() };
        let sends = node.fire(Timer::Resend);
        node.expect(
            "the nodes to which it reports its decided slots",
            receivers(&sends, is_decided_report),
            voters.clone(),
        )?;
        let asked = receivers(&sends, |message| matches!(message, Message::Fetch { .. }));
        node.expect("the nodes that it fetches from", asked, voters)
    }

    /// A leader that decides the change itself asks the new members for no vote before a majority
    /// of them has promised its ballot. Here every vote is granted, and no further promise.
    fn changes_members(&self, mut node: Probe<'_>) -> Result<(), Broken> {
        node.fire(Timer::Election);
        for promising in subsets(&OTHERS).filter(|promising| self.old.is_quorum_with(promising)) {
            let first = node.ballot();
            let mut node = node.clone();
            node.promise(&promising);
            node.deliver(3, Message::KnownLevel { ballot: first, level: NEWEST_LEVEL, decided: Some(CHANGE_SLOT) });
            let change = operation(CHANGE_SLOT, change_members(CHANGE_SLOT, &self.new.configuration()));
            let mut pending = VecDeque::from(node.forward(&change));
            while let Some((dst, message)) = pending.pop_front() {
                let Message::Accept { ballot, slot, .. } = message else { continue };
                let promised = if ballot == first { promising.clone() } else { Nodes::new() };
                node.expect(
                    "whether a quorum of its slot has promised",
                    self.at(slot).is_quorum_with(&promised),
                    true,
                )?;
                node.expect("whether it stops filling slots when the change is complete", slot < COMPLETE, true)?;
                pending.extend(node.deliver(dst, Message::Accepted { ballot, slot }));
                pending.extend(node.flush());
            }
            node.expect("whether it has decided the change", node.state.durable.decided > CHANGE_SLOT, true)?;
        }
        Ok(())
    }
}

/// The slot and the receiver of each `Accept`.
fn accepts(sends: &Sends) -> BTreeSet<(Slot, usize)> {
    let accept = |(dst, message): &(usize, Msg)| match message {
        Message::Accept { slot, .. } => Some((*slot, *dst)),
        _ => None,
    };
    sends.iter().filter_map(accept).collect()
}

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
    let everybody = [0, 1, 2, 3];
    let mut changes = Vec::new();
    for all in subsets(&everybody) {
        let listed = Vec::from_iter(all.clone());
        let voters = subsets(&listed).filter(|voters| !voters.is_empty());
        changes.extend(voters.map(|voters| Members { voters, all: all.clone() }));
    }
    // The file has other numbers than the log, and must not count.
    let options = Options { window: 1, horizon: 9, pre_vote: false, snapshot_every: 0, ..Options::default() };
    for (voters, level) in
        [Nodes::from([0, 1, 2]), Nodes::from([1, 2])].into_iter().flat_map(|it| [(it.clone(), NEWEST_LEVEL), (it, 1)])
    {
        let old = &Members { voters, all: everybody.into() };
        let mut replica = Replica::<Audit>::new(old.configuration(), options.clone());
        replica.level = level;
        let settings =
            Settings { window: WINDOW, horizon: HORIZON, ..Settings::of_file(&old.configuration(), &options) };
        for new in &changes {
            let change = change_members(CHANGE_SLOT, &new.configuration());
            for decided in [CHANGE_SLOT, CHANGE_SLOT + 1, IN_EFFECT - 1, IN_EFFECT, COMPLETE - 1, COMPLETE] {
                let situation_text = format!(
                    "at level {level}, of nodes 0 to 3, {:?} vote; slot {CHANGE_SLOT} is to {}; node 0 has decided {decided} slots",
                    old.voters,
                    display::act::<Audit>(&change)
                );
                let mut snapshot = applied(&settings, Some(change.clone()), decided);
                snapshot.settings.iter_mut().for_each(|settings| Arc::make_mut(settings).level = level);
                let node = Probe::start(tally, &replica, 0, snapshot, &situation_text);
                let situation = Situation { old, new, decided };
                if decided > CHANGE_SLOT {
                    tally.situation();
                    situation.campaigns(node.clone())?;
                    situation.takes_shortcut(&node)?;
                    situation.follows(node.clone())?;
                    situation.hears_no_leader(node)?;
                } else if old.voters.contains(&0) {
                    tally.situation();
                    situation.changes_members(node)?;
                }
            }
        }
    }
    Ok(())
}
