//! Tests that bursts of small HTTP/2 frames within the flow-control windows neither close a
//! connection nor use much memory.

use super::bounds::{frame, headers};
use super::grpc::{Client, RANGE, WATCH, message};
use super::one_node;
use h2::client::Builder;
use paxos_harness::{Cluster, WAIT_TIMEOUT};
use std::io::{Read, Write};
use std::net::TcpStream;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

// The types of frames, and their flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_HEADERS: u8 = 4;

/// Returns a client that accepts any number of small answers, as etcd's Go client does.
fn client(cluster: &Cluster) -> Client {
    Client::connect_with(&cluster.http_addresses[0], Builder::new().data_frame_budget(usize::MAX))
}

#[test]
fn fifty_thousand_renewals_at_once_are_all_answered() {
    let cluster = one_node();
    let client = client(&cluster);
    (1..=10).for_each(|id| client.grant(id));
    let ids = || (1..=10).cycle().take(50_000);
    let mut renewals = client.open(KEEP_ALIVE);
    ids().for_each(|id| renewals.send(message().with_number(1, id)));
    for id in ids() {
        let renewed = renewals.next().unwrap();
        assert_eq!((renewed.number(2), renewed.number(3)), (id, 600));
    }
}

#[test]
fn five_thousand_watches_at_once_are_all_created() {
    let cluster = one_node();
    let mut watches = client(&cluster).open(WATCH);
    (0..5000).for_each(|_| watches.send(message().with(1, message().with(1, "k"))));
    for id in 0..5000 {
        let created = watches.next().unwrap();
        assert_eq!((created.number(2), created.number(3), created.number(4)), (id, 1, 0));
    }
}

/// A connection on which the test writes each frame itself. It grants no window for answers.
struct RawClient(TcpStream);

impl RawClient {
    fn connect(cluster: &Cluster) -> RawClient {
        let socket = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let mut client = RawClient(socket);
        client.send([b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(), frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0])]);
        client.read_until(SETTINGS);
        client.send([frame(SETTINGS, 1, 0, &[])]);
        client
    }

    /// Sends `frames` in one go, and waits until the node has read them.
    fn send_burst(&mut self, frames: impl IntoIterator<Item = Vec<u8>>) {
        self.send(frames.into_iter().chain([frame(PING, 0, 0, &[0; 8])]));
        self.read_until(PING);
    }

    fn send(&mut self, frames: impl IntoIterator<Item = Vec<u8>>) {
        self.0.write_all(&frames.into_iter().flatten().collect::<Vec<u8>>()).expect("the connection is open");
    }

    /// Waits for a new size of the stream windows, and acknowledges it.
    fn next_window(&mut self) -> usize {
        loop {
            if let [0, 4, a, b, c, d] = self.read_until(SETTINGS)[..] {
                self.send([frame(SETTINGS, 1, 0, &[])]);
                return u32::from_be_bytes([a, b, c, d]) as usize;
            }
        }
    }

    fn read_until(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).expect("the connection is open");
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.0.read_exact(&mut payload).unwrap();
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
            if head[3] == kind {
                return payload;
            }
        }
    }
}

#[test]
fn a_whole_window_in_frames_of_one_byte_takes_little_memory() {
    let cluster = one_node();
    let mut client = RawClient::connect(&cluster);
    let before = cluster.memory_kib(0, "VmHWM");
    // Each call stalls at its first answer, so nearly all of its requests wait.
    for stream in [1, 3, 5, 7] {
        let bytes = [0, 0, 0, 0, 2, 8, 1].into_iter().cycle().take(250_000);
        client.send([frame(HEADERS, END_HEADERS, stream, &headers(KEEP_ALIVE))]);
        client.send_burst(bytes.map(|byte| frame(DATA, 0, stream, &[byte])));
    }
    // In the queues of `h2`, these frames would take 250 MB.
    let grown = cluster.memory_kib(0, "VmHWM").saturating_sub(before);
    assert!(grown < 30 << 10, "{grown} KiB");
}

#[test]
fn the_windows_widen_for_a_large_request_and_narrow_while_a_call_is_stalled() {
    let cluster = one_node();
    let mut client = RawClient::connect(&cluster);
    let prefix_of_one_mib = [0, 0, 16, 0, 0];
    client.send([frame(HEADERS, END_HEADERS, 1, &headers(RANGE)), frame(DATA, 0, 1, &prefix_of_one_mib)]);
    let wide = client.next_window();
    assert!(wide > 1 << 20, "{wide}");
    // This call stalls at its first answer.
    let renewals = [0, 0, 0, 0, 2, 8, 1].repeat(wide * 3 / 4 / 7);
    client.send([frame(HEADERS, END_HEADERS, 3, &headers(KEEP_ALIVE))]);
    client.send(renewals.chunks(16 << 10).map(|chunk| frame(DATA, 0, 3, chunk)));
    assert!(client.next_window() <= 256 << 10);
    client.send([frame(RESET, 0, 3, &8u32.to_be_bytes())]);
    assert_eq!(client.next_window(), wide);
}

#[test]
fn thousands_of_calls_that_either_side_ends_early_leave_the_connection_open() {
    let cluster = one_node();
    let mut client = RawClient::connect(&cluster);
    let mut streams = (1..).step_by(2);
    let cancel = 8u32.to_be_bytes();
    let given_up = |stream| [frame(HEADERS, END_HEADERS, stream, &headers(RANGE)), frame(RESET, 0, stream, &cancel)];
    client.send_burst(streams.by_ref().take(5000).flat_map(given_up));
    // The node refuses these calls at their headers, while their messages are under way.
    for _ in 0..10 {
        let refused: Vec<u32> = streams.by_ref().take(500).collect();
        client.send(refused.iter().map(|stream| frame(HEADERS, END_HEADERS, *stream, &headers("/unknown"))));
        refused.iter().for_each(|_| drop(client.read_until(HEADERS)));
        client.send_burst(refused.iter().map(|stream| frame(DATA, 0, *stream, &[0; 5])));
    }
}
