//! Checks that a member with a healthy quorum answers each request in time.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::{self, Speed};
use crate::simulator::{journal, rules, system};
use crate::workload::grpc::{DELETE_RANGE, Failure, LEASE_GRANT, PUT, RANGE};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};

/// Sends `member` a request now and then, whenever it must answer.
pub(in crate::simulator) async fn run(mut client: Client, member: &'static Member) {
    let key = format!("{FILLER_PREFIX}probe");
    while !client.load.has_ended() {
        client.pause(100..900).await;
        if !client.cluster.must_answer_at(member) {
            client.disconnect();
        } else {
            let (path, request) = match client.random.below(4) {
                0 => (PUT, message().with(1, &key).with(2, "x")),
                1 => (DELETE_RANGE, message().with(1, &key)),
                2 => (LEASE_GRANT, message().with_number(1, 2)),
                _ => (RANGE, message().with(1, &key)),
            };
            let _ = call_in_time(&mut client, member, path, request).await;
        }
    }
}

/// Reads at an initial member as soon as it listens. No fault delays the cluster, so the read must
/// wait until that serves.
pub(in crate::simulator) async fn first_read(mut client: Client, member: &Member) {
    let timeout = client.cluster.recovery_time(Speed::Normal);
    loop {
        match client.call(member, RANGE, message().with(1, "first"), timeout).await {
            Ok(_) => return,
            Err(Failure::NotSent) => client.pause(1..10).await,
            Err(failure) => {
                return journal::violate(rules::FIRST_REQUEST, format_args!("m{}: {failure:?}", member.index));
            }
        }
    }
}

/// Makes a call. If `member` must answer throughout, the call must be done, or be refused for lack
/// of space.
pub(super) async fn call_in_time(
    client: &mut Client,
    member: &Member,
    path: &str,
    request: Message,
) -> Result<Message, Failure> {
    let cluster = client.cluster;
    let began = system::elapsed();
    let result = client.call(member, path, request, cluster.recovery_time(Speed::Normal)).await;
    let took = system::elapsed() - began;
    if !cluster.has_had_to_answer_since(member, began) {
        return result;
    }
    journal::count("requests that had to be answered");
    if let Err(failure) = &result
        && !(failure.says("space exceeded") && cluster.plan.may_lack_space())
    {
        let why =
            format!("{path} at m{} ends after {took:?} with {failure:?}: {}", member.index, health::describe(cluster));
        journal::violate(rules::ANSWERED, why);
    }
    result
}
