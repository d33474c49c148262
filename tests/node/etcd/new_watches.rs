//! Tests that a watch of `paxos-etcd` shows every write after its request, also if its creation has
//! to wait. The simulator tests this at members that are cut off.

use super::grpc::{Client, Message, RANGE, Stream, WATCH, message};
use super::swap::Members;
use h2::client::Builder;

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
    stream.send(message().with(1, message().with(1, "k").with_number(7, id)));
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

#[test]
fn a_watch_is_canceled_if_a_write_since_its_request_is_compacted_before_its_creation() {
    let (_members, client, mut stream) = blocked_stream();
    let requested_at = request_watch(&client, &mut stream, 1);
    client.put("k", "1");
    let compacted = client.put("k", "2");
    client.call("/etcdserverpb.KV/Compact", message().with_number(1, compacted)).unwrap();
    let created = next_response_to_new_watch(&mut stream);
    assert_eq!((created.number(3), created.number(4), created.revision()), (1, 0, requested_at));
    let canceled = next_response_to_new_watch(&mut stream);
    assert_eq!((canceled.number(4), canceled.number(5)), (1, compacted));
}
