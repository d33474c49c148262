//! The rules that can be checked on a single step, without the history of the run.
//!
//! They hold for every state machine, so the same code checks the steps of a scope and the steps
//! that a deployed node recorded. Each rule explains a violation by a phrase that continues "node 1
//! …", as in "votes in slot 0 at ballot 1.0, below its promise 2.1".

pub use super::checked_machine::CheckedMachine;
pub use super::seen::{Extent, Seen};

use super::rule::Rule;
use super::transition::{self, ReplicaStep, stored_or_empty};
use super::{again, answers, ballots, bounds, inputs, refines, sent_once, settings, snapshots, timers, unlisted};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::inputs::RuntimeMeasurements;

/// Checks the rule `promises-kept`. Describes the violation if the step goes back on a promise or
/// vote, announces one that is not stored, or acts on a stale reply from a peer, such as a vote for
/// a ballot other than the replica's current one.
pub fn breaks_promises<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    breaks_promises_with(false, seen)
}

fn breaks_promises_with<S: CheckedMachine>(is_full: bool, seen: &Seen<'_, S>) -> Option<String> {
    let before = stored_or_empty(seen.stored_before);
    let after = stored_or_empty(seen.stored_after);
    let step = ReplicaStep { node: seen.node, before: &before, after: &after, state: seen.after, sends: seen.sends };
    transition::broken_with(snapshots::may_have_unsaved_chunks(is_full, seen), &step)
        .or_else(|| transition::heeds_another_ballot(seen, seen.before))
}

/// Checks all rules that need no history. Returns each violated rule with an explanation.
#[inline(never)]
pub fn broken_anyway<S: CheckedMachine>(
    replica: &Replica<S>,
    configuration: &Configuration,
    seen: &Seen<'_, S>,
    extent: Extent,
) -> Vec<(Rule, String)> {
    let before = seen.before;
    let after = seen.after;
    let options = &*settings::options_of(&replica.options, after);
    let limits = settings::configuration_of(configuration, after);
    let acted = !seen.is_idle();
    let measured = RuntimeMeasurements {
        flow: replica.send_limits(seen.node, before),
        window: replica.window(),
        ..replica.measurements()
    };
    let found = [
        (Rule::PromisesKept, breaks_promises_with(measured.is_full, seen).or_else(|| inputs::unsaved(&measured, seen))),
        (
            Rule::OneAnswer,
            answers::miscounted(seen, before, after)
                .or_else(|| answers::overdue(seen, after))
                .or_else(|| answers::known(seen.node, after))
                .or_else(|| answers::reads_starve(seen, after)),
        ),
        (
            Rule::AnswersFit,
            answers::forgets_hand_on(seen, before, after)
                .or_else(|| answers::imagines_hand_on(seen, before, after))
                .or_else(|| answers::keeps_ended_session(seen)),
        ),
        (Rule::ExactlyOnce, answers::numbers_fall(seen, before, after)),
        (Rule::TimersAsLong, timers::otherwise_long(replica, seen)),
        (
            Rule::Bounded,
            bounds::broken_within(options, limits, measured, seen, after)
                .or_else(|| inputs::ignores_measurements(&measured, seen)),
        ),
        (Rule::SentOnce, sent_once::sent_twice(replica, seen)),
        (Rule::LevelIsSupported, settings::beyond_level(replica.level, seen)),
        (Rule::Members, settings::unready_voter_with_transit(measured.slots_in_transit.unwrap_or(0), seen)),
        (Rule::Members, ballots::outlives_change(seen)),
        (Rule::UnlistedGetsNothing, acted.then(|| unlisted::served(replica, seen)).flatten()),
        (Rule::Snapshots, snapshots::broken_within(options, measured, seen, before, after, extent)),
        // Skip the last two rules if the step changed nothing and sent nothing. Such a step
        // corresponds to no action of the abstract protocol, and repeating it would do nothing
        // either.
        (Rule::RefinesSpec, acted.then(|| refines::broken(configuration, seen, extent)).flatten()),
        (Rule::SameAnswerAgain, acted.then(|| again::answered_otherwise(replica, seen, after)).flatten()),
    ];
    let sentence = |why| format!("node {} {why}", usize::from(seen.node));
    found.into_iter().filter_map(|(rule, why)| why.map(|why| (rule, sentence(why)))).collect()
}
