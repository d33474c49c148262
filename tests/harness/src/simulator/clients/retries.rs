//! Retries writes in the safe ways of `docs/reference/retries.md`, often at two members at once.
//! Nobody else writes the key, so each write must raise its version by exactly one.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::{journal, rules};
use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::keys::FILLER_PREFIX;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

type Headers = Vec<(&'static str, String)>;

pub(in crate::simulator) async fn run(mut client: Client) {
    for round in 0.. {
        if client.load.has_ended() {
            break;
        }
        client.pause(0..200).await;
        write_key(&mut client, &format!("{FILLER_PREFIX}retried-{round}")).await;
    }
}

/// Opens a session, and writes `key` many times. Returns `None` if it has to give up.
async fn write_key(client: &mut Client, key: &str) -> Option<()> {
    let member = client.any_member();
    let opened = client.send(member, HttpRequest::new("POST", "/session", ""), Duration::from_secs(1)).await;
    let Attempt::Answer(200, opened) = opened else { return None };
    let session = opened["session"].as_str()?;
    let path = format!("/kvstore/{key}");
    let mut version = None;
    for number in 1..100 {
        client.pause(0..300).await;
        let headers = match client.random.percent(50) {
            true => vec![("paxos-session", session.into()), ("paxos-sequence", number.to_string())],
            false => vec![("idempotency-key", format!("{key}-{number}"))],
        };
        let value = json!({"val": number.to_string()}).to_string();
        let txn = json!({"success": [{"put": {"key": key, "val": "in a transaction"}}]}).to_string();
        let (request, raises_version) = match client.random.below(10) {
            0 => (HttpRequest::new("POST", "/leases", r#"{"ttl": 2}"#), false),
            1 | 2 => (HttpRequest::new("POST", "/txn", &txn), true),
            _ => (HttpRequest::new("PUT", &path, &value), true),
        };
        let answer = send_until_answered(client, request, &headers).await?;
        let expected = version.map(|before: u64| before + u64::from(raises_version));
        version = answer["ver"].as_u64().or(expected);
        if expected.is_some() && version != expected {
            journal::violate(
                rules::EXACTLY_ONCE,
                format_args!("{answer} should have version {expected:?}: {headers:?}"),
            );
        }
    }
    Some(())
}

/// Returns the answer, which must be the same for all attempts.
async fn send_until_answered(client: &mut Client, request: HttpRequest<'_>, headers: &Headers) -> Option<Value> {
    while !client.load.has_ended() {
        let [first, second] = [client.any_member(), client.any_member()];
        let delay_ms = *client.random.pick(&[0, 0, 5, 50, 300]);
        let ms = client.random.within(50..1000);
        let attempt = async |member: &Member, delay_ms| {
            sleep(Duration::from_millis(delay_ms)).await;
            client.sender.send(member.client_address(), request, headers, ms).await
        };
        let mut answers = Vec::new();
        for answer in <[Attempt; 2]>::from(tokio::join!(attempt(first, 0), attempt(second, delay_ms))) {
            match answer {
                Attempt::Answer(200, answer) => answers.push(answer),
                Attempt::Answer(504, error) if error["code"] == "session_lost" => {
                    journal::violate(rules::EXACTLY_ONCE, format_args!("a session that is in use has ended: {error}"));
                    return None;
                }
                Attempt::Answer(408 | 503 | 504, _) | Attempt::NotSent | Attempt::Lost => {}
                Attempt::Answer(status, error) => {
                    journal::violate(
                        rules::EXACTLY_ONCE,
                        format_args!("{request:?} gets {status} {error}: {headers:?}"),
                    );
                    return None;
                }
            }
        }
        answers.dedup();
        if answers.len() > 1 {
            journal::violate(rules::EXACTLY_ONCE, format_args!("{request:?} gets {answers:?}: {headers:?}"));
        }
        if let Some(answer) = answers.pop() {
            journal::count("writes sent twice");
            return Some(answer);
        }
        client.pause(20..200).await;
    }
    None
}
