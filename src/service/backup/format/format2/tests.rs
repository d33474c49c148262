//! Tests writing, reading and restoring backups in format 2.

use super::*;
use crate::service::backup::format::{Entries, LINE_BYTES_MAX, check_store_fits_format_1};
use paxos_consensus::kv::{self, Kv};
use paxos_consensus::machine::StateMachine;
use paxos_store::limits::REQUEST_BYTES_MAX;
use paxos_store::{Call, Command, FirstToken, KeyRange, Maintenance, Reply, Response, WithLease, Write};

fn admin_caller() -> Caller {
    Caller::Token("hash".into())
}

fn call(store: &mut Mvcc, request: Request) -> Response {
    let Reply::Returned(returned) = store.apply(&Call::new(admin_caller(), request).into()) else {
        panic!("a call returns")
    };
    returned.result.clone().expect("the request is valid and allowed")
}

fn write_request(key: &[u8], value: &[u8], lease: WithLease) -> Request {
    Request::Write(Write { key: key.into(), value: value.into(), lease, ..Write::default() })
}

fn store_at_level_2(base: Kv) -> Mvcc {
    let mut store = Mvcc::from(base);
    store.raise_level(2);
    store
}

fn add_admin(store: &mut Mvcc, enforce: bool) {
    let name = "admin".into();
    let hash = "hash".into();
    let secret = "secret".into();
    let token = FirstToken { node: 0, number: enforce.to_string().into(), name, hash, secret, enforce };
    store.apply(&Maintenance::FirstToken(token).into());
}

/// Returns a store with a lease, binary data, and keys that were written before the upgrade to
/// feature level 2. After the upgrade, one of these keys is left alone, one is changed, one is
/// deleted, and one is recreated.
fn sample_store() -> Mvcc {
    let mut base = Kv::default();
    let put = |(key, val): (&str, &str)| kv::Put { key: key.into(), val: val.into(), ver: Some(3) };
    let puts = [("back", ""), ("changes", "1"), ("goes", "1"), ("gone", ""), ("stays", "1")].map(put).into();
    base.apply(&kv::Command::Write { puts, atomic: false });
    let mut store = store_at_level_2(base);
    call(&mut store, Request::Grant { id: -7, ttl: 60 });
    call(&mut store, write_request(b"leased", b"1", WithLease::Existing(-7)));
    for (key, value) in [(&b"back"[..], &b"2"[..]), (b"changes", b"\xff"), (b"goes", b""), (b"\0", b"2")] {
        call(&mut store, write_request(key, value, WithLease::None));
    }
    store
}

fn backup(store: &Mvcc, caller: &Caller) -> Vec<u8> {
    Parts::start_format_2("c", 9, store.clone(), [("window".into(), 8)].into(), Some(caller), false).flatten().collect()
}

fn read(bytes: &[u8]) -> Result<(Option<State>, Vec<Line>), String> {
    let reader = Reader::new(bytes)?;
    Ok((reader.state.clone(), reader.collect::<Result<_, _>>()?))
}

fn records(store: &Mvcc) -> Vec<Record> {
    store.records_with_deleted(&KeyRange::all()).collect()
}

/// Restores the keys and the leases of a backup, with one request per line.
fn restore(store: &mut Mvcc, bytes: &[u8]) {
    let (state, lines) = read(bytes).unwrap();
    call(store, Request::Restore(Restore::Begin { revision: state.unwrap().revision, clock: 0 }));
    for line in lines {
        let part = match line {
            Line::Key(Key(record)) => Restore::Records(vec![record]),
            Line::Lease(lease) => Restore::Leases(vec![lease.into()]),
            _ => continue,
        };
        let response = call(store, Request::Restore(part));
        assert!(!matches!(response, Response::Conflict(_)), "{response:?}");
    }
}

#[test]
fn a_backup_has_the_documented_lines() {
    let mut store = sample_store();
    add_admin(&mut store, true);
    let text = String::from_utf8(backup(&store, &admin_caller())).unwrap();
    let expected = r#"{"format":2,"cluster":"c","slot":9,"floor":0}
{"revision":6,"settings":{"window":8},"users":"enforced"}
{"user":"admin","rights":["admin"],"token_hashes":["hash"]}
{"lease":-7,"ttl":60}
{"key_base64":"AA==","val":"2","ver":1,"create_revision":6,"mod_revision":6,"version":1}
{"key":"back","val":"2","ver":4,"create_revision":3,"mod_revision":3,"version":1}
{"key":"changes","val_base64":"/w==","ver":4,"create_revision":1,"mod_revision":4,"version":2}
{"key":"goes","val":"","ver":4}
{"key":"gone","val":"","ver":3}
{"key":"leased","val":"1","ver":1,"create_revision":2,"mod_revision":2,"version":1,"lease":-7}
{"key":"stays","val":"1","ver":3,"create_revision":1,"mod_revision":1,"version":1}
"#;
    assert_eq!(
        text,
        format!("{expected}{{\"entries\":7,\"checksum\":\"{:08x}\"}}\n", crc32fast::hash(expected.as_bytes()))
    );
    assert!(Entries::new(text.as_bytes()).is_err_and(|why| why.contains("has the format 2")));
}

