//! The witness of each fault. It shows that the fault hit a command of the feature, and that the
//! feature's read saw the result: a fault elsewhere in the run would not do.

use super::{CLIENT, FIRST, LAST_OF_SETUP, RaisedStore, SECOND, Scope};
use crate::engine::{Depends, View};
use crate::properties::audit::{AuditOf, EntryOf};
use crate::properties::participants::{ClientOf, ParticipantOf, WantOf};
use crate::properties::record::ProgressOf;
use crate::properties::sequential::RetOf;
use crate::scopes::referee::Referee;
use crate::scopes::witness::WitnessRule;
use paxos_model::mvcc::Reply;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::{Act, Message, Operation, Outcome};
use paxos_model::replica::{Role, State};
use stateright::actor::Id;

type Machine = AuditOf<RaisedStore>;
type Now<'a> = View<'a, ParticipantOf<RaisedStore>, Referee<RaisedStore>>;
type Rule = WitnessRule<Referee<RaisedStore>, RaisedStore>;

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

/// The node has applied the command, and had to fetch it: so it never voted for it.
fn lost(now: &Now<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(FIRST).any(|slot| has_fetched(now, node.id, slot)))
}

/// The client sends the command once, so only a repeated message puts it into two slots.
fn repeated(now: &Now<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(LAST_OF_SETUP).count() > 1)
}

/// The node has voted for the second command, and the proposal of the first is still on its way.
fn reordered(now: &Now<'_>, _: &Scope) -> bool {
    reading(now).any(|node| {
        let is_late = |message: &_| matches!(message, Message::Accept { entry, .. } if has(entry, FIRST));
        let has_voted = |tag| slots(node.stored, tag).next().is_some();
        has_voted(SECOND) && !has_voted(FIRST) && now.messages().any(|it| it.dst == node.id && is_late(&it.msg))
    })
}

/// Only the old leader was asked for the command, and the new one has decided it in its ballot.
fn recovered(now: &Now<'_>, scope: &Scope) -> bool {
    let Some(node) = answering(now) else { return false };
    let Role::Leading(_) = &node.state.role else { return false };
    let has_proposed = |slot| node.stored.promised_at <= slot && !has_fetched(now, node.id, slot);
    let is_asked_once = first_command(now, scope).is_some_and(|progress| progress.open.len() == 1);
    usize::from(node.id) != 0 && is_asked_once && node.shown(FIRST).any(has_proposed)
}

/// Without elections, only a restart makes a node forget its leader.
fn restarted(now: &Now<'_>, _: &Scope) -> bool {
    reading(now).any(|node| node.state.following.is_none() && node.has_applied(FIRST))
}

/// The command was truncated from all logs before the search began.
fn installed(now: &Now<'_>, _: &Scope) -> bool {
    let is_served = |id| nodes(now).any(|sender| sender.state.serving.contains_key(&id));
    answering(now).is_some_and(|node| node.has_applied(FIRST) && is_served(node.id))
}

fn batched(now: &Now<'_>, _: &Scope) -> bool {
    answering(now).is_some_and(|node| node.shown(FIRST).any(|slot| has(&node.state.durable.log[&slot], SECOND)))
}

struct Node<'a> {
    id: Id,
    state: &'a State<Machine>,
    stored: &'a Durable<Machine>,
}

impl Node<'_> {
    /// The applied slots that hold the command `tag`.
    fn shown(&self, tag: u8) -> impl Iterator<Item = Slot> {
        slots(&self.state.durable, tag).filter(|slot| *slot < self.state.executor.applied)
    }

    fn has_applied(&self, tag: u8) -> bool {
        self.state.executor.machine.counts.contains_key(&tag)
    }
}

/// The replicas that have stored anything.
fn nodes<'a>(now: &Now<'a>) -> impl Iterator<Item = Node<'a>> {
    now.locals().filter_map(|local| {
        Some(Node { id: local.node.into(), state: local.state.replica()?, stored: local.stored.as_deref()? })
    })
}

/// A `Fetch` stays in the network.
fn has_fetched(now: &Now<'_>, node: Id, slot: Slot) -> bool {
    now.messages().any(|it| it.src == node && matches!(it.msg, Message::Fetch { from, .. } if from <= slot))
}

/// The nodes at which a read waits.
fn reading<'a>(now: &Now<'a>) -> impl Iterator<Item = Node<'a>> {
    nodes(now).filter(|node| !node.state.gateway.reads.is_empty())
}

/// The node whose present state is shown by an answer in flight.
fn answering<'a>(now: &Now<'a>) -> Option<Node<'a>> {
    now.messages().find_map(|envelope| {
        let Message::Reply { outcome: Outcome::Answer { applied, .. }, .. } = &envelope.msg else { return None };
        nodes(now).find(|node| node.id == envelope.src && node.state.executor.applied == *applied)
    })
}

fn first_command<'a>(now: &Now<'a>, scope: &Scope) -> Option<&'a ProgressOf<RaisedStore>> {
    let ClientOf::Script(items) = scope.clients.first()? else { return None };
    let index = items.iter().position(|item| matches!(&item.want, WantOf::Command(it) if it.tag == FIRST))?;
    now.record().operations.get(&(CLIENT.into(), index))
}

fn slots(durable: &Durable<Machine>, tag: u8) -> impl Iterator<Item = Slot> {
    durable.log.iter().filter(move |(_, entry)| has(entry, tag)).map(|(slot, _)| *slot)
}

fn has(entry: &EntryOf<RaisedStore>, tag: u8) -> bool {
    entry.operations().iter().any(|it| matches!(it, Operation::InSession { act: Act::Apply(it), .. } if it.tag == tag))
}
