//! Tells which rules a step of a trace gives something to judge, as [`Rule::asked`] does in scopes.

use super::machine::Traced;
use crate::properties::judge::Rule;
use crate::properties::step::Seen;
use paxos_model::replica::message::{Message, Request};

/// The names of the rules about single steps that apply to this step.
pub(super) fn by_step<M: Traced>(seen: &Seen<'_, M>) -> impl Iterator<Item = &'static str> {
    let received = seen.delivered().map(|(_, message)| message);
    let answers = seen.sends.iter().any(|(_, message)| matches!(message, Message::Reply { .. }));
    let settings = seen.after.executor.settings.as_ref();
    let rules = [
        (Rule::PromisesKept, seen.after.durable.promised.round > 0),
        (Rule::OneAnswer, answers),
        (Rule::AnswersFit, answers),
        (Rule::ExactlyOnce, matches!(received, Some(Message::Request { request: Request::Write { .. }, .. }))),
        (Rule::SameAnswerAgain, matches!(received, Some(Message::Prepare { .. } | Message::Accept { .. }))),
        (Rule::Snapshots, seen.after.durable.snapshot.applied > 0 || !seen.after.serving.is_empty()),
        (Rule::SentOnce, !seen.sends.is_empty()),
        (Rule::LevelIsSupported, settings.is_some()),
        (Rule::Members, settings.is_some_and(|settings| settings.configurations.latest().0 > 0)),
        (Rule::TimersAsLong, true),
        (Rule::Bounded, true),
        (Rule::RefinesSpec, true),
    ];
    rules.into_iter().filter(|(_, applies)| *applies).map(|(rule, _)| rule.name())
}
