//! Tests nodes whose disks fill up. Each node has its own small file system, which clients or
//! another process fill.

use paxos_harness::{Answer, Cluster, first_line, text, until};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

#[derive(Clone, Copy, Debug)]
enum Disk {
    /// A tmpfs of this size, in MiB.
    Tmpfs(usize),
    Ext4,
    Xfs,
}

impl Disk {
    /// A command that mounts such a file system at its first argument, and then runs the remaining
    /// arguments as a command. The mount ends with the process. Only tmpfs needs no privileges.
    fn command(self) -> Command {
        let on_image = |mib: usize, make: &str| {
            format!(
                "truncate -s {mib}m \"$0.image\" && /usr/sbin/{make} \"$0.image\" && mount -o loop \"$0.image\" \"$0\""
            )
        };
        let (user, mount) = match self {
            Disk::Tmpfs(mib) => {
                (&["--user", "--map-root-user"][..], format!("mount -t tmpfs -o mode=700,size={mib}m tmpfs \"$0\""))
            }
            Disk::Ext4 => (&[][..], on_image(96, "mkfs.ext4 -q -F -m 0 -b 4096")),
            Disk::Xfs => (&[][..], on_image(300, "mkfs.xfs -q -f")),
        };
        let mut command = Command::new("unshare");
        command.args(user).args(["--mount", "sh", "-c"]).arg(format!("{mount} && exec \"$@\""));
        command
    }
}

/// A node that runs on its own file system.
struct MountedNode {
    process: Child,
    /// The path at which the test process sees that file system.
    mount_path: PathBuf,
}

/// The nodes of a cluster. They are killed when this is dropped.
struct MountedNodes(Vec<MountedNode>);

impl Drop for MountedNodes {
    fn drop(&mut self) {
        for MountedNode { process: node, .. } in &mut self.0 {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

impl MountedNodes {
    /// Returns `None`, and prints the reason, if this machine does not allow the mounts.
    fn start(cluster: &Cluster, disk: Disk) -> Option<MountedNodes> {
        let tried = cluster.directory.path().join("tried");
        fs::create_dir(&tried).expect("a directory can be made");
        let refused = match disk.command().arg(tried).arg("true").output() {
            Ok(output) if output.status.success() => None,
            Ok(output) => Some(text(&output.stderr)),
            Err(error) => Some(error.to_string()),
        };
        if let Some(why) = refused {
            // The test runner hides the output of `println` unless a test fails.
            let _ = writeln!(std::io::stderr(), "SKIPPED: {disk:?} cannot be mounted here: {why}");
            return None;
        }
        let mut nodes = MountedNodes(Vec::new());
        for number in 0..cluster.http_addresses.len() {
            let data = cluster.data(number);
            let node = cluster.command(number);
            fs::create_dir(&data).expect("a data directory can be made");
            let mut command = disk.command();
            command.arg(&data).arg(node.get_program()).args(node.get_args());
            let log = File::create(cluster.log(number)).expect("a log file");
            let child = command.stdout(Stdio::piped()).stderr(log).spawn().expect("unshare runs");
            let mount_path = PathBuf::from(format!("/proc/{}/root{}", child.id(), data.display()));
            nodes.0.push(MountedNode { process: child, mount_path });
            let line = first_line(&mut nodes.0[number].process);
            assert!(line.contains("serves"), "node {number} says {line:?}");
        }
        until("a leader", || if_ok(cluster.ask(0, "GET", "/readyz", None)));
        Some(nodes)
    }

    /// Fills the file system of `node` as another process would, and leaves `left` bytes free.
    fn fill(&self, node: usize, left: u64) {
        let file =
            File::options().create(true).append(true).open(self.0[node].mount_path.join("other")).expect("a file");
        let free = || rustix::fs::fstatvfs(&file).map_or(0, |disk| disk.f_bavail * disk.f_frsize);
        let size = || file.metadata().expect("its size").len();
        for piece in [1 << 20, 4096] {
            while free() >= left + piece
                && rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), size(), piece).is_ok()
            {
            }
        }
    }

    fn free(&self, node: usize) {
        fs::remove_file(self.0[node].mount_path.join("other")).expect("the disk was filled");
    }

    fn signal(&self, node: usize, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.0[node].process.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()));
    }

    fn assert_all_running(&mut self, cluster: &Cluster) {
        for (number, MountedNode { process: node, .. }) in self.0.iter_mut().enumerate() {
            assert_eq!(
                node.try_wait().expect("a child"),
                None,
                "{}",
                text(&fs::read(cluster.log(number)).expect("a log"))
            );
        }
    }
}

