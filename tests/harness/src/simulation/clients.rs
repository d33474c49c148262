//! The clients of a simulated cluster. Each client waits for one request at a time, at any node,
//! and records what it is answered.

use super::plan::MS;
use super::scripts::Script;
use super::{Command, Request, Time};
use crate::checker::history::{Act as KeyAct, Entry, History, Operation, Outcome as KeyOutcome, Val, text_of};
use crate::random::Random;
use paxos::node::ClientAnswer;
use paxos_model::kv::Put;
use paxos_model::mvcc::{Mvcc, Query};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Role;
use paxos_model::replica::message::{Act, OperationId, SessionId};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The number of keys that clients write without naming a version. These keys are never deleted.
/// Each applied write raises such a key's version by exactly one.
const COUNTED_KEYS: u64 = 3;
/// The number of keys that are written and deleted with versions.
const VERSIONED_KEYS: u64 = 3;
/// The prefixes that clients list.
const LISTED_PREFIXES: [&str; 3] = ["counted-", "versioned-", "pair-"];
/// Two keys that are always written together, so that they have the same version. They are never
/// deleted: the cluster could forget one deleted key before the other, and the two would then
/// report different versions.
const PAIR: [&str; 2] = ["pair-0-a", "pair-0-b"];
/// The key that a client writes at every node after all faults have ended.
const PROBE_KEY: &str = "counted-probe";
/// How long a client repeats a write in its session before it gives up.
const RETRY_TIMEOUT: Time = 1500 * MS;
const TIMEOUT_MS: std::ops::Range<u64> = 20..600;
/// How long a node may take for a write after all faults have ended, in milliseconds.
const PROBE_MS: u32 = 500;

/// An operation in a session, and the number below which that session is acknowledged.
pub(crate) type SessionPosition = Option<(OperationId, u64)>;

/// What a client knows of the cluster when it chooses a request.
#[derive(Default)]
pub(crate) struct ClusterView {
    /// Every slot below this one is applied at some node.
    pub(crate) applied: Slot,
    /// The cluster's settings at the most advanced node.
    pub(crate) settings: Option<Arc<Settings>>,
    /// The settings with which clients raise the feature level, if they do so in this run.
    pub(crate) raised_to: Option<Arc<Settings>>,
}

/// What a client is doing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TaskKind {
    /// One command that writes one key, or several together.
    Write {
        keys: Vec<String>,
        val: Val,
        ver: Option<u64>,
    },
    Read(String),
    /// A local read of a key. The node had already shown the state of this slot.
    Local(String, Slot),
    List(&'static str),
    /// A backup: a read, and then the applied state of the node that answered.
    Backup,
    OpenSession,
    /// A maintenance command, normally issued by a leader or an operator. It forgets deleted keys,
    /// ends unused sessions, raises the feature level, or changes the voters.
    Maintenance,
    /// A step of the client's script.
    Script,
}

/// A request that a node has taken and not answered yet.
pub(crate) struct Attempt {
    pub(crate) node: usize,
    /// Which process of the node took the request. A node that is started again does not answer it.
    pub(crate) process: u64,
    pub(crate) answer: oneshot::Receiver<ClientAnswer<Mvcc>>,
    /// Whether the client gives up on this attempt before the node's deadline.
    pub(crate) gives_up_early: bool,
}

/// A request of a client, from its first attempt to its last.
pub(crate) struct Task {
    pub(crate) kind: TaskKind,
    pub(crate) request: Request,
    pub(crate) begin: Time,
    /// When the client stops repeating the request.
    pub(crate) until: Time,
    /// Whether an earlier attempt may have been carried out.
    pub(crate) may_be_applied: bool,
    /// The node of the latest attempt.
    pub(crate) node: usize,
    pub(crate) attempt: Option<Attempt>,
    /// Whether attempts have the form of feature level 2, although `request` has the legacy form.
    pub(crate) uses_level_2: bool,
}

impl Task {
    pub(crate) fn new(kind: TaskKind, request: Request, now: Time, node: usize) -> Task {
        Task {
            kind,
            request,
            begin: now,
            until: now + RETRY_TIMEOUT,
            may_be_applied: false,
            node,
            attempt: None,
            uses_level_2: false,
        }
    }
}

/// One client, with its history.
pub(crate) struct Client {
    pub(crate) number: u64,
    pub(crate) random: Random,
    pub(crate) history: History,
    pub(crate) task: Option<Task>,
    /// When the client acts next, if no answer arrives before.
    pub(crate) next: Option<Time>,
    /// The node to write at next. Set only for the client that writes at every node after the
    /// faults have ended.
    pub(crate) next_probed_node: Option<usize>,
    /// Only for the clients of feature level 2.
    pub(crate) script: Option<Script>,
    written: u64,
    /// The latest version of each key that this client knows.
    versions: BTreeMap<String, u64>,
    /// The session of this client, and the last sequence number that it used there.
    session: Option<(SessionId, u64)>,
}

