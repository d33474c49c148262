//! Tests what deployment tools expect of `paxos-etcd`: files, log lines, notifications and exit
//! statuses. `tests/etcd/swap.py` tests replacing the binary of a real etcd.

#![allow(clippy::disallowed_types, reason = "the tests lock files as etcd does")]

use super::swap::{Members, assert_refused};
use crate::access::security::{create_certificates, tls};
use paxos_harness::programs::copy_data;
use paxos_harness::programs::workspace;
use paxos_harness::{Cluster, request, until};
use serde_json::json;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;

const FORCE: &[&str] = &["--force-new-cluster"];
const CONNECTED: &str = "established TCP streaming connection with remote peer";
const REMOVED: &str = "the member has been permanently removed from the cluster";

impl Members {
    fn start_with_data(count: usize) -> (Members, String) {
        let mut members = Members::new(count);
        let list = members.list(0..count);
        (0..count).for_each(|n| members.start(n, &list, &[]));
        (0..count).for_each(|n| members.until_logged(n, CONNECTED));
        members.put(0, "old");
        (members, list)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.directory.path().join(name)
    }

    fn until_logged(&self, n: usize, words: &str) {
        until(words, || self.log(n).find(words));
    }

    fn restart(&mut self, n: usize, list: &str, flags: &[&str]) {
        self.cluster.kill(n);
        self.start(n, list, flags);
        self.until_ready(n);
    }
}

/// The archive has the directory of an etcd 3.5.30 that put the key `old`, was restarted, answered
/// a health check, and was killed. `lagging` is its `db` from before the put.
#[test]
fn a_single_etcd_member_is_imported_only_when_no_write_can_be_lost() {
    let mut members = Members::new(1);
    let list = members.list([0]);
    let archive = workspace().join("tests/node/etcd/killed_etcd.tar.gz");
    assert!(Command::new("tar").arg("xzf").arg(archive).current_dir(members.path("")).status().unwrap().success());
    let names = ["snap/db", "wal/0000000000000000-0000000000000000.wal"];
    let read = |folder: PathBuf| names.map(|name| fs::read(folder.join(name)).unwrap());
    let member = members.path("m0.etcd/member");
    let before = read(member.clone());
    let lagging = fs::read(members.path("lagging")).unwrap();
    let mut altered = before[1].clone();
    altered[before[1].windows(3).position(|it| it == b"old").unwrap()] ^= 1;
    for (file, wrong, why) in [(0, lagging, "its db has applied entry"), (1, altered, "damaged")] {
        fs::write(member.join(names[file]), wrong).unwrap();
        assert_refused(members.command(0, &list, &[]), why);
        fs::write(member.join(names[file]), &before[file]).unwrap();
    }
    let running = File::open(member.join("snap/db")).unwrap();
    running.lock().unwrap();
    assert_refused(members.command(0, &list, &[]), "still running");
    running.unlock().unwrap();
    let taken = TcpListener::bind(&members.cluster.http_addresses[0]).unwrap();
    assert_refused(members.command(0, &list, &[]), "cannot listen");
    drop(taken);
    assert!(read(member.clone()) == before && fs::read_dir(&member).unwrap().count() == 2);

    members.start(0, &list, FORCE);
    members.restart(0, &list, &[]);
    assert!(members.has_key(0, "old") && read(member.join("before-swap/member")) == before);
    assert!(fs::read_to_string(member.join("snap/db")).unwrap().contains("etcdctl snapshot save"));
}

