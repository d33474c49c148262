//! Tests each gRPC service for etcd's field tags, status codes and error texts.

use super::grpc::{Client, PUT, RANGE, TXN, message};
use super::one_node;
use crate::levels::start_registered_cluster;
use paxos_harness::{kv, until};
use sha2::{Digest, Sha256};

#[test]
fn both_apis_have_one_keyspace_and_errors_have_the_texts_of_etcd() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    assert_eq!(client.call("/grpc.health.v1.Health/Check", message()).unwrap().number(1), 1);
    assert_eq!(client.put("a", "1"), 2);
    assert_eq!(cluster.put(0, "a", "2", None).unwrap().body["ver"], 2);
    let kv = client.call(RANGE, message().with(1, "a")).unwrap().at(2);
    assert_eq!((kv.number(2), kv.number(3), kv.number(4), kv.text(5)), (2, 3, 2, "2".into()));

    let if_unchanged = message().with_number(2, 2).with(3, "a").with_number(6, 3);
    let put = message().with(2, message().with(1, "a").with(2, "3").with_number(4, 1));
    let swap = message().with(1, if_unchanged).with(2, &put).with(3, message().with(1, message().with(1, "a")));
    let [first, second] = [(); 2].map(|()| client.call(TXN, swap.clone()).unwrap());
    assert_eq!((first.revision(), first.number(2), first.at(3).at(2).at(2).text(5)), (4, 1, "2".into()));
    assert_eq!((second.revision(), second.number(2), second.at(3).at(1).at(2).text(5)), (4, 0, "3".into()));

    client.call("/etcdserverpb.KV/Compact", message().with_number(1, 4)).unwrap();
    let a = || message().with(1, "a");
    let no_key = message().with(2, "");
    let keeps_absent = message().with(1, "b").with_number(3, 7).with_number(5, 1);
    for (path, request, code, text) in [
        (RANGE, message(), 3, "key is not provided"),
        (RANGE, a().with_number(4, 3), 11, "mvcc: required revision has been compacted"),
        (RANGE, a().with_number(4, 9), 11, "mvcc: required revision is a future revision"),
        (PUT, a().with(2, vec![0; 1_600_000]), 3, "request is too large"),
        (PUT, keeps_absent.clone(), 5, "requested lease not found"),
        (TXN, message().with(2, message().with(2, keeps_absent)), 3, "key not found"),
        (TXN, message().with(2, &put).with(2, &put), 3, "duplicate key given in txn request"),
        (TXN, message().with(2, "").with(2, &no_key), 3, "key not found"),
        (TXN, message().with(2, &no_key).with(2, ""), 3, "key is not provided"),
    ] {
        assert_eq!(client.call(path, request), Err((code, format!("etcdserver: {text}"))));
    }
    for (path, advice) in
        [("/etcdserverpb.Maintenance/Downgrade", "kv upgrade"), ("/etcdserverpb.KV/NoSuchCall", "unknown")]
    {
        assert!(matches!(client.call(path, a()), Err((12, why)) if why.contains(advice)), "{path}");
    }
}

#[test]
fn leases_are_renewed_in_a_stream_and_their_keys_are_deleted_on_revocation() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    client.grant(-5);
    client.call(PUT, message().with(1, "k").with_number(3, -5)).unwrap();
    let mut renewals = client.open("/etcdserverpb.Lease/LeaseKeepAlive");
    [-5, 9, -5].into_iter().for_each(|id| renewals.send(message().with_number(1, id)));
    renewals.send_bytes(Vec::new(), true);
    let answers = [(); 3].map(|()| renewals.next().map(|answer| (answer.number(2), answer.number(3))).unwrap());
    assert_eq!((answers, renewals.next().unwrap_err().0), ([(-5, 600), (9, 0), (-5, 600)], 0));
    let time_to_live =
        || client.call("/etcdserverpb.Lease/LeaseTimeToLive", message().with_number(1, -5).with_number(2, 1));
    let alive = time_to_live().unwrap();
    assert!((500..600).contains(&alive.number(3)) && alive.number(4) == 600 && alive.text(5) == "k");
    client.call("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, -5)).unwrap();
    assert_eq!((time_to_live().unwrap().number(3), client.keys("k").len()), (-1, 0));
}

#[test]
fn a_lock_goes_to_the_oldest_contender_who_still_waits() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let queue = |keys: &[&str]| until("the queue", || (client.keys("m/") == keys).then_some(()));
    let lock = |lease| client.begin("/v3lockpb.Lock/Lock", message().with(1, "m").with_number(2, lease));
    (1..=4).for_each(|lease| client.grant(lease));
    assert_eq!(lock(1).next().unwrap().text(2), "m/1");
    let gives_up = lock(2);
    queue(&["m/1", "m/2"]);
    let mut expires = lock(3);
    queue(&["m/1", "m/2", "m/3"]);
    let mut still_waiting = lock(4);
    queue(&["m/1", "m/2", "m/3", "m/4"]);
    drop(gives_up);
    client.call("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, 3)).unwrap();
    assert_eq!(expires.next(), Err((2, "mutex: session is expired".into())));
    queue(&["m/1", "m/4"]);
    assert_eq!(lock(1).next().unwrap().text(2), "m/1", "its holder gets it again");
    let released = client.call("/v3lockpb.Lock/Unlock", message().with(1, "m/1")).unwrap().revision();
    let held = still_waiting.next().unwrap();
    assert_eq!((held.text(2), held.revision()), ("m/4".into(), released));

    let late =
        client.with("grpc-timeout", "500m").call("/v3lockpb.Lock/Lock", message().with(1, "m").with_number(2, 1));
    assert!(matches!(late, Err((4 | 14, _))), "{late:?}");
}

