//! The rules that a step can break: what each guarantees, how it is checked, and what it cannot
//! detect.
//!
//! Every rule is checked on each step of each replica in a scope. Most are also checked on the
//! recorded steps of deployed nodes: see `paxos_spec::replay`.

use super::audit::AuditOf;
use super::effect::Effect;
use super::participants::MsgOf;
use super::seen::Seen;
use super::specified::Specified;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Done, Message, Outcome, OutcomeOf, Request};

/// A rule that is checked on steps. Each rule has one bit in the mask of violated rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum Rule {
    /// `agreement`: no two replicas ever decide different entries in a slot, and at most one value
    /// is chosen there. A value is chosen once an accepting quorum has voted for it in one ballot.
    ///
    /// The first half needs no notion of a quorum. The second counts votes as they are cast, so it
    /// fails earlier, and also where no vote is delivered.
    Agreement,
    /// `decided-is-chosen`: a replica treats a value as decided only if the value is chosen.
    ///
    /// A replica that installs a snapshot never learns the values of the slots that it skips. For
    /// those slots, this rule only checks that some value is chosen. The rule `prefix` checks that
    /// the resulting state is right.
    DecidedIsChosen,
    /// `validity`: every decided operation was asked for by a client, or is a member's request to
    /// open its own session. A node uses that session for the commands of clients that have none.
    ///
    /// The rule compares the operation with the scripts of all clients. It does not see which of
    /// them asked.
    Validity,
    /// `promises-kept`: an acceptor never goes back on a promise or a vote, and it announces
    /// neither before it has stored it. See [`transition`](super::transition).
    PromisesKept,
    /// `one-value-a-ballot`: in each slot, all votes of one ballot are for the same value.
    ///
    /// To reduce the number of states, the checker usually forgets the votes for a value once it is
    /// chosen: see [`Record::vote`](super::record::Record::vote). This rule then cannot detect a
    /// vote for a second value in that ballot. The rule `refines-spec` covers that case, because
    /// the leader must have proposed two values in one slot.
    OneValueABallot,
    /// `prefix`: replicas that have applied the same number of slots are in the same state.
    ///
    /// The states are compared by their digests. This covers the state machine, the sessions and
    /// their replies, both in memory and in snapshots.
    Prefix,
    /// `linearizable`: all answers to clients are explained by one order of the operations, in
    /// which each takes effect between its request and its answer.
    ///
    /// The history has the commands and linearizable reads of all clients. An operation without a
    /// known outcome may have taken effect or not. Local reads and sessions are left to other
    /// rules.
    Linearizable,
    /// `exactly-once`: no command is applied twice, and every answer to one operation is the same.
    ///
    /// The checked state machine counts how many times it applies each command. So a second
    /// application is detected even if the command is idempotent.
    ExactlyOnce,
    /// `refused-is-never-applied`: a command that was refused is never applied, at any node.
    ///
    /// A client may try a command at several nodes. It counts as refused once every attempt in the
    /// client's script was refused.
    RefusedIsNeverApplied,
    /// `local-reads-never-go-back`: the local reads of a node never show an older state than an
    /// earlier read of the same node, not even after a restart.
    ///
    /// Reads of different nodes are not compared.
    LocalReadsNeverGoBack,
    /// `one-answer`: every request that a node receives is answered exactly once, unless the node
    /// crashes. See [`answers`](super::answers).
    OneAnswer,
    /// `answers-fit`: every answer is a possible outcome of its request, and an outcome is called
    /// unknown only if the node cannot know it. See [`answers`](super::answers).
    AnswersFit,
    /// `sessions`: the open sessions, and the operations done in each, are exactly those that the
    /// log implies. See [`sessions`](super::sessions).
    Sessions,
    /// `bounded`: everything that has a configured limit stays within it. See
    /// [`bounds`](super::bounds).
    Bounded,
    /// `same-answer-again`: a prepare or accept that arrives a second time gets the same answer and
    /// changes nothing. See [`again`](super::again).
    SameAnswerAgain,
    /// `timers-as-long`: every timer is set to the right duration. The client's request specifies
    /// the duration of a deadline timer, and the options specify those of the election and resend
    /// timers. A flush timer has no delay. See [`timers`](super::timers).
    TimersAsLong,
    /// `snapshots`: every snapshot is taken at the slot where it is due, holds exactly the state
    /// applied there, and is kept as long as another member needs it. See
    /// [`snapshots`](super::snapshots).
    Snapshots,
    /// `refines-spec`: every step of a replica is a sequence of steps of the abstract protocol, or
    /// no step at all. See [`refines`](super::refines).
    RefinesSpec,
    /// `sent-once`: no step sends the same message twice to one receiver. See
    /// [`sent_once`](super::sent_once).
    SentOnce,
    /// `level-is-supported`: the feature level is raised only once every member supports the new
    /// level, unless the cluster is new or below the lowest level that serves. See
    /// [`settings`](super::settings).
    LevelIsSupported,
    /// `members`: a node that proposes in a slot uses the membership that the log defines for that
    /// slot, a learner becomes a voter only once it has caught up, and no candidate or leader keeps
    /// its ballot when it learns of a membership change. See
    /// [`logged_settings`](super::logged_settings) and [`settings`](super::settings).
    Members,
    /// `unlisted-gets-nothing`: a node that the applied log does not list gets no entry, snapshot
    /// or read, and has no operation accepted. See [`unlisted`](super::unlisted).
    UnlistedGetsNothing,
}

