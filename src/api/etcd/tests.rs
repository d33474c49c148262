//! Tests the decoding of random and corrupted messages, and the table of RPCs.

use super::call::parse_timeout;
use super::encoding::{DEFAULT_REQUEST_FIELDS_MAX, JsonScanner, Message, MessageField, from_json, from_protobuf};
use super::messages::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchRequest};
use super::methods::METHODS;
use super::status::{Code, Status};
use crate::service::{Error, UnknownOutcomeReason};
use bytes::Bytes;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::time::Duration;

fn random_txn(random: &mut StdRng, depth: usize) -> TxnRequest {
    let bytes = |random: &mut StdRng| (0..random.random_range(0..5)).map(|_| random.random::<u8>()).collect::<Bytes>();
    let number = |random: &mut StdRng| random.random::<i64>() >> random.random_range(0..64);
    let operation = |random: &mut StdRng| {
        let key = bytes(random);
        let mut operation = RequestOp::default();
        match random.random_range(0..3) {
            0 if depth < 3 => operation.request_txn = Some(random_txn(random, depth + 1).into()),
            1 => operation.request_put = Some(PutRequest { key, lease: number(random), ..Default::default() }.into()),
            _ => {
                let range = RangeRequest { key, sort_target: random.random_range(0..5), ..Default::default() };
                operation.request_range = Some(RangeRequest { keys_only: random.random(), ..range }.into());
            }
        }
        operation
    };
    TxnRequest {
        compare: vec![Compare { range_end: bytes(random), mod_revision: number(random), ..Compare::default() }],
        success: (0..random.random_range(0..3)).map(|_| operation(random)).collect(),
        failure: (0..random.random_range(0..2)).map(|_| operation(random)).collect(),
    }
}

fn to_json(message: &impl MessageField) -> Vec<u8> {
    let mut json = String::new();
    message.write_json(&[], &mut json);
    json.into()
}

fn corrupt_randomly(mut bytes: Vec<u8>, random: &mut StdRng) -> Vec<u8> {
    const SYNTAX_BYTES: &[u8] = b"{}[]\",:\\ 0-e.\x00\x0b\x0c\x12\x22\x7f\x80\xff";
    for _ in 0..random.random_range(1..4) {
        let at = random.random_range(0..=bytes.len());
        let byte =
            if random.random() { SYNTAX_BYTES[random.random_range(0..SYNTAX_BYTES.len())] } else { random.random() };
        match random.random_range(0..4) {
            0 => bytes.truncate(at),
            1 if at < bytes.len() => drop(bytes.remove(at)),
            2 if at < bytes.len() => bytes[at] = byte,
            _ => bytes.insert(at, byte),
        }
    }
    bytes
}

/// Decodes `json` as the gateway does when the request arrives in pieces of `piece` bytes.
fn read_json<M: Message>(json: &[u8], piece: usize) -> Result<Option<M>, String> {
    let mut scanner = JsonScanner::default();
    for end in (0..json.len()).step_by(piece).chain([json.len()]) {
        if let Some(length) = scanner.scan_object_length(&json[..end], DEFAULT_REQUEST_FIELDS_MAX)? {
            return from_json(&json[..length]).map(Some);
        }
    }
    Ok(None)
}

