//! Pins the bytes of what old logs, sessions and snapshots hold. The encoding stores the index of a
//! variant, so removing one that no client uses any more would change the meaning of the next.

use crate::{AlarmKind, Command, Error, Item, ItemKey, Maintenance, Mvcc, Reply, Required, RoleError};
use paxos_consensus::kv::{Put, Versioned};
use paxos_consensus::machine::StateMachine;
use serde::Serialize;

fn bytes(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).unwrap()
}

#[test]
fn old_commands_keep_their_bytes() {
    let puts = vec![Put { key: "k".into(), val: "v".into(), ver: Some(7) }];
    assert_eq!(bytes(&Command::Write { puts, atomic: true }), [0, 1, 1, b'k', 1, b'v', 1, 7, 1]);
    assert_eq!(bytes(&Command::Collect { keep: 7 }), [1, 7]);
    assert_eq!(bytes(&Command::RaiseFloor { to: 7 }), [2, 7]);
    assert_eq!(bytes(&Command::from(Maintenance::Sweep)), [4, 1]);
}

#[test]
fn old_replies_keep_their_bytes() {
    assert_eq!(bytes(&Reply::Written(Vec::new())), [0, 0]);
    assert_eq!(bytes(&Reply::Collected(7)), [1, 7]);
    assert_eq!(bytes(&Reply::Outdated), [2]);
    assert_eq!(bytes(&Mvcc::default().apply(&Maintenance::Sweep.into()))[0], 3);
}

#[test]
fn old_items_keep_their_bytes() {
    assert_eq!(bytes(&ItemKey::Floor), [0]);
    assert_eq!(bytes(&ItemKey::Key("k".into())), [1, 1, b'k']);
    assert_eq!(bytes(&ItemKey::Head), [2]);
    assert_eq!(bytes(&Item::Base(Versioned { val: "v".into(), ver: 7 })), [1, b'v', 7]);
}

#[test]
fn the_errors_in_cached_replies_keep_their_places() {
    let errors = [
        Error::LevelTooLow,
        Error::NoCredentials,
        Error::UnknownCaller,
        Error::Denied("".into(), Required::Admin),
        Error::EmptyKey,
        Error::KeyTooLong,
        Error::RequestTooLarge,
        Error::TooManyOperations,
        Error::TooDeep,
        Error::DuplicateKey,
        Error::KeyNotFound,
        Error::ValueProvided,
        Error::LeaseProvided,
        Error::LeaseNotFound,
        Error::LeaseExists,
        Error::TtlTooLarge,
        Error::TooManyLeases,
        Error::LeaseFull,
        Error::Compacted(1),
        Error::FutureRevision,
        Error::TooManyKeys,
        Error::ReplyTooLarge(1),
        Error::IdempotencyKeyReused,
        Error::NoUsers,
        Error::NoSuchUser,
        Error::InvalidUser,
        Error::NoAdministrator,
        Error::InvalidBackup,
        Error::WriteInRead,
        Error::LeaseOfAnotherUser("".into(), 1),
        Error::RestoreUnfinished,
        Error::Alarm(AlarmKind::Corrupt),
        Error::Roles(RoleError::EmptyUser),
        Error::Seeded,
    ];
    for (place, error) in (0..).zip(errors) {
        assert_eq!(bytes(&error)[0], place, "{error:?}");
    }
}
