//! Tests that streams stay open as long as in etcd, and that stalled clients are evicted only when
//! resources run short.

use super::bounds::{frame, headers};
use super::grpc::{Client, KEEP_ALIVE, Message, PUT, RANGE, Stream, WATCH, message};
use super::swap::Members;
use crate::levels::until_ready;
use h2::client::Builder;
use paxos_harness::{Cluster, WAIT_TIMEOUT, until};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

fn start_member(flags: &[&str]) -> (Members, Client) {
    let mut members = Members::new(1);
    members.start(0, &members.list([0]), flags);
    members.until_ready(0);
    let client = Client::at(&members.cluster.http_addresses[0]);
    (members, client)
}

fn watch(client: &Client, request: Message) -> Stream {
    let mut stream = client.begin(WATCH, message().with(1, request));
    assert_eq!(stream.next().unwrap().number(3), 1);
    stream
}

/// Opens a connection with one call, and sends the header block `head` and then `data`.
fn raw_call(address: &str, head: &[u8], data: &[u8], is_complete: bool) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    let frames = [frame(4, 0, 0, &[]), frame(1, 4, 1, head), frame(0, is_complete.into(), 1, data)];
    // The node may have closed it already.
    let _ = socket.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frames.concat()[..]].concat());
    socket
}

#[test]
fn a_watch_that_fell_behind_gets_small_answers_whose_revision_skips_nothing() {
    let (_members, client) = start_member(&[]);
    let mut stream = watch(&client, message().with(1, "k"));
    let written = Vec::from_iter((0..40).map(|_| client.put("k", vec![0; 300 << 10])));
    let mut seen = Vec::new();
    while seen.len() < written.len() {
        let answer = stream.next().unwrap();
        seen.extend(answer.all(11).iter().map(|event| event.at(2).number(3)));
        assert!(answer.0.len() < 4 << 20, "{} bytes", answer.0.len());
        assert_eq!(Some(&answer.revision()), seen.last(), "Node's client resumes after it");
    }
    assert_eq!(seen, written);
}

#[test]
fn a_quiet_watch_gets_progress_only_when_a_compaction_comes_near() {
    let (_members, client) = start_member(&["--auto-compaction-mode=revision", "--auto-compaction-retention=100"]);
    let mut stream = watch(&client, message().with(1, "quiet").with_number(4, 1));
    (0..70).for_each(|_| _ = client.put("other", "v"));
    let report = stream.next().unwrap();
    assert!(report.revision() > 50 && report.all(11).is_empty(), "{report:?}");
}

#[test]
#[allow(clippy::disallowed_methods, reason = "how long the login lasts is what is tested")]
fn renewals_keep_a_login_alive_and_events_do_not() {
    let (_members, client) = start_member(&["--auth-token-ttl=3", "--bcrypt-cost=4"]);
    let auth = |method: &str, request| client.call(&format!("/etcdserverpb.Auth/{method}"), request).unwrap();
    let root = || message().with(1, "root").with(2, "root");
    ["UserAdd", "RoleAdd", "UserGrantRole", "AuthEnable"].into_iter().for_each(|method| drop(auth(method, root())));
    let [holder, watcher, writer] = [(); 3].map(|()| client.with("token", &auth("Authenticate", root()).text(2)));
    holder.grant(1);
    let mut renewals = holder.open(KEEP_ALIVE);
    let mut events = watch(&watcher, message().with(1, "k"));
    let begun = Instant::now();
    until("twice the lifetime", || {
        renewals.send(message().with_number(1, 1));
        assert_eq!(renewals.next().unwrap().number(3), 600);
        assert_eq!(writer.put("k", "v"), events.next().unwrap().revision());
        (begun.elapsed() > Duration::from_secs(6)).then_some(())
    });
    let code = |client: Client| client.call(RANGE, message().with(1, "k")).err().map(|(code, _)| code);
    assert_eq!([holder, watcher].map(code), [None, Some(16)]);
}

#[test]
fn a_list_of_endpoints_is_accepted_in_the_authority_header() {
    let (members, client) = start_member(&[]);
    let list = b"127.0.0.1:2379,127.0.0.1:2381";
    let head = [&[1, list.len() as u8], &list[..], &headers(PUT)].concat();
    let _socket = raw_call(&members.cluster.http_addresses[0], &head, b"\0\0\0\0\x03\x0a\x01k", true);
    until("the put", || (client.keys("k") == ["k"]).then_some(()));
}