#[test]
fn only_an_administrator_gets_the_users() {
    let mut store = sample_store();
    let users = |store: &Mvcc, caller: &Caller| {
        let (state, lines) = read(&backup(store, caller)).unwrap();
        (state.unwrap().users, lines.iter().filter(|line| matches!(line, Line::User(_))).count())
    };
    assert_eq!(users(&store, &admin_caller()), (Users::None, 0));
    for (enforce, expected) in [(false, Users::Prepared), (true, Users::Enforced)] {
        add_admin(&mut store, enforce);
        assert_eq!(users(&store, &admin_caller()), (expected, 1));
        for other in [Caller::Anonymous, Caller::Node, Caller::Token("other".into())] {
            assert_eq!(users(&store, &other), (Users::LeftOut, 0));
        }
    }
}

#[test]
fn the_largest_values_survive_a_backup_and_restore() {
    let mut store = sample_store();
    let longest = REQUEST_BYTES_MAX - write_request(b"k", b"", WithLease::None).size();
    call(&mut store, write_request(b"k", &vec![1; longest], WithLease::None));
    call(&mut store, write_request(b"l", &vec![b'"'; longest], WithLease::None));
    let bytes = backup(&store, &admin_caller());
    assert!(bytes.split(|byte| *byte == b'\n').all(|line| line.len() < LINE_BYTES_MAX / 2));
    let mut again = store_at_level_2(Kv::default());
    restore(&mut again, &bytes);
    assert!(records(&again) == records(&store) && again.revision() > store.revision());
    assert_eq!(again.keys_of(-7), ["leased".into()]);
}

#[test]
fn repeating_a_restore_after_a_lease_has_ended_changes_no_key() {
    let bytes = backup(&sample_store(), &admin_caller());
    let mut again = store_at_level_2(Kv::default());
    restore(&mut again, &bytes);
    call(&mut again, Request::Revoke(-7));
    let before = records(&again);
    restore(&mut again, &bytes);
    assert_eq!(records(&again), before);
}

#[test]
fn a_deleted_key_that_was_collected_is_in_no_backup() {
    let mut store = sample_store();
    store.apply(&Command::Collect { keep: 0 });
    assert!(records(&store).len() == 5 && records(&store).iter().all(Record::exists));
}

#[test]
fn format_1_refuses_keys_that_it_cannot_represent() {
    let format_1 = |store: &Mvcc| {
        check_store_fits_format_1(store)
            .map(|()| Parts::start_format_1("c", 9, store.clone(), false).flatten().collect())
    };
    let long_key = [b'k'; 512];
    let long_value = vec![b'v'; (1 << 20) + 1];
    for (key, value) in [(&b"\xff"[..], &b"v"[..]), (b"k", b"\xff"), (&long_key, b"v"), (b"k", &long_value)] {
        let mut store = store_at_level_2(Kv::default());
        call(&mut store, write_request(key, value, WithLease::None));
        assert!(format_1(&store).is_err());
        call(&mut store, write_request(key, b"", WithLease::None));
        let bytes: Vec<u8> = format_1(&store).expect("a deleted key stops no backup");
        assert_eq!(read(&bytes).unwrap().1.len(), usize::from(key == b"k"));
    }
}

#[test]
fn a_backup_that_is_truncated_or_altered_anywhere_is_refused() {
    let mut store = sample_store();
    add_admin(&mut store, true);
    let bytes = backup(&store, &admin_caller());
    for at in 0..bytes.len() - 1 {
        let mut altered = bytes.clone();
        altered[at] ^= 1 << (at % 8);
        assert!(read(&bytes[..at]).is_err() && read(&altered).is_err(), "byte {at}");
    }
    let text = String::from_utf8(bytes).unwrap();
    for saved in [text.trim_end().into(), format!("\n{}", text.replace('\n', " \r\n\n"))] {
        assert_eq!(read(saved.as_bytes()), Ok(read(text.as_bytes()).unwrap()), "{saved:?}");
    }
    // These errors are detected before the checksum is verified, so recomputing the checksum would
    // not hide them.
    for (good, bad) in [("{\"lease\":-7", "{\"lease\":7"), ("\"revision\":6", "\"revision\":5"), (",\"version\":2", "")]
    {
        assert!(read(text.replace(good, bad).as_bytes()).unwrap_err().contains("an invalid key or lease"), "{bad}");
    }
    assert!(read(text.replace("\"format\":2", "\"format\":4").as_bytes()).unwrap_err().contains("format 4"));
}
