//! Sends a generated call in its API, and reads the outcome. This shares no code with the node.

mod document;
pub(super) mod etcd;
pub(super) mod native;

pub(super) use document::Received;

use super::call::{Api, Call, Outcome};
use crate::simulator::clients::Client;
use crate::simulator::cluster::Member;
use paxos_store::Error;
use std::time::Duration;

pub(super) async fn send(client: &mut Client, member: &Member, call: &Call, timeout: Duration) -> Outcome {
    client.sender = call.user.sender();
    match call.api {
        Api::Grpc | Api::Gateway => etcd::send(client, member, call, timeout).await,
        Api::Native => native::send(client, member, call, timeout).await,
    }
}

/// Whether `api` reports `error` as `refusal`: see [`Outcome::Refused`].
pub(super) fn is_refusal_for(error: &Error, api: Api, refusal: &str) -> bool {
    let (etcd, native) = match error {
        Error::NoCredentials => ("3 etcdserver: user name is empty", "401 unauthorized"),
        Error::Denied(..) => ("7 etcdserver: permission denied", "403 forbidden"),
        Error::EmptyKey => ("3 etcdserver: key is not provided", "400 bad_key"),
        Error::RequestTooLarge => ("3 etcdserver: request is too large", "413 too_large"),
        Error::TooManyOperations => ("3 etcdserver: too many operations in txn request", "400 bad_transaction"),
        Error::DuplicateKey => ("3 etcdserver: duplicate key given in txn request", "400 bad_transaction"),
        Error::KeyNotFound => ("3 etcdserver: key not found", "400 bad_transaction"),
        Error::ValueProvided => ("3 etcdserver: value is provided", "400 bad_transaction"),
        Error::LeaseProvided => ("3 etcdserver: lease is provided", "400 bad_transaction"),
        Error::LeaseNotFound => ("5 etcdserver: requested lease not found", "404 lease_not_found"),
        Error::LeaseExists => ("9 etcdserver: lease already exists", "409 lease_exists"),
        Error::TtlTooLarge => ("11 etcdserver: too large lease TTL", "400 bad_body"),
        Error::Compacted(_) => ("11 etcdserver: mvcc: required revision has been compacted", "410 compacted"),
        Error::FutureRevision => ("11 etcdserver: mvcc: required revision is a future revision", "400 future_revision"),
        _ => return false,
    };
    refusal == if api == Api::Native { native } else { etcd }
}
