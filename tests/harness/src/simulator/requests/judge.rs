//! Judges the outcome of each call by the reference store, and in the end each change of the store.
//!
//! An outcome is right if the reference store gives it in a state that the call may see. For a
//! linearizable call, that state is no older than what any node had applied when the call was sent.

use super::call::{Answer, Call, Outcome, Request};
use super::reference::{Prediction, predict};
use super::timeline::{Data, Timeline};
use super::wire::is_refusal_for;
use crate::simulator::{journal, system};
use paxos_store::{Bytes, LeaseId, Revision, WithLease, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

/// When and where a call was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) at: Duration,
    pub(super) machine: usize,
    /// The index of the timeline's latest state.
    pub(super) index: usize,
}

impl Sent {
    pub(super) fn now(timeline: &Timeline, machine: usize) -> Sent {
        Sent { at: system::elapsed(), machine, index: timeline.now() }
    }
}

/// An answer has promised that a lease lasts.
#[derive(Debug)]
struct Promise {
    lease: LeaseId,
    until: Duration,
    /// The states to which the answer may refer. The lease may be granted again between them.
    states: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Judge {
    /// The states that answered writes have led to, each with the keys that changed, in order.
    explained: BTreeMap<usize, Vec<Bytes>>,
    /// The writes whose outcome is unknown.
    in_doubt: Vec<(Call, Sent)>,
    promises: Vec<Promise>,
    /// The keys of several events of one revision, as watches have got them.
    pub(super) event_orders: BTreeSet<(Revision, Vec<Bytes>)>,
}

impl Judge {
    /// Judges a call that has just ended.
    pub(super) fn judge(
        &mut self,
        timeline: &Timeline,
        call: &Call,
        sent: Sent,
        outcome: &Outcome,
    ) -> Result<(), String> {
        let states = visible_states(timeline, call, sent);
        let is_right = match outcome {
            Outcome::Unavailable(_) => true,
            Outcome::Invalid(why) => return Err(format!("{sent:?}: {call:?} GETS {why}")),
            Outcome::Unknown(_) => {
                self.in_doubt.extend(call.may_write().then(|| (call.clone(), sent)));
                true
            }
            Outcome::Refused(refusal) => states.clone().any(|index| {
                let errors = predict(timeline, index, call).err().unwrap_or_default();
                errors.iter().any(|error| is_refusal_for(error, call.api, refusal))
            }),
            Outcome::Answered(revision, answer) => self.accept(timeline, call, sent, *revision, answer),
        };
        if is_right {
            return Ok(());
        }
        let [oldest, newest] = [states.start(), states.end()].map(|index| timeline.states[*index].revision);
        let named = if let Outcome::Answered(Some(revision), _) = outcome { *revision } else { oldest };
        let nearest =
            states.clone().find(|index| timeline.states[*index].revision + i64::from(call.may_write()) >= named);
        let expected = predict(timeline, nearest.unwrap_or(*states.end()), call).map(|it| it.answer);
        Err(format!("{sent:?}, at revisions {oldest} to {newest}: {outcome:?} AND NOT {expected:?} FOR {call:?}"))
    }

    fn accept(
        &mut self,
        timeline: &Timeline,
        call: &Call,
        sent: Sent,
        revision: Option<Revision>,
        answer: &Answer,
    ) -> bool {
        // A renewal has its member's revision, at which the lease must not be gone.
        let is_renewal = matches!(call.request, Request::Renew(_));
        if is_renewal && revision.is_some_and(|it| it < timeline.lowest_applied_since(sent.machine, sent.at)) {
            return false;
        }
        let fits = |after: Revision| revision.is_none_or(|named| named == after || is_renewal && named < after);
        let mut reads = Vec::new();
        for index in visible_states(timeline, call, sent) {
            let before = &timeline.states[index];
            if !fits(before.revision) && !fits(before.revision + 1) {
                continue;
            }
            let Ok(Prediction { answer: expected, state, changed }) = predict(timeline, index, call) else { continue };
            if expected != *answer || !fits(state.revision) {
                continue;
            }
            if state == *before {
                reads.push(index);
                if !is_renewal {
                    return true;
                }
            } else if timeline.states.get(index + 1) == Some(&state) && !self.explained.contains_key(&(index + 1)) {
                self.explained.insert(index + 1, changed);
                self.note_promise(timeline, call, sent, answer, vec![index + 1]);
                return true;
            }
        }
        let is_right = !reads.is_empty();
        if is_right {
            self.note_promise(timeline, call, sent, answer, reads);
        }
        is_right
    }

