//! Tests that a node with a damaged database is repaired by its peers, and that the scrub finds
//! damage while the node runs.

use crate::disks::mount_namespace::MountNamespace;
use crate::identity::{
    assert_healthy, grow_to_three_nodes, identity_record, metric, start_three_nodes, until_all_voting, until_fenced,
    write,
};
use paxos_harness::programs::{copy_data, kv, workspace};
use paxos_harness::{Cluster, text, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Command;

const PAGE: usize = 4096;

fn edit(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let before = fs::read(file).expect("the file is there");
    let mut bytes = before.clone();
    change(&mut bytes);
    assert!(bytes != before, "{} has no such place", file.display());
    fs::write(file, bytes).expect("the file can be written");
}

/// Zeroes the sector of the journal that was written last, and the next, which may have been.
fn zero_last_record(data: &Path) {
    edit(&data.join("journal"), |bytes| {
        let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let last = (0..bytes.len()).step_by(512).max_by_key(|at| [4, 12, 16].map(|field| number(at + field)));
        // A commit to LMDB may have begun the journal again.
        for at in [0, last.expect("a sector"), (last.expect("a sector") + 512) % bytes.len()] {
            bytes[at..at + 512].fill(0);
        }
    });
}

/// Zeroes each page of LMDB that has these flags.
fn zero_pages(data: &Path, flags: u8) {
    edit(&data.join("data.mdb"), |bytes| {
        bytes.chunks_mut(PAGE).filter(|page| page[10..12] == [flags, 0]).for_each(|page| page.fill(0));
    });
}

/// Flips a bit in the byte after each occurrence of `name`.
fn flip_after(data: &Path, name: &[u8]) {
    edit(&data.join("data.mdb"), |bytes| {
        let places: Vec<usize> = (name.len()..bytes.len()).filter(|at| bytes[..*at].ends_with(name)).collect();
        places.into_iter().for_each(|at| bytes[at + 1] ^= 1);
    });
}

/// Zeroes the root of the free list, in both commits.
fn zero_free_list(data: &Path) {
    edit(&data.join("data.mdb"), |bytes| {
        for at in [80, PAGE + 80] {
            let root = usize::from_ne_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
            bytes[root * PAGE..][..PAGE].fill(0);
        }
    });
}

fn files(data: &Path) -> BTreeMap<&'static str, Option<Vec<u8>>> {
    ["journal", "data.mdb", "identity.json", "peers.json"].map(|name| (name, fs::read(data.join(name)).ok())).into()
}

pub(super) fn disk_id(cluster: &Cluster, node: usize) -> Option<Value> {
    Some(cluster.status(node)?["store"].clone())
}

/// Stops `node`, once it has saved that it may be repaired. Returns its disk ID.
fn stop(cluster: &mut Cluster, node: usize) -> Value {
    until("the record", || (identity_record(cluster, node)?["is_repairable"] == true).then_some(()));
    let store = disk_id(cluster, node).expect("it runs");
    assert!(cluster.terminate(node).success());
    store
}

pub(super) fn until_repaired(cluster: &Cluster, node: usize, old: &Value) {
    until("a new store", || disk_id(cluster, node).filter(|new| new != old));
    until_all_voting(cluster, 3);
}

/// Runs `node`, which must exit with an error and change no file. Returns its error output.
fn assert_start_fails(cluster: &Cluster, node: usize, flags: &[&str]) -> String {
    let before = files(&cluster.data(node));
    let output = cluster.command(node).args(flags).output().expect("the program is built");
    assert!(output.status.code() == Some(1) && files(&cluster.data(node)) == before, "{output:?}");
    assert!(text(&output.stderr).contains("node replace"), "{output:?}");
    text(&output.stderr)
}

fn assert_each_is_repaired(damages: &[fn(&Path)]) {
    let mut cluster = start_three_nodes(&[("snapshot_every", json!(16))]);
    for key in 0..60 {
        let value = format!("a value: {}", "v".repeat([500, 9000][key % 2]));
        until("a write", || cluster.put(0, &format!("key{key}"), &value, None).filter(|answer| answer.status == 200));
    }
    for (round, damage) in damages.iter().enumerate() {
        let node = round % 3;
        let value = format!("round {round}");
        write(&cluster, node, &value);
        let old = stop(&mut cluster, node);
        let data = cluster.data(node);
        damage(&data);
        let damaged = files(&data);
        cluster.start(node);
        until_repaired(&cluster, node, &old);
        assert_healthy(&cluster, &[node], &value);
        assert!(files(&data.join("damaged")) == damaged, "{value}: the files are set aside as they were");
        let (_, output, _) = kv(&cluster.http_addresses[..1], &["doctor"]);
        assert!(output.contains(&format!("node {node} was repaired")), "{output}");
        fs::remove_dir_all(data.join("damaged")).expect("it is there");
    }
    assert_eq!(cluster.get(0, "key59").expect("an answer").body["val"].as_str().map(str::len), Some(9009));
}

