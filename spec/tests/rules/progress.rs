//! Tests of the schedule under which the `progress` rule runs the replicas. The schedule must be
//! fair. It must succeed if the cluster can recover, and fail if no request can be answered.

use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::{Input, Step, step};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::properties::progress::schedule::{ELECTION_ROUNDS, Schedule, Timeouts};
use paxos_spec::rules::properties::progress::{Frozen, Links, Memo, check, tell};
use stateright::actor::{Command, Id};
use std::collections::{BTreeMap, BTreeSet};

fn start(count: usize) -> (Memo, BTreeMap<Id, Frozen>) {
    let replica = Replica::new(Configuration::of_voters(count), Options::default());
    let memo = Memo::of(vec![replica.clone(); count]);
    let frozen = (0..count).map(|node| {
        let Step { state, outputs } = step(&replica, node.into(), None, &None, &Input::Start);
        let timers = outputs.iter().filter_map(|output| match output {
            Command::SetTimer(timer, _) => Some(timer.clone()),
            _ => None,
        });
        (Id::from(node), Frozen::new(&memo, state.expect("started"), timers.collect()))
    });
    let frozen = frozen.collect();
    (memo, frozen)
}

fn assert_progress_whoever_times_out_first(count: usize, links: &Links) {
    let (memo, frozen) = start(count);
    for first in 0..count {
        if let Some(why) = tell(&memo, &frozen, links, first) {
            panic!("{why}");
        }
        assert_eq!(check(&memo, &frozen, links, first), Ok(()));
    }
}

#[test]
fn a_leader_emerges_under_every_partial_partition_of_three() {
    for links in Links::every(3) {
        assert_progress_whoever_times_out_first(3, &links);
    }
}

#[test]
fn a_leader_emerges_in_star_and_chain_of_five() {
    assert_progress_whoever_times_out_first(5, &Links::among(&[0, 1, 2, 3, 4]));
    for center in 0..5 {
        assert_progress_whoever_times_out_first(5, &Links::star(center, 5));
    }
    assert_progress_whoever_times_out_first(5, &Links::chain(&[0, 1, 2, 3, 4]));
}

#[test]
fn one_replica_serves_itself() {
    assert_progress_whoever_times_out_first(1, &Links::among(&[0]));
}

#[test]
fn every_timer_fires_when_it_is_due_and_every_message_over_a_link_that_is_up_arrives_in_its_round() {
    let (memo, frozen) = start(3);
    let links = Links::directed([(0, 1), (1, 0), (2, 1)]);
    for first in 0..3 {
        let mut run = Schedule::new(&memo, &frozen, &links, Timeouts { first, others_are_equal: true });
        run.taken = Some(Vec::new());
        let mut rounds = 0;
        let watch = |run: &Schedule<'_, Kv>| {
            assert!(run.network.messages.is_empty(), "no message is left at the end of a round");
            assert!(run.due.values().all(|at| *at >= run.round), "no timer that was due is left");
            for id in run.nodes.keys() {
                assert!(run.due.contains_key(&(*id, Timer::Election)) && run.due.contains_key(&(*id, Timer::Resend)));
            }
            rounds += 1;
        };
        assert_eq!(run.guarded(watch), Ok(()));
        assert!(rounds > ELECTION_ROUNDS);
        let taken = run.taken.expect("set above");
        for (round, id) in (1..run.round).flat_map(|round| [0, 1, 2].map(|id| (round, Id::from(id)))) {
            let resends = taken.iter().filter(|step| **step == (round, id, Input::Timeout(Timer::Resend)));
            assert_eq!(resends.count(), 1, "{id:?} in round {round}");
        }
        let elections = taken.iter().filter(|(_, _, input)| *input == Input::Timeout(Timer::Election));
        let (_, earliest, _) = elections.min_by_key(|(round, ..)| *round).expect("somebody wants to lead");
        assert_eq!(usize::from(*earliest), first);
        let heard: BTreeSet<(usize, usize)> = taken
            .iter()
            .filter_map(|(_, dst, input)| match input {
                Input::Deliver { src, .. } if usize::from(*src) < 3 && src != dst => {
                    Some((usize::from(*src), usize::from(*dst)))
                }
                _ => None,
            })
            .collect();
        assert_eq!(Links::directed(heard), links, "what is up is used, and nothing else");
    }
}

