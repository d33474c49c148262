//! Tests a whole node, including its HTTP interface, while its disk hangs. Clients must learn in
//! time whether their requests may have been carried out, and it must be possible to stop the node.

use super::store::ControlledStore;
use paxos::server::{NodeStorage, Server, Sockets, node_identity_from_config};
use paxos_runtime::options::{NodeConfig, Options};
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use serde_json::Value;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// A cluster of one node, on a store that the test controls.
struct Served {
    runtime: Runtime,
    server: Server,
    store: ControlledStore<paxos_store::Mvcc>,
}

impl Served {
    fn start() -> Served {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let store = ControlledStore::new(0);
        let nodes = vec![NodeConfig {
            data: "in memory".into(),
            rpc: "127.0.0.1:1".into(),
            store: "127.0.0.1:2".into(),
            transport: None,
        }];
        let config = Options { cluster: "faults".into(), ..Options::of_nodes(nodes) };
        let server = runtime.block_on(async {
            let sockets = Sockets::bind("127.0.0.1:0", "127.0.0.1:0").await.unwrap();
            let metrics = crate::metrics().clone();
            Server::start(
                &paxos::server::Config { node: config.clone(), ..Default::default() },
                0,
                node_identity_from_config(&config.nodes, 0),
                NodeStorage {
                    store: Box::new(store.clone()),
                    peer_disk_ids: PeerDiskIds::load_from_directory(None, 1, false, false).unwrap(),
                },
                sockets.into(),
                metrics,
                None,
            )
            .unwrap()
        });
        Served { runtime, server, store }
    }

    fn ask(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let agent: ureq::Agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(20)))
            .build()
            .into();
        let url = format!("http://{}{path}", self.server.address);
        let request = warp::http::Request::builder().method(method).uri(url);
        let mut response = agent.run(request.body(body.to_owned()).unwrap()).expect("every request is answered");
        let text = response.body_mut().read_to_string().unwrap();
        (response.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }
}

#[test]
fn with_a_hung_disk_requests_fail_in_time_and_the_node_can_be_stopped() {
    let served = Served::start();
    let put = |timeout: u32| served.ask("PUT", &format!("/kvstore/k?timeout_ms={timeout}"), r#"{"val": "a"}"#);
    assert_eq!(put(10_000).0, 200);
    assert_eq!(served.ask("GET", "/kvstore/k", "").1["val"], "a");

    served.store.control.allow(0);
    let begin = Instant::now();
    let (status, body) = put(1000);
    assert_eq!(status, 504, "the write may be done: {body}");
    assert!((1000..4500).contains(&begin.elapsed().as_millis()), "{:?}", begin.elapsed());
    // While the write's commit hangs, the event loop handles no further input. So even a read
    // fails, although it needs no commit.
    let (status, body) = served.ask("GET", "/kvstore/k?timeout_ms=200", "");
    assert!(status == 503 || status == 504, "{status}: {body}");
    assert_eq!(served.ask("GET", "/healthz", "").0, 200, "the process is alive");

    served.store.control.allow_all();
    assert_eq!(put(10_000).0, 200, "the node goes on as soon as the disk does");

    served.store.control.allow(0);
    assert_eq!(put(1000).0, 504);
    let begin = Instant::now();
    let ended = served.runtime.block_on(served.server.stop());
    assert!(ended.is_err(), "an unanswered write is perhaps not on the disk");
    assert!(begin.elapsed() < Duration::from_secs(12), "{:?}", begin.elapsed());
    served.store.control.allow_all();
}
