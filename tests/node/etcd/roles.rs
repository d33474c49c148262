//! Tests etcd's users, roles, passwords and snapshots. `tests/etcd/snapshots.py` tests snapshots
//! with a real etcd.

use super::grpc::{Client, Message, PUT, RANGE, WATCH, message};
use super::one_node;
use crate::levels::until_ready;
use paxos_harness::{Cluster, kv, programs, until};
use std::fs;
use std::process::Command;

const FLAGS: [&str; 2] = ["--etcd-auth", "--etcd-snapshots"];

pub(super) fn auth(client: &Client, call: &str, request: Message) -> Result<Message, (u32, String)> {
    client.call(&format!("/etcdserverpb.Auth/{call}"), request).map_err(|(code, why)| (code as u32, why))
}

pub(super) fn two_strings(first: &str, second: &str) -> Message {
    message().with(1, first).with(2, second)
}

fn log_in(client: &Client, name: &str, password: &str) -> Client {
    client.with("token", &auth(client, "Authenticate", two_strings(name, password)).unwrap().text(2))
}

/// Adds the users `root` and `ann`, and enables authentication. Two grants together let `ann` read
/// the keys from `a` up to `c`. A third lets her write `w`.
pub(super) fn add_users(client: &Client) {
    let grant = |kind, key: &str, end: &str| {
        message().with(1, "clerk").with(2, message().with_number(1, kind).with(2, key).with(3, end))
    };
    for (call, request) in [
        ("UserAdd", two_strings("root", "of root")),
        ("UserGrantRole", two_strings("root", "root")),
        ("UserAdd", two_strings("ann", "of ann")),
        ("RoleAdd", message().with(1, "clerk")),
        ("RoleGrantPermission", grant(0, "a", "b")),
        ("RoleGrantPermission", grant(0, "b", "c")),
        ("RoleGrantPermission", grant(1, "w", "")),
        ("UserGrantRole", two_strings("ann", "clerk")),
        ("AuthEnable", message()),
    ] {
        auth(client, call, request).unwrap();
    }
}

fn assert_is_ann(ann: &Client) {
    let code = |path, request| ann.call(path, request).err().map(|(code, _)| code);
    let reads = [two_strings("a", "c"), two_strings("a", "d"), two_strings("w", "")].map(|range| code(RANGE, range));
    let writes = [two_strings("w", "v"), two_strings("a", "v"), two_strings("w", "v").with_number(4, 1)]
        .map(|put| code(PUT, put));
    assert_eq!([reads, writes], [[None, Some(7), Some(7)]; 2]);
}

fn start_cluster(count: usize, flags: &[&str]) -> (Cluster, Client) {
    let mut cluster = Cluster::new(count, &[]);
    (0..count).for_each(|node| cluster.start_with(node, flags));
    (0..count).for_each(|node| until_ready(&cluster, node));
    let client = Client::at(&cluster.http_addresses[0]);
    (cluster, client)
}

#[test]
fn creating_the_first_users_requires_the_etcd_auth_flag() {
    let cluster = one_node();
    let (code, why) =
        auth(&Client::at(&cluster.http_addresses[0]), "UserAdd", two_strings("root", "mine")).unwrap_err();
    assert!(code == 9 && why.contains("--etcd-auth"), "{why}");
}

#[test]
fn a_login_holds_at_every_node_until_its_password_changes_and_no_trace_has_a_hash() {
    let traces = tempfile::tempdir().unwrap();
    let flags = [FLAGS[0], "--trace", traces.path().to_str().unwrap()];
    let (mut cluster, anybody) = start_cluster(3, &flags);
    add_users(&anybody);
    let token = auth(&anybody, "Authenticate", two_strings("ann", "of ann")).unwrap().text(2);
    cluster.kill(2);
    cluster.start_with(2, &flags);
    until_ready(&cluster, 2);
    let at = |node: usize, token: &str| Client::at(&cluster.http_addresses[node]).with("token", token);
    (0..3).for_each(|node| assert_is_ann(&at(node, &token)));
    let forged = token.replacen("YW5u.", "cm9vdA.", 1);
    assert_eq!(at(0, &forged).call(RANGE, two_strings("a", "")).unwrap_err().0, 16);
    assert_eq!(auth(&at(0, &token), "UserGet", message().with(1, "ann")).unwrap().text(2), "clerk");
    for (call, request) in
        [("UserGrantRole", two_strings("ann", "root")), ("UserGet", message().with(1, "root")), ("UserList", message())]
    {
        assert_eq!(auth(&at(0, &token), call, request).unwrap_err().0, 7, "{call}");
    }

    let mut watch = at(1, &token).open(WATCH);
    watch.send(message().with(1, two_strings("a", "c")));
    watch.next().unwrap();
    auth(&log_in(&anybody, "root", "of root"), "UserChangePassword", two_strings("ann", "new")).unwrap();
    assert!(watch.next().unwrap().text(6).contains("invalid auth token"));
    assert_eq!(at(2, &token).call(PUT, two_strings("w", "v")).unwrap_err().0, 16);
    assert_is_ann(&log_in(&anybody, "ann", "new"));

    (0..3).for_each(|node| cluster.kill(node));
    let files = fs::read_dir(traces.path()).unwrap().map(|file| file.unwrap().path());
    for file in files.chain((0..3).map(|node| cluster.log(node))) {
        let text = fs::read_to_string(&file).unwrap();
        assert!(["$2a$", "of ann", "of root", &token].iter().all(|secret| !text.contains(secret)), "{file:?}");
    }
    assert!(Command::new(programs::check()).arg("replay").arg(traces.path()).output().unwrap().status.success());
}

