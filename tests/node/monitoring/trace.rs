//! Tests that replaying the traces of real nodes finds no violation. If a trace is altered to look
//! as if the node had misbehaved, the replay must name the violated rule.

#![allow(clippy::disallowed_methods, reason = "real nodes take real time")]

use paxos_harness::{Cluster, text, until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use tempfile::TempDir;

/// Returns a directory with the traces of three nodes, one of which was killed and restarted.
fn recorded_traces() -> &'static Path {
    static RECORDED: OnceLock<TempDir> = OnceLock::new();
    let record = || {
        let traces = tempfile::tempdir().expect("a temporary directory");
        let at = traces.path().to_str().expect("the path is text").to_owned();
        // With this limit a file has 1 MiB, so a process writes several files.
        let arguments = ["--trace", &at, "--trace-mib", "16"];
        let mut cluster = Cluster::new(3, &[("snapshot_every", json!(16)), ("tail", json!(4))]);
        (0..3).for_each(|node| cluster.start_with(node, &arguments));
        let write = |cluster: &Cluster, from: usize, count: usize| {
            for number in from..from + count {
                let node = number % 2;
                let val = "v".repeat(3000);
                until("a write", || {
                    let answer = cluster.put(node, &format!("k{}", number % 7), &val, None)?;
                    (answer.status == 200).then_some(())
                });
            }
        };
        write(&cluster, 0, 60);
        cluster.kill(2);
        write(&cluster, 60, 60);
        cluster.start_with(2, &arguments);
        until("node 2 to catch up", || {
            let decided = |node| cluster.status(node)?["decided"].as_u64();
            (decided(2)? >= decided(0)?).then_some(())
        });
        write(&cluster, 120, 300);
        (0..3).for_each(|node| assert!(cluster.terminate(node).success()));
        traces
    };
    RECORDED.get_or_init(record).path()
}

/// Replays traces with `check replay`. Returns its exit status and all its output.
fn replay(arguments: &[&Path]) -> (i32, String) {
    // Each run replaces the files of the run before it.
    let directory = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(paxos_harness::programs::check())
        .current_dir(&directory)
        .arg("replay")
        .args(arguments)
        .output()
        .expect("the program runs");
    (output.status.code().expect("check ends by itself"), text(&output.stdout) + &text(&output.stderr))
}

/// Returns a copy of the traces, which a test can alter.
fn copy_of_traces() -> TempDir {
    let copy = tempfile::tempdir().expect("a temporary directory");
    for path in files(recorded_traces()) {
        fs::copy(&path, copy.path().join(path.file_name().expect("a name"))).expect("the file can be copied");
    }
    copy
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    files
}

/// Calls `alter` on the lines of a file in turn, until it returns true to say that it has changed a
/// line.
fn alter_first_match(path: &Path, mut alter: impl FnMut(&mut Value) -> bool) {
    let mut done = false;
    let lines = fs::read_to_string(path).expect("a file");
    let lines: Vec<String> = lines
        .lines()
        .map(|line| {
            let mut value: Value = serde_json::from_str(line).expect("a line is an object");
            if !done && alter(&mut value) {
                done = true;
                return value.to_string();
            }
            line.to_owned()
        })
        .collect();
    assert!(done, "{} has no such line", path.display());
    fs::write(path, lines.join("\n") + "\n").expect("the file can be written");
}

fn file_of(directory: &Path, name: &str) -> PathBuf {
    directory.join(name)
}

/// Returns the rules that the replay reports as violated.
fn violated_rules(output: &str) -> Vec<&str> {
    output
        .lines()
        .filter_map(|line| line.strip_prefix("VIOLATED"))
        .map(|rest| rest.trim().split(' ').next().unwrap_or_default())
        .collect()
}

#[test]
fn the_traces_of_real_nodes_replay_without_violations() {
    let (status, output) = replay(&[recorded_traces()]);
    assert_eq!(status, 0, "{output}");
    assert!(
        output.contains("3 nodes, 4 incarnations") && !output.contains("checked"),
        "all of it is checked: {output}"
    );
    let of_first =
        files(recorded_traces()).iter().filter(|path| path.to_string_lossy().contains("node0-life000000")).count();
    assert!(of_first > 1, "its life has several files: {:?}", files(recorded_traces()));
}

