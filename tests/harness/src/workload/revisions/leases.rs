//! Clients that hold leases: each gets one, gives it keys, renews it a few times, and then revokes
//! it or lets it expire. It asks for the lease until that has ended, and begins again.

use super::client::Client;
use super::{HOLDERS, PREFIX, SHUTDOWN_TIMEOUT};
use crate::checker::revisions::history::{Act, LeaseId, Op, Outcome, Txn};
use std::time::Duration;
use tokio::time::sleep;

/// The shortest TTL that the store grants, in milliseconds.
const TTL_MS: u64 = 2000;
const KEYS_MAX: u64 = 3;
/// The time between two questions whether a lease still exists.
const ASK_EVERY: Duration = Duration::from_millis(100);

pub(super) fn prefix() -> String {
    format!("{PREFIX}leased/")
}

fn key(holder: u64, number: u64) -> String {
    format!("{}{}-{number}", prefix(), holder % HOLDERS)
}

pub(super) fn any_key(client: &mut Client<'_>) -> String {
    key(client.random.below(HOLDERS), client.random.below(KEYS_MAX))
}

pub(super) async fn run(mut client: Client<'_>) {
    let workload = client.workload;
    // Every other lease is revoked, and holders begin with different ones.
    let mut revokes = client.number.is_multiple_of(2);
    while !workload.is_stopped() {
        let lease = client.unique() as LeaseId;
        if !matches!(client.ask(Act::Grant { lease, ttl: 1000 * TTL_MS }).await, Outcome::Done { .. }) {
            workload.pause(50).await;
            continue;
        }
        let numbers = 0..=client.random.below(KEYS_MAX);
        let puts = numbers.map(|number| Op::Put { key: key(client.number, number), val: client.unique(), lease });
        let puts = Txn::unconditional(puts.collect());
        client.ask(Act::Txn(puts)).await;
        for _ in 0..client.random.within(1..4) {
            // Some renewals race with the expiry.
            let ms = if client.random.percent(20) { TTL_MS - 100..TTL_MS + 200 } else { 0..TTL_MS / 3 };
            workload.pause(client.random.within(ms)).await;
            client.ask(Act::Renew(lease)).await;
        }
        if revokes || workload.is_stopped() {
            client.ask(Act::Revoke(lease)).await;
        }
        revokes = !revokes;
        let mut end = None;
        while client.ask(Act::Lease(lease)).await != Outcome::NoLease {
            let now = workload.load.now();
            if workload.is_stopped() && now > *end.get_or_insert(now + SHUTDOWN_TIMEOUT) {
                return;
            }
            sleep(ASK_EVERY).await;
        }
    }
}
