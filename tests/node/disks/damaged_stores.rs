//! Tests damaged data directories. `node` and `logcat` must refuse each with a clear error, without
//! crashing and without changing a file.

use paxos_harness::programs::program;
use paxos_harness::{Cluster, until};
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::util::private_files::is_temporary_file_name;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output};

/// Runs `logcat` and `node` on the data directory of node 0. Both must refuse it. Returns the
/// node's error output.
fn assert_node_and_logcat_refuse(cluster: &Cluster) -> String {
    let log = Command::new(program("logcat")).arg(cluster.data(0)).output().expect("the program is built");
    let node = cluster.command(0).output().expect("the program is built");
    for output in [&log, &node] {
        assert_eq!(output.status.signal(), None, "{output:?}");
        assert!(!output.status.success(), "{output:?}");
    }
    let text = |output: &Output| String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!text(&node).contains("panicked") && !text(&log).contains("panicked"), "{node:?} {log:?}");
    assert!(text(&node).contains(&cluster.data(0).display().to_string()), "{node:?}");
    text(&node)
}

fn stopped_node_with_a_key() -> Cluster {
    let mut cluster = Cluster::started(1, &[]);
    assert_eq!(cluster.put(0, "k", &"v".repeat(100_000), Some(1)).expect("an answer").status, 200);
    cluster.kill(0);
    cluster
}

#[test]
fn a_truncated_database_is_refused_and_works_again_once_it_is_restored() {
    let mut cluster = stopped_node_with_a_key();
    let file = cluster.data(0).join("data.mdb");
    let whole = std::fs::read(&file).expect("a store");
    for length in [0, 100, 4096, 8192, whole.len() / 2, whole.len() - 4096] {
        std::fs::write(&file, &whole[..length]).expect("the file can be written");
        assert!(assert_node_and_logcat_refuse(&cluster).contains("truncated"), "{length} of {} bytes", whole.len());
        assert_eq!(std::fs::read(&file).expect("the file is there").len(), length, "the file is not changed");
    }
    std::fs::write(&file, &whole).expect("the file can be written");
    cluster.start(0);
    assert_eq!(until("the key", || cluster.get(0, "k").filter(|answer| answer.status == 200)).body["ver"], 1);
}

#[test]
fn a_missing_or_altered_journal_or_database_is_refused() {
    let cluster = stopped_node_with_a_key();
    // The latest writes are in the journal, and not yet in LMDB.
    let file = cluster.data(0).join("journal");
    let whole = std::fs::read(&file).expect("a journal");
    let mut altered = whole.clone();
    let value = whole.windows(64).position(|bytes| bytes.iter().all(|byte| *byte == b'v')).expect("the value");
    altered[value + 10] = b'w';
    std::fs::write(&file, altered).expect("the file can be written");
    assert!(assert_node_and_logcat_refuse(&cluster).contains("checksum"));
    std::fs::remove_file(&file).expect("the file is there");
    assert!(assert_node_and_logcat_refuse(&cluster).contains("missing"));
    std::fs::write(&file, whole).expect("the file can be written");
    let file = cluster.data(0).join("data.mdb");
    let whole = std::fs::read(&file).expect("a store");
    let mut meta = whole.clone();
    meta[..8192].rotate_left(4096);
    std::fs::write(&file, meta).expect("the file can be written");
    assert!(assert_node_and_logcat_refuse(&cluster).contains("damaged"));
    std::fs::write(&file, whole).expect("the file can be written");
    std::fs::write(cluster.data(0).join("peers.json"), "{}").expect("the file can be written");
    std::fs::remove_file(&file).expect("the file is there");
    assert!(assert_node_and_logcat_refuse(&cluster).contains("without the store"));
    assert!(!file.exists(), "no new file is made");
}

/// Runs node 0, which must refuse to start. Returns its error output.
fn assert_node_refuses(cluster: &Cluster) -> String {
    let node = cluster.command(0).output().expect("the program is built");
    assert_eq!(node.status.code(), Some(1), "{node:?}");
    String::from_utf8_lossy(&node.stderr).into_owned()
}