impl Rule {
    /// All rules, in the order of their bits.
    pub const ALL: [Rule; 22] = [
        Rule::Agreement,
        Rule::DecidedIsChosen,
        Rule::Validity,
        Rule::PromisesKept,
        Rule::OneValueABallot,
        Rule::Prefix,
        Rule::Linearizable,
        Rule::ExactlyOnce,
        Rule::RefusedIsNeverApplied,
        Rule::LocalReadsNeverGoBack,
        Rule::OneAnswer,
        Rule::AnswersFit,
        Rule::Sessions,
        Rule::Bounded,
        Rule::SameAnswerAgain,
        Rule::TimersAsLong,
        Rule::Snapshots,
        Rule::RefinesSpec,
        Rule::SentOnce,
        Rule::LevelIsSupported,
        Rule::Members,
        Rule::UnlistedGetsNothing,
    ];

    /// The name of the property.
    pub const fn name(self) -> &'static str {
        match self {
            Rule::Agreement => "agreement",
            Rule::DecidedIsChosen => "decided-is-chosen",
            Rule::Validity => "validity",
            Rule::PromisesKept => "promises-kept",
            Rule::OneValueABallot => "one-value-a-ballot",
            Rule::Prefix => "prefix",
            Rule::Linearizable => "linearizable",
            Rule::ExactlyOnce => "exactly-once",
            Rule::RefusedIsNeverApplied => "refused-is-never-applied",
            Rule::LocalReadsNeverGoBack => "local-reads-never-go-back",
            Rule::OneAnswer => "one-answer",
            Rule::AnswersFit => "answers-fit",
            Rule::Sessions => "sessions",
            Rule::Bounded => "bounded",
            Rule::SameAnswerAgain => "same-answer-again",
            Rule::TimersAsLong => "timers-as-long",
            Rule::Snapshots => "snapshots",
            Rule::RefinesSpec => "refines-spec",
            Rule::SentOnce => "sent-once",
            Rule::LevelIsSupported => "level-is-supported",
            Rule::Members => "members",
            Rule::UnlistedGetsNothing => "unlisted-gets-nothing",
        }
    }

    /// The rule's bit in a mask of rules.
    pub fn bit(self) -> u32 {
        1 << self as u32
    }

    /// The mask of the rules that this step exercises.
    pub fn asked<M: Specified>(seen: &Seen<'_, AuditOf<M>>, effect: &Effect<M>) -> u32 {
        let answers = |is_match: fn(&OutcomeOf<AuditOf<M>>) -> bool| {
            let answers = |message: &MsgOf<M>| matches!(message, Message::Reply { outcome, .. } if is_match(outcome));
            seen.sends.iter().any(|(_, message)| answers(message))
        };
        let received = |is_match: fn(&MsgOf<M>) -> bool| seen.delivered().is_some_and(|(_, message)| is_match(message));
        let has = |executor: &Executor<AuditOf<M>>| executor.applied > 0;
        Rule::ALL
            .into_iter()
            .filter(|rule| match rule {
                Rule::Agreement | Rule::OneValueABallot => !effect.votes.is_empty(),
                Rule::DecidedIsChosen | Rule::Validity => !effect.decided.is_empty(),
                Rule::PromisesKept => seen.stored_before != seen.stored_after,
                Rule::Prefix | Rule::Sessions => !effect.applied.is_empty(),
                Rule::Linearizable => {
                    answers(|outcome| matches!(outcome, Outcome::Done(Done::Applied(_)) | Outcome::Answer { .. }))
                }
                Rule::ExactlyOnce => !effect.counts.is_empty(),
                Rule::RefusedIsNeverApplied => answers(|outcome| matches!(outcome, Outcome::Refused(_))),
                Rule::LocalReadsNeverGoBack => received(|message| {
                    matches!(message, Message::Request { request: Request::LocalRead(_) | Request::LocalBarrier, .. })
                }),
                Rule::OneAnswer | Rule::AnswersFit => answers(|_| true),
                Rule::SameAnswerAgain => {
                    received(|message| matches!(message, Message::Prepare { .. } | Message::Accept { .. }))
                }
                Rule::Snapshots => has(&seen.after.durable.snapshot) || !seen.after.serving.is_empty(),
                Rule::SentOnce | Rule::UnlistedGetsNothing => !seen.sends.is_empty(),
                Rule::LevelIsSupported => {
                    seen.after.executor.level() > seen.before.executor.level()
                        || seen.before.executor.level() == 0
                            && received(|message| matches!(message, Message::AskLevel { .. }))
                }
                Rule::Members => {
                    let settings = seen.after.executor.settings.as_ref();
                    settings.is_some_and(|settings| settings.configurations.latest().0 > 0)
                }
                Rule::Bounded | Rule::TimersAsLong | Rule::RefinesSpec => true,
            })
            .fold(0, |bits, rule| bits | rule.bit())
    }
}
