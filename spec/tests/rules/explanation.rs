//! The explanations of violations.

use paxos_rules::scopes::explanation::sentence;

#[test]
fn a_reason_becomes_a_sentence() {
    assert_eq!(sentence("node 1 votes twice"), "Node 1 votes twice.");
    assert_eq!(sentence("It is over."), "It is over.");
    assert_eq!(sentence(""), ".");
}
