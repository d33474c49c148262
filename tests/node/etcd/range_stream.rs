//! Tests the RPC `RangeStream`, which returns the result of a `Range` in several parts.

use super::grpc::{Client, Message, RANGE, Status, Stream, TXN, message};
use super::one_node;

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

/// Returns the remaining parts of a stream, or the error that ends it.
fn parts_of(mut stream: Stream) -> Result<Vec<Message>, Status> {
    let mut parts = Vec::new();
    loop {
        match stream.next() {
            Ok(part) => parts.push(part.at(1)),
            Err((0, _)) => return Ok(parts),
            Err(status) => return Err(status),
        }
    }
}

#[track_caller]
fn assert_add_up(parts: &[Message], range: &Message) {
    let (last, earlier) = parts.split_last().expect("there is always a part");
    for part in earlier {
        assert!(!part.all(2).is_empty() && part.all(1).is_empty() && part.number(3) == 0 && part.number(4) == 0);
    }
    assert!(earlier.is_empty() || !last.all(2).is_empty(), "the header comes with the last keys");
    assert!(parts.iter().flat_map(|part| part.all(2)).eq(range.all(2)), "the keys differ");
    assert_eq!([last.revision(), last.number(3), last.number(4)], [range.revision(), range.number(3), range.number(4)]);
}

fn all_keys() -> Message {
    message().with(1, "k").with(2, "l")
}

#[test]
fn the_parts_add_up_to_the_answer_of_range() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    for batch in 0..30 {
        let put = |n| message().with(2, message().with(1, format!("k{batch:02}{n:02}")).with(2, vec![b'v'; n]));
        client.call(TXN, (0..100).fold(message(), |txn, n| txn.with(2, put(n)))).unwrap();
    }
    // The last pages then visit only deleted keys.
    client.call("/etcdserverpb.KV/DeleteRange", message().with(1, "k25").with(2, "l")).unwrap();
    client.put("k12large", vec![b'v'; 300_000]);

    let limited = [1, 10, 11, 30, 2501, 2502, -1].map(|limit| all_keys().with_number(3, limit));
    let keys_only = all_keys().with_number(8, 1);
    let count_only = all_keys().with_number(9, 1);
    let earlier = all_keys().with_number(4, 29);
    let by_value = all_keys().with_number(6, 4);
    let others = [all_keys(), keys_only, count_only, earlier, by_value, message().with(1, "absent")];
    for request in limited.into_iter().chain(others) {
        let parts = parts_of(client.begin(RANGE_STREAM, request.clone())).unwrap();
        assert_add_up(&parts, &client.call(RANGE, request).unwrap());
        assert!(parts.iter().all(|part| part.all(2).len() == 1 || part.0.len() < 33 << 10));
    }

    for request in [message(), all_keys().with_number(4, 1_000_000), all_keys().with_number(5, 9)] {
        let refusal = client.call(RANGE, request.clone()).unwrap_err();
        assert_eq!(parts_of(client.begin(RANGE_STREAM, request)), Err(refusal));
    }
    for (request, what) in
        [(all_keys().with_number(5, 2), "custom sort orders"), (all_keys().with_number(10, 1), "revision filters")]
    {
        let refusal = (12, format!("RangeStream does not support {what}"));
        assert_eq!(parts_of(client.begin(RANGE_STREAM, request)), Err(refusal));
    }
}

#[test]
fn a_stream_shows_no_later_write() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    for batch in 0..20 {
        let put = |n| message().with(2, message().with(1, format!("k{batch:02}{n:02}")).with(2, [b'v'; 2000]));
        client.call(TXN, (0..100).fold(message(), |txn, n| txn.with(2, put(n)))).unwrap();
    }
    let before = client.call(RANGE, all_keys()).unwrap();
    let mut stream = client.begin(RANGE_STREAM, all_keys());
    let mut parts = vec![stream.next().unwrap().at(1)];

    client.put("k1999", "changed");
    let revision = client.put("k2000", "new");
    client.call("/etcdserverpb.KV/Compact", message().with_number(1, revision)).unwrap();
    parts.extend(parts_of(stream).unwrap());
    assert_add_up(&parts, &before);
}