/// The environment variable `FUZZ_CASES` sets the number of random cases, and `TEST_SEED` sets the
/// seed of the first case.
#[test]
fn messages_round_trip_and_corrupted_ones_decode_as_with_prost_and_serde() {
    let first: u64 = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    let cases: u64 = std::env::var("FUZZ_CASES").map_or(5000, |cases| cases.parse().expect("a number"));
    let mut protobuf_accepted = 0;
    let mut json_accepted = 0;
    for seed in first..first + cases {
        let random = &mut StdRng::seed_from_u64(seed);
        let txn = random_txn(random, 0);
        let protobuf = txn.encode_to_vec();
        let json = to_json(&txn);
        assert_eq!(
            from_protobuf(protobuf.clone().into(), DEFAULT_REQUEST_FIELDS_MAX).as_ref(),
            Ok(&txn),
            "seed {seed}"
        );
        assert_eq!(read_json(&json, 7), Ok(Some(txn)), "seed {seed}");

        let protobuf = Bytes::from(corrupt_randomly(protobuf, random));
        let read = from_protobuf::<TxnRequest>(protobuf.clone(), DEFAULT_REQUEST_FIELDS_MAX).ok();
        assert_eq!(read, TxnRequest::decode(protobuf.clone()).ok(), "seed {seed}");
        assert_eq!(
            from_protobuf::<WatchRequest>(protobuf.clone(), DEFAULT_REQUEST_FIELDS_MAX).ok(),
            WatchRequest::decode(protobuf).ok()
        );
        protobuf_accepted += u64::from(read.is_some());

        let json = corrupt_randomly(json, random);
        let first = serde_json::Deserializer::from_slice(&json).into_iter::<Value>().next().and_then(Result::ok);
        let read = read_json::<TxnRequest>(&json, random.random_range(1..40)).ok().flatten();
        assert_eq!(read, first.and_then(|value| TxnRequest::from_json(value, &[]).ok()), "seed {seed}");
        json_accepted += u64::from(read.is_some());
    }
    let accepted = [protobuf_accepted, json_accepted];
    assert!(
        accepted.iter().all(|accepted| (cases / 100..cases).contains(accepted)),
        "some corrupted messages must be accepted and some rejected; accepted as protobuf and as JSON: {accepted:?}"
    );
}

#[test]
fn json_accepts_alternative_field_names_and_value_formats() {
    let read = |json: &str| read_json::<RangeRequest>(json.as_bytes(), 1);
    let range = RangeRequest { range_end: vec![0xff].into(), limit: 10, sort_order: 2, ..Default::default() };
    for json in [
        r#"{"range_end": "/w==", "limit": "10", "sort_order": "DESCEND"}"#,
        r#"{"rangeEnd": "_w", "limit": 10, "sortOrder": 2, "key": null, "other": [{"}": "\""}]} anything"#,
        r#"{"range_end": "/w\n==", "limit": 1e1, "sort_order": 2, "rangeend": "YQ=="}"#,
    ] {
        assert_eq!(read(json), Ok(Some(range.clone())), "{json}");
    }
    assert_eq!(
        read(r#"{"sort_target": "UP"}"#),
        Err("sort_target: must be one of KEY, VERSION, CREATE, MOD, VALUE".into())
    );
    let watch = read_json::<WatchRequest>(br#"{"create_request": {"filters": ["NOPE", "NODELETE"]}}"#, 1);
    assert_eq!(watch.unwrap().unwrap().create_request.unwrap().filters, [1]);
    for json in [r#"{"limit": 1.5}"#, r#"{"limit": "9223372036854775808"}"#, r#"{"key": "!"}"#, "[]", r#"{"key": 5}"#] {
        assert!(read(json).is_err(), "{json}");
    }
}

#[test]
fn grpc_timeout_is_parsed_and_ignored_if_invalid() {
    assert_eq!(
        ["5S", "250m", "2H"].map(|text| parse_timeout(text).map(|time| time.as_millis())),
        [5000, 250, 7_200_000].map(Some)
    );
    assert_eq!(parse_timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
    assert_eq!(["", "S", "5", "123456789S", "-1S", "5é"].map(parse_timeout), [None; 6]);
}

#[test]
fn a_write_with_an_unknown_outcome_gets_a_code_that_clients_do_not_retry() {
    let Status { code, message } = Error::Unknown(UnknownOutcomeReason::NoAnswer, String::new()).into();
    assert_eq!((code, &*message), (Code::Unavailable, "etcdserver: request timed out"));
    assert_eq!(Status::from(Error::Internal(String::new())).code, Code::Internal);
}

#[test]
fn the_reference_page_lists_every_rpc() {
    let page = include_str!("../../../docs/reference/etcd.md");
    for method in METHODS {
        let name = method.path.rsplit('/').next().expect("the path ends with a method name");
        assert!(page.lines().any(|line| line.starts_with('|') && line.contains(&format!("`{name}`"))), "{name}");
    }
}
