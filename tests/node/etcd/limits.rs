//! Tests each limit of `docs/reference/limits.md`. A request at the limit must succeed, and one
//! just above it must be refused, without using much memory.

use super::grpc::{Client, Message, PUT, RANGE, TXN, WATCH, message};
use crate::levels::until_ready;
use h2::client::Builder;
use parking_lot::{Mutex, MutexGuard};
use paxos_harness::{Cluster, program, until};
use paxos_store::{Request, WithLease};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const QUOTA_MIB: u64 = 256;

/// Starts a node with a memory quota. It cannot map more than twice that, beside its stacks.
fn start(cluster: &mut Cluster, node: usize, mib: u64, flags: &[&str]) {
    let mut command = cluster.command(node);
    let cap = (64 + 2 * mib) << 20;
    command.args(["--memory-max-mib", &mib.to_string()]).args(flags);
    // SAFETY: the closure makes one system call.
    #[allow(unsafe_code, reason = "the limit must hold from the start")]
    unsafe {
        command.pre_exec(move || rlimit::Resource::DATA.set(cap, cap))
    };
    cluster.start_as(node, &mut command);
}

fn start_with_quotas(quotas: &[u64], fields: &[(&str, Value)], flags: &[&str]) -> (Cluster, Client) {
    // A busy machine takes long for the largest requests.
    let mut cluster = Cluster::new(quotas.len(), &[fields, &[("request_timeout_ms", json!(30_000))]].concat());
    (0..quotas.len()).for_each(|node| cluster.init(node));
    quotas.iter().enumerate().for_each(|(node, mib)| start(&mut cluster, node, *mib, flags));
    (0..quotas.len()).for_each(|node| until_ready(&cluster, node));
    let client = connect(&cluster, 0);
    (cluster, client)
}

fn connect(cluster: &Cluster, node: usize) -> Client {
    Client::connect_with(
        &cluster.http_addresses[node],
        Builder::new().initial_window_size(4 << 20).initial_connection_window_size(8 << 20),
    )
}

fn change_settings(cluster: &Cluster, settings: Value) -> u16 {
    cluster.ask(0, "PUT", "/config", Some(settings)).unwrap().status
}

fn assert_within_quota(cluster: &Cluster, node: usize) {
    let used = cluster.memory_kib(node, "RssAnon") >> 10;
    assert!(used <= QUOTA_MIB, "{used} MiB");
}

fn put(key: &str, bytes: usize) -> Message {
    message().with(1, key).with(2, vec![b'v'; bytes])
}

fn prefix(prefix: &str) -> Message {
    message().with(1, prefix).with(2, format!("{prefix}~"))
}

/// Returns a transaction of `operations`, which are all of the kind with the field number `tag`.
fn txn(tag: u64, operations: impl Iterator<Item = Message>) -> Message {
    operations.fold(message(), |txn, operation| txn.with(2, message().with(tag, operation)))
}

fn puts(numbers: std::ops::Range<usize>) -> Message {
    txn(2, numbers.map(|number| put(&format!("k{number:06}"), 1)))
}

#[track_caller]
fn assert_limit(client: &Client, path: &str, most: usize, refusal: &str, request: impl Fn(usize) -> Message) {
    client.call(path, request(most)).map(drop).unwrap();
    let (_, why) = client.call(path, request(most + 1)).map(drop).unwrap_err();
    assert!(why.contains(refusal), "{why}");
}

/// Makes the tests of this module run one at a time. Each keeps a CPU busy, so on two cores several
/// at once would make nodes time out.
fn run_exclusively() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock()
}