#[test]
fn a_damaged_journal_and_a_missing_file_are_repaired() {
    assert_each_is_repaired(&[
        zero_last_record,
        |data| edit(&data.join("journal"), |bytes| bytes.truncate(5000)),
        |data| fs::remove_file(data.join("journal")).expect("it is there"),
        |data| edit(&data.join("data.mdb"), |bytes| bytes.truncate(3 * PAGE)),
        |data| fs::remove_file(data.join("data.mdb")).expect("it is there"),
        |data| fs::remove_file(data.join("peers.json")).expect("it is there"),
    ]);
}

#[test]
fn no_repair_begins_unless_the_damaged_files_can_be_moved() {
    let mut cluster = start_three_nodes(&[]);
    let Some(mounts) = MountNamespace::new(cluster.directory.path()) else { return };
    write(&cluster, 2, "kept");
    let old = stop(&mut cluster, 2);
    mounts.run(&["rm data2/journal", "ln -s nowhere data2/damaged"]);
    mounts.assert_refused(&cluster.command(2), "data2", "still in the subdirectory `damaged`");
    mounts.run(&["rm data2/damaged", "mount --bind data2/data.mdb data2/data.mdb"]);
    mounts.assert_refused(&cluster.command(2), "data2", "data.mdb is a mount point");
    mounts.run(&["umount --lazy data2/data.mdb"]);
    mounts.mount_disk("data2", 64);
    cluster.start_as(2, &mut mounts.enter(&cluster.command(2)));
    until_repaired(&cluster, 2, &old);
    assert_healthy(&cluster, &[2], "kept");
}