#[test]
fn a_cluster_grows_although_force_new_cluster_is_still_set() {
    let (mut members, list) = Members::start_with_data(2);
    members.cluster.kill(1);
    members.restart(0, &list, FORCE);
    members.until_listed(0, &[0]);
    assert!(members.has_key(0, "old") && members.path("m0.etcd/member/before-recovery/data.mdb").exists());
    members.start(1, &list, &[]);
    members.until_logged(1, r#""error":"cluster ID mismatch""#);
    assert!(!members.log(0).contains("ID mismatch"));

    members.cluster.kill(1);
    members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[1]]}));
    members.start(1, &list, &["--initial-cluster-state=existing", "--data-dir=added", FORCE[0]]);
    members.until_ready(1);
    members.restart(0, &list, FORCE);
    members.restart(1, &list, &["--data-dir=added", FORCE[0]]);
    members.until_listed(0, &[0, 1]);

    // The first start recovers again, and the last one finds a cluster of one.
    members.restart(0, &list, &[]);
    members.cluster.kill(1);
    [FORCE, &[], FORCE].into_iter().for_each(|flags| members.restart(0, &list, flags));
    members.until_listed(0, &[0]);
    assert!(members.has_key(0, "old") && !members.path("m0.etcd/member/before-recovery-3").exists());
}

#[test]
fn force_new_cluster_is_refused_beside_a_running_majority_except_on_a_copy() {
    let (mut members, list) = Members::start_with_data(3);
    members.cluster.kill(0);
    assert_refused(members.command(0, &list, FORCE), "has not lost its majority");
    copy_data(&members.path("m0.etcd"), &members.path("copy"));
    members.start(0, &list, &[]);
    members.until_listed(0, &[0, 1, 2]);

    let recover = ["recover", "copy", "--into", "drill", "--accept-lost-writes"];
    let recovered = members.cluster.node(&recover);
    assert!(recovered.status.success(), "{recovered:?}");
}

#[test]
fn a_start_that_fails_neither_forces_a_cluster_nor_counts_as_the_previous_one() {
    let (mut members, list) = Members::start_with_data(2);
    let fail = |members: &mut Members, flags: &[&str]| {
        members.cluster.kill(0);
        let files = || fs::read_dir(members.path("m0.etcd/member")).unwrap().count();
        let before = files();
        let _taken = TcpListener::bind(&members.cluster.http_addresses[0]).unwrap();
        assert_refused(members.command(0, &list, flags), "cannot listen");
        assert_eq!(files(), before);
    };
    members.cluster.kill(1);
    fail(&mut members, FORCE);
    (0..2).for_each(|n| members.start(n, &list, &[]));
    members.until_listed(0, &[0, 1]);
    members.cluster.kill(1);
    members.restart(0, &list, FORCE);
    fail(&mut members, &[]);
}

#[test]
fn an_interrupted_force_new_cluster_completes_only_if_the_old_data_was_set_aside() {
    let (mut members, list) = Members::start_with_data(2);
    members.cluster.kill(1);
    members.restart(0, &list, FORCE);
    members.cluster.kill(0);
    let member = members.path("m0.etcd/member");
    let rename = |from: &str, to: &str| fs::rename(member.join(from), member.join(to)).unwrap();
    rename("paxos", "paxos.new");
    rename("before-recovery", "lost");
    assert_refused(members.command(0, &list, &[]), "may lack later writes");
    rename("lost", "before-recovery");
    members.start(0, &list, &[]);
    members.until_listed(0, &[0]);
    assert!(members.has_key(0, "old"));
}

#[test]
fn the_only_member_with_the_data_does_not_log_a_cluster_id_mismatch() {
    let (mut members, _) = Members::start_with_data(2);
    members.restart(1, &members.list([1]), &["--data-dir=other", "--initial-cluster-token=other"]);
    members.until_logged(0, "this node was rejected");
    let uptime = || members.get(0, "/status").1["uptime_seconds"].as_u64().unwrap();
    let end = uptime() + 2;
    until("several chances of that line", || (uptime() >= end).then_some(()));
    assert!(!members.log(0).contains("ID mismatch"));
}

