//! Extracts facts about the bounds of scopes, for the summary of a run.
//!
//! A report has the bounds of its scope only as text, so they are read from that. A test compares
//! the result with the fields of every scope.

use super::ScopeReport;

const COUNTED: [&str; 3] = ["replica", "slot", "ballot"];

/// Returns the largest scope that has competing ballots and no script. Its size is the product of
/// its replicas, slots and ballots.
pub(super) fn largest_unscripted<'a>(scopes: &[&'a ScopeReport]) -> Option<&'a ScopeReport> {
    let size = |scope: &&ScopeReport| {
        let [replicas, slots, ballots] = COUNTED.map(|what| bound(&scope.bounds, what).unwrap_or_default());
        (replicas > 1 && ballots > 1).then_some((replicas * slots * ballots, scope.unique_states))
    };
    scopes.iter().copied().filter(|scope| !is_scripted(scope) && size(scope).is_some()).max_by_key(size)
}

/// Whether the search of `scope` starts where a script has led, and not at empty nodes.
pub(crate) fn is_scripted(scope: &ScopeReport) -> bool {
    scope.bounds.contains("a script")
}

/// Whether `scope` leaves out the runs in which some kinds of messages arrive.
pub(super) fn loses_messages(scope: &ScopeReport) -> bool {
    scope.bounds.contains("never delivered")
}

/// Whether votes reach a leader in `scope`, so that a replica can decide.
pub(crate) fn delivers_votes(scope: &ScopeReport) -> bool {
    !scope.bounds.contains("`Accepted`")
}

/// The number of voters with which `scope` begins, unless nodes join it.
pub(super) fn voters(scope: &ScopeReport) -> Option<u64> {
    let learners = bound(&scope.bounds, "learner").unwrap_or(0);
    bound(&scope.bounds, "replica").filter(|_| !scope.bounds.contains(" joins"))?.checked_sub(learners)
}

/// Returns `bounds` with plain words in place of this project's terms.
pub(super) fn in_plain_words(bounds: &str) -> String {
    let terms = [
        ("a scripted beginning", "a prepared start"),
        ("a script", "a prepared start"),
        ("coarse steps (whole exchanges within a group)", "whole exchanges of messages"),
        ("coarse steps", "whole exchanges of messages"),
    ];
    terms.into_iter().fold(bounds.into(), |bounds, (term, words)| bounds.replace(term, words))
}

/// Parses the number of `what` (replicas, slots or ballots) from the `bounds` of one scope.
fn bound(bounds: &str, what: &str) -> Option<u64> {
    let sum = bounds.split(", ").find_map(|part| part.split_once(&format!(" {what}")))?.0;
    sum.split('+').map(|term| term.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::{bound, is_scripted, largest_unscripted, loses_messages};
    use crate::report::{ScopeReport, samples};
    use crate::rules::scopes::{Losses, catalogue, standalone};

    fn with(bounds: &str) -> ScopeReport {
        ScopeReport { bounds: bounds.into(), ..samples::report("any") }
    }

    #[test]
    fn the_bounds_that_are_read_are_those_of_each_scope() {
        for scope in catalogue::scopes() {
            let ballots = scope.elections.iter().copied().map(u64::from).sum();
            let expected = [scope.replicas as u64, scope.slots, ballots].map(Some);
            let report = with(&scope.bounds());
            assert_eq!(super::COUNTED.map(|what| bound(&report.bounds, what)), expected, "{}", report.bounds);
            let voters = scope.joining.is_empty().then_some((scope.replicas - scope.learners.len()) as u64);
            assert_eq!(super::voters(&report), voters, "{}", report.bounds);
            assert_eq!(super::delivers_votes(&report), scope.losses != Losses::Counting, "{}", report.bounds);
            assert_eq!(is_scripted(&report), !scope.prefix.is_empty(), "{}", report.bounds);
            assert_eq!(loses_messages(&report), scope.losses != Losses::None, "{}", report.bounds);
        }
        let storage = standalone::all().into_iter().find(|scope| scope.property == "commit-survives").unwrap();
        assert!(is_scripted(&with(storage.bounds)));
    }

    #[test]
    fn the_largest_scope_has_rivals_and_no_script() {
        let rivals = with("3 replicas, 2 slots, 1+1+0 ballots");
        let scripted = with("5 replicas, 9 slots, 1+0+0+0+2 ballots, a scripted beginning");
        assert_eq!(largest_unscripted(&[&rivals, &scripted, &with("1 replica, 20 slots, 2 ballots")]), Some(&rivals));
    }
}