#[test]
fn a_trace_with_a_repair_replays() {
    let traces = tempfile::tempdir().expect("a temporary directory");
    let arguments = ["--trace", traces.path().to_str().expect("a path")];
    let mut cluster = Cluster::new(3, &[("snapshot_every", json!(16))]);
    (0..3).for_each(|node| cluster.start_with(node, &arguments));
    until_all_voting(&cluster, 3);
    write(&cluster, 2, "before");
    let old = stop(&mut cluster, 2);
    fs::remove_file(cluster.data(2).join("journal")).expect("it is there");
    cluster.start_with(2, &arguments);
    until_repaired(&cluster, 2, &old);
    write(&cluster, 2, "after");
    (0..3).for_each(|node| assert!(cluster.terminate(node).success()));
    let mut check = Command::new(paxos_harness::programs::check());
    let output = check.current_dir(&cluster.directory).args(["replay", arguments[1]]).output().expect("it is built");
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

#[test]
fn a_node_comes_back_after_an_unreadable_sector() {
    let mut cluster = start_three_nodes(&[("snapshot_every", json!(16))]);
    let library = cluster.directory.path().join("bad_sector.so");
    let source = workspace().join("tests/node/identity/bad_sector.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status().unwrap().success());
    until("a write", || cluster.put(0, "long", &"v".repeat(5 * PAGE), None).filter(|answer| answer.status == 200));
    (0..20).for_each(|_| write(&cluster, 0, "kept"));
    // `None` is a page amid the long value. After a repair, no free page has a copy of that.
    for (file, page) in [("data.mdb", Some(1)), ("data.mdb", None), ("peers.json", Some(0)), ("lock.mdb", Some(0))] {
        (0..20).for_each(|_| write(&cluster, 1, "kept"));
        let old = stop(&mut cluster, 1);
        let path = cluster.data(1).join(file);
        let page = page.or_else(|| fs::read(&path).unwrap().chunks(PAGE).rposition(|page| page == [b'v'; PAGE]));
        let mut command = cluster.command(1);
        command.env("LD_PRELOAD", &library).env("BAD_PAGE", page.unwrap().to_string());
        cluster.start_as(1, command.env("BAD_INODE", path.metadata().unwrap().ino().to_string()));
        if file == "lock.mdb" {
            until("the warning", || {
                fs::read_to_string(cluster.log(1)).ok()?.find("lock.mdb is overwritten with zeros")
            });
        } else {
            until_repaired(&cluster, 1, &old);
            let aside = cluster.directory.path().join(old.as_str().unwrap());
            fs::rename(cluster.data(1).join("damaged"), aside).unwrap();
        }
        assert_healthy(&cluster, &[1], "kept");
    }
}

#[test]
fn every_kind_of_page_is_repaired() {
    // Branches, leaves, overflow pages, and meta pages.
    assert_each_is_repaired(&[
        |data| zero_pages(data, 1),
        |data| zero_pages(data, 2),
        |data| zero_pages(data, 4),
        |data| zero_pages(data, 8),
        zero_free_list,
    ]);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn every_kind_of_record_is_repaired() {
    assert_each_is_repaired(&[
        |data| flip_after(data, b"a value: "),
        // The lengths of the keys of sessions, and of slots.
        |data| flip_after(data, &[0, 0, 12, 0, 0, 0, 0, 0]),
        |data| flip_after(data, &[0, 0, 8, 0, 0, 0, 0, 0]),
        |data| flip_after(data, b"identity"),
        |data| flip_after(data, b"marks"),
        |data| flip_after(data, b"settings"),
        |data| flip_after(data, b"stamp"),
        |data| flip_after(data, b"journal"),
    ]);
}

#[test]
fn two_damaged_nodes_of_three_touch_nothing_and_lose_nothing() {
    let mut cluster = start_three_nodes(&[]);
    stop(&mut cluster, 0);
    write(&cluster, 1, "only on the damaged nodes");
    let stores = [1, 2].map(|node| stop(&mut cluster, node));
    let sound = files(&cluster.data(1));
    let damaged = [1, 2].map(|node| {
        zero_last_record(&cluster.data(node));
        files(&cluster.data(node))
    });
    (0..3).for_each(|node| cluster.start(node));
    for node in [1, 2] {
        assert!(until_fenced(&cluster, node).contains("node recover"));
    }
    assert_ne!(cluster.ask(0, "GET", "/kvstore/k?timeout_ms=4000", None).expect("an answer").status, 200);
    assert!([1, 2].map(|node| files(&cluster.data(node))) == damaged && !cluster.data(1).join("damaged").exists());
    // The damage at node 1 turns out to be temporary: its journal is intact again.
    assert!(cluster.terminate(1).success());
    fs::write(cluster.data(1).join("journal"), sound["journal"].as_ref().expect("it was there")).expect("a file");
    cluster.start(1);
    until_repaired(&cluster, 2, &stores[1]);
    assert_healthy(&cluster, &[0, 1, 2], "only on the damaged nodes");
}

#[test]
fn a_joined_node_is_repaired_unless_repair_is_off_or_files_of_an_earlier_repair_remain() {
    let mut cluster = grow_to_three_nodes(1);
    write(&cluster, 0, "v");
    let old = stop(&mut cluster, 2);
    zero_last_record(&cluster.data(2));
    assert!(assert_start_fails(&cluster, 2, &["--no-repair"]).contains("--no-repair"));
    cluster.start(2);
    until_repaired(&cluster, 2, &old);
    assert_healthy(&cluster, &[2], "v");
    stop(&mut cluster, 2);
    zero_last_record(&cluster.data(2));
    assert!(assert_start_fails(&cluster, 2, &[]).contains("earlier repair"));
}

#[test]
fn a_damaged_old_copy_is_repaired() {
    let mut cluster = start_three_nodes(&[]);
    let old = stop(&mut cluster, 1);
    let copy = cluster.directory.path().join("copy");
    copy_data(&cluster.data(1), &copy);
    cluster.start(1);
    [0, 2].into_iter().for_each(|node| crate::identity::until_handshake_recorded(&cluster, node, 1));
    stop(&mut cluster, 1);
    fs::remove_dir_all(cluster.data(1)).and_then(|()| fs::rename(copy, cluster.data(1))).expect("it can be moved");
    zero_last_record(&cluster.data(1));
    cluster.start(1);
    until_repaired(&cluster, 1, &old);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn the_scrub_reports_damage_and_the_next_affected_commit_begins_the_repair() {
    let cluster = start_three_nodes(&[("snapshot_every", json!(64))]);
    until("a scrub", || metric(&cluster, 1, "paxos_scrubs_total").filter(|scrubs| *scrubs > 0.0));
    assert_eq!(metric(&cluster, 1, "paxos_store_damaged"), Some(0.0));
    let old = disk_id(&cluster, 1).expect("it runs");
    let file = cluster.data(1).join("data.mdb");
    let file = fs::File::options().write(true).open(file).expect("the file is there");
    // The root of the list of tables, in both meta pages.
    [132, PAGE as u64 + 132].into_iter().for_each(|at| file.write_all_at(&[1], at).expect("it can be written"));
    until("the gauge", || metric(&cluster, 1, "paxos_store_damaged").filter(|damaged| *damaged == 1.0));
    let (status, output, _) = kv(&cluster.http_addresses[..1], &["doctor"]);
    assert!(status == 1 && output.contains("node 1 has damaged files"), "{output}");
    assert_eq!(disk_id(&cluster, 1).as_ref(), Some(&old), "a scrub only reports");
    (0..140).for_each(|_| write(&cluster, 0, "v"));
    until_repaired(&cluster, 1, &old);
    assert_healthy(&cluster, &[1], "v");
}

#[test]
fn a_new_node_is_ready_once_it_can_be_repaired() {
    let cluster = Cluster::started(3, &[]);
    // A short deadline ends amid the registration.
    for (node, path) in ["/readyz?timeout_ms=20", "/readyz?timeout_ms=200", "/readyz"].into_iter().enumerate() {
        until("readiness", || cluster.ask(node, "GET", path, None).filter(|it| it.status == 200));
        assert_eq!(identity_record(&cluster, node).unwrap()["is_repairable"], true);
    }
}
