//! Writes each key once, without waiting for earlier answers, and with short, long or no deadlines.
//! In the end, each key must be there as often as its answer has allowed.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::{self, Waited};
use crate::simulator::{journal, rules};
use crate::workload::grpc::{Failure, PUT, TXN};
use crate::workload::http::{Attempt, HttpRequest, Timeouts};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::message;
use paxos_runtime::host;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Refused,
    Unknown,
}

/// The outcome of the write of each key.
#[derive(Default)]
pub(in crate::simulator) struct Outcomes(BTreeMap<String, Outcome>);

fn key(number: u64) -> String {
    format!("{FILLER_PREFIX}once-{number}")
}

pub(in crate::simulator) async fn run(mut client: Client) -> Outcomes {
    let mut writes = JoinSet::new();
    for number in (0..).take_while(|_| !client.load.has_ended()) {
        let member = client.any_member();
        host::spawn_in(&mut writes, write(client.fork(), member, key(number)));
        client.pause(0..200).await;
    }
    Outcomes(writes.join_all().await.into_iter().collect())
}

async fn write(mut client: Client, member: &Member, key: String) -> (String, Outcome) {
    let cluster = client.cluster;
    let uses_grpc = client.random.percent(60);
    let send = async {
        if uses_grpc { put_by_grpc(client, member, &key).await } else { put_by_http(client, member, &key).await }
    };
    let outcome = match cluster.wait_without_deadline(member, send).await {
        Waited::Answered(outcome) => outcome,
        Waited::MemberIsGone => Outcome::Unknown,
        Waited::Overdue => {
            let why = format!("the put of {key} at m{} gets no answer: {}", member.index, health::describe(cluster));
            journal::violate(rules::ANSWERED, why);
            Outcome::Unknown
        }
    };
    journal::count(&format!("single writes: {outcome:?}"));
    (key, outcome)
}

async fn put_by_grpc(mut client: Client, member: &Member, key: &str) -> Outcome {
    client.disconnect();
    let put = message().with(1, key).with(2, "x");
    let (path, request) =
        if client.random.percent(70) { (PUT, put) } else { (TXN, message().with(2, message().with(2, put))) };
    let result = match *client.random.pick(&[None, None, Some(50), Some(1000), Some(20_000)]) {
        Some(ms) => client.call(member, path, request, Duration::from_millis(ms)).await,
        None => client.call_without_deadline(member, path, request).await,
    };
    match result.as_ref().map_err(Failure::is_outcome_unknown) {
        Ok(_) => Outcome::Done,
        Err(true) => Outcome::Unknown,
        Err(false) => Outcome::Refused,
    }
}

async fn put_by_http(mut client: Client, member: &Member, key: &str) -> Outcome {
    let path = format!("/kvstore/{key}");
    let request = HttpRequest::new("PUT", &path, r#"{"val": "x"}"#);
    let timeouts = Timeouts { server_ms: *client.random.pick(&[20, 100, 1000, 5000]), client: FOREVER };
    match client.sender.send_and_wait(member.client_address(), request, &[], timeouts).await {
        Attempt::Answer(200, _) => Outcome::Done,
        Attempt::Answer(500 | 504, _) | Attempt::Lost => Outcome::Unknown,
        Attempt::Answer(..) | Attempt::NotSent => Outcome::Refused,
    }
}

impl Outcomes {
    /// Compares the outcomes with the keys that the cluster has in the end.
    pub(in crate::simulator) async fn check(&self, client: &mut Client) {
        let member = client.any_member();
        let path = format!("/range?prefix={FILLER_PREFIX}once-");
        let listing = loop {
            match client.send(member, HttpRequest::new("GET", &path, ""), Duration::from_secs(5)).await {
                Attempt::Answer(200, listing) => break listing,
                _ => client.pause(100..200).await,
            }
        };
        let records = listing["records"].as_array().into_iter().flatten();
        let writes = BTreeMap::from_iter(records.map(|it| (it["key"].as_str(), it["version"].as_u64().unwrap_or(0))));
        for (key, outcome) in &self.0 {
            let count = writes.get(&Some(key)).copied().unwrap_or(0);
            let allowed = match outcome {
                Outcome::Done => 1..=1,
                Outcome::Refused => 0..=0,
                Outcome::Unknown => 0..=1,
            };
            if !allowed.contains(&count) {
                journal::violate(
                    rules::OUTCOMES,
                    format_args!("the put of {key} is {outcome:?}, and was applied {count} times"),
                );
            }
        }
    }
}
