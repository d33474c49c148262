//! Tests requests that proxies and probes send: plain HTTP over HTTP/2, messages compressed with
//! gzip, and gRPC health checks.

use super::grpc::{Client, PUT, message};
use super::one_node;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

#[test]
fn http_2_serves_every_route() {
    let cluster = one_node();
    // The watches are read last, and must not fill the window of the connection.
    let client = Client::connect_with(
        &cluster.http_addresses[0],
        h2::client::Builder::new().initial_connection_window_size(1 << 20),
    );
    let value = "v".repeat(1 << 20);
    let mut watches = [("GET", "/watch?key=k", ""), ("POST", "/v3/watch", r#"{"create_request": {"key": "aw=="}}"#)]
        .map(|(method, path, body)| client.send_plain_http(method, path, body));
    watches.iter_mut().for_each(|(status, body)| assert!(*status == 200 && body.read_line().len() > 5));
    for (method, path, body, status, part) in [
        ("PUT", "/kvstore/k", format!(r#"{{"val": "{value}"}}"#), 200, r#"vv","ver":1}"#),
        ("GET", "/kvstore/k", String::new(), 200, &value),
        ("POST", "/v3/kv/range", r#"{"key": "aw==", "keys_only": true}"#.into(), 200, r#""count":"1"}"#),
        ("GET", "/health", String::new(), 200, "true"),
        ("GET", "/", String::new(), 200, "<title>"),
        ("GET", "/nothing", String::new(), 404, "not_found"),
    ] {
        let (found, mut answer) = client.send_plain_http(method, path, &body);
        assert!(found == status && answer.read_all().contains(part), "{method} {path}: {found}");
    }
    assert_eq!(client.send_plain_http("HEAD", "/kvstore/k", "").1.read_all(), "");
    for (_, body) in &mut watches {
        assert!(
            std::iter::repeat_with(|| body.read_line()).find(|line| line.contains("events")).unwrap().len() > 1 << 20
        );
    }
}

#[test]
fn a_request_may_be_compressed_with_gzip_up_to_the_limit_of_a_message() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]).with("grpc-encoding", "gzip");
    let put = |bytes, damage: fn(&mut Vec<u8>)| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&message().with(1, "k").with(2, vec![0; bytes]).0).unwrap();
        let mut compressed = encoder.finish().unwrap();
        let mut stream = client.open(PUT);
        damage(&mut compressed);
        stream.send_bytes([&[1], &(compressed.len() as u32).to_be_bytes()[..], &compressed].concat(), true);
        stream.next().map(|done| done.revision()).map_err(|(code, _)| code)
    };
    assert_eq!([1 << 20, 3 << 20].map(|bytes| put(bytes, |_| ())), [Ok(2), Err(8)]);
    let understate = |compressed: &mut Vec<u8>| *compressed.last_chunk_mut().unwrap() = [9, 0, 0, 0];
    assert_eq!([put(3 << 20, understate), put(1, Vec::clear)], [Err(3); 2]);
}

#[test]
fn the_grpc_health_check_rejects_named_services() {
    let cluster = one_node();
    let check =
        |name| Client::at(&cluster.http_addresses[0]).call("/grpc.health.v1.Health/Check", message().with(1, name));
    assert_eq!((check("").unwrap().number(1), check("etcd")), (1, Err((5, "unknown service".into()))));
}
