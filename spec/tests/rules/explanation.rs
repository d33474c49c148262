//! Tests of how violations are explained.

use paxos_spec::rules::scopes::explanation::sentence;

#[test]
fn a_reason_becomes_a_sentence() {
    assert_eq!(sentence("node 1 votes twice"), "Node 1 votes twice.");
    assert_eq!(sentence("It is over."), "It is over.");
    assert_eq!(sentence(""), ".");
}

#[test]
fn values_whose_abbreviations_are_equal_are_shown_where_they_differ() {
    let [one, other] = ["x", "y"].map(|end| "é".repeat(500) + end);
    let [one, other] = paxos_spec::rules::display::contrast([&one, &other], |text| format!("{text:.3}"));
    assert!(one.contains("éx") && other.contains("éy") && one.len() < 200, "{one} {other}");
}
