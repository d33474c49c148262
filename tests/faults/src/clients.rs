//! The clients of a run with injected faults. Each client sends one request after the other, to any
//! node, and records the answers.

use super::request::{Attempt, HttpRequest, Sender, Timeouts, client_timeout};
use super::revisions::PREFIX;
use paxos_harness::checker::history::{
    Act, Backup, Entry, History, Listing, NEVER, Operation, Outcome, Time, Val, text_of, val_of,
};
use paxos_harness::random::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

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
pub(crate) const FILLER_PREFIX: &str = "filling-";
/// How long a client repeats a write in its session before it gives up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of local reads that a client directs at a node after finding it down. These
/// reads put the node's first answers after its restart into the history that is checked.
const EAGER_READS_MAX: u32 = 60;
/// The longest pause of a client between two requests, in microseconds.
const PAUSE_US: u64 = 8_000;

/// What all clients of a run share.
pub(crate) struct Load {
    pub(crate) http_addresses: Vec<SocketAddr>,
    /// The nodes that clients ask.
    targets: Mutex<Vec<usize>>,
    pub(crate) began: Instant,
    pub(crate) seed: u64,
    /// The token of the administrator, if the cluster has users.
    pub(crate) token: Option<String>,
    stop: AtomicBool,
    /// The number of operations in the histories of all clients.
    operations: AtomicUsize,
    pub(crate) gaps: Gaps,
    /// Descriptions of the invalid answers that clients have received.
    pub(crate) invalid_answers: Mutex<Vec<String>>,
}

/// Measures how long no client was answered. Local reads do not count, since a node answers them
/// without a quorum. All times are in microseconds.
#[derive(Default)]
pub(crate) struct Gaps(Mutex<GapState>);

#[derive(Default)]
struct GapState {
    latest_answer: Time,
    /// The longest gap since the last call of [`Gaps::take`].
    longest: Time,
}

impl Gaps {
    pub(crate) fn record_answer(&self, now: Time) {
        let mut gaps = self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        gaps.longest = gaps.longest.max(now.saturating_sub(gaps.latest_answer));
        gaps.latest_answer = gaps.latest_answer.max(now);
    }

    /// Returns the longest gap between answers since the last call, in microseconds. The time from
    /// the latest answer to `now` also counts as a gap.
    pub(crate) fn take(&self, now: Time) -> Time {
        let mut gaps = self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let longest = gaps.longest.max(now.saturating_sub(gaps.latest_answer));
        gaps.longest = 0;
        longest
    }

    /// The time of the latest answer.
    pub(crate) fn latest(&self) -> Time {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).latest_answer
    }
}

impl Load {
    pub(crate) fn new(http_addresses: Vec<SocketAddr>, seed: u64) -> Load {
        let (stop, operations, gaps, invalid_answers) = Default::default();
        let targets = Mutex::new((0..http_addresses.len()).collect());
        Load {
            http_addresses,
            targets,
            began: Instant::now(),
            seed,
            token: None,
            stop,
            operations,
            gaps,
            invalid_answers,
        }
    }

    /// Returns a sender with the administrator's permissions.
    pub(crate) fn sender(&self) -> Sender {
        Sender::with_token(self.token.as_deref())
    }

    /// Changes which nodes clients ask.
    pub(crate) fn change_targets(&self, change: impl FnOnce(&mut Vec<usize>)) {
        change(&mut self.targets.lock().unwrap_or_else(|poisoned| poisoned.into_inner()));
    }

    /// Picks one of the nodes that clients ask, at random.
    pub(crate) fn any(&self, random: &mut Random) -> usize {
        *random.pick(&self.targets.lock().unwrap_or_else(|poisoned| poisoned.into_inner()))
    }

    pub(crate) fn now(&self) -> Time {
        self.began.elapsed().as_micros() as Time
    }

    /// How many operations the clients have recorded so far.
    pub(crate) fn operations(&self) -> usize {
        self.operations.load(Ordering::Relaxed)
    }

    pub(crate) fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn report_invalid_answer(&self, what: String) {
        let mut invalid_answers = self.invalid_answers.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        if invalid_answers.len() < 20 {
            invalid_answers.push(what);
        }
    }