#[test]
fn an_observer_sees_each_leader_and_each_value() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let call = |name: &str, request| client.begin(&format!("/v3electionpb.Election/{name}"), request);
    let campaign = |lease, value| call("Campaign", message().with(1, "e").with_number(2, lease).with(3, value));
    (1..=2).for_each(|lease| client.grant(lease));
    assert_eq!(call("Leader", message().with(1, "e")).next(), Err((2, "election: no leader".into())));
    let first = campaign(1, "a").next().unwrap().at(2);
    let mut observer = call("Observe", message().with(1, "e"));
    assert_eq!(observer.next().unwrap().at(2).text(5), "a");
    let mut second = campaign(2, "c");
    call("Proclaim", message().with(1, &first).with(2, "b")).next().unwrap();
    call("Resign", message().with(1, &first)).next().unwrap();
    assert_eq!(second.next().unwrap().at(2).text(2), "e/2");
    assert_eq!([(); 2].map(|()| observer.next().unwrap().at(2).text(5)), ["b", "c"]);
    assert_eq!(call("Proclaim", message().with(1, first)).next(), Err((2, "election: not leader".into())));
}

#[test]
fn members_are_listed_and_changed_and_agree_on_a_hash() {
    let mut cluster = start_registered_cluster(&[]);
    let clients: Vec<Client> = cluster.http_addresses.iter().map(|address| Client::at(address)).collect();
    let call = |node: usize, path: &str, request| clients[node].call(&format!("/etcdserverpb.{path}"), request);
    let members = || call(0, "Cluster/MemberList", message().with_number(1, 1)).unwrap().all(2);
    let urls: Vec<String> = cluster.http_addresses.iter().map(|address| format!("http://{address}")).collect();
    assert_eq!(members().iter().map(|member| member.text(4)).collect::<Vec<_>>(), urls);

    let hash = |node, revision| call(node, "Maintenance/HashKV", message().with_number(1, revision)).unwrap().number(2);
    let old = clients[0].put("k", "old");
    let new = clients[1].put("k", "new");
    assert!(hash(0, old) == hash(2, old) && hash(1, new) == hash(2, 0) && hash(0, old) != hash(0, new));

    let to = members()[2].number(1);
    until("node 2 to lead", || {
        let _ = call(cluster.leader(0), "Maintenance/MoveLeader", message().with_number(1, to));
        (call(0, "Maintenance/Status", message()).unwrap().number(4) == to).then_some(())
    });

    // The cluster derives a port for clients, which on the same host may be that of a member.
    let url = format!("http://{}", cluster.address().replace("127.0.0.1", "127.0.0.2"));
    let added = call(0, "Cluster/MemberAdd", message().with(1, &url).with_number(2, 1)).unwrap().at(2);
    assert_eq!((added.text(2), added.text(3), added.number(5), members().len()), (String::new(), url, 1, 4));
    let id = || message().with_number(1, added.number(1));
    assert_eq!(call(0, "Cluster/MemberPromote", id()).unwrap_err().0, 9);
    assert_eq!(call(0, "Cluster/MemberRemove", id()).unwrap().all(2).len(), 3);
    assert_eq!(call(0, "Cluster/MemberRemove", id()), Err((5, "etcdserver: member not found".into())));
}

#[test]
fn a_snapshot_has_the_format_that_etcdctl_expects_and_can_be_restored() {
    let cluster = one_node();
    let other = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let revision = client.put("k", vec![0xfe; 100_000]);
    let mut snapshot = client.begin("/etcdserverpb.Maintenance/Snapshot", message());
    let saved: Vec<u8> = std::iter::from_fn(|| snapshot.next().ok()).flat_map(|part| part.at(3).0).collect();
    let (blocks, sum) = saved.split_at(saved.len() - 32);
    assert!(blocks.len() % 512 == 0 && sum == &Sha256::digest(blocks)[..]);
    let file = cluster.directory.path().join("saved.db");
    std::fs::write(&file, saved).unwrap();
    let (status, _, why) = kv(&other.http_addresses, &["restore", file.to_str().unwrap()]);
    assert_eq!(status, 0, "{why}");
    let kv = Client::at(&other.http_addresses[0]).call(RANGE, message().with(1, "k")).unwrap().at(2);
    assert_eq!((kv.number(3), kv.at(5).0), (revision, vec![0xfe; 100_000]));
}
