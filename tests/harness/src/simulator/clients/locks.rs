//! Increments a counter under a lock or under the leadership of an election, as
//! `docs/reference/locks.md` describes. Each write is fenced by the holder's key.

use super::Client;
use crate::simulator::cluster::lock;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{Failure, LEASE_GRANT, RANGE, TXN, prefix_end};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::timeout;

const TTL_SECONDS: i64 = 4;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The values to which clients have raised the counter.
#[derive(Default)]
pub(in crate::simulator) struct Counter(Mutex<BTreeSet<u64>>);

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
    let member = client.any_member();
    client.call(member, path, request, CALL_TIMEOUT).await
}

async fn hold_once(client: &mut Client, counter: &Counter) -> Result<(), Failure> {
    let lease = call(client, LEASE_GRANT, message().with_number(1, TTL_SECONDS)).await?.number(2);
    let request = message().with(1, lock_name()).with_number(2, lease);
    // Locks and elections use the same keys, so they exclude each other.
    if client.random.percent(60) {
        let key = call(client, "/v3lockpb.Lock/Lock", request).await?.text(2);
        increment(client, counter, &key).await?;
        call(client, "/v3lockpb.Lock/Unlock", message().with(1, key)).await?;
    } else {
        let leader_key = call(client, "/v3electionpb.Election/Campaign", request.with(3, "first")).await?.at(2);
        let member = client.any_member();
        let mut observed =
            client.open(member, "/v3electionpb.Election/Observe", message().with(1, lock_name())).await?;
        observed.close_sending();
        increment(client, counter, &leader_key.text(2)).await?;
        call(client, "/v3electionpb.Election/Proclaim", message().with(1, &leader_key).with(2, "second")).await?;
        let leader = call(client, "/v3electionpb.Election/Leader", message().with(1, lock_name())).await?.at(2);
        let _ = timeout(Duration::from_millis(100), observed.next()).await;
        // Another client can only have come later.
        if leader.number(2) < leader_key.number(3) {
            journal::violate(rules::LOCKS, format_args!("{leader:?} leads, although {leader_key:?} was elected"));
        }
        call(client, "/v3electionpb.Election/Resign", message().with(1, leader_key)).await?;
    }
    Ok(())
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
    let prefix = format!("{}/", lock_name());
    let oldest_key =
        message().with(1, &prefix).with(2, prefix_end(&prefix)).with_number(3, 1).with_number(5, 1).with_number(6, 2);
    let txn = message().with(1, key_exists).with(2, message().with(1, oldest_key)).with(2, message().with(2, put));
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
    if !lock(&counter.0).insert(next) {
        journal::violate(rules::LOCKS, format_args!("two holders have raised the counter to {next}"));
    }
    Ok(())
}