#[test]
fn a_used_data_directory_is_refused_without_an_intact_peers_file() {
    let mut cluster = stopped_node_with_a_key();
    let file = cluster.data(0).join("peers.json");
    let whole = std::fs::read_to_string(&file).expect("the file is there");
    std::fs::remove_file(&file).expect("the file is there");
    let why = assert_node_refuses(&cluster);
    assert!(why.contains("nodes[0].data") && why.contains("peers.json is missing"), "{why}");
    assert!(!file.exists(), "no new file is made");
    std::fs::write(&file, whole.replace("\"nodes\": 1", "\"nodes\": 3")).expect("the file can be written");
    let why = assert_node_refuses(&cluster);
    assert!(why.contains("peers.json is damaged") && why.contains("checksum"), "{why}");
    // The error message tells the operator to write this.
    std::fs::write(&file, r#"{"nodes": 1, "stores": {}}"#).expect("the file can be written");
    cluster.start(0);
    assert_eq!(until("the key", || cluster.get(0, "k").filter(|answer| answer.status == 200)).body["ver"], 1);
    assert_eq!(std::fs::read_to_string(&file).expect("the file is there"), whole);
}

#[test]
fn node_replace_is_refused_without_the_peers_file() {
    let mut cluster = Cluster::started(3, &[]);
    // A follower has perhaps not saved anything yet. After this write, node 0 has.
    assert_eq!(cluster.put(0, "k", "v", Some(1)).expect("an answer").status, 200);
    cluster.kill(0);
    let file = cluster.data(0).join("peers.json");
    std::fs::remove_file(&file).expect("the file is there");
    let replaced = cluster.node(&["replace", cluster.config.to_str().expect("text"), "0", "1"]);
    let why = String::from_utf8_lossy(&replaced.stderr);
    assert!(replaced.status.code() == Some(1) && why.contains("peers.json is missing"), "{why}");
    assert!(!file.exists());
}

#[test]
fn a_first_start_that_ended_before_anything_was_saved_is_begun_again() {
    let mut cluster = Cluster::new(1, &[]);
    drop(DiskStore::<paxos_store::Mvcc>::open(&cluster.data(0), "paxos", 0, 64 << 30).expect("the store can be made"));
    assert!(!cluster.data(0).join("peers.json").exists());
    cluster.start(0);
    assert!(cluster.data(0).join("peers.json").exists());
}

/// A node's files hold client data, so the node must make them private to the owner of the data
/// directory. The test first makes them readable by everybody. If it runs as root, it also gives
/// the directory to another user, who must then own all files in it.
#[test]
fn nobody_but_the_owner_of_a_data_directory_can_read_its_files() {
    const NOBODY: u32 = 65534;
    let mut cluster = stopped_node_with_a_key();
    let data = cluster.data(0);
    let trace = cluster.directory.path().join("trace");
    let is_root = std::os::unix::fs::chown(&data, Some(NOBODY), Some(NOBODY)).is_ok();
    let paths = || {
        let files = [&data, &trace].into_iter().filter_map(|directory| std::fs::read_dir(directory).ok()).flatten();
        // The kill may have left a temporary file, which was private from its creation.
        let files = files.map(|file| file.expect("a file")).filter(|file| !is_temporary_file_name(&file.file_name()));
        files.map(|file| file.path()).chain([data.clone()])
    };
    paths().for_each(|path| std::fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is ours"));
    cluster.start_with(0, &["--trace", trace.to_str().expect("text")]);
    assert_eq!(cluster.put(0, "k", "secret", None).expect("an answer").status, 200);
    assert!(cluster.terminate(0).success());
    for path in paths() {
        let metadata = path.metadata().expect("it is there");
        assert_eq!(metadata.mode() & 0o077, 0, "{}", path.display());
        if is_root && path.starts_with(&data) {
            assert_eq!(metadata.uid(), NOBODY, "{}", path.display());
        }
    }
    assert!(trace.read_dir().expect("a trace").next().is_some());
}

#[test]
fn a_second_process_is_refused_but_logcat_can_read_a_running_node() {
    let cluster = Cluster::started(1, &[]);
    let second = cluster.command(0).output().expect("the program is built");
    assert!(!second.status.success());
    let data = cluster.data(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..700 {
                let key = format!("k{number}");
                assert_eq!(cluster.put(0, &key, &"v".repeat(2000), None).expect("an answer").status, 200);
            }
        });
        while !writer.is_finished() {
            let log = Command::new(program("logcat")).arg(&data).output().expect("the program is built");
            assert!(log.status.success(), "{log:?}");
        }
    });
}
