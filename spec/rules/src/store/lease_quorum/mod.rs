//! Checks renewals in the memory of a quorum, on the voters and tallies that nodes run.
//!
//! There is one lease. Each question and each answer is delivered, delayed, repeated or lost on its
//! own. Consensus is taken as given: any quorum's votes decide an entry, and each node applies the
//! log at its own pace, to the real store. The checker keeps its own account of how long the holder
//! may rely on the lease.
//!
//! There are two reductions. Nodes that have the same roles are interchangeable, and no time passes
//! while the lease does not exist.

mod log;
mod progress;
mod world;

pub use log::Change;

use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, Next, Space, SpaceModel};
use crate::scopes::standalone::Found;
use world::{Step, World};

/// A budget that is never used up.
pub const UNLIMITED: u8 = u8::MAX;
/// A witness: the lease expires by consent.
pub const EXPIRES: &str = "sometimes a quorum consents to the expiry";
/// A witness: a renewal is acknowledged without the log.
pub const RENEWED: &str = "sometimes a renewal in memory is acknowledged";
/// A witness: a renewal is acknowledged after a change of the members.
pub const RENEWED_BY_NEW_MEMBERS: &str = "sometimes a later membership renews in memory";
/// A witness: the lease expires before it is marked.
pub const EXPIRES_UNMARKED: &str = "sometimes one node's timer ends the unmarked lease";
/// A witness: the lease expires a TTL after its serial number was closed.
pub const EXPIRES_CLOSED: &str = "sometimes a lease expires without consent";

/// A kind of step that a scope allows. Time, deliveries, consents and expiries are always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// The holder sends a renewal to the voters.
    Renew,
    /// An entry is decided.
    Decide(Change),
    /// A node restarts, from any state that it has applied.
    Restart,
    /// A full disk takes a node's replica back to an earlier state. Its voter keeps its memory.
    Revert,
    /// A node skips to the newest state by a snapshot.
    Snapshot,
    /// Time passes without a sign of a quorum.
    Silence,
    /// There is no quorum for a long time, with or without a known leader.
    Outage,
    /// Time passes for the cluster, but one node has no leader, and does not count it.
    Absence,
    /// There is no leader for one step of time, which must not count against the lease.
    Election,
    /// A tick uses an older state than the one from which the node has last answered.
    StaleTick,
    /// A node hears how much time all the others have left, in their answers to its request for
    /// consent.
    HearTimes,
    /// Node 0 asks some nodes for consent, and proposes what it concludes.
    Conclude,
}

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
pub struct LeaseQuorumScope {
    /// The voters of each membership in turn, as node numbers. Other nodes are learners.
    pub memberships: &'static [&'static [usize]],
    /// The lease's TTL, in steps of time: 1 or 2.
    pub ttl_steps: u8,
    /// The cluster's feature level at first. At level 5, the lease is already marked.
    pub level: u32,
    /// Whether a node's timers tick after each of its steps, which starts them as early as
    /// possible. Otherwise they tick only when time passes.
    pub ticks_at_once: bool,
    /// The allowed moves, each with the number of times that it may happen.
    pub moves: &'static [(Move, u8)],
    /// Whether to check in each state that the lease ends in time, and that renewals stop needing
    /// the log, once the faults have ended.
    pub checks_progress: bool,
    /// What some run must reach.
    pub witnesses: &'static [&'static str],
}

impl LeaseQuorumScope {
    /// Three voters and a marked lease, without any moves.
    pub const THREE: LeaseQuorumScope = LeaseQuorumScope {
        memberships: &[&[0, 1, 2]],
        ttl_steps: 1,
        level: 5,
        ticks_at_once: true,
        moves: &[],
        checks_progress: false,
        witnesses: &[EXPIRES, RENEWED],
    };

    /// Visits every state.
    pub fn explore(self) -> Found {
        let start = SearchState { world: World::new(&self), left: self.moves.iter().map(|(_, left)| *left).collect() };
        let mut model = SpaceModel::new(self, "lease-lasts-its-ttl", vec![(Vec::new(), Ok(start))]);
        model.witnesses = self.witnesses.to_vec();
        model.found()
    }
}

/// A state of the search.
pub struct SearchState {
    world: World,
    /// How often each of the scope's moves may still happen.
    left: Vec<u8>,
}

/// A step, with the index of the move whose budget it uses.
pub struct BudgetedStep(Option<usize>, Step);

impl Space for LeaseQuorumScope {
    type State = SearchState;
    type Action = BudgetedStep;

    fn actions(&self, state: &SearchState) -> Vec<BudgetedStep> {
        let mut steps = Vec::from_iter(state.world.free_steps(self).into_iter().map(|step| BudgetedStep(None, step)));
        for (index, (kind, _)) in self.moves.iter().enumerate().filter(|(index, _)| state.left[*index] > 0) {
            steps.extend(state.world.steps_of(*kind, self).into_iter().map(|step| BudgetedStep(Some(index), step)));
        }
        steps
    }

    fn take(&self, state: &SearchState, action: &BudgetedStep, findings: &mut Findings) -> Check<Next<SearchState>> {
        let BudgetedStep(budget, step) = action;
        let mut world = state.world.clone();
        if !world.take(*step, self, findings)? {
            return Ok(Next::Skipped);
        }
        let mut left = state.left.clone();
        if let Some(index) = budget.filter(|index| left[*index] != UNLIMITED) {
            left[index] -= 1;
        }
        Ok(Next::To(SearchState { world, left }))
    }

    fn inspect(&self, _: &SearchState, state: &SearchState, _: &mut Findings) -> Check {
        if self.checks_progress { progress::check(&state.world, self) } else { Ok(()) }
    }

    fn fingerprint(&self, state: &SearchState, salt: u64) -> u64 {
        state.world.fingerprint(self, salt)
    }

    fn budget(&self, state: &SearchState) -> Vec<u8> {
        state.left.clone()
    }

    fn describe(&self, action: &BudgetedStep) -> String {
        action.1.to_string()
    }

    fn show(&self, state: &SearchState) -> String {
        format!("moves left: {:?}\n{:#?}", state.left, state.world)
    }
}
