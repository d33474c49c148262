//! Tests the swap and `--force-new-cluster` on directories that are mounts or symbolic links. Each
//! must finish, or refuse and change nothing.

use super::swap::Members;
use crate::disks::mount_namespace::MountNamespace;
use paxos_harness::programs::workspace;
use paxos_harness::{program, text};
use std::fs;
use std::process::Command;

const FORCE: &str = "--force-new-cluster";
const SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// The stopped member `m0`, whose data has the key `old`.
struct Host {
    members: Members,
    mounts: MountNamespace,
}

impl Host {
    /// The member is an etcd, and the only member of its cluster.
    fn of_etcd() -> Option<Host> {
        let members = Members::new(1);
        let mounts = MountNamespace::new(members.cluster.directory.path())?;
        let archive = workspace().join("tests/node/etcd/killed_etcd.tar.gz");
        mounts.assert_succeeds(Command::new("tar").arg("xzf").arg(archive));
        Some(Host { members, mounts })
    }

    /// The member has lost its only peer.
    fn of_survivor() -> Option<Host> {
        let mut members = Members::new(2);
        let mounts = MountNamespace::new(members.cluster.directory.path())?;
        (0..2).for_each(|n| members.start(n, &members.list(0..2), &[]));
        members.until_ready(0);
        assert!(members.put(0, "old")["header"].is_object());
        (0..2).for_each(|n| members.cluster.kill(n));
        Some(Host { members, mounts })
    }

    fn command(&self, flags: &[&str]) -> Command {
        self.members.command(0, &self.members.list([0]), flags)
    }

    #[track_caller]
    fn assert_refused(&self, flags: &[&str], why: &str) {
        self.mounts.assert_refused(&self.command(flags), ".", why);
    }

    #[track_caller]
    fn assert_serves(&mut self, flags: &[&str]) {
        let mut command = self.mounts.enter(&self.command(flags));
        self.members.cluster.start_as(0, &mut command);
        self.members.until_ready(0);
        assert!(self.members.has_key(0, "old") && self.members.put(0, "new")["header"].is_object());
        self.members.cluster.kill(0);
    }
}

#[test]
fn a_swap_keeps_etcds_files_from_other_mounts_without_copying_their_zeros() {
    let Some(mut host) = Host::of_etcd() else { return };
    host.mounts.run(&["mv m0.etcd/member/wal wal", &format!("truncate -s 64000000 wal/{SEGMENT}")]);
    host.mounts.mount_disk("m0.etcd", 32);
    host.mounts.run(&["mount --bind m0.etcd/member/snap m0.etcd/member/snap", "mkdir m0.etcd/member/snap/lost+found"]);
    let read = |host: &Host, files: [&str; 2]| files.map(|file| fs::read(host.mounts.path(file)).unwrap());
    let before = read(&host, ["m0.etcd/member/snap/db", &format!("wal/{SEGMENT}")]);
    host.assert_serves(&["--wal-dir=wal"]);
    let kept = "m0.etcd/member/before-swap/member";
    assert!(read(&host, [&format!("{kept}/snap/db"), &format!("{kept}/wal/{SEGMENT}")]) == before);
}

#[test]
fn a_swap_counts_the_copies_of_files_on_another_mount_of_the_same_file_system() {
    let Some(mut host) = Host::of_etcd() else { return };
    fs::write(host.mounts.path("m0.etcd/member/snap/1.snap"), vec![1; 12 << 20]).unwrap();
    host.mounts.mount_disk("m0.etcd", 20);
    host.mounts.run(&["mount --bind m0.etcd/member/snap m0.etcd/member/snap"]);
    host.assert_refused(&[], "for copies of etcd's files");
    host.mounts.run(&["mount -o remount,size=28m m0.etcd"]);
    host.assert_serves(&[]);
}

#[test]
fn a_swap_checks_the_disk_on_which_the_store_will_be() {
    let Some(mut host) = Host::of_etcd() else { return };
    host.mounts.mount_disk("m0.etcd", 2);
    host.mounts.run(&["ln -s ../../volume m0.etcd/member/paxos"]);
    host.assert_refused(&[], "is a symbolic link to ../../volume, which does not exist");
    host.mounts.mount_disk("volume", 4);
    host.mounts.run(&["mkdir volume/lost+found"]);
    host.assert_refused(&[], "member/paxos has 4 MiB of free space");
    host.mounts.run(&["mount -o remount,size=32m,ro volume"]);
    host.assert_refused(&[], "Mount its file system read-write");
    host.mounts.run(&["mount -o remount,rw volume"]);
    host.assert_serves(&[]);
}