fn if_ok(answer: Option<Answer>) -> Option<Answer> {
    answer.filter(|answer| answer.status == 200)
}

fn is_refused(answer: &Answer) -> bool {
    answer.status == 503 && answer.body["code"] == "store_full"
}

/// Clients fill all disks with values. Every node must still accept deletes, which then free enough
/// space for new values.
#[test]
fn clients_delete_their_way_out_of_full_disks() {
    const VALUE_BYTES: usize = 100_000;
    let cluster = Cluster::new(3, &[]);
    let Some(_nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(22)) else { return };
    let value = "v".repeat(VALUE_BYTES);
    let write = |key: usize| until("an answer", || cluster.put(key % 3, &key.to_string(), &value, None));
    let written = (0..1000).find(|key| write(*key).status != 200).expect("the disks are small");
    assert!((written..1000).any(|key| is_refused(&write(key))));
    // The rest of the disk is for the journal, for the reserve, and for deletes.
    assert!(written * VALUE_BYTES > 5 << 20, "{written} values fill a disk");
    for key in 0..written / 2 {
        until("a delete", || if_ok(cluster.ask(key % 3, "DELETE", &format!("/kvstore/{key}"), None)));
        assert_eq!(until("a read", || if_ok(cluster.get((key + 1) % 3, &key.to_string()))).body["val"], "");
    }
    for key in 0..written / 4 {
        until("room for a value", || if_ok(Some(write(key))));
    }
    assert_eq!(until("a read", || if_ok(cluster.get(0, &(written - 1).to_string()))).body["val"], value.as_str());
}

/// Both followers lose their free space while the leader has more values than their reserves hold.
fn assert_recovers_from_two_full_followers(disk: Disk, left: u64) {
    let cluster = Cluster::new(3, &[("request_timeout_ms", json!(3000))]);
    let Some(mut nodes) = MountedNodes::start(&cluster, disk) else { return };
    let value = "v".repeat(700_000);
    (0..16).for_each(|key| drop(until("a write", || if_ok(cluster.put(0, &format!("old/{key}"), &value, None)))));
    until("a lease", || {
        cluster.ask(0, "POST", "/leases", Some(json!({"ttl": 600, "id": 1}))).filter(|it| it.status < 500)
    });
    let leader = until("a leader", || cluster.status(0)?["leader"].as_u64()) as usize;
    let followers = [1, 2].map(|next| (leader + next) % 3);
    followers.into_iter().for_each(|node| nodes.fill(node, left));
    std::thread::scope(|scope| {
        for client in 0..20 {
            let cluster = &cluster;
            let value = &value;
            let is_over = move |key| {
                cluster.put(leader, &format!("new/{client}/{key}"), value, None).is_none_or(|it| it.status != 200)
            };
            scope.spawn(move || assert!((0..50).any(is_over), "the followers never get full"));
        }
    });
    until("the leader to refuse values", || cluster.put(leader, "more", &value, None).filter(is_refused));
    let delete = json!({"success": [{"delete": {"prefix": "old/"}}, {"delete": {"prefix": "new/"}}]});
    until("a read", || if_ok(cluster.get(leader, "old/0")));
    until("a renewal", || if_ok(cluster.ask(leader, "PUT", "/leases/1", None)));
    until("a delete", || if_ok(cluster.ask(leader, "POST", "/txn", Some(delete.clone()))));
    (0..3).for_each(|node| drop(until("room for a value", || if_ok(cluster.put(node, "again", &value, None)))));
    nodes.assert_all_running(&cluster);
}

