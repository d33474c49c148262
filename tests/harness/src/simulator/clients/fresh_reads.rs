//! Raises a counter at every member, and reads it where a stale answer is most likely: at a member
//! that is behind, still takes itself for the leader, or has just restarted.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{RANGE, TXN};
use crate::workload::http::{HttpRequest, Timeouts};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::message;
use parking_lot::Mutex;
use paxos_runtime::host;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// A read outlasts most pauses of its member.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What clients have seen of the counter. Each write raises its version.
#[derive(Default)]
pub(in crate::simulator) struct Counter {
    latest: Mutex<Write>,
    /// The highest version that a local read has shown, by machine.
    local_versions: Mutex<BTreeMap<usize, u64>>,
}

/// A write that was answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Write {
    version: u64,
    /// 0 at the feature levels without revisions.
    revision: i64,
}

fn key() -> String {
    format!("{FILLER_PREFIX}fresh")
}

/// Writes at `member`. After each write, reads there and at other members.
pub(in crate::simulator) async fn write_and_read(
    mut client: Client,
    member: &'static Member,
    counter: &'static Counter,
) {
    while !client.load.has_ended() {
        client.pause(0..400).await;
        if !member.is_current() || !write(&mut client, member, counter).await {
            continue;
        }
        read_locally(&client, member, counter).await;
        let leader = client.cluster.leader().map(|leader| leader.index);
        let is_deposed =
            |it: &Member| Some(it.index) != leader && it.status().is_some_and(|status| status.role == "leader");
        for other in &client.cluster.members {
            let chance = if other.decided() < member.decided() { 40 } else { 10 };
            if is_deposed(other) || other.is_current() && client.random.percent(chance) {
                host::spawn(read(client.fork(), other, *counter.latest.lock()));
            }
        }
    }
}

/// Returns whether the write was answered.
async fn write(client: &mut Client, member: &Member, counter: &Counter) -> bool {
    let path = format!("/kvstore/{}", key());
    let before = *counter.latest.lock();
    let ms = client.random.within(200..1000);
    let timeouts = Timeouts { server_ms: ms, client: Duration::from_millis(ms) };
    let request = HttpRequest::new("PUT", &path, r#"{"val": "x"}"#);
    let answer = client.sender.exchange(member.client_address(), request, &[], timeouts).await;
    let Some(answer) = answer.ok().filter(|answer| answer.status == 200) else { return false };
    let written = Write { version: answer.body["ver"].as_u64().unwrap_or(0), revision: answer.revision.unwrap_or(0) };
    if written.version <= before.version {
        journal::violate(rules::FRESH_READS, format_args!("m{} writes {written:?} after {before:?}", member.index));
    }
    let mut latest = counter.latest.lock();
    *latest = written.max(*latest);
    true
}

/// Reads the counter in one of the linearizable ways. The answer must show `written`.
async fn read(mut client: Client, member: &Member, written: Write) {
    let has_revisions = written.revision > 0;
    let is_small = !client.cluster.plan.features.has_large_values();
    let get = message().with(1, key());
    let shows_version = |entry: &Value| entry["ver"].as_u64() >= Some(written.version);
    let is_older = message().with_number(1, 2).with_number(2, 2).with(3, key()).with_number(6, written.revision);
    let (how, is_fresh) = match client.random.below(12) {
        0 | 1 if has_revisions => {
            let answer = client.call(member, RANGE, get, READ_TIMEOUT).await;
            ("Range", answer.ok().map(|range| range.at(2).number(3) >= written.revision))
        }
        choice @ (2 | 3) if has_revisions => {
            let compare = message().with(1, is_older);
            let txn = if choice == 2 { compare } else { compare.with(3, message().with(1, get)) };
            ("Txn", client.call(member, TXN, txn, READ_TIMEOUT).await.ok().map(|answer| answer.number(2) == 0))
        }
        4 if has_revisions => {
            let first_part = client.call(member, "/etcdserverpb.KV/RangeStream", get, READ_TIMEOUT).await;
            ("RangeStream", first_part.ok().map(|part| part.at(1).at(2).number(3) >= written.revision))
        }
        5 if has_revisions => {
            let range = get_json(&client, member, &format!("/range?key={}", key())).await;
            ("/range", range.map(|range| shows_version(&range["records"][0])))
        }
        6 => ("a wait", get_entry(&client, member, "?wait_ver_gt=0").await.as_ref().map(shows_version)),
        7 if is_small => {
            let mut is_shown = false;
            let look = |line: &str| {
                is_shown |= line.contains(&key()) && shows_version(&serde_json::from_str(line).unwrap_or_default());
            };
            let ms = READ_TIMEOUT.as_millis() as u64;
            let is_whole = client.sender.backup_lines(member.client_address(), ms, look).await;
            ("a backup", is_whole.then_some(is_shown))
        }
        _ => ("GET", get_entry(&client, member, "").await.as_ref().map(shows_version)),
    };
    match is_fresh {
        Some(true) => journal::count("fresh reads"),
        Some(false) => {
            journal::violate(rules::FRESH_READS, format_args!("{how} at m{} lacks {written:?}", member.index))
        }
        None => {}
    }
}

async fn get_json(client: &Client, member: &Member, path: &str) -> Option<Value> {
    client.sender.get(member.client_address(), path, READ_TIMEOUT.as_millis() as u64).await
}

async fn get_entry(client: &Client, member: &Member, query: &str) -> Option<Value> {
    get_json(client, member, &format!("/kvstore/{}{query}", key())).await
}

/// Returns whether the read was answered.
async fn read_locally(client: &Client, member: &Member, counter: &Counter) -> bool {
    let before = counter.local_versions.lock().get(&member.index).copied().unwrap_or(0);
    let Some(entry) = get_entry(client, member, "?consistency=local").await else { return false };
    // An absent key reports the highest version of any forgotten key.
    let version = entry["ver"].as_u64().filter(|_| entry["val"] != "").unwrap_or(0);
    if version < before {
        journal::violate(rules::LOCAL_READS, format_args!("m{} shows version {version} after {before}", member.index));
    }
    let mut versions = counter.local_versions.lock();
    let highest = versions.entry(member.index).or_default();
    *highest = version.max(*highest);
    member.has_answered.notify_waiters();
    true
}

/// Makes the first local read that `member` gets after each start.
pub(in crate::simulator) async fn read_after_starts(client: Client, member: &'static Member, counter: &Counter) {
    while !client.load.has_ended() {
        tokio::select! {
            () = member.has_started.notified() => {}
            () = sleep(Duration::from_secs(1)) => continue,
        }
        for _ in 0..10 {
            if read_locally(&client, member, counter).await {
                journal::count("local reads after a start");
                break;
            }
            sleep(Duration::from_millis(2)).await;
        }
    }
}