#[test]
fn a_swap_that_cannot_replace_etcds_database_leaves_no_trace() {
    let Some(mut host) = Host::of_etcd() else { return };
    let db = "m0.etcd/member/snap/db";
    host.mounts.run(&[&format!("mount --bind {db} {db}")]);
    host.assert_refused(&[], "snap/db is a mount point");
    host.mounts.run(&[&format!("umount --lazy {db}")]);
    host.mounts.mount_disk("m0.etcd/member/snap", 1);
    let filler = host.mounts.path("m0.etcd/member/snap/other/filler");
    fs::create_dir(filler.parent().unwrap()).unwrap();
    assert!(fs::write(&filler, vec![1; 1 << 20]).is_err());
    host.assert_refused(&[], "No space left on device");
    fs::remove_file(filler).unwrap();
    host.assert_serves(&[]);
}

#[test]
fn a_member_does_not_start_empty_while_its_links_are_broken() {
    let Some(mut host) = Host::of_etcd() else { return };
    host.mounts.run(&[
        "mv m0.etcd/member unmounted",
        "mkdir m0.etcd/member",
        "ln -s ../snap ../wal m0.etcd/member",
        "ln -s nowhere m0.etcd/member/before-swap",
    ]);
    host.assert_refused(&[], "is a symbolic link to ../snap");
    host.mounts.run(&["mv unmounted/snap m0.etcd"]);
    host.assert_refused(&[], "is a symbolic link to ../wal");
    host.mounts.run(&["mv unmounted/wal m0.etcd"]);
    host.assert_serves(&[]);
}

#[test]
fn a_store_on_its_own_mount_is_not_forced_and_the_advised_recovery_works() {
    let Some(mut host) = Host::of_survivor() else { return };
    let store = "m0.etcd/member/paxos";
    host.mounts.run(&[&format!("mount --bind {store} {store}")]);
    host.assert_refused(&[FORCE], "run `node recover m0.etcd --into DIRECTORY`");
    host.mounts.run(&[
        &format!("umount --lazy {store}"),
        &format!("mv {store} volume"),
        &format!("ln -s ../../volume {store}"),
    ]);
    host.mounts.mount_disk("volume", 64);
    host.assert_refused(&[FORCE], "is a mount point or a link to another mount");
    let recover = ["recover", "m0.etcd", "--into=volume/new", "--accept-lost-writes"];
    host.mounts.assert_succeeds(Command::new(program("node")).args(recover));
    host.assert_serves(&["--data-dir=volume/new"]);
    host.assert_refused(&[FORCE], "/volume/new. To go back");
}

#[test]
fn a_forced_start_finishes_on_a_mounted_member_and_its_old_store_counts_as_retired() {
    let Some(mut host) = Host::of_survivor() else { return };
    host.mounts.mount_disk("m0.etcd/member", 16);
    host.assert_refused(&[FORCE], "the new store needs more than");
    host.mounts.run(&["mount -o remount,size=64m,ro m0.etcd/member"]);
    host.assert_refused(&[FORCE], "Mount its file system read-write");
    host.mounts.run(&["mount -o remount,rw m0.etcd/member"]);
    host.mounts.mount_disk("m0.etcd/member/paxos.new", 64);
    host.assert_refused(&[FORCE], "paxos.new is a mount point");
    host.mounts.run(&[
        "umount --lazy m0.etcd/member/paxos.new",
        "rmdir m0.etcd/member/paxos.new",
        "ln -s nowhere m0.etcd/member/paxos.new",
    ]);
    host.assert_serves(&[FORCE]);

    let old = "m0.etcd/member/before-recovery";
    let mut recover = Command::new(program("node"));
    recover.args(["recover", old, "--into=new", "--accept-lost-writes"]);
    host.mounts.assert_refused(&recover, ".", "/m0.etcd/member/paxos. Recover from there");
    let backup = host.mounts.assert_succeeds(Command::new(program("kv")).args(["backup", "--data", old, "-"]));
    assert!(text(&backup.stderr).contains("is retired"), "{backup:?}");
}

#[test]
fn a_first_start_without_space_leaves_the_directory_to_etcd() {
    let members = Members::new(1);
    let Some(mounts) = MountNamespace::new(members.cluster.directory.path()) else { return };
    mounts.mount_disk("m0.etcd", 1);
    Host { members, mounts }.assert_refused(&[], "a new store needs more than 2 MiB");
}