fn text(val: Val, random: &mut Random) -> String {
    if val == 0 {
        return String::new();
    }
    let padding = if random.percent(10) { random.below(300) } else { 0 };
    text_of(val, padding)
}

impl Client {
    pub(crate) fn new(number: u64, seed: u64) -> Client {
        Client {
            number,
            random: Random::new(seed, 100 + number),
            history: History::default(),
            task: None,
            next: None,
            next_probed_node: None,
            script: None,
            written: 0,
            versions: BTreeMap::new(),
            session: None,
        }
    }

    fn key(&mut self) -> String {
        match self.random.below(3) {
            0 => format!("counted-{}", self.random.below(COUNTED_KEYS)),
            1 => format!("versioned-{}", self.random.below(VERSIONED_KEYS)),
            _ => (*self.random.pick(&PAIR)).to_owned(),
        }
    }

    /// How long a node may take for the next attempt, in milliseconds.
    pub(crate) fn timeout_ms(&mut self) -> u32 {
        if self.next_probed_node.is_some() { PROBE_MS } else { self.random.within(TIMEOUT_MS) as u32 }
    }

    /// Chooses the next request. `view` describes the applied state of the most advanced node.
    /// `shown` has, for each node, the highest applied slot at which that node has answered a local
    /// read.
    pub(crate) fn choose_request(&mut self, now: Time, view: &ClusterView, shown: &[Slot]) {
        let applied = view.applied;
        let mut node = self.random.below(shown.len() as u64) as usize;
        let changes = if view.raised_to.is_some() && self.random.percent(8) { self.change_members(view) } else { None };
        let (mut kind, mut request) = match self.random.below(100) {
            _ if changes.is_some() => changes.expect("it is there"),
            0..30 => self.write_counted(),
            30..48 => self.write_versioned(),
            48..54 => self.write_pair(),
            54..72 => {
                let key = self.key();
                (TaskKind::Read(key.clone()), Request::Read(Query::Get(key.into())))
            }
            72..86 => {
                let key = self.key();
                (TaskKind::Local(key.clone(), shown[node]), Request::LocalRead(Query::Get(key.into())))
            }
            86..91 => {
                let prefix = *self.random.pick(&LISTED_PREFIXES);
                let query = Query::Keys { prefix: prefix.into(), start: "".into(), limit: u64::MAX };
                (TaskKind::List(prefix), Request::Read(query))
            }
            91..95 => (TaskKind::Backup, Request::Read(Query::Get("".into()))),
            95..98 => (TaskKind::OpenSession, Request::Write { session: None, act: Act::OpenSession }),
            _ => {
                let act = if self.random.percent(70) {
                    Act::Apply(Command::Collect { keep: self.random.below(3) })
                } else {
                    Act::ExpireUnused(applied.saturating_sub(self.random.below(30)))
                };
                (TaskKind::Maintenance, Request::Write { session: None, act })
            }
        };
        if let Some(probed) = self.next_probed_node {
            node = probed;
            // This client must write at every node after the faults have ended. A node whose disk
            // was nearly full refuses to write values, and notices the free space only at its next
            // commit. So the client also sends a harmless command that causes a commit.
            let nothing = (TaskKind::Maintenance, Request::Write { session: None, act: Act::ExpireUnused(0) });
            (kind, request) = if self.random.percent(70) { self.write_probe() } else { nothing };
        }
        self.task = Some(Task::new(kind, request, now, node));
    }

    /// Sets the client's current request to one that opens a session at `node`.
    pub(crate) fn open_session(&mut self, now: Time, node: usize) {
        let request = Request::Write { session: None, act: Act::OpenSession };
        self.task = Some(Task::new(TaskKind::OpenSession, request, now, node));
    }

    pub(crate) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Returns the next operation ID of the session, if the client has one. It acknowledges all
    /// earlier operations, so none of them can be applied later.
    pub(crate) fn next_acknowledging_all(&mut self) -> SessionPosition {
        let (session, sequence) = self.session.as_mut()?;
        *sequence += 1;
        Some((OperationId { session: *session, sequence: *sequence }, *sequence))
    }

    /// Returns the next operation ID of the session in 60 % of the calls, and otherwise `None`.
    pub(crate) fn next_in_session(&mut self) -> SessionPosition {
        let (id, sequence) = self.random.percent(60).then(|| self.next_acknowledging_all())??;
        // The client could acknowledge all its earlier requests, since they have finished. It
        // sometimes leaves out the last few, to simulate late acknowledgements.
        Some((id, sequence.saturating_sub(*self.random.pick(&[0, 0, 1, 5])).max(1)))
    }