/// Replays the incomplete traces in `directory`, and returns the replay's output. The replay must
/// find no violation, and must report that it could not check everything.
fn replay_incomplete(directory: &Path) -> String {
    let (status, output) = replay(&[directory]);
    assert_eq!(status, 0, "{output}");
    assert!(output.contains("checked for senders with complete traces") && output.contains("not checked"), "{output}");
    output
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn missing_traces_are_reported_as_not_checked() {
    for node in 0..3 {
        let copy = copy_of_traces();
        fs::remove_file(file_of(copy.path(), &format!("node{node}-life000000-file0000.ndjson"))).unwrap();
        let output = replay_incomplete(copy.path());
        assert!(output.contains("messages have no sender in the traces"), "{output}");
    }
    let node = |path: &&PathBuf| path.to_string_lossy().contains("node2");
    let alone: Vec<PathBuf> = files(recorded_traces()).iter().filter(node).cloned().collect();
    let alone: Vec<&Path> = alone.iter().map(PathBuf::as_path).collect();
    let (status, output) = replay(&alone);
    assert_eq!(status, 0, "{output}");
    assert!(
        output.contains("1 nodes, 2 incarnations") && output.contains("messages have no sender in the traces"),
        "{output}"
    );
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_truncated_trace_is_checked_as_far_as_it_goes() {
    for (name, before_end) in [("node0-life000000-file0001", 0), ("node2-life000000-file0000", 30)] {
        let copy = copy_of_traces();
        let path = file_of(copy.path(), &format!("{name}.ndjson"));
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let kept = if before_end == 0 { lines.len() / 2 } else { lines.len() - before_end };
        fs::write(path.with_file_name(format!("{name}-cut.ndjson")), lines[..kept].join("\n") + "\n").unwrap();
        fs::remove_file(&path).unwrap();
        replay_incomplete(copy.path());
    }
}

#[test]
fn an_output_that_the_model_does_not_produce_is_a_violation() {
    let copy = copy_of_traces();
    alter_first_match(&file_of(copy.path(), "node0-life000000-file0000.ndjson"), |line| {
        let Some(digest) = line.pointer_mut("/step/out/sends/0/2") else { return false };
        *digest = json!("0123456789abcdef");
        true
    });
    let (status, output) = replay(&[copy.path()]);
    assert_eq!((status, violated_rules(&output)), (1, vec!["same-outputs"]), "{output}");
    assert!(
        output.contains("the node sends") && output.contains("! BROKEN: same-outputs"),
        "the output shows the steps like a counterexample: {output}"
    );
}

#[test]
fn a_message_sent_before_its_save_is_durable_is_a_violation() {
    let copy = copy_of_traces();
    let path = file_of(copy.path(), "node1-life000000-file0000.ndjson");
    let lines = fs::read_to_string(&path).unwrap();
    let mut lines: Vec<&str> = lines.lines().collect();
    let commit =
        lines.windows(2).position(|pair| pair[0].starts_with("{\"committed") && pair[1].starts_with("{\"released"));
    let commit = commit.expect("a message leaves right after the commit that it waits for");
    lines.swap(commit, commit + 1);
    fs::write(&path, lines.join("\n") + "\n").unwrap();
    let (status, output) = replay(&[copy.path()]);
    assert_eq!((status, violated_rules(&output)), (1, vec!["released-after-commit"]), "{output}");
    assert!(output.contains("node1-life000000-file0000.ndjson:"), "the place is told: {output}");
}

#[test]
fn a_received_message_that_nobody_sent_is_a_violation() {
    let copy = copy_of_traces();
    // A trace with a received heartbeat is that of a follower.
    let follower = files(copy.path())
        .into_iter()
        .find(|path| fs::read_to_string(path).expect("a file").contains("\"msg\":{\"Heartbeat\""));
    let follower = follower.expect("somebody follows");
    let mut leader = None;
    alter_first_match(&follower, |line| {
        leader = line.pointer("/step/input/Deliver/src").and_then(Value::as_u64);
        let Some(decided) = line.pointer_mut("/step/input/Deliver/msg/Heartbeat/decided") else { return false };
        *decided = json!(decided.as_u64().unwrap() + 1000);
        true
    });
    let refuted = || {
        let (status, output) = replay(&[copy.path()]);
        assert_eq!((status, violated_rules(&output)), (1, vec!["sent-before-received"]), "{output}");
    };
    refuted();
    // The sender's complete trace proves that it never sent the altered message. So the replay must
    // find the violation even without the traces of the third node.
    let is_of = |path: &Path, node: u64| path.to_string_lossy().contains(&format!("node{node}-"));
    let leader = leader.expect("the message has a sender");
    let third = (0..3).find(|node| *node != leader && !is_of(&follower, *node)).expect("there are three");
    for path in files(copy.path()).iter().filter(|path| is_of(path, third)) {
        fs::remove_file(path).unwrap();
    }
    refuted();
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_restart_from_a_state_that_was_not_saved_is_a_violation() {
    let copy = copy_of_traces();
    alter_first_match(&file_of(copy.path(), "node2-life000001-file0000.ndjson"), |line| {
        line["begin"]["at"]["start"]["promised"]["round"] = json!(1000);
        true
    });
    let refuted = || {
        let (status, output) = replay(&[copy.path()]);
        assert_eq!(status, 1, "{output}");
        assert!(violated_rules(&output).contains(&"starts-from-what-it-saved"), "{output}");
    };
    refuted();
    // Mark the trace from before the restart as cut off. Its missing end could explain a higher
    // promise after the restart, but not a lower one. So lower the promise with which the node
    // restarts: the replay must still fail.
    let before = file_of(copy.path(), "node2-life000000-file0000.ndjson");
    fs::rename(&before, file_of(copy.path(), "node2-life000000-file0000-cut.ndjson")).unwrap();
    alter_first_match(&file_of(copy.path(), "node2-life000001-file0000.ndjson"), |line| {
        line["begin"]["at"]["start"]["promised"]["round"] = json!(0);
        true
    });
    refuted();
}

#[test]
fn an_invalid_trace_is_reported_with_its_file_and_line() {
    let copy = copy_of_traces();
    let path = file_of(copy.path(), "node0-life000000-file0000.ndjson");
    let text = fs::read_to_string(&path).unwrap();
    let mut lines: Vec<&str> = text.lines().collect();
    lines[7] = "{\"step\":7}";
    fs::write(&path, lines.join("\n") + "\n").unwrap();
    let (status, output) = replay(&[copy.path()]);
    assert!(status == 2 && output.contains("file0000.ndjson:8: no line of a trace"), "{status} {output}");
    // The last line is cut off, as when a node is killed while it writes. The replay ignores it.
    fs::write(&path, text.lines().take(40).collect::<Vec<_>>().join("\n")).unwrap();
    let (status, output) = replay(&[&path]);
    assert!(status == 0 && output.contains("1 nodes, 1 incarnations"), "{status} {output}");
    let (status, output) = replay(&[&copy.path().join("absent")]);
    assert!(status == 2 && output.contains("cannot read"), "{status} {output}");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_trace_is_bounded_and_continues_after_a_restart() {
    let traces = tempfile::tempdir().unwrap();
    let at = traces.path().to_str().unwrap().to_owned();
    let arguments = ["--trace", &at, "--trace-mib", "1"];
    let mut cluster = Cluster::new(1, &[]);
    for incarnation in 0..2 {
        cluster.start_with(0, &arguments);
        for number in 0..8 {
            let val = "v".repeat(500_000);
            until("a write", || {
                let answer = cluster.put(0, &format!("k{number}"), &val, None)?;
                (answer.status == 200).then_some(())
            });
        }
        cluster.kill(0);
        let (status, output) = replay(&[traces.path()]);
        assert_eq!(status, 0, "after incarnation {incarnation}: {output}");
    }
    let names = files(traces.path());
    assert!(names.iter().any(|path| path.to_string_lossy().contains("life000001")), "{names:?}");
    assert!(names.len() <= 2, "only the file before the newest stays beyond the limit: {names:?}");
    // A file begins with the node's whole state, whose size depends on the step at which the file
    // before it was full. It then grows by as much again, by what was buffered, and by one step.
    for path in &names {
        let content = fs::read_to_string(path).unwrap();
        let lengths: Vec<usize> = content.split_inclusive('\n').map(str::len).collect();
        let Some((&state, steps)) = lengths.split_first() else { continue };
        let before_last: usize = steps.iter().rev().skip(1).sum();
        assert!(before_last < state.max(1 << 20) + (512 << 10), "{before_last} bytes after {state} in {path:?}");
    }
}

#[test]
fn an_unwritable_trace_directory_is_reported() {
    let cluster = Cluster::new(1, &[]);
    let file = cluster.directory.path().join("file");
    fs::write(&file, "").unwrap();
    let output = cluster.command(0).arg("--trace").arg(file.join("traces")).output().unwrap();
    let printed = text(&output.stderr);
    assert!(!output.status.success() && printed.contains("--trace: cannot use"), "{printed}");
}

#[test]
fn the_early_snapshots_of_a_node_that_is_short_of_memory_break_no_rule() {
    let traces = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_with(0, &["--trace", traces.path().to_str().expect("the path is text"), "--memory-max-mib", "64"]);
    let val = "v".repeat(200_000);
    let mut keys = (0..40).cycle();
    let slot = until("a snapshot", || {
        cluster.put(0, &format!("k{}", keys.next()?), &val, None)?;
        cluster.status(0)?["snapshot"].as_u64().filter(|slot| *slot > 0)
    });
    assert!(slot < 1000, "the snapshot of slot {slot} was due anyway");
    assert!(cluster.terminate(0).success());
    let (status, output) = replay(&[traces.path()]);
    assert_eq!(status, 0, "{output}");
}
