//! Tests what a run prints, and on which stream.

use super::{Fake, check};
use crate::report::{RunReport, Verdict};

#[test]
fn a_pass_prints_the_verdict_alone_and_the_table_if_asked() {
    for arguments in [&[][..], &["--full"], &["--threads", "1"], &["one-slot"], &["--first"]] {
        let (status, out, err) = check(&Fake::default(), arguments);
        assert_eq!((status, err.as_str()), (0, ""), "{arguments:?}");
        assert!(out.lines().count() <= 40 && out.lines().all(|line| line.chars().count() <= 100), "{out}");
        assert!(out.lines().last().unwrap().starts_with("PASSED: ") && !out.contains("transitions"), "{out}");
    }
    let out = check(&Fake::default(), &["--table"]).1;
    assert!(out.contains("transitions") && out.lines().last().unwrap().starts_with("PASSED: "), "{out}");
}

#[test]
fn the_scopes_that_were_left_out_are_counted() {
    assert!(check(&Fake::default(), &[]).1.contains("--full adds 1 larger scope."));
    assert!(check(&Fake::default(), &["one-slot"]).1.contains("--list shows 2 other scopes."));
    assert!(check(&Fake::default(), &["--full"]).1.contains("- Anything beyond the bounds, which --table shows.\n"));
}

#[test]
fn the_table_names_the_event_for_which_a_scope_counts() {
    let event = "tested if a node votes, and a value is chosen\n";
    assert!(check(&Fake::default(), &["--table"]).1.contains(event));
    assert!(!check(&Fake::default(), &[]).1.contains(event));
}

#[test]
fn the_version_and_the_verdict_count_the_same_scopes() {
    let version = check(&Fake::default(), &["--version"]).1;
    assert!(version.ends_with("\n2 of 3 scopes are checked by default: 2 exhaustively\n"), "{version}");
    assert!(check(&Fake::default(), &[]).1.contains("Checked 2 of 3 scopes (small, bounded models): 2 exhaustively."));
}

#[test]
fn json_on_the_standard_output_stands_alone() {
    for (verdict, expected) in [(Verdict::Holds, 0), (Verdict::Violated, 1), (Verdict::Incomplete, 2)] {
        for more in [&[][..], &["--table"], &["--first", "--total-seconds", "5"]] {
            let (status, out, err) = check(&Fake::finding(verdict), &[&["--json", "-"], more].concat());
            let report: RunReport = serde_json::from_str(&out).unwrap();
            assert_eq!((status, report.exit_status, err.as_str()), (expected, expected, ""));
        }
    }
    let list: serde_json::Value = serde_json::from_str(&check(&Fake::default(), &["--list", "--json", "-"]).1).unwrap();
    assert_eq!(list[2]["name"], "two-slots-larger");
}