#[test]
fn requests_reach_the_default_limits() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[QUOTA_MIB], &[], &[]);
    assert_limit(&client, PUT, 128 << 10, "a key may have", |bytes| put(&"k".repeat(bytes), 0));
    assert_limit(&client, PUT, (3 << 19) + 7, "request is too large", |bytes| put("k", bytes));
    assert_limit(&client, TXN, 128, "too many operations", |count| puts(0..count));
    let reads = |count| txn(1, std::iter::repeat_n(message().with(1, "absent"), count));
    let in_all = |count: usize| txn(4, std::iter::repeat_n(reads(63), 31).chain([reads(count - 31 * 64 - 1)]));
    assert_limit(&client, TXN, 2048, "too many operations", in_all);
    assert_limit(&client, TXN, 16, "nest 16 deep", |depth| {
        (1..depth).fold(message(), |inner, _| txn(4, [inner].into_iter()))
    });
    assert_limit(&client, GRANT, 9_000_000_000, "too large lease TTL", |ttl| message().with_number(1, ttl as i64));
    let leases_max = paxos_store::MemoryFootprint::leases_max(QUOTA_MIB << 20);
    for ids in Vec::from_iter(1..leases_max - 1).chunks(1024) {
        let leases = Vec::from_iter(ids.iter().map(|id| json!({"lease": id, "ttl": 600})));
        assert_eq!(cluster.ask(0, "POST", "/restore", Some(json!({"leases": leases}))).unwrap().status, 200);
    }
    assert_limit(&client, GRANT, leases_max, "a quarter of a node's memory quota", |id| {
        message().with_number(1, 600).with_number(2, id as i64)
    });
    assert_within_quota(&cluster, 0);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn keys_visited_by_a_write_and_keys_sorted_for_an_answer_are_limited() {
    let _alone = run_exclusively();
    let (_cluster, client) = start_with_quotas(&[64], &[], &["--max-txn-ops", "1000"]);
    client.call(TXN, puts(0..1000)).unwrap();
    let sorted = |most: usize| prefix("k").with_number(3, most as i64).with_number(5, 2);
    let sorts = |count: usize| txn(1, std::iter::repeat_n(sorted(1000), count / 1000).chain([sorted(count % 1000)]));
    assert_limit(&client, TXN, (64 << 20) / 1152, "ask for fewer keys", sorts);
    let exists = |end: &str| message().with_number(1, 1).with(3, "k000000").with_number(4, 0).with(64, end);
    let compares = |count: usize| {
        let ends = std::iter::repeat_n("l", count / 1000).chain(std::iter::repeat_n("", count % 1000));
        ends.fold(puts(0..1), |txn, end| txn.with(1, exists(end)))
    };
    assert_limit(&client, TXN, 125_000 + 4 * 1000, "keys", compares);
    // The ranges of a write have no limit, and see what it has written so far.
    let counts = || txn(1, std::iter::repeat_n(prefix("k").with_number(9, 1), 200));
    let both = client.call(TXN, Message([counts().0, puts(1000..1001).0, counts().0].concat())).unwrap();
    let counted = Vec::from_iter(both.all(3).iter().map(|response| response.at(1).number(4)));
    assert_eq!(counted, [vec![1000; 200], vec![0], vec![1001; 200]].concat());
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn messages_reach_the_limits_on_the_wire() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[64], &[], &[]);
    let padded = |bytes: usize| message().with(1, "k").with(15, vec![0; bytes - 7]);
    assert_limit(&client, RANGE, 2 << 20, "larger than max", padded);
    assert_limit(&client, RANGE, 1 << 16, "more fields", |count| Message(message().with(1, "k").0.repeat(count)));
    let gateway = |body: String| client.send_plain_http("POST", "/v3/kv/range", &body).0;
    let spaced = |bytes: usize| gateway(format!(r#"{{"key":"aw=="{}}}"#, " ".repeat(bytes - 14)));
    assert_eq!([4 << 20, (4 << 20) + 1].map(spaced), [200, 429]);
    let nested = |depth| gateway(format!(r#"{{"key":"aw==","x":{}{}}}"#, "[".repeat(depth), "]".repeat(depth)));
    assert_eq!([63, 64].map(nested), [200, 400]);
    let own = |bytes: usize| {
        client.send_plain_http("PUT", "/kvstore/k", &format!(r#"{{"val":"v"{}}}"#, " ".repeat(bytes - 11))).0
    };
    assert_eq!([6_295_552, 6_295_553].map(own), [200, 413]);
    let survives_empty_frames = |count| {
        let client = connect(&cluster, 0);
        let mut stream = client.open(RANGE);
        (0..=count).for_each(|_| stream.send_bytes(Vec::new(), false));
        stream.send(message().with(1, "k"));
        stream.send_bytes(Vec::new(), true);
        stream.next().is_ok()
    };
    assert_eq!([100, 101].map(survives_empty_frames), [true, false]);
    assert_within_quota(&cluster, 0);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn the_largest_requests_reach_a_peer_a_restart_and_a_backup() {
    let _alone = run_exclusively();
    let (mut cluster, client) = start_with_quotas(&[QUOTA_MIB; 3], &[], &[]);
    let beyond =
        [json!({"max_txn_ops": 65_537}), json!({"max_request_bytes": (10 << 20) + 1}), json!({"max_txn_ops": 0})];
    assert_eq!(beyond.map(|settings| change_settings(&cluster, settings)), [400; 3]);
    assert_eq!(change_settings(&cluster, json!({"max_txn_ops": 65_536, "max_request_bytes": 10 << 20})), 200);
    let away = if cluster.leader(0) == 2 { 1 } else { 2 };
    cluster.kill(away);
    assert_limit(&client, PUT, (10 << 20) + 7, "request is too large", |bytes| put("v", bytes));
    assert_limit(&client, TXN, 65_536, "too many operations", |count| puts(0..count));
    let has_all = |cluster: &Cluster, node| {
        until_ready(cluster, node);
        let client = connect(cluster, node);
        assert_eq!(client.call(RANGE, message().with(1, "v")).unwrap().at(2).at(5).0.len(), (10 << 20) + 7);
        assert_eq!(client.call(RANGE, prefix("k").with_number(9, 1)).unwrap().number(4), 65_536);
        assert_within_quota(cluster, node);
    };
    start(&mut cluster, away, QUOTA_MIB, &[]);
    has_all(&cluster, away);
    cluster.kill(0);
    start(&mut cluster, 0, QUOTA_MIB, &[]);
    has_all(&cluster, 0);
    let (other, _) = start_with_quotas(&[QUOTA_MIB], &[], &[]);
    let file = cluster.directory.path().join("backup");
    for (at, command) in [(&cluster, "backup"), (&other, "restore")] {
        let done = Command::new(program("kv"))
            .args(["--endpoint", &format!("http://{}", at.http_addresses[0]), command])
            .arg(&file)
            .output()
            .unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    }
    has_all(&other, 0);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_stream_of_the_largest_requests_stays_within_the_quota() {
    const MIB: u64 = 300;
    let _alone = run_exclusively();
    let (cluster, _) = start_with_quotas(&[MIB; 3], &[], &["--max-request-bytes", "10485760"]);
    let write = |client: Client, key: String| {
        (0..5).for_each(|_| drop(until("a put", || client.call(PUT, put(&key, 10 << 20)).ok())));
    };
    std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|node| {
            let client = connect(&cluster, node);
            scope.spawn(move || write(client, node.to_string()))
        });
        while !writers.iter().all(|writer| writer.is_finished()) {
            let used = [0, 1, 2].map(|node| cluster.memory_kib(node, "RssAnon") >> 10);
            assert!(used.iter().all(|used| *used <= MIB), "{used:?} MiB");
            std::thread::park_timeout(std::time::Duration::from_millis(5));
        }
    });
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_large_deletion_returns_its_previous_values_and_its_watchers_outlast_a_small_history() {
    const KEYS: usize = 130_000;
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[QUOTA_MIB], &[], &["--max-txn-ops", "10000"]);
    assert_eq!(change_settings(&cluster, json!({"history_mib": 1})), 200);
    client.grant(7);
    assert_limit(&client, TXN, 10_000, "too many operations", |count| puts(0..count));
    for first in (0..KEYS).step_by(10_000) {
        let leased = (first..first + 10_000).map(|number| put(&format!("k{number:06}"), 1).with_number(3, 7));
        client.call(TXN, txn(2, leased)).unwrap();
    }
    let lease = client.call("/etcdserverpb.Lease/LeaseTimeToLive", message().with_number(1, 7).with_number(2, 1));
    assert_eq!(lease.unwrap().all(5).len(), KEYS);
    let watcher = connect(&cluster, 0);
    let mut watches =
        [0, 1].map(|fragment| watcher.begin(WATCH, message().with(1, prefix("k").with_number(8, fragment))));
    watches.iter_mut().for_each(|watch| assert_eq!(watch.next().unwrap().number(3), 1));
    let mut deletion = client.begin(DELETE, prefix("k").with_number(3, 1));
    let deleted = deletion.next().unwrap();
    assert_eq!((deleted.number(2), deleted.all(3).len(), deleted.at(3).text(5)), (KEYS as i64, KEYS, "v".into()));
    client.put("k", "after");
    let [whole, fragments] = &mut watches;
    assert_eq!([0; 2].map(|_| whole.next().unwrap().all(11).len()), [KEYS, 1]);
    let mut events = 0;
    while events < KEYS {
        let fragment = fragments.next().unwrap();
        events += fragment.all(11).len();
        assert_eq!(fragment.number(7) == 1, events < KEYS);
    }
    until("the history to keep its limit", || {
        (cluster.status(0)?["compacted"].as_i64()? > deleted.revision()).then_some(())
    });
    assert_within_quota(&cluster, 0);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn an_answer_has_up_to_2_gib_and_unread_answers_use_little_memory() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[QUOTA_MIB], &[], &[]);
    for number in 0..16 {
        client.put(&format!("k{number:02}"), vec![0; (1 << 20) - 32]);
    }
    let everything = || txn(1, std::iter::repeat_n(prefix("k"), 128));
    let stalled = Client::connect_with(&cluster.http_addresses[0], Builder::new().initial_window_size(1000));
    let _unread = Vec::from_iter((0..200).map(|_| stalled.begin(TXN, everything())));
    let bytes = client.begin(TXN, everything()).count_bytes();
    assert!(((2 << 30) - (32 << 10)..2 << 30).contains(&bytes), "{bytes}");
    assert_within_quota(&cluster, 0);
    client.put("k16", vec![0; 256]);
    let (code, why) = client.call(TXN, everything()).map(drop).unwrap_err();
    assert!(code == 8 && why.contains("vs. 2147483647"), "{why}");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn the_quotas_of_a_majority_limit_the_data_even_while_one_member_restarts() {
    let _alone = run_exclusively();
    let (mut cluster, client) = start_with_quotas(&[QUOTA_MIB, 64, 64], &[], &[]);
    let memory = |cluster: &Cluster| cluster.status(0).map(|status| status["memory"].clone());
    until("the quotas to be declared", || (memory(&cluster)?["data_limit_bytes"] == 32 << 20).then_some(()));
    cluster.kill(2);
    until_ready(&cluster, 0);
    let refusal = |number| client.call(PUT, put(&format!("k{number:03}"), 100 << 10)).err();
    let (taken, (code, why)) = (0..1000).find_map(|number| Some((number, refusal(number)?))).unwrap();
    // Each value counts towards the limit with 125 % of its size.
    assert_eq!((taken, code, &*why), (262, 8, "etcdserver: mvcc: database space exceeded"));
    // A node refuses by the data that it has applied, and node 1 may not have the last value yet.
    until("node 1 to be full", || cluster.status(1).filter(|status| status["memory"]["full"] == true));
    let refused = cluster.put(1, "k", "v", None).unwrap();
    assert!(refused.status == 503 && refused.body.to_string().contains("memory quota"), "{}", refused.body);
    start(&mut cluster, 2, 64, &[]);
    until_ready(&cluster, 2);
    assert_eq!(connect(&cluster, 2).keys("k").len(), 262);
    let diagnosis = cluster.ask(0, "GET", "/diagnosis", None).unwrap().body.to_string();
    assert!(diagnosis.contains("memory_full"), "{diagnosis}");
    assert_eq!(client.call("/etcdserverpb.Maintenance/Alarm", message()).unwrap().all(2).len(), 1);
    assert_eq!(client.call(DELETE, prefix("k1")).unwrap().number(2), 100);
    assert_eq!((refusal(999), &memory(&cluster).unwrap()["full"]), (None, &json!(false)));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_key_can_be_rewritten_with_many_times_the_quota() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[64], &[], &[]);
    let first = client.put("k", "v");
    for _ in 0..10 {
        client.put("k", vec![0; 1 << 20]);
    }
    assert_eq!(client.call(RANGE, message().with(1, "k").with_number(4, first)).unwrap().at(2).text(5), "v");
    for _ in 0..400 {
        // On a busy machine a value may wait in vain for the node to free its history.
        let is_taken = || client.call(PUT, put("k", 1 << 20)).inspect_err(|(code, _)| assert_eq!(*code, 8)).ok();
        until("the node to take a value", is_taken);
    }
    assert_eq!(client.call(RANGE, message().with(1, "k").with_number(4, first)).unwrap_err().0, 11);
    until("the memory to come back", || (cluster.memory_kib(0, "RssAnon") < 64 << 10).then_some(()));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn only_the_connection_that_opens_too_many_streams_is_refused() {
    let _alone = run_exclusively();
    let (cluster, greedy) = start_with_quotas(&[64], &[], &[]);
    let watch = |client: &Client| {
        let mut stream = client.begin(WATCH, message().with(1, message().with(1, "k")));
        stream.next().map(|_| stream)
    };
    let open = Vec::from_iter(std::iter::repeat_with(|| watch(&greedy)).take(10_000).map_while(Result::ok));
    assert!((1100..2000).contains(&open.len()), "{}", open.len());
    assert_eq!(
        watch(&greedy).map(drop),
        Err((14, "etcdserver: too many requests".into())),
        "clients resume after this code"
    );
    let neighbour = connect(&cluster, 0);
    let own = watch(&neighbour).unwrap();
    neighbour.put("k", "v");
    open.into_iter().chain([own]).for_each(|mut stream| assert_eq!(stream.next().unwrap().all(11).len(), 1));
}

#[test]
fn a_burst_beyond_the_capacity_of_the_event_loop_waits_and_is_served() {
    let _alone = run_exclusively();
    let (cluster, _) = start_with_quotas(&[QUOTA_MIB], &[], &[]);
    let clients = [0; 12].map(|_| connect(&cluster, 0));
    cluster.hang(0);
    let small = (0..6000).map(|number| clients[number % 12].begin(PUT, put("k", 1)));
    let calls = Vec::from_iter(small.chain((0..48).map(|number| clients[number % 12].begin(PUT, put("l", 1 << 20)))));
    cluster.signal(0, "CONT");
    calls.into_iter().for_each(|mut call| drop(call.next().unwrap()));
    assert_within_quota(&cluster, 0);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn operator_requests_are_served_beyond_the_connection_limit() {
    let _alone = run_exclusively();
    let (cluster, mut holder) = start_with_quotas(&[QUOTA_MIB], &[("connections_max", json!(1))], &[]);
    let _watch = until("the only connection", || {
        holder = connect(&cluster, 0);
        let mut watch = holder.begin(WATCH, message().with(1, message().with(1, "k")));
        watch.next().ok().map(|_| watch)
    });
    let _fleet = Vec::from_iter((0..100).map(|_| TcpStream::connect(&cluster.http_addresses[0]).unwrap()));
    let call = |path, request| connect(&cluster, 0).call(path, request).map(drop).map_err(|(code, _)| code);
    assert_eq!(call("/etcdserverpb.Cluster/MemberList", message()), Ok(()));
    assert_eq!(["health", "k"].map(|key| call(RANGE, message().with(1, key))), [Ok(()), Err(14)]);
    assert_eq!(["/status", "/kvstore/k"].map(|path| cluster.ask(0, "GET", path, None).unwrap().status), [200, 503]);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn unread_gateway_watches_use_little_memory_and_block_no_other_client() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[128], &[], &[]);
    let body = r#"{"create_request": {"key": "aw=="}}"#;
    let watch = |_| {
        let mut stream = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
        write!(stream, "POST /v3/watch HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let _unread = Vec::from_iter((0..300).map(watch));
    let sent = || {
        let metrics = cluster.ask(0, "GET", "/metrics", None).unwrap().body;
        metrics
            .as_str()?
            .lines()
            .find_map(|line| line.strip_prefix("paxos_http_sent_bytes_total ")?.parse::<u64>().ok())
    };
    (0..8).for_each(|_| _ = client.put("k", vec![0; 1 << 20]));
    until("the sockets to fill", || sent().filter(|bytes| *bytes > 300 << 15));
    client.put("other", vec![0; 100 << 10]);
    let used = cluster.memory_kib(0, "RssAnon") >> 10;
    assert!(used <= 128, "{used} MiB");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn unread_grpc_watches_use_little_memory_and_block_no_other_client() {
    let _alone = run_exclusively();
    let (cluster, client) = start_with_quotas(&[128], &[], &[]);
    let watch = |_| {
        let (watcher, stall) = Client::connect_stallable(&cluster.http_addresses[0]);
        let mut stream = watcher.begin(WATCH, message().with(1, prefix("k")));
        stream.next().unwrap();
        (stall(), stream)
    };
    let _unread = Vec::from_iter((0..400).map(watch));
    (0..2000).for_each(|number| _ = client.put(&format!("k{number}"), vec![0; 4000]));
    client.put("other", vec![0; 1 << 20]);
    let peak = cluster.memory_kib(0, "RssAnon") >> 10;
    assert!(peak <= 96, "{peak} MiB");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_write_whose_answer_cannot_be_sorted_is_refused_and_not_done() {
    let _alone = run_exclusively();
    let (_cluster, client) = start_with_quotas(&[64], &[], &[]);
    (0..20).for_each(|part| drop(client.call(TXN, puts(part * 100..(part + 1) * 100)).unwrap()));
    let descending = || prefix("k").with_number(5, 2);
    let write = |ranges| txn(1, std::iter::repeat_n(descending(), ranges)).with(2, message().with(2, put("z", 1)));
    assert!(client.call(TXN, write(100)).is_err_and(|(code, _)| code != 14) && client.keys("z").is_empty());
    assert_eq!(client.call(TXN, write(2)).unwrap().all(3)[1].at(1).all(2).len(), 2000);
}

/// Starts a node on the data that `requests` have left in a release without memory quotas.
fn start_upgraded(requests: impl IntoIterator<Item = Request>) -> Cluster {
    let (mut cluster, _) = start_with_quotas(&[QUOTA_MIB], &[], &[]);
    assert!(cluster.terminate(0).success());
    crate::levels::store_at_level_2(&cluster, requests);
    start(&mut cluster, 0, QUOTA_MIB, &[]);
    until_ready(&cluster, 0);
    cluster
}

fn old_write(key: &str, bytes: usize) -> Request {
    let value = vec![b'v'; bytes].into();
    Request::Write(paxos_store::Write {
        key: key.into(),
        value,
        ver: None,
        lease: WithLease::None,
        one_of: None,
        none_of: None,
    })
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn an_upgraded_store_refuses_a_delete_that_would_exhaust_the_memory() {
    let _alone = run_exclusively();
    let small = (0..120_000).map(|number| old_write(&format!("k{number:06}"), 1));
    let mut cluster = start_upgraded(small.chain((0..30).map(|number| old_write(&format!("v{number}"), 1 << 20))));
    let data_limit = |cluster: &Cluster| cluster.status(0)?["memory"]["data_limit_bytes"].as_u64();
    let before = until("the new level", || data_limit(&cluster));
    cluster.kill(0);
    start(&mut cluster, 0, 128, &[]);
    let after = until("the smaller quota", || data_limit(&cluster).filter(|after| *after < before));
    assert!(after <= 64 << 20, "{after}");
    let client = connect(&cluster, 0);
    let (code, why) = client.call(DELETE, prefix("k")).map(drop).unwrap_err();
    assert_eq!(code, 8, "{why}");
    assert_eq!(client.call(DELETE, prefix("k000")).unwrap().number(2), 1000);
}

#[test]
#[ignore = "it fills a node with 200,000 keys: `.ci/run slow`"]
fn an_upgraded_store_reserves_memory_for_revoking_its_largest_lease() {
    let mut cluster = start_upgraded([Request::Grant { id: 7, ttl: 3600 }, old_write("old", 1)]);
    until("the new level", || cluster.status(0)?["memory"]["data_limit_bytes"].as_u64());
    cluster.kill(0);
    // Without the flag, the node goes by the limit of its process, of which it counts 256 MiB.
    let mut command = Command::new("prlimit");
    let node = cluster.command(0);
    command.arg(format!("--data={}", 384 << 20)).arg(node.get_program()).args(node.get_args());
    cluster.start_as(0, command.current_dir(cluster.directory.path()));
    until_ready(&cluster, 0);
    let client = connect(&cluster, 0);
    let leased = |part: usize| txn(2, (0..128).map(|n| put(&format!("k{part}/{n}"), 1).with_number(3, 7)));
    let with_deadline = client.with("grpc-timeout", "10S");
    let (code, why) = (0..10_000).find_map(|part| with_deadline.call(TXN, leased(part)).err()).unwrap();
    let kib = cluster.memory_kib(0, "RssAnon");
    assert!(code == 8 && kib < 160 << 10, "{code} at {kib} KiB: {why}");
    client.call("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, 7)).unwrap();
    until("a value to be taken", || client.call(PUT, put("k", 1)).ok());
}
