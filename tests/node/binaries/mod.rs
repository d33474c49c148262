//! Tests the binaries as an operator runs them. Each error must be one line, the exit status must
//! indicate the outcome, and logs must have the expected format.

mod dev;
pub(crate) mod printed_commands;
pub(crate) mod typed_input;

use paxos_harness::programs::program;
use paxos_harness::{Cluster, request, send_signal, until, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn each_error_of_a_configuration_is_one_line_that_names_the_field() {
    let cluster = Cluster::new(3, &[]);
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("an address").to_string();
    let file = cluster.directory.path().join("file");
    std::fs::write(&file, "").expect("a file");
    let good: Value = serde_json::from_str(&std::fs::read_to_string(&cluster.config).expect("a file")).expect("JSON");
    let changed = |pointer: &str, value: Value| {
        let mut object = good.clone();
        let (parent, name) = pointer.rsplit_once('/').expect("a pointer");
        object.pointer_mut(parent).expect("the field exists")[name] = value;
        object.to_string()
    };
    let rpc = good["nodes"][0]["rpc"].clone();
    let _held = TcpListener::bind(&*taken);
    for (text, index, words) in [
        (changed("/colour", json!("red")), "0", &["unknown field `colour`"][..]),
        (changed("/nodes/1/colour", json!("red")), "0", &["nodes[1]", "unknown field `colour`"]),
        (changed("/nodes/1/rpc", rpc), "0", &["nodes[1].rpc", "also used as nodes[0].rpc"]),
        (changed("/nodes/1/store", json!("nowhere")), "0", &["nodes[1].store", "host:port"]),
        (changed("/nodes", json!([])), "0", &["nodes", "there are 0"]),
        (changed("/nodes/1/store", json!("http://db:4000")), "0", &["nodes[1].store", "is a URL", "write \"db:4000\""]),
        (changed("/nodes/1/rpc", json!("127.0.0.1:0")), "0", &["nodes[1].rpc", "port 0"]),
        ("[]".into(), "0", &["nodes", "there are 0"]),
        ("{}".into(), "0", &["nodes", "there are 0"]),
        ("{".into(), "0", &["EOF"]),
        (String::new(), "0", &["EOF"]),
        (changed("/window", json!("many")), "0", &["window", "many"]),
        (changed("/batch_max", json!(-1)), "0", &["batch_max", "-1"]),
        (changed("/resend_ms", json!(1.5)), "0", &["resend_ms", "1.5"]),
        (changed("/store_max_mib", json!(0)), "0", &["store_max_mib"]),
        (good.to_string(), "3", &["there is no node 3"]),
        (changed("/nodes/0/data", json!(file)), "0", &["nodes[0].data", "file"]),
        (changed("/nodes/0/data", json!(file.join("below"))), "0", &["nodes[0].data", "below"]),
        (changed("/nodes/0/store", json!("256.0.0.1:1")), "0", &["nodes[0].store", "256.0.0.1:1"]),
    ] {
        let config = cluster.directory.path().join("bad.json");
        std::fs::write(&config, &text).expect("a file");
        let output = cluster.node(&["--log-level=error", "bad.json", index]);
        let printed = self::text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{text}: {printed}");
        assert_eq!(printed.lines().count(), 1, "{text}: {printed}");
        for word in words {
            assert!(printed.contains(word), "{text}: {printed:?} does not say {word:?}");
        }
    }
    let missing = cluster.node(&["missing.json", "0"]);
    assert!(
        missing.status.code() == Some(1) && text(&missing.stderr).contains("cannot read missing.json"),
        "{missing:?}"
    );
    for arguments in [
        &["config.json"][..],
        &["config.json", "one"],
        &["config.json", "-1"],
        &["config.json", "dev"],
        &["--colour"],
        &[],
    ] {
        assert_eq!(cluster.node(arguments).status.code(), Some(2), "{arguments:?}");
    }
    let level = cluster.node(&["--log-level=a=b=c", "config.json", "0"]);
    assert!(level.status.code() == Some(1) && text(&level.stderr).contains("a=b=c"), "{level:?}");
}

#[test]
fn a_port_or_directory_in_use_is_named() {
    let mut cluster = Cluster::started(1, &[]);
    let good: Value = serde_json::from_str(&std::fs::read_to_string(&cluster.config).expect("a file")).expect("JSON");
    for field in ["rpc", "store"] {
        let mut object = good.clone();
        // Only one of the two addresses is in use.
        let other = if field == "rpc" { "store" } else { "rpc" };
        object["nodes"][0][other] = json!("127.0.0.1:0");
        std::fs::write(cluster.directory.path().join("again.json"), object.to_string()).expect("a file");
        let output = cluster.node(&["--log-level=error", "again.json", "0"]);
        let printed = text(&output.stderr);
        assert!(
            !output.status.success() && printed.contains(&format!("nodes[0].{field}")) && printed.contains("in use"),
            "{printed}"
        );
    }
    let mut object = good.clone();
    object["nodes"][0]["rpc"] = json!("127.0.0.1:0");
    object["nodes"][0]["store"] = json!("127.0.0.2:0");
    std::fs::write(cluster.directory.path().join("again.json"), object.to_string()).expect("a file");
    let output = cluster.node(&["--log-level=error", "again.json", "0"]);
    let printed = text(&output.stderr);
    assert!(!output.status.success() && printed.contains("nodes[0].data") && printed.contains("in use"), "{printed}");
    assert!(cluster.terminate(0).success());
}

#[test]
fn node_replace_is_refused_where_it_would_have_no_effect() {
    let mut cluster = Cluster::new(3, &[]);
    let replace = |cluster: &Cluster, index: &str, peer: &str| {
        let output = cluster.node(&["--log-level=error", "replace", "config.json", index, peer]);
        (output.status.code(), text(&output.stdout) + &text(&output.stderr))
    };
    let (status, printed) = replace(&cluster, "0", "1");
    assert!(status == Some(1) && printed.contains("nodes[0].data"), "{printed}");
    cluster.start(0);
    let (status, printed) = replace(&cluster, "0", "1");
    assert!(status == Some(1) && printed.contains("in use"), "a node that runs would not notice: {printed}");
    assert!(cluster.terminate(0).success());
    assert_eq!(
        replace(&cluster, "0", "1"),
        (Some(0), "node 0 had recorded no disk ID for node 1, so there is nothing to replace\n".into())
    );
    let (status, printed) = replace(&cluster, "0", "3");
    assert!(status == Some(1) && printed.contains("no node 3"), "{printed}");
    let (status, printed) = replace(&cluster, "0", "0");
    assert!(status == Some(1) && printed.contains("itself"), "{printed}");
}

#[test]
fn logs_are_text_or_json_at_the_wanted_level() {
    let cluster = Cluster::new(3, &[]);
    let log = |arguments: &[&str], rust_log: Option<&str>| {
        let mut command = Command::new(program("node"));
        command.current_dir(cluster.directory.path()).args(arguments).args(["config.json", "0"]);
        command.env_remove("RUST_LOG").stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(directives) = rust_log {
            command.env("RUST_LOG", directives);
        }
        let mut child = command.spawn().expect("the program runs");
        let line = paxos_harness::first_line(&mut child);
        assert!(line.contains("serves"), "{line}");
        send_signal(&child, "TERM");
        let output = child.wait_with_output().expect("the node ends");
        assert!(output.status.success(), "{output:?}");
        text(&output.stderr)
    };
    let plain = log(&[], None);
    assert!(plain.contains("INFO") && plain.contains("stopping") && !plain.contains('\u{1b}'), "{plain}");
    let json = log(&["--log-json"], None);
    let lines: Vec<Value> = json.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect();
    assert!(lines.iter().any(|line| line["level"] == "INFO" && line["fields"]["message"] == "stopping"), "{json}");
    assert_eq!(log(&["--log-level=off"], None), "");
    assert!(!log(&["--log-level=error"], None).contains("INFO"));
    assert!(log(&["--log-level=error"], Some("info")).contains("INFO"), "RUST_LOG goes before");
}

#[test]
fn logcat_prints_one_line_per_slot() {
    let mut cluster = Cluster::started(1, &[]);
    cluster.put(0, "k", "value0", None).expect("an answer");
    for number in 1..3 {
        cluster.put(0, "k", &format!("value{number}"), None).expect("an answer");
    }
    let logcat = |directory: &std::path::Path| {
        Command::new(program("logcat")).arg(directory).output().expect("the program runs")
    };
    let running = logcat(&cluster.data(0));
    assert!(running.status.success(), "{running:?}");
    assert!(cluster.terminate(0).success());
    let output = logcat(&cluster.data(0));
    let printed = text(&output.stdout);
    assert!(output.status.success() && printed.starts_with("# node 0 of cluster"), "{output:?}");
    assert!((0..3).all(|number| printed.lines().any(|line| line.contains(&format!("value{number}")))), "{printed}");
    assert!(printed.contains("# snapshot of slot 0: 0 keys, 0 deleted, 0 sessions; entries from 0 on"), "{printed}");
    assert!(printed.contains("# with all entries: 1 keys, "), "{printed}");
    let words = Command::new(program("logcat")).arg("--words").arg(cluster.data(0)).output();
    let words = text(&words.expect("the program runs").stdout);
    assert!(words.contains("value0") && words.contains("value1") && !words.contains("Apply("), "{words}");
    for (directory, why) in [("missing", "there is no directory"), ("", "data0")] {
        let output = logcat(&cluster.directory.path().join(directory));
        let message = text(&output.stderr);
        assert!(output.status.code() == Some(1) && message.lines().count() == 1 && message.contains(why), "{message}");
    }
    let help = Command::new(program("logcat")).arg("--help").output().expect("the program runs");
    assert!(text(&help.stdout).contains("Exit status: 0 printed; 1 could not be read; 2 wrong usage"), "{help:?}");
    let usage = Command::new(program("logcat")).output().expect("the program runs");
    assert_eq!(usage.status.code(), Some(2));
}

fn dev(arguments: &[&str]) -> (Child, Vec<String>) {
    let mut child = Command::new(program("node"))
        .args(["--log-level=error", "dev", "--listen=127.0.0.1:0"])
        .args(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let count = if arguments.contains(&"--nodes=1") { 1 } else { 3 };
    let lines = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
    let urls = lines.take(count).map(|line| {
        let line = line.expect("a line");
        line.split_once("http://").unwrap_or_else(|| panic!("no address in {line:?}")).1.to_owned()
    });
    (child, urls.map(|url| format!("http://{url}")).collect())
}

#[test]
fn a_whole_cluster_runs_in_one_process() {
    let (child, urls) = dev(&["--temporary"]);
    assert_eq!(urls.len(), 3);
    let put = until("a write", || {
        request(&format!("{}k", urls[0]), "PUT", Some(json!({"val": "v"}))).filter(|answer| answer.status == 200)
    });
    assert_eq!(put.body["ver"], 1);
    assert_eq!(request(&format!("{}k", urls[2]), "GET", None).expect("an answer").body["val"], "v");
    send_signal(&child, "INT");
    assert!(wait(child).success());

    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = format!("--data={}", directory.path().join("dev").display());
    for ver in 1..=2 {
        let (child, urls) = dev(&[&data, "--nodes=1"]);
        let put = until("a write", || {
            request(&format!("{}k", urls[0]), "PUT", Some(json!({"val": "v"}))).filter(|answer| answer.status == 200)
        });
        assert_eq!(put.body["ver"], ver, "a given directory is kept");
        send_signal(&child, "TERM");
        assert!(wait(child).success());
    }
    let four = Command::new(program("node")).args(["dev", "--nodes=4"]).output().expect("the program runs");
    assert!(four.status.code() == Some(2) && text(&four.stderr).contains("1, 2, 3, 5 or 7"), "{four:?}");
}

#[test]
fn a_cluster_in_one_process_suggests_its_console_and_a_command_that_works() {
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut command = Command::new(program("node"));
    command
        .args(["--log-level=error", "dev", "--temporary", "--nodes=1", "--listen=127.0.0.1:0"])
        .stdout(Stdio::piped());
    let child = command.stderr(log.reopen().expect("the file opens")).spawn().expect("the program runs");
    let [console, write] = ["Open the console:", "Write a first key:"].map(|label| {
        until(label, || {
            let printed = std::fs::read_to_string(log.path()).ok()?;
            Some(printed.split_once(label)?.1.split_once('\n')?.0.trim().to_owned())
        })
    });
    for (line, expected) in [(format!("curl {console}"), "console/main.js"), (write, r#""val":"world""#)] {
        until(expected, || {
            let output = Command::new("sh").arg("-c").arg(&line).env("no_proxy", "*").output().ok()?;
            text(&output.stdout).find(expected)
        });
    }
    send_signal(&child, "TERM");
    let output = child.wait_with_output().expect("the program ends");
    assert_eq!(text(&output.stdout), format!("node 0 serves {console}kvstore/\n"), "scripts parse these lines");
}

#[test]
fn the_members_cannot_be_changed_by_editing_the_configuration() {
    let mut cluster = Cluster::started(3, &[]);
    cluster.put(0, "k", "a", Some(1)).expect("an answer");
    cluster.kill(0);
    let mut alone: Value =
        serde_json::from_str(&std::fs::read_to_string(&cluster.config).expect("a file")).expect("JSON");
    alone["nodes"].as_array_mut().expect("an array").truncate(1);
    std::fs::write(cluster.directory.path().join("alone.json"), alone.to_string()).expect("a file");
    let output = cluster.node(&["--log-level=error", "alone.json", "0"]);
    let printed = text(&output.stderr);
    assert!(output.status.code() == Some(1) && printed.contains("nodes[0].data"), "{printed}");
    assert!(printed.contains("a cluster of 3 nodes, and the configuration has 1"), "{printed}");
}

#[test]
fn a_mistyped_log_level_is_refused_and_an_unwritable_log_does_not_stop_the_node() {
    let run = |arguments: &[&str]| {
        Command::new(program("node")).args(arguments).env_remove("RUST_LOG").output().expect("the program runs")
    };
    let mistyped = run(&["dev", "--log-level=wran"]);
    assert!(mistyped.status.code() == Some(1) && text(&mistyped.stderr).contains("\"wran\""), "{mistyped:?}");

    let mut cluster = Cluster::started(1, &[]);
    cluster.kill(0);
    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").expect("the system has /dev/full");
    let mut node = Command::new(program("node"));
    node.current_dir(cluster.directory.path()).arg(&cluster.config).arg("0").stdout(full()).stderr(full());
    let child = node.spawn().expect("the program starts");
    until("a write", || cluster.put(0, "k", "a", None).filter(|answer| answer.status == 200));
    send_signal(&child, "TERM");
    assert!(wait(child).success());
}