#[test]
fn a_login_holds_at_a_node_that_has_yet_to_learn_of_any_user() {
    let (mut cluster, client) = start_cluster(3, &FLAGS);
    cluster.kill(2);
    until_ready(&cluster, 0);
    add_users(&client);
    let token = auth(&client, "Authenticate", two_strings("ann", "of ann")).unwrap().text(2);
    (0..2).for_each(|node| cluster.hang(node));
    cluster.start_with(2, &FLAGS);
    until("the node to listen", || cluster.status(2));
    let calls =
        [(PUT, two_strings("w", "v")), (RANGE, two_strings("a", "")), (RANGE, two_strings("a", "c").with_number(7, 1))];
    std::thread::scope(|scope| {
        let calls = calls.map(|(path, request)| {
            let ann = Client::at(&cluster.http_addresses[2]).with("token", &token);
            scope.spawn(move || ann.call(path, request).map(drop))
        });
        until("the calls to wait", || (cluster.status(2)?["sizes"]["requests"].as_u64()? >= 3).then_some(()));
        (0..2).for_each(|node| cluster.signal(node, "CONT"));
        assert_eq!(calls.map(|call| call.join().unwrap()), [Ok(()), Ok(()), Ok(())]);
    });
}

#[test]
fn guesses_are_slowed_and_the_logins_of_other_users_are_not() {
    let (_cluster, anybody) = start_cluster(1, &FLAGS);
    add_users(&anybody);
    let with_deadline = anybody.with("grpc-timeout", "400m");
    let guess = |name| auth(&with_deadline, "Authenticate", two_strings(name, "guess")).unwrap_err().0;
    assert_eq!(guess("nobody"), 3);
    until("guesses to be refused", || (guess("root") == 8).then_some(()));
    (0..10).for_each(|_| drop(log_in(&anybody, "ann", "of ann")));
    log_in(&anybody, "root", "of root").put("k", "v");
}

#[test]
fn snapshots_and_backups_restore_keys_and_passwords_unless_they_are_damaged() {
    let (old, anybody) = start_cluster(1, &FLAGS);
    anybody.grant(7);
    anybody.call(PUT, two_strings("a", "leased").with_number(3, 7)).unwrap();
    (0..20).for_each(|number| _ = anybody.put(&format!("b{}", number % 7), vec![number; 3000]));
    assert_eq!(kv(&old.http_addresses, &["put", "b9", "v", "--ver", "40"]).0, 0);
    add_users(&anybody);
    let token = auth(&anybody, "Authenticate", two_strings("root", "of root")).unwrap().text(2);
    let snapshot = |client: &Client| client.begin("/etcdserverpb.Maintenance/Snapshot", message());
    assert_eq!(snapshot(&log_in(&anybody, "ann", "of ann")).next().unwrap_err().0, 7);
    let root = anybody.with("token", &token);
    let file = |name| old.directory.path().join(name).display().to_string();
    let mut stream = snapshot(&root);
    let mut bytes =
        Vec::from_iter(std::iter::from_fn(|| stream.next().ok()).flat_map(|part| part.at(3).as_ref().to_vec()));
    fs::write(file("snapshot"), &bytes).unwrap();
    fs::write(file("token"), &token).unwrap();
    assert_eq!(kv(&old.http_addresses, &["--token-file", &file("token"), "backup", &file("backup")]).0, 0);
    fs::write(file("short"), &bytes[..bytes.len() - 32]).unwrap();
    bytes[20_000] ^= 1;
    fs::write(file("damaged"), bytes).unwrap();

    let records = |client: &Client| {
        Vec::from_iter(client.call(RANGE, two_strings("a", "c")).unwrap().all(2).iter().map(|it| it.as_ref().to_vec()))
    };
    for source in ["snapshot", "backup"] {
        let (new, anybody) = start_cluster(1, &[]);
        for (name, why) in [("short", "truncated"), ("damaged", "damaged")] {
            let (status, _, output) = kv(&new.http_addresses, &["restore", &file(name)]);
            assert!(status == 1 && output.contains(why) && output.contains("nothing was written"), "{output}");
        }
        let (status, _, output) = kv(&new.http_addresses, &["restore", &file(source)]);
        assert_eq!(status, 0, "{output}");
        assert_eq!(
            anybody.with("token", &token).call(RANGE, two_strings("a", "")).unwrap_err().0,
            16,
            "a login of the old cluster"
        );
        assert_is_ann(&log_in(&anybody, "ann", "of ann"));
        assert_eq!(records(&log_in(&anybody, "root", "of root")), records(&root), "{source}");
        fs::write(file("new token"), auth(&anybody, "Authenticate", two_strings("ann", "of ann")).unwrap().text(2))
            .unwrap();
        assert!(kv(&new.http_addresses, &["--token-file", &file("new token"), "get", "b9"]).1.contains(r#""ver":40"#));
    }
}