    /// Runs client `number` until [`Load::end`] is called, and returns what it saw.
    pub(crate) fn client(&self, number: u64) -> History {
        let random = Random::new(self.seed, number + 1);
        let client = Client {
            load: self,
            number,
            sender: self.sender(),
            random,
            history: History::default(),
            written: 0,
            versions: BTreeMap::new(),
            session: None,
            eager: None,
        };
        client.run()
    }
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

pub(crate) fn entry(body: &Value) -> Option<Entry> {
    Some(Entry { val: val_of(body["val"].as_str()?)?, ver: body["ver"].as_u64()? })
}

/// Asks `node` for a backup. Returns `None` if it does not arrive whole.
pub(crate) fn fetch_backup(load: &Load, sender: &Sender, node: usize, ms: u64) -> Option<Backup> {
    let begin = load.now();
    let mut head = None;
    let mut end = None;
    let mut entries = BTreeMap::new();
    let whole = sender.lines(load.http_addresses[node], "/backup", ms, |line| {
        let Ok(line) = serde_json::from_str::<Value>(line) else { return };
        if let Some(checksum) = line["checksum"].as_str() {
            end = Some(checksum.to_owned());
        } else if line["slot"].is_u64() {
            head = Some((line["slot"].as_u64(), line["floor"].as_u64()));
        } else if let Some(key) =
            line["key"].as_str().filter(|key| ![FILLER_PREFIX, PREFIX].iter().any(|it| key.starts_with(it)))
        {
            match entry(&line) {
                Some(entry) => drop(entries.insert(key.to_owned(), entry)),
                None => load.report_invalid_answer(format!(
                    "a backup of node {node} has what nobody wrote: {:.200}",
                    line.to_string()
                )),
            }
        }
    });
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
    fn run(mut self) -> History {
        while !self.load.stop.load(Ordering::Relaxed) {
            let counted = self.random.below(COUNTED_KEYS);
            let versioned = self.random.below(VERSIONED_KEYS);
            let choice = if self.eager.is_some() && self.random.percent(80) { 750 } else { self.random.below(1000) };
            let recorded = self.history.operations();
            match choice {
                0..250 => self.write(format!("counted-{counted}"), false),
                250..450 => self.write(format!("versioned-{versioned}"), true),
                450..500 => self.write_pair(),
                500..750 => self.read(false),
                750..950 => self.read(true),
                950..996 => self.list(),
                _ => self.backup(),
            }
            self.load.operations.fetch_add(self.history.operations() - recorded, Ordering::Relaxed);
            std::thread::park_timeout(Duration::from_micros(self.random.below(PAUSE_US)));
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

    fn write(&mut self, key: String, versioned: bool) {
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
        let (node, outcome) = self.send_write("PUT", &path, &body.to_string());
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
    fn write_pair(&mut self) {
        let pair = self.random.below(PAIRS);
        let keys = ["a", "b"].map(|side| format!("pair-{pair}-{side}"));
        let ver = self.versions.get(&keys[0]).copied().unwrap_or(0) + 1;
        let val = self.next_val();
        let text = text(val, &mut self.random);
        let entries: Vec<Value> = keys.iter().map(|key| json!({"key": key, "val": text, "ver": ver})).collect();
        let begin = self.load.now();
        let (node, outcome) = self.send_write("POST", "/restore", &json!({ "entries": entries }).to_string());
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
    fn send_write(&mut self, method: &str, path: &str, body: &str) -> (usize, Result<Option<(u16, Value)>, ()>) {
        let mut headers = Vec::new();
        if self.random.percent(50)
            && let Some((session, sequence)) = self.in_session()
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
            match self.sender.send_and_wait(
                to,
                HttpRequest::new(method, path, body),
                &headers,
                Timeouts { server_ms: ms, client: wait },
            ) {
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
            if headers.is_empty() || Instant::now() > until || self.load.stop.load(Ordering::Relaxed) {
                return (node, refused);
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }

    /// The next sequence number in the session of this client. Opens a session if there is none.
    fn in_session(&mut self) -> Option<(String, u64)> {
        if self.session.is_none() || self.random.percent(2) {
            let node = self.node();
            let ms = self.ms();
            let Attempt::Answer(200, body) =
                self.sender.send(self.load.http_addresses[node], HttpRequest::new("POST", "/session", ""), &[], ms)
            else {
                return None;
            };
            self.session = Some((body["session"].as_str()?.to_owned(), 0));
        }
        let (session, sequence) = self.session.as_mut()?;
        *sequence += 1;
        Some((session.clone(), *sequence))
    }

    fn read(&mut self, local: bool) {
        let mut node = self.node();
        let ms = self.ms();
        let key = self.key();
        if local && let Some((away, left)) = self.eager {
            node = away;
            self.eager = (left > 1).then_some((away, left - 1));
        }
        let path = format!("/kvstore/{key}{}", if local { "?consistency=local" } else { "" });
        let begin = self.load.now();
        match self.sender.send(self.load.http_addresses[node], HttpRequest::new("GET", &path, ""), &[], ms) {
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

    fn list(&mut self) {
        let node = self.node();
        let ms = self.ms();
        let prefix = *self.random.pick(&LISTED_PREFIXES);
        let begin = self.load.now();
        if let Some(body) = self.sender.get(self.load.http_addresses[node], &format!("/kvstore/?prefix={prefix}"), ms) {
            let keys: Option<Vec<String>> = serde_json::from_value(body).ok();
            match keys {
                Some(keys) => self.history.listings.push(Listing { node, begin, end: self.load.now(), prefix, keys }),
                None => self.load.report_invalid_answer(format!("a listing of {prefix} that is none")),
            }
        }
    }

    fn backup(&mut self) {
        let node = self.node();
        let ms = self.ms();
        let backup = fetch_backup(self.load, &self.sender, node, ms);
        self.history.backups.extend(backup);
    }
}

/// Writes `count` keys of 30 KB, so that a snapshot does not fit into one message. Returns whether
/// all of them were written.
pub(crate) fn fill(sender: &Sender, to: SocketAddr, count: u64) -> bool {
    (0..count).all(|number| {
        let body = json!({"val": "f".repeat(30_000), "ver": 1}).to_string();
        let answer =
            sender.send(to, HttpRequest::new("PUT", &format!("/kvstore/{FILLER_PREFIX}{number:03}"), &body), &[], 5000);
        matches!(answer, Attempt::Answer(200 | 409, _))
    })
}
