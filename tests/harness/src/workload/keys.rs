//! Clients of the versioned keys under `/kvstore/`, which every feature level has. Each sends one
//! request after the other, to any node, and records the answers.

use super::Load;
use super::http::{Attempt, HttpRequest, Sender, Timeouts, client_timeout};
use super::revisions::PREFIX;
use crate::checker::history::{
    Act, Backup, Entry, History, Listing, NEVER, Operation, Outcome, Time, Val, text_of, val_of,
};
use crate::random::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The number of keys that clients write without naming a version. These keys are never deleted.
/// Each applied write raises such a key's version by exactly one.
const COUNTED_KEYS: u64 = 6;
/// The number of keys that are written and deleted with versions.
const VERSIONED_KEYS: u64 = 6;
/// The number of pairs of keys that are written together.
const PAIRS: u64 = 2;
/// The prefixes that clients list.
const LISTED_PREFIXES: [&str; 3] = ["counted-", "versioned-", "pair-"];
/// The prefix of keys that only make the state larger. Nobody reads them, so they are left out of
/// the history.
pub const FILLER_PREFIX: &str = "filling-";
/// The prefix of the keys of the simulator's generated requests, which have a judge of their own.
pub const GENERATED_PREFIX: &str = "~";
/// How long a client repeats a write in its session before it gives up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of local reads that a client directs at a node after finding it down. These
/// reads put the node's first answers after its restart into the history that is checked.
const EAGER_READS_MAX: u32 = 60;
/// The longest pause of a client between two requests, in microseconds.
const PAUSE_US: u64 = 8_000;

/// Runs client `number` until [`Load::end`] is called, and returns what it saw.
pub async fn run(load: &Load, number: u64) -> History {
    let client = Client {
        load,
        number,
        sender: load.sender(),
        random: Random::new(load.seed, number + 1),
        history: History::default(),
        written: 0,
        versions: BTreeMap::new(),
        session: None,
        eager: None,
    };
    client.run().await
}

/// Returns the text to write for `val`: the number itself, sometimes padded with up to 20 KB so
/// that some messages are large.
fn text(val: Val, random: &mut Random) -> String {
    if val == 0 {
        return String::new();
    }
    let padding = if random.percent(2) { random.below(20_000) } else { 0 };
    text_of(val, padding)
}

pub fn entry(body: &Value) -> Option<Entry> {
    Some(Entry { val: val_of(body["val"].as_str()?)?, ver: body["ver"].as_u64()? })
}

/// Asks `node` for a backup. Returns `None` if it does not arrive whole.
pub async fn fetch_backup(load: &Load, sender: &Sender, node: usize, ms: u64) -> Option<Backup> {
    let begin = load.now();
    let mut head = None;
    let mut end = None;
    let mut entries = BTreeMap::new();
    let whole = sender
        .backup_lines(load.http_addresses[node], ms, |line| {
            let Ok(line) = serde_json::from_str::<Value>(line) else { return };
            if let Some(checksum) = line["checksum"].as_str() {
                end = Some(checksum.to_owned());
            } else if line["slot"].is_u64() {
                head = Some((line["slot"].as_u64(), line["floor"].as_u64()));
            } else if let Some(key) = line["key"]
                .as_str()
                .filter(|key| ![FILLER_PREFIX, GENERATED_PREFIX, PREFIX].iter().any(|it| key.starts_with(it)))
            {
                match entry(&line) {
                    Some(entry) => drop(entries.insert(key.to_owned(), entry)),
                    None => load.report_invalid_answer(format!(
                        "a backup of node {node} has what nobody wrote: {:.200}",
                        line.to_string()
                    )),
                }
            }
        })
        .await;
    let (slot, floor) = head?;
    whole.then_some(Backup { node, begin, end: load.now(), slot: slot?, floor: floor?, entries, checksum: end? })
}

