//! Witnesses: events that must happen somewhere in a scope. They show that the scope does not pass
//! merely because too little happens in it.

use super::ScopeOf;
use crate::engine::{Depends, Ghost, View};
use crate::properties::audit::AuditOf;
use crate::properties::participants::{ClientOf, ParticipantOf, ParticipantStateOf};
use crate::properties::record::RecordOf;
use crate::properties::sequential::RetOf;
use crate::properties::specified::Specified;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::message::Entry;
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;

/// The name of a witness, what it depends on, and the condition.
pub type WitnessRule<G, M = Kv> = (&'static str, Depends, fn(&View<'_, ParticipantOf<M>, G>, &ScopeOf<M>) -> bool);

/// An event that must happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// A value is chosen.
    Chosen,
    /// A later ballot proposes a value that was accepted in an earlier one.
    Recovered,
    /// A hole is filled with a no-op, and the no-op is decided.
    HoleFilled,
    /// A new leader proposes a no-op for a hole.
    HoleProposed,
    /// A replica leads in the third ballot or a later one.
    ThirdBallot,
    /// A command of a client is done.
    CommandDone,
    /// A put is answered with a conflict.
    Conflict,
    /// A read is answered.
    ReadAnswered,
    /// An operation is answered while several attempts at it are open.
    RetryAnswered,
    /// A request is refused.
    Refused,
    /// All replicas have applied every decided slot, and there is at least one.
    AllApplied,
    /// A client has finished its script.
    ScriptDone,
    /// A leader has stepped down without having promised a higher ballot. A leader's restart would
    /// be mistaken for this event, so a scope that expects it must not let leaders restart.
    SteppedDown,
    /// A snapshot took the place of a part of the log.
    Truncated,
    /// A replica lacked truncated entries, and has received them in a snapshot.
    Installed,
    /// The members that a log entry has set are in effect.
    NamedRule,
    /// A replica was removed, and knows that it may be switched off.
    Left,
}

/// The rule of each [`Witness`], in order, for a checker whose history is a [`RecordOf`].
pub const fn rules<M: Specified, G: Ghost<ParticipantOf<M>, Record = RecordOf<M>>>() -> [WitnessRule<G, M>; 17] {
    [
        ("sometimes a value is chosen", Depends::Record, |view, _| !view.record().chosen.is_empty()),
        ("sometimes a value is recovered", Depends::Locals, |view, _| {
            replicas(view).any(|state| match &state.role {
                Role::Leading(leader) => leader.proposals.iter().any(|(slot, proposal)| {
                    let voted = |other: &State<AuditOf<M>>| {
                        other.durable.accepted.get(slot).is_some_and(|ballot| *ballot < leader.ballot)
                            && other.durable.log.get(slot) == Some(&proposal.entry)
                    };
                    proposal.entry != Entry::Noop && replicas(view).any(voted)
                }),
                _ => false,
            })
        }),
        ("sometimes a hole is filled", Depends::Locals, |view, _| {
            replicas(view)
                .any(|state| state.durable.log.range(..state.durable.decided).any(|(_, entry)| *entry == Entry::Noop))
        }),
        ("sometimes a no-op is proposed for a hole", Depends::Locals, |view, _| {
            replicas(view).any(|state| match &state.role {
                Role::Leading(leader) => leader.proposals.values().any(|proposal| proposal.entry == Entry::Noop),
                _ => false,
            })
        }),
        ("sometimes there is a third ballot", Depends::Locals, |view, _| {
            replicas(view).any(|state| matches!(&state.role, Role::Leading(leader) if leader.ballot.round >= 3))
        }),
        ("sometimes a command is done", Depends::Record, |view, _| {
            returns(view).any(|ret| matches!(ret, RetOf::Reply(_)))
        }),
        ("sometimes a put conflicts", Depends::Record, |view, _| {
            returns(view).any(|ret| matches!(ret, RetOf::Reply(reply) if M::is_conflict(reply)))
        }),
        ("sometimes a read is answered", Depends::Record, |view, _| {
            returns(view).any(|ret| matches!(ret, RetOf::Answer(_)))
        }),
        ("sometimes a retry is answered", Depends::Record, |view, _| {
            view.record().operations.values().any(|progress| progress.open.len() > 1 && progress.done.is_some())
        }),
        ("sometimes a request is refused", Depends::Record, |view, _| returns(view).any(|ret| *ret == RetOf::Refused)),
        ("sometimes all is applied everywhere", Depends::Locals, |view, _| {
            let mut applied = replicas(view).map(|state| (state.executor.applied, state.durable.accepted.is_empty()));
            let first = applied.next();
            first.is_some_and(|(slots, settled)| slots > 0 && settled) && applied.all(|other| Some(other) == first)
        }),
        ("sometimes a client finishes", Depends::Locals, |view, scope| {
            let states = view.locals().skip(scope.replicas).map(|local| &local.state);
            scope.clients.iter().zip(states).any(|(client, state)| match (client, state) {
                (ClientOf::Script(items), ParticipantStateOf::Client(at)) => at.item == items.len(),
                _ => false,
            })
        }),
        ("sometimes a leader steps down", Depends::Locals, |view, _| {
            replicas(view).enumerate().any(|(node, state)| {
                matches!(state.role, Role::Following)
                    && usize::from(state.durable.promised.node) == node
                    && state.durable.promised.round > 0
            })
        }),
        ("sometimes the log is truncated", Depends::Locals, |view, _| {
            replicas(view).any(|state| state.durable.first() > 0)
        }),
        ("sometimes one that is sent a snapshot has it", Depends::Locals, |view, _| {
            let has =
                |node: &Id, slot| replicas(view).nth(usize::from(*node)).is_some_and(|s| s.durable.decided >= slot);
            replicas(view).any(|state| state.serving.iter().any(|(node, served)| has(node, served.needs())))
        }),
        ("sometimes named members rule", Depends::Locals, |view, _| {
            let ruling = |state: &State<AuditOf<M>>| Some(state.executor.settings.as_ref()?.configurations.latest().0);
            replicas(view).any(|state| ruling(state).is_some_and(|from| from > 0 && state.durable.decided >= from))
        }),
        ("sometimes a node has left", Depends::Locals, |view, _| {
            replicas(view).enumerate().any(|(node, state)| state.has_left(node.into()))
        }),
    ]
}

fn replicas<'a, M: Specified, G: Ghost<ParticipantOf<M>>>(
    view: &View<'a, ParticipantOf<M>, G>,
) -> impl Iterator<Item = &'a State<AuditOf<M>>> {
    view.locals().filter_map(|local| local.state.replica())
}

fn returns<'a, M: Specified, G: Ghost<ParticipantOf<M>, Record = RecordOf<M>>>(
    view: &View<'a, ParticipantOf<M>, G>,
) -> impl Iterator<Item = &'a RetOf<M>> {
    view.record().operations.values().filter_map(|progress| progress.done.as_ref())
}
