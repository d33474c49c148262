//! Runs the examples of `docs/reference/kv.md` and `docs/reference/clients.md`, and compares their
//! output with the pages.

use super::{python, stdout_of_success, urls};
use paxos_harness::background::until_registered;
use paxos_harness::{Cluster, kv, program, send_signal, text, until, wait};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

const KV_PAGE: &str = include_str!("../../../docs/reference/kv.md");
const LIBRARIES_PAGE: &str = include_str!("../../../docs/reference/clients.md");
/// The address of the second cluster on the page, into which a backup is restored.
const RESTORE_TARGET: &str = "http://10.0.1.1:4000";
/// The addresses of the etcd on the page, and of the cluster into which it is imported.
const ETCD: &str = "10.0.0.9:2379";
const IMPORT_TARGET: &str = "http://10.0.2.1:4000";

/// Returns the page's code blocks in `language`.
fn blocks(page: &'static str, language: &str) -> impl Iterator<Item = &'static str> {
    page.split("```").skip(1).step_by(2).filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// Cuts a line off at its first slot or backup time, because these differ from run to run.
fn without_slot(line: &str) -> String {
    let slot = ["/backup-", "\"slot\":", "\"since\":"].into_iter().find_map(|name| line.find(name));
    line[..slot.unwrap_or(line.len())].to_owned()
}

#[test]
fn the_commands_print_what_the_page_says() {
    let cluster = Cluster::started(3, &[]);
    let other = Cluster::started(1, &[]);
    let importing = Cluster::started(1, &[]);
    until_registered(&cluster);
    for empty in [&other, &importing] {
        until("a leader", || empty.get(0, "k").filter(|answer| answer.status == 200));
    }
    let etcd = crate::kv::import::etcd(&importing);
    let programs = program("kv").parent().expect("a directory").display().to_string();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let examples =
        blocks(KV_PAGE, "console").flat_map(|block| block.strip_prefix("$ ").expect("a command").split("\n$ "));
    let mut tried = String::new();
    for example in examples {
        let (command, expected) = example.split_once('\n').unwrap_or((example, ""));
        let command = &command.replace(IMPORT_TARGET, &urls(&importing)[0]).replace(ETCD, &etcd);
        let is_endless = command.starts_with("kv watch");
        let replace = if is_endless { "exec " } else { "" };
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("{replace}{}", command.replace(RESTORE_TARGET, &urls(&other)[0]))])
            .env("PATH", &path)
            .env("PAXOS_ENDPOINTS", urls(&cluster).join(","))
            .current_dir(cluster.directory.path());
        tried += command;
        let output = if is_endless {
            first_lines(&mut shell, expected.lines().count())
        } else {
            stdout_of_success(&shell.output().expect("there is a shell"))
        };
        // Addresses and roles differ from run to run, too.
        let is_table = ["kv status", "kv upgrade status"].iter().any(|table| command.starts_with(table));
        let compared = if is_table { 1 } else { usize::MAX };
        let lines = |text: &str| text.lines().take(compared).map(without_slot).collect::<Vec<_>>();
        let mut found = lines(&output);
        let mut expected = lines(expected);
        if compared == 1 {
            [&mut found, &mut expected].into_iter().flatten().for_each(|head| head.retain(|c| c != ' '));
        }
        assert_eq!(found, expected, "{command}");
    }
    let (_, help, _) = kv(&[], &["--help"]);
    let commands = help.split_once("Commands:\n").expect("a list of commands").1;
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        let name = line.split_whitespace().next().expect("a command");
        assert!(name == "help" || tried.contains(name), "the page has no example of `kv {name}`");
    }
}

/// Returns the first `count` lines of a command that never exits by itself, and stops the command.
fn first_lines(command: &mut Command, count: usize) -> String {
    let mut child = command.stdout(Stdio::piped()).spawn().expect("there is a shell");
    let lines = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
    let lines: Vec<String> = lines.take(count).map(|line| line.expect("text")).collect();
    send_signal(&child, "TERM");
    wait(child);
    lines.join("\n")
}

#[test]
fn the_python_examples_do_what_the_page_says() {
    let cluster = Cluster::started(1, &[]);
    let file = cluster.directory.path().join("examples");
    let node = &urls(&cluster)[0];
    let examples: String = blocks(LIBRARIES_PAGE, "python").collect::<Vec<_>>().join("\n");
    let examples = examples.replace("http://10.0.0.1:4000", node).replace("http://10.0.0.2:4000", node);
    assert!(!examples.contains("10.0."), "all addresses are replaced by that of the test");
    std::fs::write(&file, examples).expect("the file can be written");
    let output = python().args(["-m", "doctest", path(&file)]).output().expect("there is python3");
    assert!(output.status.success(), "{}", text(&output.stdout));
}

fn path(file: &Path) -> &str {
    file.to_str().expect("the path is text")
}
