//! Tests the `agreement` binary, and each verdict that its search can return.

#![allow(clippy::disallowed_types, reason = "a test connects to the UI as a browser would")]

use paxos_agreement::actor_model::{Bounds, Msg};
use paxos_agreement::scopes::SCOPES;
use paxos_agreement::search::{Options, Verdict, search};
use paxos_consensus::replica::{ballot::Ballot, message::Message};
use stateright::actor::Envelope;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

fn agreement(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_agreement"));
    command.args(arguments);
    command
}

#[test]
fn the_binary_reports_its_result_and_refers_to_the_check_binary() {
    let output = agreement(&[]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    assert_eq!(text.matches("\n  agreement holds in all ").count(), 4, "{text}");
    assert!(text.contains("`cargo run --bin check` adds") && text.contains("\nPASSED: "), "{text}");
}

#[test]
fn a_forged_promise_gives_a_readable_counterexample() {
    let msg = Msg(Message::Promise { ballot: Ballot { round: 1, node: 1.into() }, first: 0, votes: Vec::new() });
    let options = Options { in_flight: vec![Envelope { src: 2.into(), dst: 1.into(), msg }], ..Options::default() };
    let Verdict::Violated { steps, reason } = search(SCOPES[0].bounds, &options).verdict else {
        panic!("no violation was found")
    };
    assert_eq!(reason, "in slot 0 `A` was chosen at ballot 1.0, in slot 0 `B` was chosen at ballot 1.1");
    assert!(steps.contains(&"node 1 receives promise(1.1, no votes) from node 2".into()), "{steps:#?}");
    assert!(steps.contains(&"node 2 receives accept(1.0, slot 0, A) from node 0".into()), "{steps:#?}");
}

#[test]
fn a_follower_that_decides_what_is_not_chosen_is_found() {
    let msg = Msg(Message::Accepted { ballot: Ballot { round: 1, node: 0.into() }, slot: 0 });
    let options = Options { in_flight: vec![Envelope { src: 0.into(), dst: 2.into(), msg }], ..Options::default() };
    let Verdict::Violated { reason, .. } = search(SCOPES[0].bounds, &options).verdict else {
        panic!("no violation was found")
    };
    assert_eq!(reason, "node 2 has decided `A` in slot 0, but nothing was chosen");
}

#[test]
fn a_panic_comes_with_the_steps_that_lead_to_it() {
    // The model names its values with one-byte letters. With 200 slots that byte overflows, which
    // panics as soon as a node leads.
    let bounds = Bounds { elections: &[1, 0], slots: 200, ..SCOPES[0].bounds };
    let steps = [
        "the election timer of node 0 runs out",
        "node 1 receives prepare(1.0) from node 0",
        "node 0 receives promise(1.0, no votes) from node 1",
    ];
    let expected = Verdict::Violated { steps: steps.map(String::from).into(), reason: "the replica panics".into() };
    assert_eq!(search(bounds, &Options::default()).verdict, expected);
}

#[test]
fn a_search_does_not_pass_without_competing_leaders_or_after_its_time_limit() {
    let alone = search(Bounds { elections: &[1, 0, 0], ..SCOPES[0].bounds }, &Options::default());
    assert_eq!(alone.verdict, Verdict::NotWitnessed("rivals propose different values in a slot"));
    let no_time = Options { time_limit: Some(Duration::ZERO), ..Options::default() };
    assert_eq!(search(SCOPES[4].bounds, &no_time).verdict, Verdict::OutOfTime);
}

#[test]
fn the_error_for_a_wrong_argument_quotes_it() {
    for arguments in [&["nonsense"][..], &["explore", "nonsense"]] {
        let output = agreement(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains("\"nonsense\""));
    }
}

#[test]
fn explore_serves_the_model_at_the_address_that_it_prints() {
    let mut server = agreement(&["explore"]).stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(server.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let status = TcpStream::connect(line.split('/').nth(2).unwrap()).and_then(|mut stream| {
        stream.write_all(b"GET /.status HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(stream)
    });
    server.kill().unwrap();
    server.wait().unwrap();
    let status = status.unwrap();
    assert!(status.contains(r#"["Always","agreement""#), "{status}");
    // The UI must avoid these ports, because the README has the reader start nodes on them while
    // the UI is still open.
    assert!(!line.contains(":3000/") && !line.contains(":4000/"), "{line}");
}
