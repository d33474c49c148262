//! Tests the commands that are run on a directory which a recovery has replaced.

use super::lost_majority::{recover, start, stopped_after_a_write};
use crate::access::security::node;
use crate::identity::{assert_healthy, write};
use paxos_harness::{Cluster, kv, text};
use std::fs;

const AGAIN: [&str; 6] = ["recover", "config.json", "0", "--into", "again", "--accept-lost-writes"];

fn join_command(printed: &str) -> String {
    printed.lines().find(|line| line.starts_with("node join")).expect(printed).into()
}

#[track_caller]
fn assert_refused(cluster: &Cluster, arguments: &[&str], why: &str) {
    let output = cluster.node(arguments);
    assert!(output.status.code() == Some(1) && text(&output.stderr).contains(why), "{why:?} is not in {output:?}");
    assert!(!cluster.directory.path().join("again").exists());
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.directory.path().canonicalize().unwrap().join(name).display().to_string()
}

#[test]
fn every_command_on_a_retired_directory_names_the_newest_one() {
    let cluster = stopped_after_a_write();
    let recovered = start(&cluster, &recover(&cluster));
    write(&cluster, 0, "later");
    let in_new = format!("The newer data is in {}.", path(&cluster, "new"));
    assert_refused(&cluster, &AGAIN, &in_new);
    drop(recovered);
    assert_refused(&cluster, &AGAIN[..5], &in_new);
    assert_refused(&cluster, &["recover", "config.json", "0", "--into", "new"], &in_new);

    // The operator moves the next directory before its first start.
    let second = join_command(&node(&cluster, &["recover", "new", "--into", "second", "--accept-lost-writes"]));
    fs::rename(path(&cluster, "second"), path(&cluster, "moved")).unwrap();
    let second = second.replace("/second", "/moved");
    let recovered = start(&cluster, &second);
    assert_healthy(&cluster, &[0], "later");
    drop(recovered);
    let in_moved = format!("The newer data is in {}", path(&cluster, "moved"));
    assert_refused(&cluster, &AGAIN, &in_moved);
    assert_refused(&cluster, &["replace", "config.json", "0", "1"], &in_moved);
    assert_refused(&cluster, &["config.json", "0"], &second);
    let (status, _, warnings) = kv(&cluster.http_addresses, &["backup", "--data", &path(&cluster, "data0"), "-"]);
    assert!(status == 0 && warnings.contains(&in_moved), "{warnings}");

    fs::remove_dir_all(path(&cluster, "moved")).unwrap();
    assert_refused(&cluster, &AGAIN, &format!("The newest data that is left is in {}.", path(&cluster, "new")));
}

#[test]
fn a_retired_directory_whose_successor_is_gone_is_recovered_only_if_the_operator_insists() {
    let cluster = stopped_after_a_write();
    drop(start(&cluster, &recover(&cluster)));
    fs::remove_dir_all(path(&cluster, "new")).unwrap();
    assert_refused(&cluster, &AGAIN, &format!("was in {}, but is not there now", path(&cluster, "new")));
    fs::write(cluster.data(0).join("retired"), "").unwrap();
    assert_refused(&cluster, &AGAIN, "add --allow-retired");

    let asked = text(&cluster.node(&[&AGAIN[..5], &["--allow-retired"]].concat()).stdout);
    assert!(asked.contains("--into again --allow-retired --accept-lost-writes"), "{asked}");
    let insist = [&AGAIN[..], &["--allow-retired"]].concat();
    let command = join_command(&node(&cluster, &insist));
    assert_eq!(join_command(&node(&cluster, &insist)), command);
    let _recovered = start(&cluster, &command);
    assert_healthy(&cluster, &[0], "old");
    assert_eq!(fs::read_to_string(cluster.data(0).join("retired")).unwrap(), command);
}

#[test]
fn a_recovery_resumes_after_its_first_start_was_killed_amid_the_retirement() {
    let cluster = stopped_after_a_write();
    let command = recover(&cluster);
    fs::write(cluster.data(0).join("retired"), &command).unwrap();
    assert_refused(&cluster, &AGAIN, &format!("start it again: `{command}`"));
    assert_eq!(recover(&cluster), command);
    let _recovered = start(&cluster, &command);
    assert_healthy(&cluster, &[0], "old");
}

#[test]
fn an_abandoned_attempt_is_not_recovered_once_another_has_served() {
    let cluster = stopped_after_a_write();
    node(&cluster, &["recover", "config.json", "0", "--into", "attempt", "--accept-lost-writes"]);
    let recovered = start(&cluster, &recover(&cluster));
    write(&cluster, 0, "later");
    drop(recovered);
    let in_new = format!("The newer data is in {}.", path(&cluster, "new"));
    assert_refused(&cluster, &["recover", "attempt", "--into", "again", "--accept-lost-writes"], &in_new);
}