#[test]
fn dashboards_find_keys_operations_and_watchers() {
    let (members, client) = start_member(&[]);
    let _watch = watch(&client, message().with(1, "k"));
    ["a", "a", "b", "c"].into_iter().for_each(|key| _ = client.put(key, "v"));
    client.call("/etcdserverpb.KV/DeleteRange", message().with(1, "c")).unwrap();
    let text = members.get(0, "/metrics").1;
    for line in
        ["mvcc_put_total 4", "mvcc_delete_total 1", "debugging_mvcc_keys_total 2", "debugging_mvcc_watcher_total 1"]
    {
        assert!(text.as_str().unwrap().contains(&format!("\netcd_{line}\n")), "{line}");
    }
}

#[test]
fn stalled_uploads_are_evicted_but_a_stalled_watch_is_not() {
    let cluster = Cluster::started(1, &[("connections_max", json!(8))]);
    until_ready(&cluster, 0);
    let address = &cluster.http_addresses[0];
    let watcher = Client::connect_with(address, Builder::new().initial_window_size(1000));
    let mut unread = watch(&watcher, message().with(1, "k"));
    let revision = watcher.put("k", vec![0; 10_000]);
    let stalled = Vec::from_iter((0..7).map(|_| raw_call(address, &headers(PUT), &[0, 0, 0, 1, 0], false)));
    let newcomer = || {
        let mut stream = Client::at(address).begin(WATCH, message().with(1, message().with(1, "other")));
        stream.next().ok().map(|_| stream)
    };
    let _newcomers = Vec::from_iter((0..7).map(|_| until("a connection", newcomer)));
    assert!(newcomer().is_none(), "all connections have watches");
    assert_eq!(unread.next().unwrap().revision(), revision);
    for mut socket in stalled {
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let ended = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(_) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
#[allow(clippy::disallowed_methods, reason = "how long the calls last is what is tested")]
fn silent_and_unread_calls_outlast_the_timeouts_of_our_own_api_and_a_compaction() {
    let (_members, client) = start_member(&[]);
    client.grant(1);
    let mut unused = client.open(WATCH);
    let mut renewals = client.open(KEEP_ALIVE);
    let mut upload = client.open(PUT);
    upload.send_bytes(b"\0\0\0\0\x03".into(), false);
    (0..3000).for_each(|number| _ = client.put(&format!("k{number}"), vec![0; 8000]));
    let all = || message().with(1, "k").with(2, "l");
    let mut unread = client.begin(RANGE, all());
    std::thread::sleep(Duration::from_secs(5));
    let deleted = client.call("/etcdserverpb.KV/DeleteRange", all()).unwrap().revision();
    client.call("/etcdserverpb.KV/Compact", message().with_number(1, deleted)).unwrap();
    std::thread::sleep(Duration::from_secs(80));
    unused.send(message().with(1, all()));
    renewals.send(message().with_number(1, 1));
    upload.send_bytes(b"\x0a\x01z".into(), true);
    assert_eq!((unused.next().unwrap().number(3), renewals.next().unwrap().number(3)), (1, 600));
    // The store has added a revision, to free the deleted values.
    assert_eq!((upload.next().unwrap().revision(), unread.next().unwrap().all(2).len()), (deleted + 2, 3000));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn thousands_of_stalled_clients_stay_within_the_quota_and_keep_nobody_out() {
    rlimit::increase_nofile_limit(8192).unwrap();
    let mut cluster = Cluster::new(1, &[]);
    cluster.init(0);
    cluster.start_as(0, cluster.command(0).arg("--memory-max-mib=256"));
    until_ready(&cluster, 0);
    let address = &cluster.http_addresses[0];
    let client = Client::at(&cluster.http_addresses[0]);
    let mut kept = watch(&client, message().with(1, "kept"));
    client.put("k", vec![0; 1 << 20]);
    let _stalled = Vec::from_iter((0..3000).map(|number| match number % 3 {
        0 => raw_call(address, &headers(PUT), &[&[0, 0, 16, 0, 0], &[0; 16_000][..]].concat(), false),
        1 => raw_call(address, &headers(RANGE), b"\0\0\0\0\x03\x0a\x01k", true),
        _ => raw_call(address, &headers(WATCH), &[], false),
    }));
    let put = || Client::at(address).call(PUT, message().with(1, "kept").with(2, vec![0; 1 << 20])).ok();
    assert_eq!(until("a newcomer's put", put).revision(), kept.next().unwrap().revision());
    let peak = cluster.memory_kib(0, "VmHWM") >> 10;
    assert!(peak <= 256, "{peak} MiB");
}
