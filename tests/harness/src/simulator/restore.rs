//! Ends a run as after a disaster: recovers a cluster from one survivor, and restores a backup or
//! an etcd snapshot into a new cluster. Each must have the keys of the old cluster.

use super::clients::Client;
use super::clients::monitoring::save_snapshot;
use super::cluster::{Arguments, MACHINES, Member};
use super::operator::Operator;
use super::plan::Binary;
use super::{etcdutl, journal, requests, rules};
use crate::workload::grpc::RANGE;
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::protobuf::{Message, message};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPTS_MAX: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A request of a restore takes records until it has this many bytes.
const BATCH_BYTES: usize = 300_000;

/// The records of the keys that cannot expire meanwhile, and the revision of the store.
struct Keys {
    records: BTreeMap<Vec<u8>, Message>,
    revision: i64,
}

/// Checks that a backup has every key. Nobody may write meanwhile, but leases may expire.
pub(super) async fn check_backup_is_whole(client: &mut Client) {
    let mut keys = BTreeSet::new();
    let listing = loop {
        let address = client.any_member().client_address();
        let key_in = |line: &str| Some(line.strip_prefix(r#"{"key":""#)?.split_once('"')?.0.to_owned());
        keys.clear();
        if client.sender.backup_lines(address, 10_000, |line| keys.extend(key_in(line))).await
            && let Some(listing) = client.sender.get(address, "/kvstore/", 10_000).await
        {
            break listing;
        }
        sleep(RETRY_PAUSE).await;
    };
    let listed = Vec::from_iter(listing.as_array().into_iter().flatten().filter_map(Value::as_str));
    journal::add("keys looked up in a backup", listed.len() as u64);
    if let Some(key) = listed.iter().find(|key| !keys.contains(**key)) {
        journal::violate(rules::RESTORE, format_args!("a backup lacks {key}"));
    }
}

async fn check(client: &mut Client) -> Result<(), String> {
    let cluster = client.cluster;
    let source = client.any_member();
    let expected = read_keys(client, source).await?;
    let mut lines = Vec::new();
    let collect = |line: &str| lines.extend(serde_json::from_str::<Value>(line));
    if !client.sender.lines(source.client_address(), "/backup?format=2", 10_000, collect).await {
        return Err(format!("m{} gives no backup", source.index));
    }
    let saved_at = client.any_member();
    let snapshot = save_snapshot(client, saved_at, TIMEOUT)
        .await
        .map_err(|failure| format!("there is no snapshot: {failure:?}"))?;
    cluster.invariants.lock().has_ended = true;
    for member in &cluster.members {
        member.set_arguments(None);
        member.machine.kill();
        member.until_down().await;
    }
    if cluster.plan.binary == Binary::PaxosEtcd {
        journal::note(format_args!("operator: recovers from m{}", source.index));
        source.set_arguments(Some(Arguments::ForceNewCluster));
        log_in(client).await;
        compare("recovery", &expected, &read_keys(client, source).await?)?;
        journal::count("recoveries");
    }
    source.set_arguments(None);
    source.machine.kill();
    let new = &cluster.members[MACHINES - *client.random.pick(&[1, 3])..];
    let start = || {
        let arguments = Arguments::Initial(new.iter().map(|member| member.index).collect());
        new.iter().for_each(|member| member.set_arguments(Some(arguments.clone())));
    };
    if cluster.plan.binary == Binary::PaxosEtcd && client.random.percent(60) {
        journal::note(format_args!("operator: restores a snapshot from m{} on", new[0].index));
        let written = new.iter().try_for_each(|member| etcdutl::restore_snapshot(&snapshot, member, new));
        written.expect("the temporary directory is writable");
        start();
        for _ in 0..client.random.below(4) {
            client.pause(0..1500).await;
            client.any_member().machine.kill();
        }
        log_in(client).await;
        journal::count("restores of etcd's snapshots");
    } else {
        journal::note(format_args!("operator: restores a backup at m{}", new[0].index));
        start();
        client.sender = Sender::default();
        restore(client, &new[0], &lines).await?;
        journal::count("restores");
    }
    let member = client.any_member();
    compare("restore", &expected, &read_keys(client, member).await?)
}

/// Logs in again if there are users, because a new cluster knows no logins.
async fn log_in(client: &mut Client) {
    if client.cluster.plan.features.users {
        client.sender = Sender::with_token(Some(&Operator { client: client.fork() }.log_in().await));
    }
}

fn compare(operation: &str, expected: &Keys, found: &Keys) -> Result<(), String> {
    if found.revision < expected.revision {
        return Err(format!("the {operation} lowers the revision from {} to {}", expected.revision, found.revision));
    }
    let mut keys = expected.records.keys().chain(found.records.keys());
    match keys.find(|key| expected.records.get(*key) != found.records.get(*key)) {
        None => Ok(()),
        Some(key) => {
            let [before, after] = [expected, found].map(|keys| format!("{:?}", keys.records.get(key)));
            Err(format!("the {operation} changes {before:.200} to {after:.200}"))
        }
    }
}

async fn read_keys(client: &mut Client, member: &Member) -> Result<Keys, String> {
    let mut attempts = 0;
    loop {
        match client.call(member, RANGE, message().with(1, [0]).with(2, [0]), TIMEOUT).await {
            Ok(range) => {
                let lasts = |record: &Message| record.number(6) == 0 || requests::is_lasting_lease(record.number(6));
                let records = range.all(2).into_iter().filter(lasts).map(|record| (record.at(1).0, record));
                return Ok(Keys { records: records.collect(), revision: range.revision() });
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
            client.any_member().machine.kill();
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
