//! Tests the rotation of backups by `kv backup --into DIR --keep N`.

use super::ranges::{one_node, run_kv};
use crate::levels::until_ready;
use paxos_harness::{Cluster, kv};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs `kv backup --into` with `--keep 1`, and returns the new file's name and the summary.
fn rotate(cluster: &Cluster, directory: &Path, options: &[&str]) -> (String, Value) {
    let into = ["backup", "--keep=1", "--into", directory.to_str().expect("text")];
    let (status, out, err) = kv(&cluster.http_addresses, &[&into, options].concat());
    assert_eq!(status, 0, "{err}");
    let summary: Value = serde_json::from_str(&out).expect("JSON");
    (summary["file"].as_str().expect("a file").rsplit('/').next().unwrap().to_owned(), summary)
}

#[test]
fn a_new_cluster_of_the_same_name_neither_deletes_nor_hides_the_old_backups() {
    let [old, new, restored] = [(); 3].map(|()| one_node());
    let directory = tempfile::tempdir().unwrap();
    let into = directory.path().to_str().expect("text");
    run_kv(&old, &["put", "order", "paid"]);
    let (good, _) = rotate(&old, directory.path(), &[]);
    for count in ["1", "2", "3"] {
        run_kv(&new, &["put", "heartbeat", count]);
        assert_eq!(rotate(&new, directory.path(), &[]).1["spared"], json!([good]));
    }
    assert_eq!(names_in(directory.path()).len(), 2);

    let (status, _, err) = kv(&restored.http_addresses, &["restore", into]);
    assert!(status == 1 && err.contains(&format!("lacks the data of the earlier {good}")), "{status}: {err}");
    run_kv(&restored, &["restore", &format!("{into}/{good}")]);
    let (latest, _) = rotate(&restored, directory.path(), &[]);
    let (status, _, err) = kv(&one_node().http_addresses, &["restore", into]);
    assert!(status == 0 && err.contains(&latest), "a restored cluster continues the old one: {status} {err}");
}

#[test]
fn the_last_backup_with_keys_outlives_their_deletion() {
    let cluster = one_node();
    let directory = tempfile::tempdir().unwrap();
    run_kv(&cluster, &["put", "order", "paid"]);
    let (good, _) = rotate(&cluster, directory.path(), &[]);
    run_kv(&cluster, &["delete", "--all"]);
    for _ in 0..2 {
        let (empty, summary) = rotate(&cluster, directory.path(), &[]);
        assert_eq!(summary["spared"], json!([good]));
        assert_eq!(names_in(directory.path()), [good.clone(), empty]);
    }
    run_kv(&cluster, &["put", "order", "paid again"]);
    let (newest, _) = rotate(&cluster, directory.path(), &[]);
    assert_eq!(names_in(directory.path()), [newest]);
}

#[test]
fn a_backup_of_an_earlier_state_deletes_no_later_one() {
    let mut cluster = one_node();
    let directory = tempfile::tempdir().unwrap();
    run_kv(&cluster, &["put", "order", "open"]);
    assert!(cluster.terminate(0).success());
    let copy = cluster.directory.path().join("copy");
    assert!(Command::new("cp").arg("-a").arg(cluster.data(0)).arg(&copy).status().unwrap().success());
    cluster.start(0);
    until_ready(&cluster, 0);
    run_kv(&cluster, &["put", "order", "paid"]);
    let (good, _) = rotate(&cluster, directory.path(), &[]);
    let (stale, summary) = rotate(&cluster, directory.path(), &["--data", copy.to_str().expect("text")]);
    assert_eq!((&summary["deleted"], &summary["spared"]), (&json!([]), &json!([good])));
    assert_eq!(rotate(&cluster, directory.path(), &[]).1["deleted"], json!([good, stale]));
}

