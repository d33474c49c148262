//! Replays the model checker's counterexamples on the event loops of real nodes. `check` found each
//! of them in a mutant, a copy of the code with a deliberate bug. The real nodes must reproduce
//! every step except the last, in which the mutant misbehaved.
//!
//! `check mutants --by round-trip` writes new counterexamples below `target/faults/`, and
//! shows that nodes built from the mutants do reproduce the last step.

use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::Message;
use paxos_harness::programs::workspace;
use paxos_harness::replay::file::{Counterexample, Input, ReplayStep, ReportedState, SavedState, read};
use paxos_harness::replay::{Difference, Verdict, run_replay, run_replay_with};

fn example(name: &str) -> Counterexample {
    let path = workspace().join("tests/data/counterexamples").join(name);
    let text = std::fs::read_to_string(&path).unwrap();
    read(&text).unwrap_or_else(|why| panic!("{name}: {why}"))
}

/// Replays the counterexample `name`, and asserts that the real nodes differ from it only in the
/// last step. The description of that difference must contain `reason`.
fn assert_only_last_step_differs(name: &str, reason: &str) {
    let example = example(name);
    let replayed = run_replay(&example).unwrap();
    let Difference { step: number, description: why } =
        replayed.first_difference.as_ref().expect("the last step is wrong");
    assert_eq!(*number, example.replay.steps.len(), "{name}: {why}");
    assert!(why.contains(reason), "{name}: {why}");
    assert_eq!(replayed.taken + replayed.client_steps_skipped + 1, *number);
}

#[test]
fn no_vote_is_cast_below_a_promise() {
    assert_only_last_step_differs("accept-ignores-promise.json", "it does not send");
}

#[test]
fn no_promise_is_forgotten_by_a_restart() {
    assert_only_last_step_differs("restart-forgets-promise.json", "promised: 1.2");
}

#[test]
fn no_command_is_applied_twice() {
    assert_only_last_step_differs("duplicate-applied-again.json", "it says");
}

#[test]
fn no_deadline_stays_set_without_its_request() {
    assert_only_last_step_differs("deadline-not-cancelled.json", "timers: Some({Election, Resend, Flush})");
}

#[test]
fn a_deposed_leader_answers_no_read() {
    let example = example("read-without-round.json");
    let replayed = run_replay(&example).unwrap();
    let Difference { step: number, description: why } =
        replayed.first_difference.as_ref().expect("the last step is wrong");
    // The first `beginning` steps of the counterexample are scripted, and complete a write. The
    // mutant later answers a read with a state that lacks this write. So the real nodes must differ
    // from the mutant only after the scripted steps.
    assert!(*number > example.replay.beginning && replayed.taken > 30, "{number}: {why}");
    assert!(why.contains("does not send") && why.contains("Answer"), "{why}");
}

/// A counterexample without its last step. The nodes take all steps of it.
fn without_its_last_step(name: &str) -> Counterexample {
    let mut example = example(name);
    example.replay.steps.pop().expect("there are steps");
    example
}

#[test]
fn matching_steps_confirm_the_violation() {
    for name in ["accept-ignores-promise.json", "restart-forgets-promise.json"] {
        let replayed = run_replay(&without_its_last_step(name)).unwrap();
        assert_eq!((&replayed.first_difference, replayed.verdict()), (&None, Verdict::Violated), "{name}: {replayed}");
    }
}

#[test]
fn matching_steps_are_inconclusive_for_properties_that_are_not_compared() {
    let mut example = without_its_last_step("accept-ignores-promise.json");
    for property in ["progress", "dead-stays-dead", "timers-as-long", "machine-as-specified", "snapshots", "a new one"]
    {
        example.property = property.into();
        let replayed = run_replay(&example).unwrap();
        assert_eq!(
            (&replayed.first_difference, replayed.verdict()),
            (&None, Verdict::Inconclusive),
            "{property}: {replayed}"
        );
        assert!(replayed.to_string().contains(property));
    }
    example.property = "timers-set".into();
    assert_eq!(run_replay(&example).unwrap().verdict(), Verdict::Violated);
    // Files of earlier versions have no timers.
    example.replay.steps[0].after.as_mut().expect("the step is that of a node").timers = None;
    let replayed = run_replay(&example).unwrap();
    assert_eq!((&replayed.first_difference, replayed.verdict()), (&None, Verdict::Inconclusive), "{replayed}");
}

