//! Determines which rules a step of a trace exercises, as [`Rule::asked`] does for scopes.

use crate::properties::step::Seen;
use crate::properties::step_checker::Rule;
use paxos_consensus::replica::message::Message::{Accept, Prepare, Reply, Request};
use paxos_consensus::replica::message::Request::Write;
use paxos_store::Mvcc;

/// The names of the rules about single steps that apply to this step.
pub(super) fn by_step(seen: &Seen<'_, Mvcc>) -> impl Iterator<Item = &'static str> {
    of_steps().into_iter().filter(|(_, applies)| applies(seen)).map(|(rule, _)| rule.name())
}

type Applies = fn(&Seen<'_, Mvcc>) -> bool;

/// Returns the rules about single steps, each with a test for whether it applies to a step. Scopes
/// check the same rules.
pub(super) fn of_steps() -> [(Rule, Applies); 13] {
    let answers: Applies = |seen| seen.sends.iter().any(|(_, message)| matches!(message, Reply { .. }));
    [
        (Rule::PromisesKept, |seen| seen.after.durable.promised.round > 0),
        (Rule::OneAnswer, answers),
        (Rule::AnswersFit, answers),
        (Rule::ExactlyOnce, |seen| matches!(seen.delivered(), Some((_, Request { request: Write { .. }, .. })))),
        (Rule::TimersAsLong, |_| true),
        (Rule::Bounded, |_| true),
        (Rule::Snapshots, |seen| seen.after.durable.snapshot.applied > 0 || !seen.after.serving.is_empty()),
        (Rule::RefinesSpec, |_| true),
        (Rule::SameAnswerAgain, |seen| matches!(seen.delivered(), Some((_, Prepare { .. } | Accept { .. })))),
        (Rule::SentOnce, |seen| !seen.sends.is_empty()),
        (Rule::UnlistedGetsNothing, |seen| !seen.sends.is_empty()),
        (Rule::LevelIsSupported, |seen| seen.after.executor.settings.is_some()),
        (Rule::Members, |seen| seen.after.executor.settings.iter().any(|it| it.configurations.latest().0 > 0)),
    ]
}