    fn note_promise(&mut self, timeline: &Timeline, call: &Call, sent: Sent, answer: &Answer, states: Vec<usize>) {
        let lease = match (&call.request, answer) {
            (Request::Grant { id, .. } | Request::Renew(id), _) => *id,
            (Request::Write(Write { lease: WithLease::New(_), .. }), Answer::Entry { lease, .. }) => *lease,
            _ => return,
        };
        if let Some(ttl) = timeline.states[states[0]].data.leases.get(&lease) {
            self.promises.push(Promise { lease, until: sent.at + Duration::from_secs(ttl.unsigned_abs()), states });
        }
    }

    /// Checks, after the last call, that each change was an answered write, a write in doubt, or an
    /// expiry. No write may explain two changes.
    pub(super) fn check_changes(&self, timeline: &Timeline) -> Result<(), String> {
        let mut causes = BTreeMap::new();
        let mut taken = BTreeMap::new();
        for index in (1..timeline.states.len()).filter(|index| !self.explained.contains_key(index)) {
            let [before, after] = [index - 1, index].map(|index| &*timeline.states[index].data);
            if is_equal_but_for_ended_leases(before, after) {
                continue;
            }
            causes.insert(index, self.possible_causes(timeline, index));
            if !assign(index, &causes, &mut taken, &mut BTreeSet::new()) {
                let (revision, time) = (timeline.states[index].revision, timeline.times[index]);
                return Err(format!("at {time:?}, no request leads to revision {revision}: {after:?} FROM {before:?}"));
            }
            journal::count("writes in doubt that were applied");
        }
        for (revision, keys) in &self.event_orders {
            let index = timeline.states.partition_point(|state| state.revision < *revision);
            if let Some(changed) = self.explained.get(&index)
                && !changed.iter().filter(|key| keys.contains(key)).eq(keys)
            {
                return Err(format!("revision {revision} changes {changed:?}, and a watch shows {keys:?}"));
            }
        }
        Ok(())
    }

    /// The writes in doubt that would lead to the state at `index`.
    fn possible_causes(&self, timeline: &Timeline, index: usize) -> Vec<usize> {
        let leads_there = |(call, sent): &(Call, Sent)| {
            sent.index < index && predict(timeline, index - 1, call).is_ok_and(|it| it.state == timeline.states[index])
        };
        (0..self.in_doubt.len()).filter(|write| leads_there(&self.in_doubt[*write])).collect()
    }

    /// Checks, after the last call, that no lease has expired before the time that was promised.
    pub(super) fn check_leases(&self, timeline: &Timeline) -> Result<(), String> {
        for promise in &self.promises {
            let end_after = |from: &usize| {
                (*from..timeline.states.len())
                    .find(|index| !timeline.states[*index].data.leases.contains_key(&promise.lease))
            };
            let is_early_expiry = |end: usize| {
                timeline.times[end] < promise.until
                    && !self.explained.contains_key(&end)
                    && self.possible_causes(timeline, end).is_empty()
            };
            if promise.states.iter().all(|from| end_after(from).is_some_and(is_early_expiry)) {
                let ended = end_after(&promise.states[0]).map(|end| timeline.times[end]);
                return Err(format!("lease {} expires at {ended:?}, before {:?}", promise.lease, promise.until));
            }
        }
        Ok(())
    }
}

/// The indexes of the states in which a call that has just ended may have been carried out.
fn visible_states(timeline: &Timeline, call: &Call, sent: Sent) -> RangeInclusive<usize> {
    // Only a backup can be older than what its member has shown, since it needs no quorum even
    // after a restart.
    let applied = match call.request {
        Request::Backup => timeline.lowest_applied_since(sent.machine, sent.at),
        _ => timeline.highest_applied_by(sent.machine, sent.at),
    };
    let oldest = if call.is_local { timeline.states.partition_point(|it| it.revision < applied) } else { sent.index };
    oldest.min(sent.index)..=timeline.now()
}

/// Whether `after` has the leases of `before` or fewer, and lacks just the keys of the others.
fn is_equal_but_for_ended_leases(before: &Data, after: &Data) -> bool {
    let kept = before.existing().filter(|record| record.lease == 0 || after.leases.contains_key(&record.lease));
    after.leases.iter().all(|(id, ttl)| before.leases.get(id) == Some(ttl)) && kept.eq(after.existing())
}

/// Gives the change `index` one of its causes, and if necessary moves other changes to other causes
/// (an augmenting path of a bipartite matching). `taken` has the change of each cause.
fn assign(
    index: usize,
    causes: &BTreeMap<usize, Vec<usize>>,
    taken: &mut BTreeMap<usize, usize>,
    tried: &mut BTreeSet<usize>,
) -> bool {
    for &cause in &causes[&index] {
        if tried.insert(cause) && taken.get(&cause).copied().is_none_or(|other| assign(other, causes, taken, tried)) {
            taken.insert(cause, index);
            return true;
        }
    }
    false
}
