//! Tests which scope `check run` searches for given bounds, and what it says about it.

use super::{Fake, captured, check};
use crate::cli::run;
use crate::scopes::run::Scopes;

/// Runs `check run` on the real scopes. Returns its exit status, output and error output.
fn check_run(options: &str) -> (u8, String, String) {
    let arguments = Vec::from_iter(["check", "run"].into_iter().chain(options.split(' ')).map(Into::into));
    let directory = tempfile::tempdir().unwrap();
    captured(directory.path(), directory.path(), |console| run(&Scopes, &arguments, console))
}

/// Whether `check run` adds `--lose heartbeats`. The fake catalogue answers with its bounds.
fn loses_heartbeats(options: &str) -> bool {
    let arguments = Vec::from_iter(["run"].into_iter().chain(options.split(' ')));
    check(&Fake::default(), &arguments).2.contains(r#"lose: Some("heartbeats")"#)
}

#[test]
fn bounds_that_equal_their_defaults_count_as_none() {
    let all = "--replicas=3 --learners=0 --slots=2 --ballots=1,1 --crashes=0 --clients=1 --values=0 --window=1 \
               --snapshot-every=0 --timers=election --pre-vote=false --progress=false";
    for options in all.split(' ').chain([all, "--ballots=1,1,0"]) {
        assert!(loses_heartbeats(options), "{options}");
    }
    for options in ["--replicas=3 --slots=3", "--ballots=1,0,1", "--progress", "--lose=none", "--learners=3"] {
        assert!(!loses_heartbeats(options), "{options}");
    }
}

#[test]
fn the_first_line_says_whether_heartbeats_are_delivered() {
    assert!(check_run("--replicas 3").2.starts_with("All bounds have their defaults, so heartbeats are never"));
    let (status, _, err) = check_run("--replicas 1");
    assert!(status == 0 && err.starts_with("With these bounds, heartbeats are delivered."), "{err}");
    assert!(!check_run("--replicas 1 --lose heartbeats").2.contains("heartbeats are delivered"));
}

#[test]
fn a_search_that_keeps_growing_says_so_once_and_names_options() {
    let (status, _, err) = check_run("--replicas 5 --slots 2 --crashes 2 --threads 1 --seconds 4");
    assert_eq!((status, err.matches("The search keeps growing").count()), (2, 1), "{err}");
    for option in ["--lose heartbeats", "--crashes 1", "--replicas 3"] {
        assert!(err.contains(&format!("({option})\n")), "{err}");
    }
}
