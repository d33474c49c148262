//! Random runs in which the replicas are right, and a careless property would blame them.

use paxos_spec::rules::scopes::combinations::walk;

fn assert_holds(seed: u64, run: u64) {
    let violation = walk(seed, run).counterexample.map(|found| (found.property, found.explanation));
    assert_eq!(violation, None);
}

#[test]
fn a_trial_write_may_complete_a_promotion() {
    assert_holds(0, 2393);
}

#[test]
fn a_disk_that_is_registered_again_stays_fenced_until_it_hears_of_that() {
    assert_holds(11, 1547);
}

#[test]
fn the_tail_counts_the_decided_entry_and_not_the_vote_that_it_replaces() {
    assert_holds(12, 404);
}

#[test]
fn the_first_fetch_of_a_joining_node_may_arrive_after_its_second() {
    assert_holds(20, 3068);
}

#[test]
fn a_sender_keeps_no_log_for_a_node_that_was_removed() {
    assert_holds(77, 578);
}
