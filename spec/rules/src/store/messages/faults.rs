//! One witness for each fault. A witness shows that the fault hit a command of the feature under
//! test, and that the feature's read saw the result. A fault elsewhere in the run would not test
//! the feature.

use super::{CLIENT, FIRST, LAST_OF_SETUP, RaisedStore, SECOND, Scope};
use crate::engine::{Depends, View};
use crate::properties::audit::{AuditOf, EntryOf};
use crate::properties::participants::{ClientOf, ParticipantOf, WantOf};
use crate::properties::record::ProgressOf;
use crate::properties::sequential::RetOf;
use crate::scopes::oracle::Oracle;
use crate::scopes::witness::WitnessRule;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Message, Operation, Outcome};
use paxos_consensus::replica::{Role, State};
use paxos_store::Reply;
use stateright::actor::Id;

type Machine = AuditOf<RaisedStore>;
type StateView<'a> = View<'a, ParticipantOf<RaisedStore>, Oracle<RaisedStore>>;
type Rule = WitnessRule<Oracle<RaisedStore>, RaisedStore>;

pub(super) const LOSS: Rule = ("sometimes a read shows a command whose proposal its node lost", Depends::All, lost);
pub(super) const DUPLICATE: Rule = ("sometimes a read follows a command that arrived twice", Depends::All, repeated);
pub(super) const REORDERING: Rule =
    ("sometimes a read waits while one command overtakes another", Depends::All, reordered);
pub(super) const NEW_LEADER: Rule =
    ("sometimes a new leader shows a command that it recovered", Depends::All, recovered);
pub(super) const RESTART: Rule =
    ("sometimes a read waits at a store that was rebuilt from disk", Depends::All, restarted);
pub(super) const SNAPSHOT: Rule = ("sometimes a read shows a command that came in a snapshot", Depends::All, installed);
pub(super) const BATCH: Rule = ("sometimes a read shows two commands of one entry", Depends::All, batched);

/// The witnesses of a scope with `fault`. The first command must also succeed: a store that
/// refuses it would pass without the feature.
pub(super) fn witnesses(fault: Rule) -> Vec<Rule> {
    let succeeds: Rule = ("sometimes the command of the feature succeeds", Depends::Record, |now, scope| {
        let done = first_command(now, scope).and_then(|progress| progress.done.as_ref());
        matches!(done, Some(RetOf::Reply(Reply::Returned(returned))) if returned.result.is_ok())
    });
    vec![fault, succeeds]
}

/// Whether the answering node has applied the command after fetching it, which means that it never
/// voted for it.
fn lost(now: &StateView<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(FIRST).any(|slot| has_fetched(now, node.id, slot)))
}

/// Whether a command is applied in two slots. The client sends it once, so only a duplicated
/// message can cause that.
fn repeated(now: &StateView<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(LAST_OF_SETUP).count() > 1)
}

/// Whether a node with a pending read has voted for the second command, while the proposal of the
/// first is still in flight.
fn reordered(now: &StateView<'_>, _: &Scope) -> bool {
    reading(now).any(|node| {
        let is_late = |message: &_| matches!(message, Message::Accept { entry, .. } if has(entry, FIRST));
        let has_voted = |tag| slots(node.stored, tag).next().is_some();
        has_voted(SECOND)
            && !has_voted(FIRST)
            && now.messages().any(|envelope| envelope.dst == node.id && is_late(&envelope.msg))
    })
}

/// Whether a new leader has decided, in its own ballot, a command that only the old leader
/// received.
fn recovered(now: &StateView<'_>, scope: &Scope) -> bool {
    let Some(node) = answering(now) else { return false };
    let Role::Leading(_) = &node.state.role else { return false };
    let has_proposed = |slot| node.stored.promised_at <= slot && !has_fetched(now, node.id, slot);
    let is_asked_once = first_command(now, scope).is_some_and(|progress| progress.open.len() == 1);
    usize::from(node.id) != 0 && is_asked_once && node.shown(FIRST).any(has_proposed)
}

/// Whether a node with a pending read has restarted. Without elections, only a restart makes a node
/// forget its leader.
fn restarted(now: &StateView<'_>, _: &Scope) -> bool {
    reading(now).any(|node| node.state.following.is_none() && node.has_applied(FIRST))
}

/// Whether the answering node got the command in a snapshot. The command was truncated from all
/// logs before the search began.
fn installed(now: &StateView<'_>, _: &Scope) -> bool {
    let is_served = |id| nodes(now).any(|sender| sender.state.serving.contains_key(&id));
    answering(now).is_some_and(|node| node.has_applied(FIRST) && is_served(node.id))
}

fn batched(now: &StateView<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(FIRST).any(|slot| has(&node.state.durable.log[&slot], SECOND)))
}

struct ReplicaView<'a> {
    id: Id,
    state: &'a State<Machine>,
    stored: &'a Durable<Machine>,
}

impl ReplicaView<'_> {
    /// The applied slots that hold the command `tag`.
    fn shown(&self, tag: u8) -> impl Iterator<Item = Slot> {
        slots(&self.state.durable, tag).filter(|slot| *slot < self.state.executor.applied)
    }

    fn has_applied(&self, tag: u8) -> bool {
        self.state.executor.machine.counts.contains_key(&tag)
    }
}

/// The replicas that have stored anything.
fn nodes<'a>(now: &StateView<'a>) -> impl Iterator<Item = ReplicaView<'a>> {
    now.locals().filter_map(|local| {
        Some(ReplicaView { id: local.node.into(), state: local.state.replica()?, stored: local.stored.as_deref()? })
    })
}

/// Whether `node` has fetched `slot`. A `Fetch` stays in the network, so this can be seen later.
fn has_fetched(now: &StateView<'_>, node: Id, slot: Slot) -> bool {
    now.messages()
        .any(|envelope| envelope.src == node && matches!(envelope.msg, Message::Fetch { from, .. } if from <= slot))
}

/// The nodes at which a read waits.
fn reading<'a>(now: &StateView<'a>) -> impl Iterator<Item = ReplicaView<'a>> {
    nodes(now).filter(|node| !node.state.gateway.reads.is_empty())
}

/// The node that has an answer in flight which reflects its current state.
fn answering<'a>(now: &StateView<'a>) -> Option<ReplicaView<'a>> {
    now.messages().find_map(|envelope| {
        let Message::Reply { outcome: Outcome::Answer { applied, .. }, .. } = &envelope.msg else { return None };
        nodes(now).find(|node| node.id == envelope.src && node.state.executor.applied == *applied)
    })
}

fn first_command<'a>(now: &StateView<'a>, scope: &Scope) -> Option<&'a ProgressOf<RaisedStore>> {
    let ClientOf::Script(items) = scope.clients.first()? else { return None };
    let index = items.iter().position(|item| matches!(&item.want, WantOf::Command(command) if command.tag == FIRST))?;
    now.record().operations.get(&(CLIENT.into(), index))
}

fn slots(durable: &Durable<Machine>, tag: u8) -> impl Iterator<Item = Slot> {
    durable.log.iter().filter(move |(_, entry)| has(entry, tag)).map(|(slot, _)| *slot)
}

fn has(entry: &EntryOf<RaisedStore>, tag: u8) -> bool {
    entry.operations().iter().any(
        |operation| matches!(operation, Operation::InSession { act: Act::Apply(command), .. } if command.tag == tag),
    )
}
