//! Tests that a watch of `paxos-etcd` shows every write after its request, also if its creation has
//! to wait. The simulator tests this at members that are cut off.

use super::grpc::{Client, Message, RANGE, Stream, WATCH, message};
use super::swap::Members;
use h2::client::Builder;
use std::time::Duration;

/// Returns a member, a client of it, and a stream on the same connection that is blocked by an
/// event which the client has not read.
fn blocked_stream() -> (Members, Client, Stream) {
    let mut members = Members::new(1);
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
    let mut builder = Builder::new();
    builder.initial_window_size(1 << 10).initial_connection_window_size(1 << 30);
    let client = Client::connect_with(&members.cluster.http_addresses[0], &builder);
    let mut stream = client.open(WATCH);
    stream.send(message().with(1, message().with(1, "large")));
    stream.next().unwrap();
    (0..8).for_each(|_| _ = client.put("large", vec![0; 200_000]));
    (members, client, stream)
}

/// Requests watch `id` of the key `k`, and returns the current revision.
fn request_watch(client: &Client, stream: &mut Stream, id: i64) -> i64 {
    request_watch_from(client, stream, id, 0)
}

fn request_watch_from(client: &Client, stream: &mut Stream, id: i64, start: i64) -> i64 {
    stream.send(message().with(1, message().with(1, "k").with_number(3, start).with_number(7, id)));
    // The member reads the frames of a connection in order, so it has the request after this call.
    client.call(RANGE, message().with(1, "k")).unwrap().revision()
}

fn next_response_to_new_watch(stream: &mut Stream) -> Message {
    std::iter::repeat_with(|| stream.next().unwrap()).find(|response| response.number(2) != 0).unwrap()
}

#[test]
fn watches_that_wait_behind_unread_events_show_the_writes_since_their_requests() {
    let (_members, client, mut stream) = blocked_stream();
    let first = request_watch(&client, &mut stream, 1);
    client.put("k", "1");
    let second = request_watch(&client, &mut stream, 2);
    client.put("k", "2");
    let mut created = Vec::new();
    let mut shown = [Vec::new(), Vec::new()];
    while created.len() < 2 || shown.iter().any(|values| values.last().is_none_or(|last| last != "2")) {
        let response = next_response_to_new_watch(&mut stream);
        if response.number(3) == 1 {
            created.push(response.revision());
            assert_eq!(created, [first, second][..created.len()]);
        }
        shown[response.number(2) as usize - 1].extend(response.all(11).iter().map(|event| event.at(2).text(5)));
    }
    assert_eq!(shown, [&["1", "2"][..], &["2"]]);
}

fn compact(client: &Client, revision: i64) {
    client.call("/etcdserverpb.KV/Compact", message().with_number(1, revision)).unwrap();
}

#[test]
fn a_compaction_cancels_no_watch_that_keeps_up() {
    let mut members = Members::new(1);
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
    let client = Client::connect_with(&members.cluster.http_addresses[0], &Builder::new());
    let mut stream = client.open(WATCH);
    for id in 1..=20 {
        // Every other watch names the next revision, as a client does after a list.
        let next = client.call(RANGE, message().with(1, "k")).unwrap().revision() + 1;
        request_watch_from(&client, &mut stream, id, next * (id % 2));
        client.put("k", "1");
        compact(&client, client.put("k", "2"));
        // Each watch so far shows both writes.
        let mut events = 0;
        while events < 2 * id {
            let response = stream.next().unwrap();
            assert_eq!(response.number(4), 0, "watch {} is canceled", response.number(2));
            events += response.all(11).len() as i64;
        }
    }
}

#[test]
fn a_watch_is_canceled_if_its_client_leaves_compacted_writes_unread_for_long() {
    let is_canceled_after = |seconds| {
        let (_members, client, mut stream) = blocked_stream();
        let requested_at = request_watch(&client, &mut stream, 1);
        client.put("k", "1");
        let compacted = client.put("k", "2");
        compact(&client, compacted);
        std::thread::park_timeout(Duration::from_secs(seconds));
        let created = next_response_to_new_watch(&mut stream);
        assert_eq!((created.number(3), created.number(4), created.revision()), (1, 0, requested_at));
        let next = next_response_to_new_watch(&mut stream);
        (next.number(4), next.number(5)) == (1, compacted)
    };
    // A node on a busy machine keeps the events for longer.
    assert!([2, 15].into_iter().any(is_canceled_after));
}