struct Client<'a> {
    load: &'a Load,
    number: u64,
    sender: Sender,
    random: Random,
    history: History,
    written: u64,
    /// The latest version of each key that this client knows.
    versions: BTreeMap<String, u64>,
    /// The session of this client, and the last sequence number that it used there.
    session: Option<(String, u64)>,
    /// A node that was found down, and how many more local reads it is sent.
    eager: Option<(usize, u32)>,
}

impl Client<'_> {
    async fn run(mut self) -> History {
        while !self.load.has_ended() {
            let counted = self.random.below(COUNTED_KEYS);
            let versioned = self.random.below(VERSIONED_KEYS);
            let choice = if self.eager.is_some() && self.random.percent(80) { 750 } else { self.random.below(1000) };
            let recorded = self.history.operations();
            match choice {
                0..250 => self.write(format!("counted-{counted}"), false).await,
                250..450 => self.write(format!("versioned-{versioned}"), true).await,
                450..500 => self.write_pair().await,
                500..750 => self.read(false).await,
                750..950 => self.read(true).await,
                950..996 => self.list().await,
                _ => self.backup().await,
            }
            self.load.operations.fetch_add(self.history.operations() - recorded, Ordering::Relaxed);
            self.load.think(Duration::from_micros(self.random.below(PAUSE_US))).await;
        }
        self.history
    }

    fn node(&mut self) -> usize {
        self.load.any(&mut self.random)
    }

    fn ms(&mut self) -> u64 {
        self.random.within(200..1500)
    }

    fn key(&mut self) -> String {
        match self.random.below(3) {
            0 => format!("counted-{}", self.random.below(COUNTED_KEYS)),
            1 => format!("versioned-{}", self.random.below(VERSIONED_KEYS)),
            _ => format!("pair-{}-{}", self.random.below(PAIRS), if self.random.percent(50) { "a" } else { "b" }),
        }
    }

    fn next_val(&mut self) -> Val {
        self.written += 1;
        (self.number + 1) << 32 | self.written
    }

    async fn write(&mut self, key: String, versioned: bool) {
        let val = if versioned && self.random.percent(30) { 0 } else { self.next_val() };
        let known = self.versions.get(&key).copied().unwrap_or(0);
        // Mostly the next version. Sometimes a higher one, or one that is already taken.
        let ver = versioned.then(|| (known + *self.random.pick(&[1, 1, 1, 1, 2, 3, 0])).max(1));
        let text = text(val, &mut self.random);
        let path = format!("/kvstore/{key}");
        let body = match ver {
            Some(ver) => json!({"val": text, "ver": ver}),
            None => json!({"val": text}),
        };
        let begin = self.load.now();
        let (node, outcome) = self.send_write("PUT", &path, &body.to_string()).await;
        let outcome = match outcome {
            Ok(Some((200, body))) => match entry(&body) {
                Some(done) if done.val == val && body["key"] == *key => Outcome::Applied(done.ver),
                _ => {
                    return self
                        .load
                        .report_invalid_answer(format!("{val} was written to {key} and answered with {body}"));
                }
            },
            Ok(Some((_, body))) => match entry(&body) {
                Some(current) if body["key"] == *key => Outcome::Seen(current),
                _ => {
                    return self
                        .load
                        .report_invalid_answer(format!("a conflict at {key} shows what nobody wrote: {body}"));
                }
            },
            Ok(None) => Outcome::Unknown,
            Err(()) => Outcome::Refused,
        };
        if let Outcome::Applied(ver) | Outcome::Seen(Entry { ver, .. }) = outcome {
            self.versions.insert(key.clone(), ver);
        }
        self.record(&key, node, begin, Act::Write { val, ver }, outcome);
    }

    /// Writes both keys of a pair with one command, so that they have the same version. Pairs are
    /// never deleted: the cluster could forget one deleted key before the other, and the two would
    /// then report different versions.
    async fn write_pair(&mut self) {
        let pair = self.random.below(PAIRS);
        let keys = ["a", "b"].map(|side| format!("pair-{pair}-{side}"));
        let ver = self.versions.get(&keys[0]).copied().unwrap_or(0) + 1;
        let val = self.next_val();
        let text = text(val, &mut self.random);
        let entries: Vec<Value> = keys.iter().map(|key| json!({"key": key, "val": text, "ver": ver})).collect();
        let begin = self.load.now();
        let (node, outcome) = self.send_write("POST", "/restore", &json!({ "entries": entries }).to_string()).await;
        let outcome = match outcome {
            Ok(Some((200, body))) if body["restored"] == 2 => Outcome::Applied(ver),
            Ok(Some((200, body))) => {
                return self
                    .load
                    .report_invalid_answer(format!("a pair was written at {ver}, and answered with {body}"));
            }
            Ok(Some((_, body))) => match entry(&body) {
                Some(current) => Outcome::Seen(current),
                None => {
                    return self
                        .load
                        .report_invalid_answer(format!("a conflict at a pair shows what nobody wrote: {body}"));
                }
            },
            Ok(None) => Outcome::Unknown,
            Err(()) => Outcome::Refused,
        };
        if let Outcome::Applied(ver) | Outcome::Seen(Entry { ver, .. }) = outcome {
            self.versions.insert(keys[0].clone(), ver);
        }
        for key in &keys {
            self.record(key, node, begin, Act::Write { val, ver: Some(ver) }, outcome);
        }
    }

    fn record(&mut self, key: &str, node: usize, begin: Time, act: Act, outcome: Outcome) {
        let end = if outcome == Outcome::Unknown { NEVER } else { self.load.now() };
        if act != Act::Local && matches!(outcome, Outcome::Applied(_) | Outcome::Seen(_)) {
            self.load.gaps.record_answer(end);
        }
        self.history.push(key, Operation { node, begin, end, act, outcome });
    }

    /// Sends a write. Returns the last node tried and the answer: `Ok(None)` if the outcome is
    /// unknown, `Err` if every attempt was refused or could not be sent.
    ///
    /// About half of all writes use a session. Only those are retried, at any node, until the
    /// outcome is known. Retries also end when the time `RETRY_TIMEOUT` has passed, the load is
    /// stopped, the session is no longer open, or a node answers with an unexpected status.
    async fn send_write(&mut self, method: &str, path: &str, body: &str) -> (usize, Result<Option<(u16, Value)>, ()>) {
        let mut headers = Vec::new();
        if self.random.percent(50)
            && let Some((session, sequence)) = self.in_session().await
        {
            headers = vec![("paxos-session", session), ("paxos-sequence", sequence.to_string())];
        }
        let until = Instant::now() + RETRY_TIMEOUT;
        let mut refused = Err(());
        let mut gives_up_early = !headers.is_empty() && self.random.percent(15);
        loop {
            let node = self.node();
            let ms = self.ms();
            let to = self.load.http_addresses[node];
            // For some writes in a session, the first attempt gets a very short timeout. If it
            // expires, the client retries the write, usually at another node.
            let wait = match gives_up_early {
                true => Duration::from_micros(self.random.within(500..8000)),
                false => client_timeout(ms),
            };
            gives_up_early = false;
            match self
                .sender
                .send_and_wait(
                    to,
                    HttpRequest::new(method, path, body),
                    &headers,
                    Timeouts { server_ms: ms, client: wait },
                )
                .await
            {
                Attempt::Answer(status @ (200 | 409), body) => return (node, Ok(Some((status, body)))),
                // Status 408: the node hung after reading the request's headers, and timed out on
                // the body. It has not carried out the request.
                Attempt::Answer(503 | 408, _) | Attempt::NotSent => {}
                Attempt::Answer(504, body) => {
                    refused = Ok(None);
                    if body["error"].as_str().is_some_and(|why| why.contains("session is not open")) {
                        self.session = None;
                        return (node, refused);
                    }
                }
                Attempt::Lost => refused = Ok(None),
                Attempt::Answer(status, body) => {
                    self.load.report_invalid_answer(format!("{method} {path} at node {node}: {status} {body}"));
                    return (node, Ok(None));
                }
            }
            if headers.is_empty() || Instant::now() > until || self.load.has_ended() {
                return (node, refused);
            }
            self.load.think(Duration::from_millis(5)).await;
        }
    }

    /// The next sequence number in the session of this client. Opens a session if there is none.
    async fn in_session(&mut self) -> Option<(String, u64)> {
        if self.session.is_none() || self.random.percent(2) {
            let node = self.node();
            let ms = self.ms();
            let Attempt::Answer(200, body) = self
                .sender
                .send(self.load.http_addresses[node], HttpRequest::new("POST", "/session", ""), &[], ms)
                .await
            else {
                return None;
            };
            self.session = Some((body["session"].as_str()?.to_owned(), 0));
        }
        let (session, sequence) = self.session.as_mut()?;
        *sequence += 1;
        Some((session.clone(), *sequence))
    }

    async fn read(&mut self, local: bool) {
        let mut node = self.node();
        let ms = self.ms();
        let key = self.key();
        if local && let Some((away, left)) = self.eager {
            node = away;
            self.eager = (left > 1).then_some((away, left - 1));
        }
        let path = format!("/kvstore/{key}{}", if local { "?consistency=local" } else { "" });
        let begin = self.load.now();
        match self.sender.send(self.load.http_addresses[node], HttpRequest::new("GET", &path, ""), &[], ms).await {
            Attempt::Answer(200, body) => match entry(&body).filter(|_| body["key"] == *key) {
                Some(current) => {
                    self.versions.insert(key.clone(), current.ver);
                    self.record(&key, node, begin, if local { Act::Local } else { Act::Read }, Outcome::Seen(current));
                }
                None => self.load.report_invalid_answer(format!(
                    "{path} at node {node} shows what nobody wrote: {:.200}",
                    body.to_string()
                )),
            },
            Attempt::NotSent if local && self.eager.is_none() => self.eager = Some((node, EAGER_READS_MAX)),
            Attempt::Answer(503, _) | Attempt::NotSent | Attempt::Lost => {}
            Attempt::Answer(status, body) => {
                self.load.report_invalid_answer(format!("{path} at node {node}: {status} {body}"))
            }
        }
    }

    async fn list(&mut self) {
        let node = self.node();
        let ms = self.ms();
        let prefix = *self.random.pick(&LISTED_PREFIXES);
        let begin = self.load.now();
        if let Some(body) =
            self.sender.get(self.load.http_addresses[node], &format!("/kvstore/?prefix={prefix}"), ms).await
        {
            let keys: Option<Vec<String>> = serde_json::from_value(body).ok();
            match keys {
                Some(keys) => self.history.listings.push(Listing { node, begin, end: self.load.now(), prefix, keys }),
                None => self.load.report_invalid_answer(format!("a listing of {prefix} that is none")),
            }
        }
    }

    async fn backup(&mut self) {
        let node = self.node();
        let ms = self.ms();
        let backup = fetch_backup(self.load, &self.sender, node, ms).await;
        self.history.backups.extend(backup);
    }
}

/// Writes `count` keys of 30 KB, so that a snapshot does not fit into one message. Returns whether
/// all of them were written.
pub async fn fill(sender: &Sender, to: SocketAddr, count: u64) -> bool {
    for number in 0..count {
        let path = format!("/kvstore/{FILLER_PREFIX}{number:03}");
        let body = json!({"val": "f".repeat(30_000), "ver": 1}).to_string();
        let answer = sender.send(to, HttpRequest::new("PUT", &path, &body), &[], 5000).await;
        if !matches!(answer, Attempt::Answer(200 | 409, _)) {
            return false;
        }
    }
    true
}
