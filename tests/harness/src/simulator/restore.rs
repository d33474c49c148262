//! Ends a run as after a disaster: restores a backup into a new cluster, and recovers a cluster from
//! one survivor. Both must have the keys of the old cluster.

use super::clients::Client;
use super::cluster::{Arguments, MACHINES, Member, lock};
use super::operator::Operator;
use super::plan::Binary;
use super::{journal, rules};
use crate::workload::grpc::RANGE;
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::protobuf::message;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPTS_MAX: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A request of a restore takes records until it has this many bytes.
const BATCH_BYTES: usize = 300_000;

/// The values and versions of the keys that have no lease, and so cannot expire meanwhile.
type Keys = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

pub(super) async fn check(client: &mut Client) -> Result<(), String> {
    let cluster = client.cluster;
    let source = client.any_member();
    let expected = read_keys(client, source).await?;
    let mut lines = Vec::new();
    let collect = |line: &str| lines.extend(serde_json::from_str::<Value>(line));
    if !client.sender.lines(source.client_address(), "/backup?format=2", 10_000, collect).await {
        return Err(format!("m{} gives no backup", source.index));
    }
    lock(&cluster.invariants).has_ended = true;
    for member in &cluster.members {
        member.set_arguments(None);
        member.machine.kill();
        member.until_down().await;
    }
    if cluster.plan.binary == Binary::PaxosEtcd {
        journal::note(format_args!("operator: recovers from m{}", source.index));
        source.set_arguments(Some(Arguments::ForceNewCluster));
        if cluster.plan.features.users {
            // A recovery ends all logins.
            client.sender =
                Sender::with_token(Some(&Operator { client: Client::new(cluster, client.load, 4) }.log_in().await));
        }
        compare("recovery", &expected, &read_keys(client, source).await?)?;
        journal::count("recoveries");
    }
    // Whether a nearly full store can restore its own backup is a question of its own.
    if cluster.plan.tuning.store_mib.is_none() {
        let new = &cluster.members[MACHINES - 1];
        journal::note(format_args!("operator: restores a backup at m{}", new.index));
        new.set_arguments(Some(Arguments::Initial(vec![new.index])));
        client.sender = Sender::default();
        restore(client, new, &lines).await?;
        compare("restore", &expected, &read_keys(client, new).await?)?;
        journal::count("restores");
    }
    Ok(())
}

fn compare(operation: &str, expected: &Keys, found: &Keys) -> Result<(), String> {
    match expected.keys().chain(found.keys()).find(|key| expected.get(*key) != found.get(*key)) {
        None => Ok(()),
        Some(key) => {
            let [before, after] = [expected, found].map(|keys| keys.get(key).map(|(_, version)| version));
            Err(format!("the {operation} changes {}, from version {before:?} to {after:?}", key.escape_ascii()))
        }
    }
}

async fn read_keys(client: &mut Client, member: &Member) -> Result<Keys, String> {
    let mut attempts = 0;
    loop {
        match client.call(member, RANGE, message().with(1, [0]).with(2, [0]), TIMEOUT).await {
            Ok(range) => {
                let records = range.all(2).into_iter().filter(|record| record.number(6) == 0);
                return Ok(records.map(|record| (record.at(1).0, (record.at(5).0, record.number(4)))).collect());
            }
            Err(failure) if attempts == ATTEMPTS_MAX => {
                return Err(format!("m{} lists no keys: {failure:?}", member.index));
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
        attempts += 1;
    }
}

/// Uploads a backup as `kv restore` does, without its users. The node sometimes crashes meanwhile.
async fn restore(client: &mut Client, member: &Member, lines: &[Value]) -> Result<(), String> {
    let with = |field: &'static str| lines.iter().filter(move |line| !line[field].is_null());
    let revision = with("revision").next().ok_or("the backup has no revision")?["revision"].clone();
    let mut bodies = vec![json!({"begin": {"revision": revision}})];
    let leases = Vec::from_iter(with("ttl"));
    bodies.extend(leases.chunks(1000).map(|leases| json!({ "leases": leases })));
    let mut batches: Vec<Vec<&Value>> = Vec::new();
    let mut bytes = BATCH_BYTES;
    for record in with("ver") {
        if bytes >= BATCH_BYTES {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += record.to_string().len();
        batches.last_mut().into_iter().for_each(|batch| batch.push(record));
    }
    bodies.extend(batches.iter().map(|records| json!({ "records": records })));
    bodies.push(json!({"end": {"users": [], "enforced": false}}));

    post(client, member, "/upgrade", "").await?;
    for body in bodies {
        post(client, member, "/restore", &body.to_string()).await?;
        if client.random.percent(20) {
            member.machine.kill();
        }
    }
    Ok(())
}

/// Repeats a request that is safe to repeat, until it succeeds.
async fn post(client: &mut Client, member: &Member, path: &str, body: &str) -> Result<(), String> {
    for _ in 0..ATTEMPTS_MAX {
        match client.send(member, HttpRequest::new("POST", path, body), TIMEOUT).await {
            Attempt::Answer(200, _) => return Ok(()),
            Attempt::Answer(503 | 504, _) | Attempt::NotSent | Attempt::Lost => sleep(RETRY_PAUSE).await,
            Attempt::Answer(status, answer) => return Err(format!("{path} with {body:.200}: {status} {answer}")),
        }
    }
    Err(format!("{path} with {body:.200} never succeeds"))
}

/// Runs [`check`], and records its failure.
pub(super) async fn run(mut client: Client) {
    if let Err(why) = check(&mut client).await {
        journal::violate(rules::RESTORE, why);
    }
}
