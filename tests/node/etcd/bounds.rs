//! Tests that HTTP/2 connections and the decoding of requests use bounded resources, whatever a
//! client sends or fails to read.

use super::grpc::{Client, Message, PUT, RANGE, TXN, WATCH, message};
use super::one_node;
use h2::client::Builder;
use paxos_harness::WAIT_TIMEOUT;
use std::io::{Read, Write};
use std::net::TcpStream;

#[test]
fn malformed_requests_are_refused_with_little_memory_and_the_connection_stays_open() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    client.put("k", "v");
    let before = cluster.memory_kib(0, "VmHWM");
    let nested = |depth| (0..depth).fold(message(), |inner, _| message().with(2, message().with(4, inner)));
    for (request, code, why) in [
        (Message([0x0a, 0].repeat(1_000_000)), 3, "fields"),
        (nested(2000), 3, "nests deeper"),
        (nested(17), 3, "nest 16 deep"),
        (Message(vec![0x0b; 100_000]), 3, "cannot be read"),
        (Message(vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f]), 3, "beyond the end of its message"),
        (Message(vec![0; 3 << 20]), 8, "larger than max (3145728 vs. 2097152)"),
    ] {
        let refused = client.call(TXN, request).unwrap_err();
        assert!(refused.0 == code && refused.1.contains(why), "{why}: {refused:?}");
    }
    for (bytes, code) in [(vec![], 3), (vec![0, 0, 0, 0, 9, 1], 3), (vec![0; 10], 3), (vec![1, 0, 0, 0, 0], 12)] {
        let mut stream = client.open(TXN);
        stream.send_bytes(bytes, true);
        assert_eq!(stream.next().unwrap_err().0, code);
    }
    assert_eq!(client.with("grpc-timeout", "50m").open(PUT).next().unwrap_err().0, 14, "a request that never comes");
    assert!(client.with("padding", &"x".repeat(129 << 10)).call(RANGE, message().with(1, "k")).is_err());
    assert_eq!(client.keys("k"), ["k"]);
    let grown = cluster.memory_kib(0, "VmHWM") - before;
    assert!(grown < 40 << 10, "{grown} KiB");
}

#[test]
fn watchers_that_grant_no_window_cost_little_and_delay_nobody() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let stalled = Client::connect_with(&cluster.http_addresses[0], Builder::new().initial_window_size(1000));
    let mut streams: Vec<_> = (0..50).map(|_| stalled.open(WATCH)).collect();
    for stream in &mut streams {
        stream.send(message().with(1, message().with(1, "k")));
        stream.next().unwrap();
    }
    let before = cluster.memory_kib(0, "RssAnon");
    let revisions: Vec<i64> = (0..100).map(|_| client.put("k", vec![0; 40_000])).collect();
    // A queue for each watcher would take 200 MB.
    let grown = cluster.memory_kib(0, "RssAnon").saturating_sub(before);
    assert!(grown < 60 << 10, "{grown} KiB");
    let events = std::iter::repeat_with(|| streams[0].next().unwrap().all(11)).flatten();
    assert_eq!(events.take(3).map(|event| event.at(2).number(3)).collect::<Vec<_>>(), revisions[..3]);
}

pub(super) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the payload of the HEADERS frame that begins a call.
pub(super) fn headers(path: &str) -> Vec<u8> {
    let literal = |name: &str, value: &str| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    let head = [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")];
    head.into_iter().flat_map(|(name, value)| literal(name, value)).collect()
}

#[test]
fn pings_and_any_number_of_streams_are_answered() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const PING: u8 = 6;
    let cluster = one_node();
    let mut socket = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    // The preface may come in pieces.
    socket.set_nodelay(true).unwrap();
    for piece in ["P", "RI * HTTP/2.0\r\n"] {
        socket.write_all(piece.as_bytes()).unwrap();
        #[allow(clippy::disallowed_methods, reason = "nothing shows that the node has read the piece")]
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    let mut sent = [b"\r\nSM\r\n\r\n", &frame(4, 0, 0, &[])[..]].concat();
    let head = headers(WATCH);
    for number in 0..1100 {
        sent.extend([frame(HEADERS, 4, 2 * number + 1, &head), frame(PING, 0, 0, &[0; 8])].concat());
    }
    socket.write_all(&sent).unwrap();
    let mut counts = [0; 16];
    while counts[PING as usize] < 1100 || counts[HEADERS as usize] + counts[RESET as usize] < 1100 {
        let mut head = [0; 9];
        socket.read_exact(&mut head).unwrap();
        socket.read_exact(&mut vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize]).unwrap();
        counts[head[3] as usize] += 1;
    }
    assert_eq!((counts[HEADERS as usize], counts[RESET as usize]), (1100, 0));
    assert_eq!(Client::at(&cluster.http_addresses[0]).put("k", "v"), 2);
}

#[test]
fn canceled_calls_leak_no_watches() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    for _ in 0..12 {
        let streams: Vec<_> =
            (0..100).map(|_| client.begin(WATCH, message().with(1, message().with(1, "k")))).collect();
        streams.into_iter().for_each(|mut stream| assert_eq!(stream.next().unwrap().number(3), 1));
    }
    paxos_harness::until("the watches to end", || {
        let metrics = cluster.ask(0, "GET", "/metrics", None)?.body;
        metrics.as_str()?.lines().find(|line| line.starts_with("paxos_watches{") && line.ends_with(" 0")).map(drop)
    });
}

#[test]
fn a_wrong_preface_closes_the_connection_at_once() {
    let cluster = one_node();
    let mut socket = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n").unwrap();
    let ended = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert!(matches!(ended, Ok(_) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
}