#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn cached_results_of_other_schedules_change_no_verdict() {
    let (memo, frozen) = start(3);
    let everywhere = Links::among(&[0, 1, 2]);
    let mut moments = vec![frozen.clone()];
    let mut run = Schedule::new(&memo, &frozen, &everywhere, Timeouts { first: 0, others_are_equal: true });
    let watch = |run: &Schedule<'_, Kv>| {
        let timers = |id: Id| run.due.keys().filter(move |(of, _)| *of == id).map(|(_, timer)| timer.clone());
        let freeze = |(id, state): (Id, &State<Audit>)| (id, Frozen::new(&memo, state.clone(), timers(id).collect()));
        moments.push(run.nodes().map(freeze).collect());
    };
    assert_eq!(run.guarded(watch), Ok(()));
    // All subsets of these five directed links, so with and without a quorum.
    let pairs = [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1)];
    let links: Vec<_> = (0..1 << pairs.len())
        .map(|bits: usize| Links::directed((0..).zip(pairs).filter(|(i, _)| bits >> i & 1 == 1).map(|(_, pair)| pair)))
        .collect();
    let mut passed = 0;
    let mut failed = 0;
    for (moment, links) in moments.iter().flat_map(|moment| links.iter().map(move |links| (moment, links))) {
        for first in 0..3 {
            let fresh = Memo::of(memo.replicas().to_vec());
            let copied = |(id, node): (&Id, &Frozen)| {
                (*id, Frozen::new(&fresh, memo.state(node.state).clone(), node.timers.clone()))
            };
            let alone = check(&fresh, &moment.iter().map(copied).collect(), links, first);
            assert_eq!(check(&memo, moment, links, first), alone, "{links:?}, {first} first");
            if alone.is_ok() { passed += 1 } else { failed += 1 }
        }
    }
    assert!(passed > 100 && failed > 100, "{passed} passed, {failed} failed");
}

#[test]
fn a_situation_passes_with_as_many_rounds_as_were_left_or_more() {
    let (memo, frozen) = start(3);
    let links = Links::among(&[0, 1, 2]);
    let situation =
        |first: usize| Schedule::new(&memo, &frozen, &links, Timeouts { first, others_are_equal: true }).situation();
    let passes = |first: usize| (0..10).find(|left| memo.passes(&situation(first), *left));
    assert_eq!(passes(0), None);
    memo.pass(vec![(situation(0), 5), (situation(1), 7)]);
    memo.pass(vec![(situation(0), 6), (situation(1), 4)]);
    assert_eq!([0, 1, 2].map(passes), [Some(5), Some(4), None]);
}

#[test]
fn without_a_quorum_the_schedule_says_so() {
    let (memo, frozen) = start(3);
    let alone: BTreeMap<Id, Frozen> = frozen.clone().into_iter().take(1).collect();
    for (frozen, links) in [
        (&frozen, Links::among(&[])),
        (&alone, Links::among(&[0])),
        (&frozen, Links::directed([(0, 1), (1, 2), (2, 0)])),
    ] {
        let why = check(&memo, frozen, &links, 0).expect_err("there is no quorum");
        assert!(why.starts_with("there is no leader"), "{why}");
    }
}

#[test]
fn a_failure_is_reported_with_what_the_nodes_were_doing() {
    let (memo, frozen) = start(3);
    let links = Links::directed([(0, 1), (1, 2)]);
    let explanation = tell(&memo, &frozen, &links, 1).expect("there is no quorum both ways");
    let parts = [
        "there is no leader after 48 rounds, if the links 0>1 1>2 are up, and node 1 times out first, then the others together\n",
        "round 4: node 1 asks for 1.1",
        "At the end, after round 48:\n  node 0 ",
        "1 writes and 1 reads wait",
    ];
    for part in parts {
        assert!(explanation.contains(part), "{explanation}");
    }
}

#[test]
fn a_panic_in_the_schedule_is_a_failure() {
    let (memo, mut frozen) = start(3);
    let node = frozen.get_mut(&Id::from(1)).expect("it started");
    let mut broken = memo.state(node.state).clone();
    // A slot that is decided but not applied, so that the next slot cannot be applied in order.
    let durable = std::sync::Arc::make_mut(&mut broken.durable);
    durable.decided = 1;
    durable.log.insert(0, paxos_consensus::replica::message::Entry::Noop);
    node.state = memo.number_of(broken);
    let why = check(&memo, &frozen, &Links::among(&[0, 1, 2]), 0).expect_err("a handler panics");
    assert!(why.starts_with("a handler panicked: "), "{why}");
}

#[test]
fn links_among_three_reach_a_quorum_if_a_pair_is_linked_both_ways() {
    // There are 64 sets of links. In 27 of them no pair is linked in both directions.
    assert_eq!(Links::every(3).len(), 37);
    assert!(Links::among(&[0]).reach_quorum(1) && !Links::among(&[0]).reach_quorum(2));
    assert!(!Links::directed([(0, 1), (1, 2), (2, 0)]).reach_quorum(3));
}

#[test]
fn a_star_and_a_chain_of_five_reach_a_quorum_and_a_shorter_chain_does_not() {
    assert!(Links::star(3, 5).reach_quorum(5) && Links::chain(&[4, 2, 0, 1, 3]).reach_quorum(5));
    assert!(!Links::both_ways(&[(0, 1), (1, 0), (2, 3), (3, 4)]).reach_quorum(7));
    assert!(!Links::both_ways(&[(0, 1), (2, 3)]).reach_quorum(5));
}

#[test]
fn links_are_formatted_briefly() {
    let links = Links::directed([(0, 1), (1, 0), (2, 0)]);
    assert_eq!(format!("{links:?}"), "0-1 2>0");
}
