//! Tests a node against random bytes and slightly corrupted input on each of its ports.

use super::attacked::{
    AttackedCluster, connect, datagram, framed, handshake_frame, send_and_await_close, send_handshake, socket,
};
use super::mutation::{corrupt, random_bytes};
use super::seed;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::Message;
use paxos_harness::random::Random;
use paxos_runtime::transport::codec::{self, Seal};
use serde_json::json;
use std::time::Duration;

/// The limit on a node's peak memory use, in MiB. An idle node uses almost this much; the remainder
/// allows for the node's queues.
const MIB_MAX: u64 = 64;

/// Returns a message that changes nothing, since its ballot is the lowest.
fn stale_heartbeat() -> Vec<u8> {
    let heartbeat = Message::Heartbeat { ballot: Ballot { round: 0, node: 1.into() }, decided: 0, round: 0 };
    codec::encode(&heartbeat).expect("the message is small enough")
}

#[test]
fn random_and_corrupted_handshakes_and_frames_are_dropped() {
    let (attacked, leader, hello) = AttackedCluster::start_with_played_peer(&[]);
    let at = attacked.rpc[leader];
    assert!(send_handshake(at, &hello).1.is_ok());
    let bytes = postcard::to_vec(&hello).expect("the value can be encoded");
    let mut random = Random::new(seed(), 1);
    for case in 0..1500 {
        let garbage = match case % 3 {
            0 => random_bytes(&mut random, 6000),
            1 => framed(Seal::NONE, &corrupt(&mut random, &bytes)),
            _ => corrupt(&mut random, &handshake_frame(&hello)),
        };
        send_and_await_close(connect(at), &garbage);
    }
    let seal = Seal::of(&hello);
    let frames = framed(seal, &stale_heartbeat()).repeat(3);
    for case in 0..500 {
        let (stream, _) = send_handshake(at, &hello);
        let garbage = if case % 5 == 0 { random_bytes(&mut random, 3000) } else { corrupt(&mut random, &frames) };
        send_and_await_close(stream, &garbage);
    }
    attacked.until_dropped(leader, "introduction", 800);
    attacked.until_dropped(leader, "frame", 200);
    attacked.assert_drop_logged_once(leader, "introduction");
    attacked.assert_drop_logged_once(leader, "frame");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn random_and_corrupted_datagrams_are_dropped() {
    let (attacked, leader) = AttackedCluster::start_serving(&[("transport", json!("udp"))]);
    let peer = (leader + 1) % 3;
    let hello = attacked.hello(peer, leader);
    let whole = datagram(&hello, &stale_heartbeat());
    let introduction = postcard::to_vec(&hello).expect("the value can be encoded");
    let socket = socket();
    let mut random = Random::new(seed(), 2);
    for case in 0..6000 {
        let garbage = match case % 4 {
            0 => random_bytes(&mut random, if case % 400 == 0 { 65_507 } else { 600 }),
            1 => framed(Seal::NONE, &corrupt(&mut random, &introduction)),
            // The handshake is valid, but the bytes after it are not a message.
            2 => datagram(&hello, &[&[0xff], &random_bytes(&mut random, 300)[..]].concat()),
            _ => corrupt(&mut random, &whole),
        };
        socket.send_to(&garbage, attacked.rpc[leader]).expect("the datagram is sent");
        if case % 50 == 0 {
            // Pause so that the node keeps up. The kernel drops datagrams that arrive faster than
            // the node reads them, and these would be missing from the counts checked below.
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }
    for (reason, count) in [("frame", 1500), ("introduction", 100), ("undecodable", 800)] {
        attacked.until_dropped(leader, reason, count);
        attacked.assert_drop_logged_once(leader, reason);
    }
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn a_node_survives_random_and_corrupted_http_requests() {
    let (attacked, leader) = AttackedCluster::start_serving(&[("request_timeout_ms", json!(1000))]);
    let at = attacked.cluster.http_addresses[leader].parse().expect("an address");
    let close = "host: x\r\nconnection: close\r\n";
    let body = r#"{"key": "k", "val": "é\u0041\n", "ver": 7}"#;
    let length = body.len();
    let seeds = [
        format!("PUT /kvstore/k HTTP/1.1\r\n{close}content-length: {length}\r\n\r\n{body}"),
        format!(
            "PUT /kvstore/a%20b?timeout_ms=500 HTTP/1.1\r\n{close}transfer-encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n"
        ),
        format!("GET /kvstore/k?consistency=local&timeout_ms=300&wait_ver_gt=3 HTTP/1.1\r\n{close}\r\n"),
        format!("GET /kvstore/?prefix=a&start=%C3%A9&limit=3 HTTP/1.1\r\n{close}\r\n"),
        format!(
            "DELETE /kvstore/k?ver=9007199254740991 HTTP/1.1\r\n{close}paxos-session: 3.0\r\npaxos-sequence: 1\r\n\r\n"
        ),
        format!("POST /restore HTTP/1.1\r\n{close}content-length: 20\r\n\r\n{{\"slot\": 1, \"keys\":1}}"),
        format!("GET /status HTTP/1.1\r\n{close}expect: 100-continue\r\n\r\nGET /healthz HTTP/1.1\r\n{close}\r\n"),
    ];
    std::thread::scope(|scope| {
        for stream in 0..4 {
            let seeds = &seeds;
            scope.spawn(move || {
                let mut random = Random::new(seed(), 10 + stream);
                for case in 0..400 {
                    let garbage = match case % 8 {
                        0 => random_bytes(&mut random, 3000),
                        _ => {
                            let whole = random.pick(seeds);
                            corrupt(&mut random, whole.as_bytes())
                        }
                    };
                    send_and_await_close(connect(at), &garbage);
                }
            });
        }
    });
    let malformed = attacked.metric(leader, "paxos_http_requests_total{kind=\"other\",outcome=\"malformed\"}");
    assert!(malformed > 300, "{malformed} were malformed");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}