    /// Replaces the current request by one that submits `act` and is not retried. As in
    /// [`Self::change_members`], this needs a session. A client without a session opens one
    /// instead.
    pub(crate) fn submit_instead(&mut self, act: Act<Command>) {
        let session = self.next_acknowledging_all();
        let task = self.task.as_mut().expect("the client has a request");
        task.until = task.begin;
        (task.kind, task.request) = match session {
            None => (TaskKind::OpenSession, Request::Write { session: None, act: Act::OpenSession }),
            Some(_) => (TaskKind::Maintenance, Request::Write { session, act }),
        };
    }

    /// Builds a request that gives each member a random role, voter or learner, with at least one
    /// voter. Membership can change only after the cluster has raised its feature level (its
    /// protocol version). Until then, this function builds a `RaiseLevel` request instead.
    ///
    /// Returns `None` if the client has no session. Without one, the request would run in the
    /// session that the node shares among its clients. There it could block their writes, because
    /// the leader delays a membership change or a `RaiseLevel` until other nodes have responded.
    fn change_members(&mut self, view: &ClusterView) -> Option<(TaskKind, Request)> {
        let session = Some(self.next_acknowledging_all()?);
        let act = match &view.settings {
            None => Act::RaiseLevel(view.raised_to.clone()?),
            Some(settings) => {
                let nodes: Vec<Id> = settings.latest().members.keys().copied().collect();
                let voter = *self.random.pick(&nodes);
                let mut role = |node| {
                    let votes = node == voter || self.random.percent(60);
                    (node, if votes { Role::Voter } else { Role::Learner })
                };
                Act::ChangeMembers { based_on: settings.since, members: nodes.into_iter().map(&mut role).collect() }
            }
        };
        Some((TaskKind::Maintenance, Request::Write { session, act }))
    }

    fn next_val(&mut self) -> Val {
        self.written += 1;
        (self.number + 1) << 32 | self.written
    }

    fn write(&mut self, keys: &[&str], val: Val, ver: Option<u64>) -> (TaskKind, Request) {
        let text = text(val, &mut self.random);
        let put = |key: &&str| Put { key: (*key).into(), val: text.as_str().into(), ver };
        let act = Act::Apply(Command::Write { puts: keys.iter().map(put).collect(), atomic: keys.len() > 1 });
        let session = self.next_in_session();
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        (TaskKind::Write { keys, val, ver }, Request::Write { session, act })
    }

    fn write_counted(&mut self) -> (TaskKind, Request) {
        let key = format!("counted-{}", self.random.below(COUNTED_KEYS));
        let val = self.next_val();
        self.write(&[&key], val, None)
    }

    fn write_versioned(&mut self) -> (TaskKind, Request) {
        let key = format!("versioned-{}", self.random.below(VERSIONED_KEYS));
        let val = if self.random.percent(35) { 0 } else { self.next_val() };
        let known = self.versions.get(&key).copied().unwrap_or(0);
        // Mostly the next version. Sometimes a higher one, or one that is already taken.
        let ver = (known + *self.random.pick(&[1, 1, 1, 1, 2, 3, 0])).max(1);
        self.write(&[&key], val, Some(ver))
    }

    fn write_pair(&mut self) -> (TaskKind, Request) {
        let ver = self.versions.get(PAIR[0]).copied().unwrap_or(0) + 1;
        let val = self.next_val();
        self.write(&PAIR, val, Some(ver))
    }

    fn write_probe(&mut self) -> (TaskKind, Request) {
        let val = self.next_val();
        self.session = None;
        self.write(&[PROBE_KEY], val, None)
    }

    /// Whether the client may retry its request. That needs a session and a sequence number, by
    /// which the cluster detects duplicates.
    pub(crate) fn may_repeat(&self, now: Time) -> bool {
        self.task
            .as_ref()
            .is_some_and(|task| matches!(task.request, Request::Write { session: Some(_), .. }) && now < task.until)
    }

    /// Forgets the session, which the cluster does not know any more.
    pub(crate) fn lose_session(&mut self) {
        self.session = None;
    }

    /// Starts using a newly opened session.
    pub(crate) fn set_session(&mut self, session: SessionId) {
        self.session = Some((session, 0));
    }

    /// Adds an operation on `key` to the history.
    pub(crate) fn record(&mut self, key: &str, task: &Task, end: Time, act: KeyAct, outcome: KeyOutcome) {
        if let KeyOutcome::Applied(ver) | KeyOutcome::Seen(Entry { ver, .. }) = outcome {
            self.versions.insert(key.to_owned(), ver);
        }
        self.history.push(key, Operation { node: task.node, begin: task.begin, end, act, outcome });
    }
}
