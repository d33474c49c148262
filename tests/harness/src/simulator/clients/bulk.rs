//! Writes large values, so that members fall far behind, and stores fill up.

use super::Client;
use super::probes::call_in_time;
use crate::simulator::plan::Bulk;
use crate::simulator::{journal, system};
use crate::workload::grpc::{DELETE_RANGE, PUT, prefix_end};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::message;

/// The clients that overwrite their keys keep about this many bytes in the store.
const OVERWRITTEN_BYTES: u64 = 4 << 20;

pub(in crate::simulator) async fn run(mut client: Client, bulk: Bulk) {
    let prefix = format!("{FILLER_PREFIX}bulk-{}-", client.number);
    let keys = if bulk.fills_store { u64::MAX } else { (OVERWRITTEN_BYTES / bulk.value_bytes / bulk.clients).max(1) };
    let period_ms = 1 + 1000 * bulk.value_bytes * bulk.clients / bulk.bytes_per_second;
    let value = "b".repeat(bulk.value_bytes as usize);
    let delete = message().with(1, &prefix).with(2, prefix_end(&prefix));
    for number in 0.. {
        // All clients write at about the same time, so that their values compete for space.
        let until_next_period = period_ms - system::elapsed().as_millis() as u64 % period_ms;
        client.pause(until_next_period..until_next_period + 5).await;
        if client.load.has_ended() {
            break;
        }
        let leader = client.cluster.leader().filter(|_| bulk.writes_at_leader);
        let member = leader.unwrap_or_else(|| client.any_member());
        let put = message().with(1, format!("{prefix}{}", number % keys)).with(2, &value);
        match call_in_time(&mut client, member, PUT, put).await {
            Ok(_) => journal::count("large values written"),
            Err(failure) if failure.says("space exceeded") => {
                journal::count("large values refused for space");
                client.pause(200..1000).await;
                if client.random.percent(bulk.delete_percent) {
                    let _ = call_in_time(&mut client, member, DELETE_RANGE, delete.clone()).await;
                }
            }
            Err(_) => client.disconnect(),
        }
    }
    if bulk.fills_store {
        // The other clients' last writes need space.
        let member = client.any_member();
        let _ = call_in_time(&mut client, member, DELETE_RANGE, delete).await;
    }
}
