//! Tests the responses of a node that is slow, or that restarted because its store was full. Each
//! test fakes the node loop.

use super::routes::routes;
use crate::service::{About, Node, NodeEnvironment, Service};
use hyper::body::Body;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use metrics_exporter_prometheus::PrometheusBuilder;
use paxos_consensus::kv::{Answer, Command, Kv, Put, Query};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Outcome, Request, Uncertainty};
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::RequestOf;
use paxos_runtime::node::ClientAnswer;
use paxos_runtime::options::Options;
use paxos_store::Mvcc;
use serde_json::{Value, json};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;
use tokio::sync::watch;
use warp::http::request::Builder;

type FakeLoop = paxos_runtime::node::fake::FakeLoop<Mvcc>;

/// Sends a request to the HTTP API of a node whose event loop is the fake `node`. Returns the
/// status and the body of the response.
async fn send(node: &FakeLoop, method: &str, path: &str, body: &str) -> (u16, Value) {
    send_with_headers(node, warp::http::Request::builder().method(method).uri(path), body).await
}

async fn send_with_headers(node: &FakeLoop, head: Builder, body: &str) -> (u16, Value) {
    let about = About {
        node: 0,
        cluster: "c".into(),
        store: "s".into(),
        members: Vec::new(),
        data: "/".into(),
        #[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
        started: Instant::now(),
    };
    let (_stop, stopped) = watch::channel(false);
    let metrics = PrometheusBuilder::new().build_recorder().handle();
    let service = Service::from_node(
        Node::new(node.handle.clone(), about, NodeEnvironment::default(), stopped),
        Default::default(),
        metrics,
        &Options { request_timeout_ms: 60_000, ..Options::default() },
    );
    let service = TowerToHyperService::new(warp::service(routes(service)));
    let request = head.body(body.to_owned()).expect("a request");
    let response = service.call(request).await.expect("a response");
    let status = response.status().as_u16();
    let mut body = pin!(response.into_body());
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        bytes.extend_from_slice(&frame.expect("the body is complete").into_data().expect("there are no trailers"));
    }
    (status, serde_json::from_slice(&bytes).expect("the body is JSON"))
}

/// Spawns a thread that plays the node loop for one read. The thread publishes `executor` as the
/// applied state, and answers that all slots below `applied` are applied. The thread's result is
/// the read request that it received.
fn fake_one_read(node: &Arc<FakeLoop>, applied: u64, executor: Executor<Mvcc>) -> JoinHandle<RequestOf<Mvcc>> {
    let node = node.clone();
    thread::spawn(move || {
        let (number, operation) = node.asked.recv().expect("a request");
        let settings = Settings::of_file(&Configuration::of_voters(1), &Default::default());
        node.publish_applied_state(executor.raised_to_lowest_level(&settings));
        node.answer(number, ClientAnswer::Outcome(Outcome::Passed { applied }));
        operation
    })
}

#[tokio::test]
async fn a_timeout_leaves_the_outcome_of_a_write_unknown_and_refuses_a_read() {
    let node = FakeLoop::default();
    let (status, body) = send(&node, "PUT", "/kvstore/k?timeout_ms=1", r#"{"val": "v"}"#).await;
    assert!(status == 504 && body["error"].to_string().contains("outcome is unknown"), "{status}: {body}");
    let (status, body) = send(&node, "GET", "/kvstore/k?timeout_ms=1", "").await;
    assert!(status == 503 && body["error"].to_string().contains("nothing was changed"), "{status}: {body}");
}

/// A client that sends no session writes through the node's internal session. If that session
/// expires, the client should not be told that its own session has expired.
#[tokio::test]
async fn session_expiry_is_reported_only_to_a_client_that_uses_its_own_session() {
    for (in_session, code) in [(false, "outcome_unknown"), (true, "session_lost")] {
        let node = Arc::new(FakeLoop::default());
        let fake_loop = node.clone();
        let loop_thread = thread::spawn(move || {
            let (number, _) = fake_loop.asked.recv().expect("a write");
            fake_loop.answer(number, ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired)));
        });
        let mut head = warp::http::Request::builder().method("PUT").uri("/kvstore/k");
        if in_session {
            head = head.header("paxos-session", "1.0").header("paxos-sequence", "1");
        }
        let (status, body) = send_with_headers(&node, head, r#"{"val": "v"}"#).await;
        assert_eq!((status, body["code"].as_str()), (504, Some(code)), "{body}");
        loop_thread.join().expect("the loop was asked");
    }
}

/// When the store is full, the replica restarts from its stored state, which may be older than a
/// state that clients have already seen. A read must then fail with 503 rather than show the older
/// state.
#[tokio::test]
async fn a_read_never_shows_an_older_state_than_an_earlier_read() {
    for path in ["/backup", "/kvstore/", "/kvstore/?consistency=local"] {
        let node = Arc::new(FakeLoop::default());
        let loop_thread = fake_one_read(&node, 5, Executor { applied: 4, ..Executor::default() });
        let (status, body) = send(&node, "GET", path, "").await;
        assert!(status == 503 && body["error"].to_string().contains("has restarted"), "{path}: {status}: {body}");
        let asked = loop_thread.join().expect("the loop was asked");
        assert_eq!(asked == Request::LocalBarrier, path.ends_with("local"), "{asked:?}");
    }
}

/// Key listings must be built outside the node's event loop. Listing a million keys there would
/// delay the node's heartbeats until the other nodes time out.
#[tokio::test]
async fn a_long_listing_is_built_outside_the_node_loop_and_matches_the_state_machine() {
    const PAGE: u64 = 10 * crate::service::KEYS_PER_PAGE as u64;
    let mut machine = Kv::default();
    let keys = (0..5 * PAGE / 2).map(|number| format!("k{number}")).chain(["k1\0".into(), "j".into(), "l".into()]);
    let puts = keys.map(|key| Put { key: key.into(), val: "v".into(), ver: None }).collect();
    machine.apply(&Command::Write { puts, atomic: false });
    for (start, limit) in [("", u64::MAX), ("k1", PAGE), ("k", PAGE + 1), ("k", 2 * PAGE), ("k2", PAGE - 1), ("k", 0)] {
        let node = Arc::new(FakeLoop::default());
        let loop_thread =
            fake_one_read(&node, 5, Executor { applied: 5, machine: machine.clone().into(), ..Executor::default() });
        let (status, body) = send(&node, "GET", &format!("/kvstore/?prefix=k&start={start}&limit={limit}"), "").await;
        let query = Query::Keys { prefix: "k".into(), start: start.into(), limit };
        let Answer::Keys(expected) = machine.query(&query) else { panic!("{query:?} is answered with keys") };
        assert_eq!((status, body), (200, json!(expected)), "from {start:?} on, up to {limit}");
        let asked = loop_thread.join().expect("the loop was asked");
        assert_eq!(asked, Request::Barrier);
    }
}
