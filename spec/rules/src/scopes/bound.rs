//! Says which bound of a scope limits a step.

use super::ScopeOf;
use crate::engine::StepView;
use crate::properties::ballots;
use crate::properties::participants::{MsgOf, ParticipantOf};
use crate::properties::specified::Specified;
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, Timer};
use paxos_consensus::trace::Input;

/// A bound that keeps the search of a scope finite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// This timer does not fire.
    Timers,
    /// The step begins a ballot. It is taken as long as the node has ballots left.
    Ballots,
    /// The step proposes, or queues operations, beyond the last slot.
    Slots,
    /// The step begins a read round beyond the last one.
    Rounds,
}

/// The bound that limits `step`, if any.
#[inline]
pub fn limiting<M: Specified>(scope: &ScopeOf<M>, step: &StepView<'_, ParticipantOf<M>>) -> Option<Bound> {
    let after = step.after.replica()?;
    let before = step.before.replica()?;
    let led = matches!(before.role, Role::Leading(_));
    if let Input::Timeout(timer) = step.input
        && !scope.timers.allow(timer, led)
    {
        return Some(Bound::Timers);
    }
    if matches!(step.input, Input::Timeout(Timer::Election)) && !led && scope.elections[step.node] == 0 {
        return Some(Bound::Ballots);
    }
    let beyond = |message: &MsgOf<M>| matches!(message, Message::Accept { slot, .. } if *slot >= scope.slots);
    let batches = |count: usize| count.div_ceil(scope.options.batch_max) as u64;
    let overfull = |leader: &Leader<_>| leader.next + batches(leader.queue.len()) > scope.slots;
    if step.sends.iter().any(|(_, message)| beyond(message))
        || !scope.overfull && matches!(&after.role, Role::Leading(leader) if overfull(leader))
    {
        return Some(Bound::Slots);
    }
    if matches!(&after.role, Role::Leading(leader) if leader.round > scope.rounds) {
        return Some(Bound::Rounds);
    }
    let begun = after.durable.promised;
    // A candidate that learns of a membership change goes on in a new ballot. That is still one
    // candidacy, and the scope's changes bound how often it happens.
    let goes_on = matches!(before.role, Role::Preparing(_)) && ballots::learns_of_change(before, after);
    (begun != before.durable.promised && usize::from(begun.node) == step.node && !goes_on).then_some(Bound::Ballots)
}
