//! Makes the calls of monitoring and backup tools. None may fail with an internal error, and those
//! that show the state at one revision must agree.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{Failure, RANGE, code};
use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::protobuf::{Message, message};
use sha2::{Digest, Sha256};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Calls without parameters.
const METHODS: [&str; 10] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/RoleList",
    "/grpc.health.v1.Health/Check",
];

const ROUTES: [&str; 15] = [
    "/status",
    "/diagnosis",
    "/usage",
    "/clients",
    "/metrics",
    "/readyz",
    "/readyz?verbose",
    "/livez",
    "/health",
    "/config",
    "/members",
    "/leases",
    "/users",
    "/whoami",
    "/restore/status",
];

pub(in crate::simulator) async fn run(mut client: Client) {
    while !client.load.has_ended() {
        client.pause(20..400).await;
        let member = client.any_member();
        let result = match client.random.below(10) {
            0..3 => {
                let method = *client.random.pick(&METHODS);
                client.call(member, method, message(), TIMEOUT).await.map(drop)
            }
            3..7 => get_route(&mut client, member).await,
            7 => compare_hashes(&mut client, member).await,
            8 => compare_stream_with_range(&mut client, member).await,
            _ => compare_gateway_with_range(&mut client, member).await,
        };
        check(&mut client, member, result);
    }
}

fn check(client: &mut Client, member: &Member, result: Result<(), Failure>) {
    match result {
        Ok(()) => journal::count("monitoring calls"),
        Err(failure) if failure.has_code(code::INTERNAL) => {
            journal::violate(rules::VALID_ANSWERS, format_args!("m{} answers {failure:?}", member.index));
        }
        Err(_) => client.disconnect(),
    }
}

async fn get_route(client: &mut Client, member: &Member) -> Result<(), Failure> {
    let route = *client.random.pick(&ROUTES);
    match client.send(member, HttpRequest::new("GET", route, ""), TIMEOUT).await {
        Attempt::Answer(500, body) => {
            Err(Failure::Status { code: code::INTERNAL, message: format!("{route}: {body}") })
        }
        Attempt::Answer(..) => Ok(()),
        Attempt::NotSent | Attempt::Lost => Err(Failure::Lost),
    }
}

async fn compare_hashes(client: &mut Client, member: &Member) -> Result<(), Failure> {
    const HASH_KV: &str = "/etcdserverpb.Maintenance/HashKV";
    let first = client.call(member, HASH_KV, message(), TIMEOUT).await?;
    let revision = first.number(4);
    let other = client.any_member();
    let second = client.call(other, HASH_KV, message().with_number(1, revision), TIMEOUT).await?;
    if first.number(2) != second.number(2) {
        let why = format!("m{} and m{} have different hashes at revision {revision}", member.index, other.index);
        journal::violate(rules::EQUAL_STATES, why);
    }
    Ok(())
}

/// A request for the names of all keys.
fn all_keys() -> Message {
    message().with(1, [0]).with(2, [0]).with_number(8, 1)
}

async fn compare_stream_with_range(client: &mut Client, member: &Member) -> Result<(), Failure> {
    let range = client.call(member, RANGE, all_keys(), TIMEOUT).await?;
    let request = all_keys().with_number(4, range.revision());
    let mut streamed = Vec::new();
    let other = client.any_member();
    let collect = |part: Message| streamed.extend(part.at(1).all(2));
    client.receive_all(other, "/etcdserverpb.KV/RangeStream", request, TIMEOUT, collect).await?;
    if streamed != range.all(2) {
        let why = format!("RangeStream and Range show different keys at revision {}", range.revision());
        journal::violate(rules::VALID_ANSWERS, why);
    }
    Ok(())
}

async fn compare_gateway_with_range(client: &mut Client, member: &Member) -> Result<(), Failure> {
    let range = client.call(member, RANGE, all_keys(), TIMEOUT).await?;
    let body =
        format!(r#"{{"key": "AA==", "range_end": "AA==", "keys_only": true, "revision": {}}}"#, range.revision());
    let other = client.any_member();
    if let Attempt::Answer(200, answer) =
        client.send(other, HttpRequest::new("POST", "/v3/kv/range", &body), TIMEOUT).await
        && answer["kvs"].as_array().map_or(0, Vec::len) != range.all(2).len()
    {
        let why = format!("the gateway and Range show different keys at revision {}", range.revision());
        journal::violate(rules::VALID_ANSWERS, why);
    }
    Ok(())
}

/// Saves a snapshot as `etcdctl snapshot save` does. It must end with the SHA-256 of its bytes.
pub(in crate::simulator) async fn save_snapshot(
    client: &mut Client,
    at: &Member,
    wait: Duration,
) -> Result<Vec<u8>, Failure> {
    let mut file = Vec::new();
    let collect = |part: Message| file.extend(part.at(3).0);
    client.receive_all(at, "/etcdserverpb.Maintenance/Snapshot", message(), wait, collect).await?;
    let (contents, hash) = file.split_at(file.len().saturating_sub(Sha256::output_size()));
    if Sha256::digest(contents)[..] != *hash {
        journal::violate(rules::RESTORE, format_args!("a snapshot of {} bytes has a wrong hash", file.len()));
    }
    journal::count("snapshots saved");
    Ok(file)
}

pub(in crate::simulator) async fn take_snapshots(mut client: Client) {
    while !client.load.has_ended() {
        client.pause(2000..10_000).await;
        let member = client.any_member();
        if save_snapshot(&mut client, member, TIMEOUT).await.is_err() {
            client.disconnect();
        }
    }
}