#[test]
fn a_difference_in_messages_saves_status_or_timers_is_detected() {
    let difference_after = |alter: &dyn Fn(&mut ReplayStep)| {
        let mut example = without_its_last_step("accept-ignores-promise.json");
        alter(&mut example.replay.steps[0]);
        let replayed = run_replay(&example).unwrap();
        assert_eq!(replayed.verdict(), Verdict::Differs, "{replayed}");
        assert_eq!(replayed.taken, 0);
        replayed.first_difference.expect("the nodes differ").description
    };
    let seen = |step: &mut ReplayStep, alter: &dyn Fn(&mut ReportedState)| {
        alter(step.after.as_mut().expect("the step is that of a node"))
    };
    assert!(difference_after(&|step| drop(step.sends.pop())).contains("it sends [("));
    let saves = |step: &mut ReplayStep, alter: &dyn Fn(&mut SavedState)| {
        alter(step.saves.as_mut().expect("the step saves a value"))
    };
    assert!(difference_after(&|step| saves(step, &|saved| saved.promised.round += 1)).contains("it saves"));
    assert!(difference_after(&|step| step.saves = None).contains("and not None"));
    assert!(difference_after(&|step| seen(step, &|seen| seen.decided += 1)).contains("it says"));
    assert!(
        difference_after(&|step| seen(step, &|seen| seen.timers = Some([Timer::Flush].into()))).contains("it says")
    );
}

#[test]
fn a_panic_at_the_first_start_confirms_only_a_no_panic_counterexample() {
    let mut example = without_its_last_step("accept-ignores-promise.json");
    example.replay.steps.clear();
    assert!(run_replay(&example).unwrap_err().contains("no step of a node"));
    example.property = "no-panic".into();
    let replayed = run_replay(&example).unwrap();
    assert_eq!((replayed.taken, replayed.verdict()), (0, Verdict::Differs), "{replayed}");
    let panics = run_replay_with(&example, |_| panic!("as a mutant may")).unwrap();
    assert_eq!(panics.verdict(), Verdict::Violated, "{panics}");
    example.property = "agreement".into();
    example.replay.steps = without_its_last_step("accept-ignores-promise.json").replay.steps;
    let panics = run_replay_with(&example, |_| panic!("as a mutant may")).unwrap();
    assert_eq!(panics.verdict(), Verdict::Differs, "{panics}");
}

#[test]
fn a_repeated_message_from_a_node_to_itself_makes_the_replay_inconclusive() {
    let name = "read-without-round.json";
    let mut example = without_its_last_step(name);
    let own = |step: &ReplayStep| matches!(&step.input, Input::Deliver { src, .. } if usize::from(*src) == step.node);
    let place = example.replay.steps.iter().position(own).expect("a leader votes");
    example.replay.steps.truncate(place + 1);
    assert_eq!(run_replay(&example).unwrap().verdict(), Verdict::Violated, "{name}");
    // Add a step that delivers the node's message to itself a second time. A real event loop would
    // not do that, because the first delivery took the message out of its queue.
    let ReplayStep { node, input: Input::Deliver { src, msg }, .. } = &example.replay.steps[place] else {
        unreachable!()
    };
    let Message::Accept { ballot, slot, .. } = msg else { panic!("the leader votes first: {msg:?}") };
    let accepted = Message::Accepted { ballot: *ballot, slot: *slot };
    let again = ReplayStep {
        node: *node,
        input: Input::Deliver { src: *src, msg: msg.clone() },
        sends: vec![(*src, accepted)],
        saves: None,
        after: example.replay.steps[place].after.clone(),
    };
    let node = *node;
    let src = *src;
    example.replay.steps.push(again);
    let replayed = run_replay(&example).unwrap();
    assert_eq!((replayed.irregular_deliveries, replayed.verdict()), (1, Verdict::Inconclusive), "{replayed}");
    // The node has never sent this message to itself.
    let other = (0..).zip(&example.replay.steps).find_map(|(_, step)| match &step.input {
        Input::Deliver { src, msg } if usize::from(*src) != node => Some(msg.clone()),
        _ => None,
    });
    example.replay.steps[place + 1].input = Input::Deliver { src, msg: other.expect("others send to it") };
    assert!(
        run_replay(&example).unwrap().first_difference.expect("the nodes differ").description.contains("never sent")
    );
}

#[test]
fn an_invalid_counterexample_file_is_rejected_with_a_reason() {
    let why = |text| read(text).unwrap_err();
    assert!(why("{").contains("not JSON"));
    assert!(why("{}").contains("nothing to repeat"));
    assert!(why(r#"{"replay": {}}"#).contains("no counterexample"));
}
