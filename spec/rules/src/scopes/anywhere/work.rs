//! Varies the fields that track a replica's work in progress. Its handlers read these fields, but
//! the inductive invariant does not mention them.

use super::messages::{CLIENT, requests, round_of};
use super::states::{Bounds, Local, NODES, with_queue};
use crate::properties::audit::Audit;
use crate::properties::transition::stored_or_empty;
use crate::scopes::cluster;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::{Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Derives states of a busy replica from the idle states `at_rest`. The inductive invariant says
/// nothing about work in progress, but handlers read the fields that track it. So some bugs may
/// show only in a busy replica. Each returned state differs from an idle state in one of these
/// ways:
///
/// - The replica has received requests (see `after_requests`).
/// - It waits for the answer to a `Fetch`.
/// - It remembers that it was outbid by one of the ballots in `bounds`.
/// - It is receiving a snapshot.
/// - If it leads: it has heard from no node, from one other node, or from all nodes.
/// - If it leads: it has an operation in its queue.
pub(super) fn at_work(replica: &Replica<Audit>, bounds: &Bounds, node: Id, at_rest: &[Local]) -> Vec<Local> {
    let others: BTreeSet<Id> = (0..NODES).map(Id::from).filter(|other| *other != node).collect();
    let other = *others.first().expect("it is not alone");
    let heard = [BTreeSet::new(), BTreeSet::from([other]), (0..NODES).map(Id::from).collect()];
    let mut all = Vec::new();
    for (state, stored) in at_rest {
        all.extend(after_requests(replica, node, other, state, stored));
        let mut add = |state: State<Audit>| all.push((state, stored.clone()));
        add(State { fetching: true, ..state.clone() });
        bounds.ballots.iter().for_each(|outbid| add(State { outbid: *outbid, ..state.clone() }));
        if let Role::Leading(leader) = &state.role {
            let mut lead = |leader| add(State { role: Role::Leading(leader), ..state.clone() });
            for contacts in heard.iter().filter(|contacts| **contacts != leader.contacts) {
                lead(Leader { contacts: contacts.clone(), ..leader.clone() });
            }
            if leader.queue.is_empty() {
                lead(with_queue(leader.clone()));
            }
        }
        for slot in state.durable.decided + 1..=bounds.first + 2 {
            let executor = Executor { applied: slot, ..Executor::default() };
            let arriving = Some(Arriving { executor, after: None });
            let memory = Durable { arriving: arriving.clone(), ..(*state.durable).clone() };
            let state = State { durable: Arc::new(memory), ..state.clone() };
            let stored = Durable { arriving, ..stored.clone() };
            // Add two states: in one the replica knows the sender of the snapshot (`source`), and
            // in the other a restart has made it forget the sender.
            //
            // A replica that knows the sender either asks it again, or gives up and asks the
            // leader. It gives up when `stalled`, the number of resend ticks since the last chunk,
            // reaches `source_patience`. To cover both cases, `stalled` varies with the slot.
            let stalled = if slot == bounds.first + 1 { replica.options.source_patience } else { 1 };
            all.push((State { source: Some(other), stalled, ..state.clone() }, stored.clone()));
            all.push((state, stored));
        }
    }
    all
}

/// Returns up to three states, each the result of delivering requests to the given state and then
/// firing the flush timer. The requests are:
///
/// - two writes and a read from a client,
/// - a `ReadIndex` from the member `other`, or
/// - a `Fetch` from `other` for the log from slot 0 on.
///
/// A result that equals the given state is omitted.
fn after_requests(
    replica: &Replica<Audit>,
    node: Id,
    other: Id,
    state: &State<Audit>,
    stored: &Durable<Audit>,
) -> Vec<Local> {
    let deliver = |src, msg| Input::Deliver { src, msg };
    let asks = requests().map(|request| deliver(CLIENT.into(), request)).to_vec();
    // The sender does not vouch for the leader, so this read waits for its round.
    let read = vec![deliver(other, Message::ReadIndex { read: round_of(other), relayed: false })];
    let fetch = vec![deliver(other, Message::Fetch { from: 0, arriving: None })];
    let mut all = Vec::new();
    for inputs in [asks, read, fetch] {
        let mut now = state.clone();
        let mut saved = Some(Arc::new(stored.clone()));
        let mut timers = BTreeSet::new();
        for input in inputs.into_iter().chain([Input::Timeout(Timer::Flush)]) {
            let run = || cluster::advance(replica, node.into(), &mut now, &mut saved, &mut timers, &input, |_| {});
            // A step that panics here panics again in the exploration, which reports it.
            let Ok(_) = catch_unwind(AssertUnwindSafe(run)) else { break };
        }
        if now != *state {
            all.push((now, (*stored_or_empty(&saved)).clone()));
        }
    }
    all
}