#[test]
fn scheduled_backups_delete_only_their_own_older_files() {
    let mut cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let stores = cluster.http_addresses.clone();
    let directory = cluster.directory.path().join("backups");
    let into = directory.to_str().expect("text");
    let (status, _, err) = kv(&stores, &["backup", "--into", into]);
    assert!(status == 1 && err.contains("existing directory"), "{status}: {err}");
    fs::create_dir(&directory).unwrap();
    let back_up = |keep: &str| {
        let (status, out, err) = kv(&stores, &["backup", "--into", into, "--keep", keep]);
        assert_eq!((status, err.as_str()), (0, ""));
        let summary: Value = serde_json::from_str(&out).expect("JSON");
        let file = Path::new(summary["file"].as_str().expect("a file"));
        (file.file_name().unwrap().to_str().unwrap().to_owned(), summary["deleted"].clone())
    };
    let (first, _) = back_up("2");

    // None of these may be deleted: a renamed copy, a backup dated in the future, a backup whose
    // cluster is unknown, and files that merely have the name of a backup.
    let backup = fs::read_to_string(directory.join(&first)).unwrap();
    let dated = |date: &str| directory.join(format!("backup-{date}{}", &first["backup-20270104".len()..]));
    fs::write(directory.join("backup-before-upgrade.ndjson"), &backup).unwrap();
    fs::write(dated("99990101"), &backup).unwrap();
    fs::write(directory.join("backup-20000101T000000.000Z.ndjson"), &backup).unwrap();
    fs::write(dated("20000102"), "notes").unwrap();
    fs::create_dir(dated("20000103")).unwrap();
    std::os::unix::fs::symlink("backup-before-upgrade.ndjson", dated("20000104")).unwrap();
    fs::write(directory.join(".backup-Active.part"), "another run writes this").unwrap();
    let mut expected = names_in(&directory);
    File::create(directory.join(".backup-Killed.part")).unwrap().set_modified(UNIX_EPOCH).unwrap();

    let (second, deleted) = back_up("2");
    assert_eq!(deleted, json!([".backup-Killed.part"]));
    let (third, deleted) = back_up("2");
    assert_eq!(deleted, json!([first]));
    assert!(first < second && second < third, "{first} {second} {third}");
    expected.retain(|name| *name != first);
    expected.extend([second, third]);
    expected.sort();
    assert_eq!(names_in(&directory), expected);

    for wrong in
        [&["--into", into, "--keep=0"][..], &["--keep=1"], &["file", "--keep=1"], &["file", "--into", into], &[]]
    {
        assert_eq!(kv(&stores, &[&["backup"], wrong].concat()).0, 2, "{wrong:?}");
    }
    // A backup that fails deletes nothing, and leaves nothing behind.
    cluster.kill(0);
    assert_eq!(kv(&stores, &["backup", "--into", into, "--keep=1"]).0, 1);
    assert_eq!(names_in(&directory), expected);
}

#[test]
fn a_directory_restores_its_newest_backup_unless_that_is_empty() {
    let [old, new] = [(); 2].map(|()| Cluster::started(1, &[]));
    until_ready(&old, 0);
    until_ready(&new, 0);
    let directory = old.directory.path().join("backups");
    let into = directory.to_str().expect("text");
    fs::create_dir(&directory).unwrap();
    let (status, _, err) = kv(&new.http_addresses, &["restore", into]);
    assert!(status == 1 && err.contains("without files of `kv backup --into`"), "{status}: {err}");

    for value in ["older", "newer"] {
        assert_eq!(kv(&old.http_addresses, &["put", "k", value]).0, 0);
        assert_eq!(kv(&old.http_addresses, &["backup", "--into", into]).0, 0);
    }
    assert_eq!(kv(&new.http_addresses, &["backup", "--into", into]).0, 0);
    let [_, newer, empty] = names_in(&directory).try_into().expect("three backups");
    let (status, _, err) = kv(&new.http_addresses, &["restore", into]);
    assert!(status == 1 && err.contains(&format!("The newest backup with keys is {newer}")), "{status}: {err}");

    fs::remove_file(directory.join(empty)).unwrap();
    let (status, _, err) = kv(&new.http_addresses, &["restore", "--resume", into]);
    assert!(status == 0 && err.contains(&newer), "{status}: {err}");
    assert_eq!(kv(&new.http_addresses, &["get", "--raw", "k"]).1, "newer");
}
