//! Checks that a watch of `paxos-etcd` misses no write that is sent after its request has arrived.

use super::Client;
use crate::simulator::{journal, rules, system};
use crate::workload::grpc::{Failure, PUT, WATCH};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::message;
use std::time::Duration;
use tokio::time::timeout;

/// A member that started this long ago has caught up since. Before that, a watch may begin later.
const UPTIME_MIN: Duration = Duration::from_secs(10);
/// How long the client waits for the watch to begin, and then for its event.
const WATCH_TIMEOUT: Duration = Duration::from_secs(8);

pub(in crate::simulator) async fn run(mut client: Client) {
    while !client.load.has_ended() {
        client.pause(50..500).await;
        // A new connection proves that the member's machine is up.
        client.disconnect();
        let _ = watch_and_write(&mut client).await;
    }
}

async fn watch_and_write(client: &mut Client) -> Result<(), Failure> {
    let key = format!("{FILLER_PREFIX}watched");
    let watched = client.any_member();
    let mut stream = client.open(watched, WATCH, message().with(1, message().with(1, &key))).await?;
    let requested_at = system::elapsed();
    // The clients' links take 1 ms.
    client.pause(20..500).await;
    let writer = client.any_member();
    let written =
        client.call(writer, PUT, message().with(1, &key).with(2, "x"), Duration::from_secs(2)).await?.revision();
    let created = timeout(WATCH_TIMEOUT, stream.next()).await.map_err(|_| Failure::Lost)??;
    let is_cancelled = created.number(4) == 1;
    // A paused process has not read the request.
    let was_interrupted = watched.state().pauses > 0 || watched.state().interrupted_at + UPTIME_MIN > requested_at;
    if is_cancelled || was_interrupted {
        return Ok(());
    }
    journal::count("new watches checked");
    if created.revision() >= written {
        let why = format!(
            "the watch that m{} got at {requested_at:?} begins after revision {}, and skips revision {written}",
            watched.index,
            created.revision()
        );
        journal::violate(rules::NEW_WATCH, why);
        return Ok(());
    }
    loop {
        let response = timeout(WATCH_TIMEOUT, stream.next()).await.map_err(|_| Failure::Lost)??;
        match response.all(11).iter().map(|event| event.at(2).number(3)).find(|revision| *revision >= written) {
            Some(revision) if revision == written => return Ok(()),
            Some(revision) => {
                journal::violate(
                    rules::NEW_WATCH,
                    format_args!("m{} shows revision {revision}, but not {written}", watched.index),
                );
                return Ok(());
            }
            None => {}
        }
    }
}