#[test]
fn two_full_followers_are_emptied_on_tmpfs() {
    assert_recovers_from_two_full_followers(Disk::Tmpfs(64), 0);
}

/// With some space left, a write of LMDB ends early, and gives an error that names no cause.
#[test]
fn two_full_followers_are_emptied_on_ext4() {
    assert_recovers_from_two_full_followers(Disk::Ext4, 2300 << 10);
}

#[test]
fn two_full_followers_are_emptied_on_xfs() {
    assert_recovers_from_two_full_followers(Disk::Xfs, 2300 << 10);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_node_that_is_too_full_to_vote_gets_the_space_that_the_doctor_asks_for() {
    let cluster = Cluster::new(3, &[]);
    let Some(nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(256)) else { return };
    let leader = until("a leader", || cluster.status(0)?["leader"].as_u64()) as usize;
    let [small, other] = [1, 2].map(|next| (leader + next) % 3);
    let value = "v".repeat(1_000_000);
    let write = |key: usize| until("a write", || if_ok(cluster.put(leader, &key.to_string(), &value, None)));
    let doctor = || paxos_harness::programs::kv(&cluster.http_addresses, &["doctor", "--json"]).1;
    nodes.fill(small, 6 << 20);
    (0..50).for_each(|key| drop(write(key)));
    until("the advice", || doctor().find("Free space on its file system, including enough for the writes"));
    nodes.free(small);
    until("no critical finding", || (!doctor().contains("critical")).then_some(()));
    nodes.signal(other, "-KILL");
    write(50);
    assert_eq!(until("a read", || if_ok(cluster.get(small, "49"))).body["val"], value.as_str());
}

/// One follower is full while the others take more values than it has space for. Clients delete
/// most of them. With a short `tail`, that follower needs a snapshot.
fn assert_full_follower_catches_up(tail: u64, is_paused: bool) {
    let cluster = Cluster::new(3, &[("snapshot_every", json!(16)), ("tail", json!(tail))]);
    let Some(nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(160)) else { return };
    let leader = until("a leader", || cluster.status(0)?["leader"].as_u64()) as usize;
    let [small, other] = [1, 2].map(|next| (leader + next) % 3);
    let value = "v".repeat(1_000_000);
    let write = |key: usize, val: &str| until("a write", || if_ok(cluster.put(leader, &key.to_string(), val, None)));
    (0..20).for_each(|key| drop(write(key, &value)));
    nodes.fill(small, 6 << 20);
    (20..50).for_each(|key| drop(write(key, &value)));
    until("the follower to be full", || (cluster.status(small)?["too_full_to_vote"] == true).then_some(()));
    if is_paused {
        nodes.signal(small, "-STOP");
    }
    // The last three keys are new to the follower, and need the space of its reserve.
    (10..47).for_each(|key| drop(write(key, "")));
    (0..40).for_each(|_| drop(write(50, "tiny")));
    nodes.signal(small, "-CONT");
    until("the follower to have space", || (cluster.status(small)?["full"] == false).then_some(()));
    nodes.signal(other, "-KILL");
    write(50, "it needs the vote of that follower");
    assert_eq!(until("a read", || if_ok(cluster.get(small, "49"))).body["val"], value.as_str());
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_full_follower_catches_up_from_the_log() {
    assert_full_follower_catches_up(1024, false);
}

#[test]
fn a_full_follower_catches_up_from_a_snapshot() {
    assert_full_follower_catches_up(0, true);
}

#[test]
fn a_node_notices_space_that_comes_back_while_nobody_writes() {
    let cluster = Cluster::new(1, &[]);
    let Some(nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(64)) else { return };
    nodes.fill(0, 4 << 20);
    let value = "v".repeat(100_000);
    let is_full = || cluster.status(0).is_some_and(|status| status["full"] == true);
    let is_put_refused = |key: usize| cluster.put(0, &key.to_string(), &value, None).is_some_and(|it| is_refused(&it));
    assert!((0..200).any(|key| is_put_refused(key) && is_full()));
    nodes.free(0);
    until("the node to say so", || (cluster.status(0)?["full"] == false).then_some(()));
    assert!(if_ok(cluster.put(0, "k", &value, None)).is_some());
}

/// The other process also takes the space of the reserve file, so that commits fail.
#[test]
fn a_node_without_any_space_serves_local_reads() {
    let cluster = Cluster::new(1, &[("request_timeout_ms", json!(500))]);
    let Some(nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(32)) else { return };
    until("a write", || if_ok(cluster.put(0, "k", "shown", None)));
    fs::remove_file(nodes.0[0].mount_path.join("reserve")).expect("the node has a reserve");
    nodes.fill(0, 0);
    let value = "v".repeat(1 << 20);
    until("a commit to fail", || {
        cluster.put(0, "large", &value, None);
        fs::read_to_string(cluster.log(0)).ok()?.contains("the replica restarts").then_some(())
    });
    for path in ["/kvstore/k?consistency=local", "/range?prefix=k&consistency=local"] {
        let read = cluster.ask(0, "GET", path, None).expect("an answer");
        assert!(read.status == 200 && read.body.to_string().contains("shown"), "{read:?}");
    }
    nodes.free(0);
    until("room for a value", || if_ok(cluster.put(0, "large", &value, None)));
}

#[test]
fn a_recovery_onto_too_small_a_disk_is_refused_and_leaves_no_files() {
    let mut cluster = Cluster::started(1, &[]);
    // Each of these values takes a page, so only the finished database shows that 13 MiB are too
    // few.
    (0..600)
        .for_each(|key| drop(until("a write", || if_ok(cluster.put(0, &key.to_string(), &"v".repeat(2100), None)))));
    cluster.kill(0);
    let disk = cluster.directory.path().join("small");
    fs::create_dir(&disk).unwrap();
    if !Disk::Tmpfs(1).command().arg(&disk).arg("true").status().is_ok_and(|status| status.success()) {
        let _ = writeln!(std::io::stderr(), "SKIPPED: no tmpfs can be mounted here");
        return;
    }
    for (mib, fits) in [(8, false), (13, false), (20, true)] {
        let script = "touch small/new-token.json; \"$0\" recover data0 --into small --accept-lost-writes >&2; ls small";
        let mut command = Disk::Tmpfs(mib).command();
        command.arg(&disk).args(["sh", "-c", script]).arg(paxos_harness::program("node"));
        let output = command.current_dir(cluster.directory.path()).output().unwrap();
        let is_refused = text(&output.stderr).contains("the new store needs more than");
        let is_unchanged = text(&output.stdout).trim() == "new-token.json";
        assert_eq!((is_refused, is_unchanged), (!fits, !fits), "{mib} MiB: {output:?}");
    }
}

/// Until the delete is compacted, its history and its tombstones take more space than the keys.
#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn one_large_delete_of_small_values_frees_a_full_disk() {
    let cluster = Cluster::new(1, &[]);
    let Some(_nodes) = MountedNodes::start(&cluster, Disk::Tmpfs(24)) else { return };
    let txn = |operations: Vec<serde_json::Value>| cluster.ask(0, "POST", "/txn", Some(json!({"success": operations})));
    let put = |key: usize| json!({"put": {"key": format!("k{key:0480}"), "val": "v"}});
    let put_batch = |batch: usize| txn((batch * 100..batch * 100 + 100).map(put).collect());
    until("a write", || if_ok(put_batch(0)));
    assert!((1..1000).any(|batch| put_batch(batch).is_some_and(|it| is_refused(&it))));
    until("the delete", || if_ok(txn(vec![json!({"delete": {"prefix": "k"}})])));
    until("free space", || if_ok(put_batch(0)));
}
