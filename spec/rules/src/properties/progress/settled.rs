//! What the fair schedule must lead to: a leader that answers every request and remains the leader.

use super::schedule::{PROBES, Schedule};
use super::slow::DELAY;
use crate::collections::{VecMap, VecSet, collect};
use crate::properties::audit::AuditOf;
use crate::properties::specified::Specified;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::{Role, State, Timer};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The number of rounds for which a leader must stay in office after it has answered every request.
/// This is longer than any election timeout, so a node that would depose the leader has time to
/// try.
const STABLE_ROUNDS: u64 = 20;

/// How a schedule was found to succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Settled {
    /// By running it to its end.
    ByThisRun,
    /// Another schedule has succeeded from the same situation.
    FromCache,
}

/// The moment when a leader had answered every request, with the state of all nodes at that time.
struct Stable {
    since: u64,
    leader: Id,
    ballot: Ballot,
    nodes: VecMap<Id, u32>,
    timers: Vec<(Id, Timer, u64)>,
    unsent: VecSet<(Id, u64)>,
}

impl<M: Specified> Schedule<'_, M> {
    /// Runs the schedule, and calls `watch` after each round. A panic in a handler counts as a
    /// failure.
    pub fn guarded(&mut self, mut watch: impl FnMut(&Self)) -> Result<(), String> {
        let ran = catch_unwind(AssertUnwindSafe(|| self.run(&mut watch)));
        ran.unwrap_or_else(|payload| {
            let text = payload.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("for no stated reason");
            Err(format!("a handler panicked: {text}"))
        })
    }

    fn run(&mut self, watch: &mut impl FnMut(&Self)) -> Result<(), String> {
        watch(self);
        let waiting = self.nodes().flat_map(|(id, node)| {
            let writes = node.gateway.writes.values().map(|write| write.client);
            let reads = node.gateway.reads.values().map(|read| read.client);
            writes.chain(reads).map(move |client| (id, client.id, client.number))
        });
        self.earlier = waiting.collect();
        if (!self.earlier.is_empty() || self.unfinished_change().is_some()) && self.settle(watch)? == Settled::FromCache
        {
            return Ok(());
        }
        self.probed = true;
        let trail = std::mem::take(&mut self.trail);
        let unprobed = self.clone();
        self.trail = trail;
        self.unsent.extend(self.nodes.keys().flat_map(|id| PROBES.map(|number| (*id, number))));
        self.unanswered.clone_from(&self.unsent);
        self.settle(watch)?;
        for probe in unprobed.lone_probes() {
            let mut run =
                Schedule { lone: true, unsent: collect([probe]), unanswered: collect([probe]), ..unprobed.clone() };
            watch(&run);
            if let Err(why) = run.settle(watch) {
                *self = run;
                let node = usize::from(probe.0);
                let kind = if probe.1 == PROBES[0] { "write" } else { "read" };
                return Err(format!("{why}, with a {kind} at node {node} as the only new request"));
            }
            self.trail.append(&mut run.trail);
        }
        Ok(())
    }

    /// The probes that are also tried alone, each with its node. Every node has the shortest
    /// timeout in some schedule, so every node gets a write alone and a read alone.
    fn lone_probes(&self) -> Vec<(Id, u64)> {
        let from_first = self.nodes.keys().filter(|id| usize::from(**id) >= self.timeouts.first);
        let in_turn = from_first.chain(self.nodes.keys()).copied();
        in_turn.zip(PROBES).filter(|(id, _)| self.timeouts.others_are_equal && !self.is_removed(*id)).collect()
    }

    /// Runs rounds until a leader has answered every request and then stayed the leader for
    /// `STABLE_ROUNDS` rounds. That wait ends early if all nodes and timers return to the state in
    /// which it began: the schedule is deterministic, so it would repeat this cycle forever. Slow
    /// links get more rounds for both, and the whole wait, because their timeouts shrink during it.
    fn settle(&mut self, watch: &mut impl FnMut(&Self)) -> Result<Settled, String> {
        let stretch = if self.links.is_slow { 3 * DELAY } else { 1 };
        let stable_rounds = if self.links.is_slow { (DELAY + 1) * STABLE_ROUNDS } else { STABLE_ROUNDS };
        let answered_by = self.round + stretch * self.timeouts.rounds_to_answer(self.memo.replicas().len());
        let mut first_to_serve: Option<(Id, Ballot)> = None;
        let mut stable: Option<Stable> = None;
        while self.round < answered_by + stable_rounds {
            if self.round <= answered_by && first_to_serve.is_none() && stable.is_none() {
                let situation = self.situation();
                let left = answered_by - self.round;
                if self.memo.passes(&situation, left) {
                    return Ok(Settled::FromCache);
                }
                self.trail.push((situation, left));
            }
            self.round()?;
            watch(self);
            if self.lone && self.unanswered.is_empty() && self.round <= answered_by {
                return Ok(Settled::ByThisRun);
            }
            if let Some(leader) = self.leader().filter(|leader| self.unserved(*leader).is_none()) {
                let now = (leader, self.ballot(leader));
                match first_to_serve {
                    Some(before) if before != now => {
                        return Err(format!(
                            "node {} serves every request, but is deposed by ballot {}",
                            usize::from(before.0),
                            now.1
                        ));
                    }
                    // An earlier leader may still step down while its timeout is too short for the
                    // slow links. Only the answers to all probes show that it has survived a round
                    // trip.
                    None if self.links.is_slow && (!self.probed || self.lone) => {}
                    None if self.reaches_quorum(leader) && !self.promised_above(leader) && self.stays(leader) => {
                        first_to_serve = Some(now);
                    }
                    _ => {}
                }
            }
            let settled = |leader: &Id| {
                self.unserved(*leader).is_none()
                    && self.not_following(*leader).is_none()
                    && self.unfinished_change().is_none()
            };
            let served = self.leader().filter(settled);
            let Some(leader) = served else {
                stable = None;
                continue;
            };
            match &stable {
                Some(stable) if (stable.leader, stable.ballot) == (leader, self.ballot(leader)) => {
                    if self.round >= stable.since + stable_rounds || self.is_same_as(stable) {
                        return Ok(Settled::ByThisRun);
                    }
                }
                _ if self.round > answered_by => break,
                _ => stable = Some(self.stable(leader)),
            }
        }
        let Some(leader) = self.leader() else {
            return Err(format!("there is no leader after {} rounds", self.round));
        };
        let leads = usize::from(leader);
        Err(match (self.unserved(leader), self.not_following(leader)) {
            (Some(node), _) => {
                let node = usize::from(node);
                format!(
                    "a request at node {node} is not answered after {} rounds, though node {leads} leads",
                    self.round
                )
            }
            (None, Some(node)) => {
                format!(
                    "node {} and the leader, node {leads}, hear each other, but it does not follow",
                    usize::from(node)
                )
            }
            (None, None) if self.unfinished_change().is_some() => self.unfinished_change().unwrap_or_default(),
            (None, None) => {
                format!(
                    "no leader stays for {stable_rounds} rounds, though every request is answered; at the end node {leads} leads"
                )
            }
        })
    }

    fn stable(&self, leader: Id) -> Stable {
        Stable {
            since: self.round,
            leader,
            ballot: self.ballot(leader),
            nodes: self.nodes.clone(),
            timers: self.timers_left(),
            unsent: self.unsent.clone(),
        }
    }

    fn is_same_as(&self, stable: &Stable) -> bool {
        !self.links.is_slow
            && self.nodes == stable.nodes
            && self.timers_left() == stable.timers
            && self.unsent == stable.unsent
    }

    /// The node that leads in the highest ballot, if a quorum follows it.
    fn leader(&self) -> Option<Id> {
        let leading = self.nodes().filter(|(_, node)| matches!(node.role, Role::Leading(_)));
        let (id, node) = leading.max_by_key(|(_, node)| node.durable.promised)?;
        let ballot = node.durable.promised;
        let follows = self.nodes().filter(|(_, node)| node.following == Some(ballot));
        let followers: BTreeSet<Id> = follows.map(|(id, _)| id).collect();
        self.is_quorum(&followers).then_some(id)
    }

    fn ballot(&self, id: Id) -> Ballot {
        self.node(id).durable.promised
    }

    /// The number of decided slots and the configurations, at the replica that has decided the
    /// most.
    fn configurations(&self) -> (Slot, &Configurations) {
        let file = &self.memo.replicas()[0].configurations;
        let latest = self.nodes().map(|(_, node)| node).max_by_key(|node| node.durable.decided);
        latest.map_or((0, file), |node| (node.durable.decided, node.executor.configurations(file)))
    }

    /// The configuration of the next slot.
    fn configuration(&self) -> &Configuration {
        let (next, configurations) = self.configurations();
        configurations.at(next)
    }

    /// Whether a leader will be a voter after every change that was decided.
    fn stays(&self, leader: Id) -> bool {
        self.configurations().1.latest().1.is_voter(leader)
    }

    /// Describes an unfinished membership change, if there is one: the change is not complete, or a
    /// removed node does not know that it may be switched off.
    fn unfinished_change(&self) -> Option<String> {
        let latest = self.nodes().map(|(_, node)| node).max_by_key(|node| node.durable.decided)?;
        let settings = latest.executor.settings.as_ref()?;
        if settings.complete_at() > latest.durable.decided {
            return Some(format!("a change of members is not complete after {} rounds", self.round));
        }
        let latest = settings.latest();
        // A node that was never a member has no settings.
        let waits = |(id, node): &(Id, &State<AuditOf<M>>)| {
            node.executor.settings.is_some() && !latest.members.contains_key(id) && !node.has_left(*id)
        };
        let (id, _) = self.nodes().find(waits)?;
        Some(format!("node {} was removed, and does not know that it may be switched off", usize::from(id)))
    }

    /// Whether a node has been removed. Its clients need no answer.
    fn is_removed(&self, id: Id) -> bool {
        !self.configuration().members.contains_key(&id)
    }

    fn is_quorum(&self, nodes: &BTreeSet<Id>) -> bool {
        self.configuration().can_accept(nodes)
    }

    /// Finds a member that still has an unanswered request although it can reach `leader`. A member
    /// can reach the leader if two-way links connect the two, directly or through one other node.
    fn unserved(&self, leader: Id) -> Option<Id> {
        let near = |id: Id| {
            self.links.both(id, leader)
                || self.nodes.keys().any(|via| self.links.both(id, *via) && self.links.both(*via, leader))
        };
        let waits = |id: &Id| {
            let gateway = &self.node(*id).gateway;
            !gateway.writes.is_empty()
                || !gateway.reads.is_empty()
                || self.earlier.iter().any(|(node, ..)| node == id)
                || PROBES.iter().any(|number| self.unanswered.contains(&(*id, *number)))
        };
        self.nodes.keys().copied().find(|id| near(*id) && waits(id) && !self.is_removed(*id))
    }

    /// Whether `leader` has two-way links to a quorum, itself included. A leader without such links
    /// eventually loses its followers, so it is not required to stay in office.
    fn reaches_quorum(&self, leader: Id) -> bool {
        let near = self.nodes.keys().copied().filter(|id| self.links.both(*id, leader)).collect();
        self.is_quorum(&near)
    }

    /// Whether some follower has promised a higher ballot than the leader's. That follower will
    /// depose this leader, so the `progress` rule does not require this leader to stay in office.
    /// After a membership change the same holds of a node that polls: it may have learned only in
    /// this round that the leader is a voter.
    fn promised_above(&self, leader: Id) -> bool {
        let has_changed = self.configurations().1.latest().0 > 0;
        let waits = |node: &State<AuditOf<M>>| match node.role {
            Role::Following => true,
            Role::Polling { .. } => has_changed,
            Role::Preparing(_) | Role::Leading(_) => false,
        };
        self.nodes().any(|(_, node)| waits(node) && node.durable.promised > self.ballot(leader))
    }

    /// Finds a member that has a two-way link to `leader`, but does not follow it.
    fn not_following(&self, leader: Id) -> Option<Id> {
        let follows = |id: &Id| self.node(*id).following == Some(self.ballot(leader));
        self.nodes.keys().copied().find(|id| self.links.both(*id, leader) && !follows(id) && !self.is_removed(*id))
    }

    /// Describes the requests that are pending at a node.
    pub(super) fn waiting(&self, id: Id) -> String {
        let gateway = &self.node(id).gateway;
        match (gateway.writes.len(), gateway.reads.len()) {
            (0, 0) => String::new(),
            (writes, reads) => format!(", {writes} writes and {reads} reads wait"),
        }
    }
}
