//! The bounds of many scopes in one line.
//!
//! A report has the bounds of its scope only as text, so they are read from that. A test compares
//! the result with the fields of every scope.

use super::ScopeReport;

/// What is counted, in the singular.
const COUNTED: [&str; 5] = ["replica", "slot", "ballot", "client", "restart"];
/// The number of restarts if they are not bounded.
const ANY: u64 = u64::MAX;

/// The smallest and the largest of each bound, as in `3-5 replicas, 1 slot`. `None` if no scope
/// has replicas.
pub(super) fn ranges(scopes: &[&ScopeReport]) -> Option<String> {
    let range = |what: &str| {
        let numbers = scopes.iter().filter_map(|scope| bound(&scope.bounds, what));
        Some(match (numbers.clone().min()?, numbers.max()?) {
            (1, 1) => format!("1 {what}"),
            (ANY, _) => format!("any number of {what}s"),
            (min, ANY) => format!("from {min} to any number of {what}s"),
            (min, max) if min == max => format!("{min} {what}s"),
            (min, max) => format!("{min}-{max} {what}s"),
        })
    };
    let all: Vec<String> = COUNTED.into_iter().filter_map(range).collect();
    (!all.is_empty()).then(|| all.join(", "))
}

/// Whether the search of `scope` starts where a script has led, and not at empty nodes.
pub(super) fn is_scripted(scope: &ScopeReport) -> bool {
    scope.bounds.split(", ").any(|part| part == "a scripted beginning")
}

/// Whether `scope` leaves out the runs in which some kinds of messages arrive.
pub(super) fn loses_messages(scope: &ScopeReport) -> bool {
    scope.bounds.split(", ").any(|part| part.rsplit(' ').next() == Some("lost"))
}

/// How many of `what` the `bounds` of one scope allow.
fn bound(bounds: &str, what: &str) -> Option<u64> {
    // Scopes that take single steps describe their bounds freely, and those of identity have hosts.
    let (_, first) = bounds.split(", ").next()?.split_once(' ').filter(|(count, _)| count.parse::<u64>().is_ok())?;
    if !["replica", "replicas", "hosts"].contains(&first) {
        return None;
    }
    bounds.replace(" hosts", " replicas").split(", ").find_map(|part| {
        let mut words = part.split(' ');
        match (words.next()?, words.next()?.trim_end_matches('s')) {
            ("restarts", _) if what == "restart" => Some(ANY),
            (_, noun) if noun != what => None,
            ("no", _) => Some(0),
            (sum, _) => sum.split('+').map(|term| term.parse::<u64>().ok()).sum(),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{ANY, bound, is_scripted, loses_messages, ranges};
    use crate::report::{ScopeReport, samples};
    use paxos_rules::properties::participants::ClientOf;
    use paxos_rules::scopes::{Losses, catalogue, identity};

    fn with(bounds: &str) -> ScopeReport {
        ScopeReport { bounds: bounds.into(), ..samples::report("any") }
    }

    #[test]
    fn the_bounds_that_are_read_are_those_of_each_scope() {
        for scope in catalogue::scopes() {
            let restarts = if scope.restarting.is_empty() { 0 } else { scope.restarts.map_or(ANY, u64::from) };
            let clients = scope.clients.iter().filter(|client| matches!(client, ClientOf::Script(_))).count();
            let ballots = scope.elections.iter().copied().map(u64::from).sum();
            let expected = [scope.replicas as u64, scope.slots, ballots, clients as u64, restarts].map(Some);
            let report = with(&scope.bounds());
            assert_eq!(super::COUNTED.map(|what| bound(&report.bounds, what)), expected, "{}", report.bounds);
            assert_eq!(is_scripted(&report), !scope.prefix.is_empty(), "{}", report.bounds);
            assert_eq!(loses_messages(&report), scope.losses != Losses::None, "{}", report.bounds);
        }
        for scope in identity::scopes() {
            assert_eq!(bound(&scope.bounds(), "replica"), Some(scope.seats.len() as u64));
        }
    }

    #[test]
    fn a_range_spans_the_scopes_that_have_the_bound() {
        let small = with("3 replicas, 1 slot, 1+1+0 ballots, no restarts, 2 clients");
        let large = with("5 replicas, 1 slot, 1+0+0+0+2 ballots, restarts of node 0 at every point, 2 clients");
        let free = with("no replicas; 2 keys, 9 slots");
        let expected = "3-5 replicas, 1 slot, 2-3 ballots, 2 clients, from 0 to any number of restarts";
        assert_eq!(ranges(&[&small, &large, &free]).as_deref(), Some(expected));
        assert_eq!(ranges(&[&free]), None);
    }
}
