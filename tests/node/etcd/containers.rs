//! Tests the flags of `paxos-etcd` that the Compose file and the Helm chart use.

use super::swap::{Members, assert_refused};
use paxos_harness::{kv, request, until};
use serde_json::json;
use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

/// A member that is killed when this is dropped.
struct SpawnedMember(Child);

impl Drop for SpawnedMember {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Members {
    /// Returns the command of member `n` as in the Compose file, with a bootstrap marker file.
    fn with_marker(&self, n: usize, list: &str) -> Command {
        let mut command = self.command(n, list, &["--initial-cluster-state=existing"]);
        command.env("ETCD_BOOTSTRAP_ONCE", ".");
        command
    }

    fn start_with_marker(&mut self, n: usize, list: &str) {
        self.cluster.start_as(n, &mut self.with_marker(n, list));
    }

    /// Starts a member that may wait before it serves, and returns once it has logged `words`.
    fn spawn_until_logged(&self, mut command: Command, words: &str) -> SpawnedMember {
        let log = tempfile::NamedTempFile::new_in(self.cluster.directory.path()).unwrap();
        let member = SpawnedMember(command.stdout(Stdio::null()).stderr(log.reopen().unwrap()).spawn().unwrap());
        until(words, || fs::read_to_string(&log).unwrap().find(words));
        member
    }

    fn can_log_in(&self, n: usize, password: &str) -> bool {
        self.post(n, "auth/authenticate", json!({"name": "root", "password": password}))["token"].is_string()
    }
}

#[test]
fn a_member_starts_with_require_checked_exactly_if_it_is_checked() {
    let mut members = Members::new(1);
    let mut command = members.command(0, &members.list([0]), &[]);
    command.env("ETCD_REQUIRE_CHECKED", "true");
    if paxos::checked_build::is_checked() {
        members.cluster.start_as(0, &mut command);
        members.until_ready(0);
        assert!(!members.log(0).contains("ETCD_REQUIRE_CHECKED"));
    } else {
        assert_refused(command, "--require-checked: ");
    }
    assert_refused(members.command(0, &members.list([0]), &["--require-checked="]), "must be true or false");
}

#[test]
fn members_that_have_lost_their_disks_do_not_bootstrap_again() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    let root = members.cluster.directory.path().to_owned();
    let taken = TcpListener::bind(&members.cluster.http_addresses[0]).unwrap();
    assert_refused(members.with_marker(0, &list), "cannot listen");
    assert!(!root.join("m0").exists());
    drop(taken);

    (0..3).for_each(|n| members.start_with_marker(n, &list));
    (0..3).for_each(|n| members.until_ready(n));
    members.put(0, "old");
    (0..3).for_each(|n| members.cluster.kill(n));
    fs::rename(root.join("m0.etcd"), root.join("m0.aside")).unwrap();
    drop(members.spawn_until_logged(members.with_marker(0, &list), "./m0 shows that it has started before"));

    members.start_with_marker(1, &list);
    members.start_with_marker(2, &list);
    members.until_ready(1);
    assert!(members.has_key(1, "old"));
    assert_refused(members.with_marker(0, &list), "has already been bootstrapped");
    assert_refused(members.command(0, &list, &["--bootstrap-once=unmounted/m0"]), "directory does not exist");

    let address = members.peers[0].trim_start_matches("http://");
    let (status, _, advice) = kv(&members.cluster.http_addresses[1..], &["member", "replace", "0", address]);
    assert!(status == 0 && advice.contains("--initial-cluster-state existing"), "{status}: {advice}");
    members.start_with_marker(0, &list);
    members.until_listed(1, &[1, 2, 0]);
    members.until_ready(0);
    assert!(members.has_key(0, "old"));
}

#[test]
fn the_state_new_forms_no_second_cluster_unless_a_majority_is_declared_enough() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    let root = members.cluster.directory.path().to_owned();
    (0..3).for_each(|n| members.start(n, &list, &[]));
    members.until_listed(2, &[0, 1, 2]);
    members.put(2, "old");
    (0..3).for_each(|n| members.cluster.kill(n));

    for n in [0, 1] {
        fs::rename(root.join(format!("m{n}.etcd")), root.join(format!("m{n}.aside"))).unwrap();
        members.start(n, &list, &[]);
    }
    until("the wait", || members.log(0).find("waits for node 2."));
    assert_eq!(members.get(0, "/kvstore/old?timeout_ms=1000").0, 503);

    (0..2).for_each(|n| members.cluster.kill(n));
    (0..2).for_each(|n| members.start(n, &list, &["--bootstrap-with-all=false"]));
    members.until_ready(0);
    assert!(!members.has_key(0, "old"));
}

#[test]
fn a_cluster_with_a_root_password_is_never_open() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    let file = members.cluster.directory.path().join("password");
    let flag = "--initial-root-password-file=password";
    assert_refused(members.command(0, &list, &[flag]), "--initial-root-password-file password: ");
    assert_refused(members.command(0, &list, &["--initial-root-password-file="]), "the path of a file");
    for (content, why) in [("\n".into(), "it is empty"), ("a\nb".into(), "one line"), ("x".repeat(73), "72 bytes")] {
        fs::write(&file, content).unwrap();
        assert_refused(members.command(0, &list, &[flag]), why);
    }

    fs::write(&file, "\u{feff}first secret\r\n").unwrap();
    let probes = members.cluster.address();
    members.start(0, &list, &[flag, &format!("--listen-metrics-urls=http://{probes}")]);
    assert_eq!(request(&format!("http://{probes}/livez"), "GET", None).unwrap().status, 200);
    assert_eq!(members.get(0, "/status").0, 0, "without a quorum, nobody has enabled authentication");
    (1..3).for_each(|n| members.start(n, &list, &[flag]));
    for n in 0..3 {
        let first_answer = until("an answer", || Some(members.get(n, "/kvstore/").0).filter(|status| *status != 0));
        assert_eq!(first_answer, 401);
        assert!(members.can_log_in(n, "first secret"));
    }
    until("the audit record that authentication was enabled", || {
        let logs: String = (0..3).map(|n| members.log(n)).collect();
        logs.lines().any(|line| line.contains("enforce") && line.contains("done")).then_some(())
    });

    fs::write(&file, "second secret").unwrap();
    (0..3).for_each(|n| members.cluster.kill(n));
    (0..3).for_each(|n| members.start(n, &list, &[flag]));
    (0..3).for_each(|n| members.until_ready(n));
    assert!(members.can_log_in(0, "first secret") && !members.can_log_in(0, "second secret"));
}
