//! Tests of the scopes that take one step from every state that the invariant allows.

use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::leader::Proposal;
use paxos_consensus::replica::message::{Entry, Message};
use paxos_consensus::replica::{Options, Replica, Role};
use paxos_consensus::trace::Input;
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::refinement::invariant::clauses;
use paxos_spec::rules::scopes::anywhere::closed::Closed;
use paxos_spec::rules::scopes::anywhere::states::{Bounds, Local, NODES, leaderships, locals};
use paxos_spec::rules::scopes::anywhere::{AT_REST, LOCAL, OF_ALL, is_allowed, resting, take};
use stateright::actor::{Actor, Id, Out};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether the invariant allows node 0 to have `stored` on disk and `memory` in memory. If
/// `leads` is given, the node is a leader, and `leads` holds its proposal for slot 0, if any.
fn allowed(stored: &Durable<Audit>, memory: &Durable<Audit>, leads: Option<&[Entry<Tagged>]>) -> bool {
    let node = Id::from(0);
    let configuration = Configuration::of_voters(NODES);
    let replica = Replica::<Audit>::new(configuration.clone(), Options { snapshot_every: 0, ..Options::default() });
    let mut state = replica.on_start(node, &Some(Arc::new(memory.clone())), &mut Out::new());
    if let Some(proposed) = leads {
        let mut leader = leaderships(&Bounds::of(&OF_ALL), node, stored, 0).swap_remove(0);
        let proposal = |entry: &Entry<Tagged>| Proposal { entry: entry.clone(), bytes: 0, votes: BTreeSet::new() };
        leader.proposals = proposed.iter().map(|entry| (0, proposal(entry))).collect();
        state.role = Role::Leading(leader);
    }
    let stored = Some(Arc::new(stored.clone()));
    is_allowed(&configuration, &resting(node, &state, &stored, &AT_REST))
}

#[test]
fn the_documentation_states_how_many_clauses_are_checked() {
    let sentence = format!("({} of its clauses)", LOCAL.len());
    assert!(include_str!("../../tla/README.md").contains(&sentence), "{sentence}");
    assert!(LOCAL.iter().all(|local| clauses::<u8>().iter().any(|(name, _)| name == local)));
}

#[test]
fn the_invariant_rejects_inconsistent_states_of_one_replica() {
    let [noop, batch] = Bounds::of(&OF_ALL).values;
    let promised = Ballot { round: 1, node: 0.into() };
    let mut voted = Durable { promised, ..Durable::default() };
    voted.accepted.insert(0, promised);
    voted.log.insert(0, noop.clone());
    let mut decided = voted.clone();
    decided.accepted.clear();
    decided.decided = 1;

    assert!(allowed(&voted, &voted, None) && allowed(&decided, &decided, None));
    // It leads with what it voted for, and still knows the proposal.
    assert!(allowed(&voted, &voted, Some(std::slice::from_ref(&noop))));
    assert!(!allowed(&voted, &voted, Some(&[])));
    assert!(!allowed(&voted, &voted, Some(std::slice::from_ref(&batch))));
    // A vote remains on disk in a slot that is stored as decided.
    let left = Durable { accepted: voted.accepted.clone(), ..decided.clone() };
    assert!(!allowed(&left, &decided, None));
    // The slot is decided on disk, and has another value in memory.
    let mut otherwise = decided.clone();
    otherwise.log.insert(0, batch);
    assert!(!allowed(&decided, &otherwise, None));
}

/// If a step within the bounds reaches a state or sends a message that was not enumerated, the
/// check must report it.
#[test]
fn a_state_or_message_that_was_not_enumerated_is_reported() {
    let options = Options { snapshot_every: 0, pre_vote: false, ..Options::default() };
    let replica = Replica::<Audit>::new(Configuration::of_voters(NODES), options);
    let node = Id::from(0);
    let bounds = Bounds::of(&[(1, 0), (1, 1), (1, 2)]);
    let all = locals(&replica, &bounds, node);
    let (state, stored) = all.first().cloned().expect("it begins with nothing");
    let prepare = Message::Prepare { ballot: bounds.ballots[1] };
    let checked = |closed: &Closed| {
        let input = Input::Deliver { src: Id::from(1), msg: prepare.clone() };
        take(&replica, closed, node, &state, &Some(Arc::new(stored.clone())), &input)
    };
    let mut closed = Closed::new(&bounds, &replica, node, &all);
    assert_eq!(checked(&closed), Ok(true));
    closed.messages.clear();
    assert!(checked(&closed).is_err_and(|why| why.contains("not among the messages that may come")));
    let promised_nothing = |(state, _): &&Local| state.durable.promised == Ballot::default();
    let some: Vec<Local> = all.iter().filter(promised_nothing).cloned().collect();
    let closed = Closed::new(&bounds, &replica, node, &some);
    assert!(checked(&closed).is_err_and(|why| why.contains("not enumerated")));
    // A higher ballot lies beyond these bounds, so its absence is not reported.
    let one = Bounds { ballots: bounds.ballots[..1].to_vec(), ..bounds.clone() };
    let closed = Closed::new(&one, &replica, node, &some);
    assert_eq!(checked(&closed), Ok(true));
}
