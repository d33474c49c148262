//! Tests of the rule `refines-spec`.

use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Entry, Message, Vote};
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_consensus::trace::Input;
use paxos_spec::rules::properties::refines::{Known, is_sent, quorums_always};
use paxos_spec::rules::properties::seen::Seen;
use paxos_spec::rules::refinement::protocol::Domain;
use stateright::actor::{Actor, Id, Out};

/// A promise reports each vote once, and no slot in which the node did not vote.
#[test]
fn a_promise_reports_what_was_voted_for_and_nothing_beside() {
    let node = Id::from(0);
    let configuration = Configuration::of_voters(3);
    let [low, lower, high] = [(2, 0), (1, 0), (3, 1)].map(|(round, node)| Ballot { round, node: node.into() });
    let domain = Domain::of_quorums(quorums_always(&configuration), Vec::new(), 0..4);
    let mut known = Known::<Kv>::default();
    for slot in [1, 2, 3] {
        let vote = (slot == 2).then_some((low, Some(Entry::Noop)));
        known.reports.insert((node, high, slot), vote);
    }
    let state = Replica::<Kv>::new(configuration, Options::default()).on_start(node, &None, &mut Out::new());
    let seen = Seen {
        node,
        input: &Input::Timeout(Timer::Resend),
        before: &state,
        stored_before: &None,
        after: &state,
        stored_after: &None,
        sends: &[],
    };
    let is_sent = |first, votes: &[(Slot, Ballot)]| {
        let vote = |(slot, ballot): &(Slot, Ballot)| Vote { slot: *slot, ballot: *ballot, entry: Entry::Noop };
        let message = Message::Promise { ballot: high, first, votes: votes.iter().map(vote).collect() };
        is_sent(&domain, &known, &seen, Id::from(1), &message).is_ok()
    };
    assert!(is_sent(1, &[(2, low)]));
    assert!(!is_sent(1, &[]), "the vote is left out");
    assert!(!is_sent(1, &[(2, lower)]), "another vote");
    assert!(!is_sent(1, &[(2, low), (2, lower)]), "and another one in the slot");
    assert!(!is_sent(1, &[(1, low), (2, low)]), "a vote where none was cast");
    assert!(!is_sent(1, &[(0, low), (2, low)]), "a vote in a slot of which nothing is said");
    assert!(!is_sent(1, &[(2, low), (1 << 40, low)]), "a vote in a slot that is far ahead");
    assert!(!is_sent(0, &[(2, low)]), "it begins with a slot of which nothing was reported");
}
