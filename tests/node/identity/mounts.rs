//! Tests `node recover`, `node init`, `node replace` and `kv backup --data` on directories that are
//! mounts or symbolic links. Each must finish, or refuse and change nothing.

use crate::disks::mount_namespace::MountNamespace;
use crate::identity::{assert_healthy, write};
use paxos_harness::{Cluster, program, text};
use std::fs;
use std::process::Command;

const RECOVER: &str = "recover config.json 0 --into volume/a/new --accept-lost-writes";

fn node(arguments: &str) -> Command {
    let mut node = Command::new(program("node"));
    node.args(arguments.split(' '));
    node
}

/// Returns a stopped node that has written `value`, in as many revisions as `times`.
fn survivor(value: &str, times: usize) -> Option<(Cluster, MountNamespace)> {
    let mut cluster = Cluster::new(1, &[]);
    let mounts = MountNamespace::new(cluster.directory.path())?;
    cluster.init(0);
    cluster.start(0);
    (0..times).for_each(|_| write(&cluster, 0, value));
    assert!(cluster.terminate(0).success());
    Some((cluster, mounts))
}

/// Runs [`RECOVER`] and the command that it prints, and expects the new node to serve `value`.
fn assert_recovers(cluster: &mut Cluster, mounts: &MountNamespace, value: &str) {
    let printed = text(&mounts.assert_succeeds(&node(RECOVER)).stdout);
    let join = printed.lines().find_map(|line| line.strip_prefix("node join")).unwrap();
    cluster.start_as(0, &mut mounts.enter(&node(&format!("join{join}"))));
    assert_healthy(cluster, &[0], value);
    assert!(cluster.terminate(0).success());
}

#[test]
fn a_recovery_names_what_is_wrong_with_its_target() {
    let Some((mut cluster, mounts)) = survivor("kept", 1) else { return };
    let assert_refused = |why| mounts.assert_refused(&node(RECOVER), ".", why);
    mounts.run(&["ln -s disk volume"]);
    assert_refused("volume is a symbolic link to disk, which does not exist");
    mounts.run(&["touch disk"]);
    assert_refused("volume is not a directory");
    mounts.run(&["rm disk", "mkdir disk", "mount -t tmpfs -o size=32m,nr_inodes=8,ro tmpfs disk"]);
    assert_refused("Mount its file system read-write");
    mounts.run(&["mount -o remount,rw disk"]);
    assert_refused("free inodes");
    mounts.run(&["mount -o remount,nr_inodes=99 disk", "mkdir -p disk/a/new", "mount --bind data0 disk/a/new"]);
    assert_refused("the survivor's own directory");
    mounts.run(&["umount --lazy disk/a/new", "mount --bind -o ro data0 data0"]);
    mounts.assert_succeeds(Command::new(program("kv")).args(["backup", "--data=data0", "-"]));
    assert_recovers(&mut cluster, &mounts, "kept");
    // The read-only survivor has no marker, but its successor is beside the next target.
    assert!(!cluster.data(0).join("retired").exists());
    mounts.assert_refused(&node(&RECOVER.replace("new", "newer")), ".", "/volume/a/new. Recover from there");
}

#[test]
fn a_recovery_counts_the_history_and_leaves_an_earlier_attempt_in_place() {
    // The current value fits, but not with the 6 MB of its history.
    let value = "v".repeat(60_000);
    let Some((mut cluster, mounts)) = survivor(&value, 100) else { return };
    let why = "nothing was changed: the new store needs more than";
    mounts.mount_disk("volume", 14);
    mounts.assert_refused(&node(RECOVER), ".", why);
    mounts.run(&["mkdir -p -m 755 volume/a/new"]);
    mounts.assert_refused(&node(RECOVER), ".", why);

    // An earlier attempt would be moved aside, and keep its space.
    mounts.run(&["mount -o remount,size=64m volume"]);
    mounts.assert_succeeds(&node(&format!("{RECOVER} --revision-floor=1")));
    let files = fs::read_dir(mounts.path("volume/a/new")).unwrap();
    let used: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    mounts.run(&[&format!("mount -o remount,size={} volume", used + (14 << 20))]);
    mounts.assert_refused(&node(RECOVER), ".", why);
    mounts.run(&["mount -o remount,size=64m volume"]);
    assert_recovers(&mut cluster, &mounts, &value);
}

#[test]
fn a_survivor_on_a_full_disk_is_retired_with_or_without_its_reserve() {
    for (has_reserve, why) in [(true, "/volume/a/new. Recover from there"), (false, "is retired")] {
        let Some((mut cluster, mounts)) = survivor("kept", 1) else { return };
        mounts.mount_disk("data0", 16);
        if !has_reserve {
            mounts.run(&["rm data0/reserve"]);
        }
        assert!(fs::write(mounts.path("data0/filler"), vec![1; 16 << 20]).is_err());
        assert_recovers(&mut cluster, &mounts, "kept");
        mounts.assert_refused(&node(&RECOVER.replace("new", "newer")), ".", why);
    }
}

#[test]
fn init_and_replace_leave_a_directory_alone_that_they_cannot_use() {
    let cluster = Cluster::new(3, &[]);
    let Some(mounts) = MountNamespace::new(cluster.directory.path()) else { return };
    let init = node("init config.json 0");
    let replace = node("replace config.json 0 1");
    mounts.run(&["ln -s disk data0"]);
    mounts.assert_refused(&init, ".", "is a symbolic link to disk");
    mounts.assert_refused(&replace, ".", "is a symbolic link to disk");
    mounts.mount_disk("disk", 1);
    mounts.assert_refused(&init, ".", "there is no space for a store");
    mounts.run(&["mount -o remount,size=32m disk"]);
    mounts.assert_refused(&replace, ".", "holds no store");
    mounts.assert_succeeds(&init);
    mounts.run(&["mount -o remount,ro disk"]);
    mounts.assert_refused(&replace, ".", "Mount its file system read-write");
}

#[test]
fn a_backup_reads_a_stopped_node_whose_disk_has_no_space_for_the_reader_table() {
    let Some((_cluster, mounts)) = survivor("kept", 1) else { return };
    mounts.mount_disk("data0", 16);
    mounts.run(&["rm data0/lock.mdb"]);
    assert!(fs::write(mounts.path("data0/filler"), vec![1; 16 << 20]).is_err());
    let backup = mounts.assert_succeeds(Command::new(program("kv")).args(["backup", "--data=data0", "-"]));
    assert!(text(&backup.stdout).contains("kept"));
}
