//! Renews many leases on one stream, as etcd's Go client does, while disks stall. Some holders also
//! put keys under their leases, and ask for new leases, which needs the disks.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::{health, journal, rules};
use crate::workload::grpc::{CallStream, Failure, LEASE_GRANT, LEASE_KEEP_ALIVE, PUT};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::message;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

const LEASES: usize = 8;
const TTL: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(in crate::simulator) async fn run(mut client: Client, member: &'static Member) {
    if let Err(why) = hold_leases(&mut client, member).await {
        let why = format!("a holder at m{} gives up: {why:?}: {}", member.index, health::describe(client.cluster));
        journal::violate(rules::STALLED_DISKS, why);
    }
}

async fn grant(client: &mut Client, member: &Member) -> Result<i64, Failure> {
    let request = message().with_number(1, TTL.as_secs() as i64);
    Ok(client.call(member, LEASE_GRANT, request, CALL_TIMEOUT).await?.number(2))
}

async fn hold_leases(client: &mut Client, member: &Member) -> Result<(), Failure> {
    let mut leases = BTreeSet::new();
    for _ in 0..LEASES {
        leases.insert(grant(client, member).await?);
    }
    let first = *leases.first().expect("there are leases");
    let mut stream = client.open(member, LEASE_KEEP_ALIVE, message().with_number(1, first)).await?;
    stream.next().await?;
    let mut writer = client.fork();
    while !client.load.has_ended() {
        // No such lease exists. Only the log can say so, and the others must not wait for that.
        stream.send(message().with_number(1, 1));
        timeout(TTL / 2, renew_all(&mut stream, leases.clone())).await.unwrap_or(Err(Failure::Lost))?;
        journal::add("renewals of sessions", LEASES as u64);
        let use_disks = async {
            let put = message().with(1, format!("{FILLER_PREFIX}session-{first}")).with(2, "x").with_number(3, first);
            let _ = writer.call(member, PUT, put, CALL_TIMEOUT).await;
            let _ = grant(&mut writer, member).await;
        };
        let _ = tokio::join!(timeout(TTL / 3, use_disks), client.pause(900..1000));
    }
    Ok(())
}

async fn renew_all(stream: &mut CallStream, mut leases: BTreeSet<i64>) -> Result<(), Failure> {
    leases.iter().for_each(|lease| stream.send(message().with_number(1, *lease)));
    while !leases.is_empty() {
        let answer = stream.next().await?;
        if leases.remove(&answer.number(2)) && answer.number(3) == 0 {
            journal::violate(rules::STALLED_DISKS, format_args!("lease {} has expired", answer.number(2)));
        }
    }
    Ok(())
}
