//! Tests the Rust client. Each write must be applied once, even if nodes fail or its session ends.

use paxos_client::{Error, Options, Store};
use paxos_harness::{Cluster, until};

fn store(cluster: &Cluster) -> Store {
    let endpoints = cluster.http_addresses.iter().map(|address| format!("http://{address}"));
    Store::new(endpoints, Options::default()).expect("these are addresses")
}

fn incremented(number: &str) -> String {
    (number.parse().unwrap_or(0) + 1).to_string()
}

#[test]
fn a_session_writes_once_while_nodes_are_killed_and_after_it_has_ended() {
    let mut cluster = Cluster::started(3, &[]);
    let store = store(&cluster);
    let mut changes = store.watch("number");
    assert_eq!(changes.next().map(|entry| entry.map(|entry| entry.ver)), Some(Ok(0)));
    let mut session = store.session();
    for number in 1..=20 {
        if number % 8 == 0 {
            let leader = cluster.leader(0);
            cluster.kill(leader);
            assert_eq!(session.update("number", incremented).map(|entry| entry.val), Ok(number.to_string()));
            cluster.start(leader);
        } else {
            assert_eq!(session.update("number", incremented).map(|entry| entry.val), Ok(number.to_string()));
        }
    }
    let path = format!("/session/{}", session.name().expect("it has begun"));
    until("the session to end", || cluster.ask(0, "DELETE", &path, None).filter(|answer| answer.status == 200));
    assert_eq!(session.update("number", incremented).map(|entry| entry.val), Ok("21".into()));
    assert_eq!(
        changes.find_map(|entry| entry.ok().filter(|entry| entry.ver == 21)).map(|entry| entry.val),
        Some("21".into())
    );
}

#[test]
fn each_error_of_the_rust_client_states_the_outcome() {
    let cluster = Cluster::started(1, &[]);
    let store = store(&cluster);
    assert_eq!(store.put("a/b", "1").map(|entry| entry.ver), Ok(1));
    assert_eq!(store.keys("a/"), Ok(vec!["a/b".to_owned()]));
    let mut session = store.session();
    let conflict = session.put_version("a/b", "2", 1);
    assert!(matches!(&conflict, Err(Error::Conflict(present)) if present.val == "1"), "{conflict:?}");
    assert_eq!(session.put_version("a/b", "2", 7).map(|entry| entry.ver), Ok(7));
    assert_eq!(store.delete("a/b").map(|entry| entry.val), Ok(String::new()));
    let too_long = store.put(&"k".repeat(600), "");
    assert!(matches!(too_long, Err(Error::Wrong(_))), "{too_long:?}");
    drop(cluster);
    let silent = store.put("k", "v");
    assert!(matches!(silent, Err(Error::NotDone(_))), "{silent:?}");
    for wrong in ["localhost:4000", "http://", "http://localhost:4000/kvstore"] {
        assert!(matches!(Store::new([wrong], Options::default()), Err(Error::Wrong(_))), "{wrong}");
    }
}
