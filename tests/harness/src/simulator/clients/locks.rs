//! Increments a counter under a lock or under the leadership of an election, as
//! `docs/reference/locks.md` describes. Each write is fenced by the holder's key.

use super::Client;
use crate::simulator::health::Waited;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{Failure, LEASE_GRANT, LEASE_KEEP_ALIVE, RANGE, TXN, prefix_end};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TTL_SECONDS: i64 = 4;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// What the clients of the lock have done.
#[derive(Default)]
pub(in crate::simulator) struct Counter {
    /// The values to which they have raised the counter.
    values: Mutex<BTreeSet<u64>>,
    /// The revision that created the key of the latest leader.
    elected: AtomicI64,
}

fn lock_name() -> String {
    format!("{FILLER_PREFIX}lock")
}

pub(in crate::simulator) async fn run(mut client: Client, counter: &Counter) {
    while !client.load.has_ended() {
        client.pause(10..500).await;
        if hold_once(&mut client, counter).await.is_err() {
            client.disconnect();
        }
    }
}

async fn call(client: &mut Client, path: &str, request: Message) -> Result<Message, Failure> {
    client.call_any_member(path, request, CALL_TIMEOUT).await
}

/// Returns a request for the oldest key of the lock, which is the holder's.
fn oldest_key() -> Message {
    let prefix = format!("{}/", lock_name());
    message().with(1, &prefix).with(2, prefix_end(&prefix)).with_number(3, 1).with_number(5, 1).with_number(6, 2)
}

/// Waits for the lock. The client gives up after a while, unless its key is the oldest by then. In
/// that case it keeps its lease alive, and the call must return.
async fn acquire(client: &mut Client, path: &str, request: Message, lease: i64) -> Result<Message, Failure> {
    let member = client.any_member();
    let cluster = client.cluster;
    let mut waiter = client.fork();
    waiter.disconnect();
    let keep_first_place = async {
        sleep(Duration::from_secs(1)).await;
        while !call(client, RANGE, oldest_key()).await.is_ok_and(|range| range.at(2).number(6) != lease) {
            let _ = call(client, LEASE_KEEP_ALIVE, message().with_number(1, lease)).await;
            sleep(Duration::from_secs(1)).await;
        }
    };
    let waited = tokio::select! {
        waited = cluster.wait_without_deadline(member, waiter.call_without_deadline(member, path, request)) => waited,
        () = keep_first_place => return Err(Failure::Lost),
    };
    match waited {
        Waited::Answered(result) => return result,
        Waited::MemberIsGone => {}
        Waited::Overdue => {
            let why = format!("{path} at m{} does not return, although its key is the oldest", member.index);
            journal::violate(rules::ANSWERED, why);
        }
    }
    Err(Failure::Lost)
}

async fn hold_once(client: &mut Client, counter: &Counter) -> Result<(), Failure> {
    let lease = call(client, LEASE_GRANT, message().with_number(1, TTL_SECONDS)).await?.number(2);
    let request = message().with(1, lock_name()).with_number(2, lease);
    // Locks and elections use the same keys, so they exclude each other.
    if client.random.percent(60) {
        let key = acquire(client, "/v3lockpb.Lock/Lock", request, lease).await?.text(2);
        increment(client, counter, &key).await?;
        call(client, "/v3lockpb.Lock/Unlock", message().with(1, key)).await?;
    } else {
        let leader_key =
            acquire(client, "/v3electionpb.Election/Campaign", request.with(3, "first"), lease).await?.at(2);
        counter.elected.fetch_max(leader_key.number(3), Ordering::Relaxed);
        increment(client, counter, &leader_key.text(2)).await?;
        call(client, "/v3electionpb.Election/Proclaim", message().with(1, &leader_key).with(2, "second")).await?;
        let leader = call(client, "/v3electionpb.Election/Leader", message().with(1, lock_name())).await?.at(2);
        // Another client can only have come later.
        if leader.number(2) < leader_key.number(3) {
            journal::violate(rules::LOCKS, format_args!("{leader:?} leads, although {leader_key:?} was elected"));
        }
        call(client, "/v3electionpb.Election/Resign", message().with(1, leader_key)).await?;
    }
    Ok(())
}

/// Observes the election at one member after the other. A stream that has shown one leader must
/// also show a later one.
pub(in crate::simulator) async fn observe(mut client: Client, counter: &Counter) {
    let cluster = client.cluster;
    // An observer goes on with the present leader, if any, after a compaction has passed it.
    let is_compacted = cluster.plan.may_lack_space() || cluster.plan.features.revisions.is_some_and(|mix| mix.compacts);
    while !client.load.has_ended() {
        client.pause(0..500).await;
        client.disconnect();
        let member = client.any_member();
        let request = message().with(1, lock_name());
        let Ok(mut stream) = client.open(member, "/v3electionpb.Election/Observe", request).await else { continue };
        stream.close_sending();
        let ended_before = member.state().ended_processes;
        let Ok(Ok(first)) = timeout(CALL_TIMEOUT, stream.next()).await else { continue };
        client.pause(0..3000).await;
        let elected = counter.elected.load(Ordering::Relaxed);
        let shows_elected = async {
            let mut shown = Ok(first);
            while shown.is_ok_and(|leader| leader.at(2).number(2) < elected) {
                shown = stream.next().await;
            }
        };
        let is_open = member.state().ended_processes == ended_before;
        if is_open
            && matches!(cluster.wait_without_deadline(member, shows_elected).await, Waited::Overdue)
            && !is_compacted
        {
            let why = format!("Observe at m{} does not show the leader of revision {elected}", member.index);
            journal::violate(rules::LOCKS, why);
        }
    }
}

/// Reads the counter, and writes the next value if `own_key` still exists.
async fn increment(client: &mut Client, counter: &Counter, own_key: &str) -> Result<(), Failure> {
    let counter_key = format!("{FILLER_PREFIX}counter");
    let read = call(client, RANGE, message().with(1, &counter_key)).await?;
    let next = read.at(2).text(5).parse().unwrap_or(0) + 1;
    // Some holders outlive their lease.
    let work_ms = if client.random.percent(5) { 3000..6000 } else { 0..100 };
    client.pause(work_ms).await;

    let key_exists = message().with_number(1, 1).with_number(2, 1).with(3, own_key);
    let put = message().with(1, counter_key).with(2, next.to_string());
    let txn = message().with(1, key_exists).with(2, message().with(1, oldest_key())).with(2, message().with(2, put));
    let answer = call(client, TXN, txn).await?;
    if answer.number(2) == 0 {
        journal::count("lock holders fenced");
        return Ok(());
    }
    journal::count("increments under a lock");
    let holder = answer.all(3).first().map(|response| response.at(1).at(2).text(1));
    if holder.as_deref() != Some(own_key) {
        journal::violate(rules::LOCKS, format_args!("{own_key} has the lock, but {holder:?} came before it"));
    }
    if !counter.values.lock().insert(next) {
        journal::violate(rules::LOCKS, format_args!("two holders have raised the counter to {next}"));
    }
    Ok(())
}