#[test]
fn a_member_reports_that_it_is_ready_once_it_serves_and_has_its_files() {
    let mut members = Members::new(2);
    let list = members.list(0..2);
    let manager = UnixDatagram::bind(members.path("notify")).unwrap();
    manager.set_nonblocking(true).unwrap();
    let is_ready = || {
        let mut notification = [0; 99];
        std::iter::from_fn(|| manager.recv(&mut notification).ok().map(|_| notification.starts_with(b"READY=1")))
            .any(|it| it)
    };
    let mut command = members.command(0, &list, &["--log-outputs=etcd.log"]);
    command.env("NOTIFY_SOCKET", members.path("notify"));
    members.cluster.start_as(0, &mut command);
    assert!(members.get(0, "/readyz?timeout_ms=200").0 != 200 && !is_ready());
    members.start(1, &list, &[]);
    until("the notification", || is_ready().then_some(()));
    assert!(members.path("m0.etcd/member/snap/db").is_file() && members.path("m0.etcd/member/wal").is_dir());
    assert!(members.put(0, "k")["header"].is_object());
    until("the line", || fs::read_to_string(members.path("etcd.log")).ok()?.find("ready to serve client requests"));

    let has_finding = || members.get(0, "/diagnosis").1.to_string().contains(r#""code":"client_at_peer_port""#);
    assert!(!has_finding() && request(&format!("{}/v3/auth/enable", members.peers[0]), "POST", None).is_none());
    until("the finding", || has_finding().then_some(()));

    members.cluster.kill(0);
    fs::remove_dir_all(members.path("m0.etcd/member/paxos")).unwrap();
    assert_refused(members.command(0, &list, &[]), "placeholder without data");
}

#[test]
fn a_removed_member_says_so_and_exits_whether_it_ran_or_not() {
    let (mut members, list) = Members::start_with_data(3);
    let listed = members.until_listed(0, &[0, 1, 2]);
    assert!(members.cluster.terminate(2).success());
    for n in [2, 1] {
        let removal = json!({"ID": listed[n]["ID"]});
        until("the removal", || members.post(0, "cluster/member/remove", removal.clone()).get("header").cloned());
    }
    members.start(2, &list, &[]);
    for n in [1, 2] {
        assert!(members.cluster.reap(n).success() && members.log(n).contains(REMOVED));
    }
    assert!(members.has_key(0, "old") && !members.log(0).contains(REMOVED));
}

#[test]
fn a_lone_member_starts_with_the_peer_certificate_of_another_address() {
    let issuer = Cluster::new(1, &[("tls", tls("required", "required"))]);
    create_certificates(&issuer);
    let files = [("cert", "node0.pem"), ("key", "node0.key"), ("trusted-ca", "ca.pem")];
    let files =
        files.map(|(flag, file)| format!("--peer-{flag}-file={}/tls/{file}", issuer.directory.path().display()));
    let mut members = Members::new(1);
    members.peers[0] = members.peers[0].replace("http", "https");
    let moved = members.peers[0].replace("127.0.0.1", "127.0.0.2");
    let flags = [&*files[0], &files[1], &files[2], &format!("--initial-advertise-peer-urls={moved}")];
    let with_peer = format!("m0={moved},m1=https://{}", members.cluster.address());
    assert_refused(members.command(0, &with_peer, &[&flags[..], &["--data-dir=pair"]].concat()), "not to 127.0.0.2");
    members.start(0, &members.list([0]), &flags[..3]);
    members.until_ready(0);
    members.put(0, "old");
    members.restart(0, &format!("m0={moved}"), &flags);
    assert!(members.has_key(0, "old"));
}

#[test]
fn a_client_that_trusts_the_automatic_certificate_does_so_after_a_restart() {
    let mut members = Members::new(1);
    let url = format!("https://{}", members.cluster.http_addresses[0]);
    let flags = ["--auto-tls", "--listen-client-urls", &url, "--advertise-client-urls", &url];
    let default = "default=http://localhost:2380";
    members.start(0, default, &flags);
    fs::copy(members.path("m0.etcd/fixtures/client/cert.pem"), members.path("trusted.pem")).unwrap();
    members.cluster.kill(0);
    members.start(0, default, &flags);
    let mut curl = Command::new("curl");
    curl.args(["-sf", "--noproxy", "*", &format!("{url}/livez"), "--cacert"]).arg(members.path("trusted.pem"));
    assert!(curl.output().unwrap().status.success());
}
