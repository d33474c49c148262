//! Moves a cluster of three nodes to three others, again and again, while clients write and read
//! and nodes are killed. The old nodes are switched off as soon as the cluster needs them no more.
//!
//! Half of the moves replace one node after the other, and half replace all at once. Afterwards the
//! history of the clients is checked, as after any other run with faults.
//!
//! With [`Settings::accidents`], each round is an accident of `accidents.rs` in place of a move.

use super::accidents::RECOVERS;
use super::final_checks::replay_in;
use super::network::own_address;
use super::request::{Attempt, HttpRequest, Sender};
use super::{SNAPSHOT_EVERY, TAIL, in_directory};
use crate::checker::history::{Backup, History};
use crate::checker::revisions::CaseCounts;
use crate::checker::{self, Verdict, violations};
use crate::launcher::Launcher;
use crate::random::Random;
use crate::workload::keys::{self, fetch_backup};
use crate::workload::revisions::{Workload, summary};
use crate::workload::{Load, block_on};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The number of nodes that serve at a time.
pub(super) const CLUSTER_SIZE: usize = 3;
/// Node `n` listens for peers at `FIRST_RPC_PORT + n`, and for clients at `FIRST_HTTP_PORT + n`.
const FIRST_RPC_PORT: u16 = 20_000;
const FIRST_HTTP_PORT: u16 = 22_000;
/// How long one step of a move may take.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two kills, in milliseconds.
const KILLS_MS: std::ops::Range<u64> = 500..1500;
/// The fewest operations of clients in one move.
pub(super) const OPERATIONS_MIN: usize = 200;

/// The directory with the traces of all nodes.
const TRACES: &str = "traces";

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    pub seed: u64,
    /// How many times the cluster moves, or has an accident.
    pub times: usize,
    /// In place of moves, the accidents whose names contain this text. A replay cannot tell the
    /// stores of one node apart, so `check` must then be `None`.
    pub accidents: Option<String>,
    pub clients: u64,
    /// The path of the binary `node`.
    pub node: PathBuf,
    /// The path of the binary `check`, which replays the traces of the nodes. Without it, the nodes
    /// write no traces.
    pub check: Option<PathBuf>,
    /// Whether each step is printed as it begins.
    pub prints_steps: bool,
}

/// The result of a run.
pub struct Report {
    /// How many times each kind of move or accident took place.
    pub rounds: BTreeMap<&'static str, usize>,
    pub kills: u64,
    /// The longest time without an answer during a move.
    pub gap: Duration,
    pub operations: usize,
    /// What the clients of transactions, watches and leases have exercised.
    pub exercised: CaseCounts,
    pub verdicts: Vec<Verdict>,
}

impl Report {
    /// Returns one message for each guarantee that was violated.
    pub fn failures(&self) -> Vec<String> {
        violations(&self.verdicts)
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Report { rounds, kills, gap, operations, exercised, verdicts } = self;
        rounds.iter().try_for_each(|(name, times)| writeln!(f, "{times:>4} times  {name}"))?;
        writeln!(f, "{kills} kills, {operations} operations checked")?;
        writeln!(f, "revisions: {}", summary(exercised))?;
        writeln!(f, "worst time without an answer: {:.2} s", gap.as_secs_f64())?;
        for (what, verdict) in verdicts {
            match verdict {
                Ok(()) => writeln!(f, "holds       {what}")?,
                Err(why) => writeln!(f, "FAILS       {what}: {why}")?,
            }
        }
        Ok(())
    }
}

pub(super) struct Mover<'a> {
    pub(super) settings: &'a Settings,
    pub(super) launcher: Launcher,
    pub(super) load: &'a Load,
    pub(super) sender: Sender,
    pub(super) random: Random,
    /// The command line of each node that runs.
    pub(super) arguments: BTreeMap<usize, Vec<String>>,
    pub(super) rounds: BTreeMap<&'static str, usize>,
    /// Whether nodes are killed at random.
    pub(super) is_killing: bool,
    next_kill: Instant,
    kills: u64,
}

/// Where a node listens for peers and for clients.
pub(super) struct NodeAddresses {
    pub(super) rpc: SocketAddr,
    pub(super) http: SocketAddr,
}

pub(super) fn addresses(number: usize, ip: IpAddr) -> NodeAddresses {
    let at = |first: u16| SocketAddr::new(ip, first + number as u16);
    NodeAddresses { rpc: at(FIRST_RPC_PORT), http: at(FIRST_HTTP_PORT) }
}

impl Mover<'_> {
    pub(super) fn print_step(&self, what: &str) {
        if self.settings.prints_steps {
            eprintln!("{:7.1} s  {what}", self.load.now() as f64 / 1e6);
        }
    }

    /// Starts a node, which listens at the ports with its number.
    pub(super) fn start(&mut self, number: usize, arguments: Vec<String>) -> Result<(), String> {
        let mut command = Command::new(&self.settings.node);
        command
            .arg("--log-level=info")
            .args(super::nodes::STORAGE_FLAGS)
            .args(&arguments)
            .current_dir(self.launcher.directory());
        if self.settings.check.is_some() {
            command.args(["--trace", TRACES]);
        }
        self.launcher.start(number, &mut command, Stdio::null()).map_err(|error| error.to_string())?;
        self.arguments.insert(number, arguments);
        Ok(())
    }

    /// Kills a node, and returns the arguments that start it again.
    pub(super) fn kill(&mut self, number: usize) -> Result<Vec<String>, String> {
        self.launcher.kill(number).map_err(|error| error.to_string())?;
        self.arguments.remove(&number).ok_or(format!("node {number} does not run"))
    }

    pub(super) fn data(&self, number: usize) -> PathBuf {
        self.launcher.data(number)
    }

    /// Kills a node if it is time, and starts it again at once.
    pub(super) fn kill_one_if_due(&mut self) -> Result<(), String> {
        for number in self.launcher.running() {
            if let Some(status) = self.launcher.try_reap(number).map_err(|error| error.to_string())? {
                return Err(format!("node {number} ended by itself with {status}{}", self.launcher.log_tail(number)));
            }
        }
        if !self.is_killing || Instant::now() < self.next_kill {
            return Ok(());
        }
        self.next_kill = Instant::now() + Duration::from_millis(self.random.within(KILLS_MS));
        let victim = *self.random.pick(&self.launcher.running());
        self.print_step(&format!("node {victim} is killed"));
        let arguments = self.kill(victim)?;
        self.kills += 1;
        self.start(victim, arguments)
    }

    /// Asks one node after the other until one gives an answer that `take` wants.
    pub(super) fn ask<T>(
        &mut self,
        what: HttpRequest<'_>,
        ms: u64,
        mut take: impl FnMut(Value) -> Option<T>,
    ) -> Result<T, String> {
        let end = Instant::now() + STEP_TIMEOUT;
        let mut last = None;
        while Instant::now() < end {
            self.kill_one_if_due()?;
            let to = self.load.any(&mut self.random);
            let answer = self.sender.send(self.load.http_addresses[to], what, &[], ms);
            if let Attempt::Answer(200, body) = answer {
                if let Some(taken) = take(body) {
                    return Ok(taken);
                }
            } else {
                last = Some(answer);
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
        Err(format!("{what:?} was not done within {STEP_TIMEOUT:?}; the last answer was {last:?}"))
    }

    /// Adds a node in the place of `old`, and starts it by the command that the cluster gives.
    pub(super) fn replace(&mut self, old: usize, new: usize) -> Result<(), String> {
        let command = self.add(old, new)?;
        self.join(new, &command)
    }

    /// Adds a node in the place of `old`, and returns the command that starts it.
    pub(super) fn add(&mut self, old: usize, new: usize) -> Result<String, String> {
        let NodeAddresses { rpc, http } = addresses(new, self.load.http_addresses[0].ip());
        self.print_step(&format!("node {old} is to be replaced by node {new}"));
        let body = json!({"rpc": rpc, "http": http, "replaces": old}).to_string();
        let command = self.ask(HttpRequest::new("POST", "/members", &body), 2000, |body| {
            (body["node"] == new).then(|| body["command"].as_str().map(str::to_owned))
        })?;
        command.ok_or_else(|| "the cluster gives no command for the new node".into())
    }

    /// Starts a node that was added, and lets the clients ask it.
    pub(super) fn join(&mut self, new: usize, command: &str) -> Result<(), String> {
        // The cluster suggests the directory `data/nodeN`, and the launcher expects `dataN`.
        let words = command.split(' ').skip(1).map(|word| word.replace("data/node", "data"));
        self.start(new, words.chain(["--config".into(), "config.json".into()]).collect())?;
        self.load.change_targets(|targets| targets.push(new));
        Ok(())
    }

    /// Waits until the list of members has none of the nodes in `old`.
    pub(super) fn await_removal(&mut self, old: &[usize]) -> Result<(), String> {
        let is_old = |member: &Value| old.iter().any(|number| member["node"] == *number);
        let have_left = |body: Value| body["members"].as_array().filter(|all| !all.iter().any(is_old)).map(drop);
        self.ask(HttpRequest::new("GET", "/members", ""), 1000, have_left)
    }

    /// Switches the nodes in `old` off for good, once none of them is a member.
    pub(super) fn leave(&mut self, old: &[usize]) -> Result<(), String> {
        self.await_removal(old)?;
        self.print_step(&format!("nodes {old:?} are switched off"));
        self.load.change_targets(|targets| targets.retain(|node| !old.contains(node)));
        for number in old {
            self.kill(*number)?;
            let _ = fs::remove_dir_all(self.data(*number));
        }
        Ok(())
    }

    /// Goes on killing nodes until the clients have recorded `count` operations.
    pub(super) fn await_operations(&mut self, count: usize) -> Result<(), String> {
        let end = Instant::now() + STEP_TIMEOUT;
        while self.load.operations() < count {
            if Instant::now() > end {
                return Err(format!(
                    "the clients did not complete {OPERATIONS_MIN} operations within {STEP_TIMEOUT:?}"
                ));
            }
            self.kill_one_if_due()?;
            std::thread::park_timeout(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Replaces all nodes, and returns the name of this kind of move.
    fn move_cluster(&mut self, round: usize) -> Result<&'static str, String> {
        let old: Vec<usize> = (round * CLUSTER_SIZE..(round + 1) * CLUSTER_SIZE).collect();
        let is_at_once = round % 2 == 1;
        for node in &old {
            self.replace(*node, node + CLUSTER_SIZE)?;
            if !is_at_once {
                self.leave(&[*node])?;
            }
        }
        if is_at_once {
            self.leave(&old)?;
        }
        Ok(if is_at_once { "all nodes are replaced at once" } else { "one node after the other is replaced" })
    }

    fn run(&mut self) -> Result<Duration, String> {
        let mut longest = 0;
        for round in 0..self.settings.times {
            self.load.gaps.take(self.load.now());
            let operations = self.load.operations();
            let name = match &self.settings.accidents {
                Some(only) => self.cause_accident(round, only)?,
                None => self.move_cluster(round)?,
            };
            *self.rounds.entry(name).or_default() += 1;
            // A move may be over before slow clients have done enough to be worth checking.
            self.await_operations(operations + OPERATIONS_MIN)?;
            longest = longest.max(self.load.gaps.take(self.load.now()));
        }
        Ok(Duration::from_micros(longest))
    }

    /// Requires that all nodes show the same state at the same slot.
    fn check_agreement(&mut self, history: &mut History) -> Result<(), String> {
        let end = Instant::now() + STEP_TIMEOUT;
        let targets = self.launcher.running();
        while Instant::now() < end {
            let backups: Vec<Backup> = targets
                .iter()
                .filter_map(|node| block_on(fetch_backup(self.load, &self.sender.0, *node, 5000)))
                .collect();
            if backups.len() == targets.len() && backups.iter().all(|backup| backup.slot == backups[0].slot) {
                let is_same = backups.iter().all(|backup| backup.checksum == backups[0].checksum);
                history.backups.extend(backups);
                return if is_same { Ok(()) } else { Err("the nodes have different states".into()) };
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
        Err(format!("the nodes show no common slot for {STEP_TIMEOUT:?}"))
    }
}

/// Moves a cluster, and checks what clients saw. Returns an error if the run could not be
/// completed.
pub fn run(settings: &Settings) -> Result<Report, String> {
    in_directory(|directory| run_in(settings, directory), Report::failures)
}

fn run_in(settings: &Settings, directory: &Path) -> Result<Report, String> {
    let ip = IpAddr::from(own_address(254));
    let count = CLUSTER_SIZE * (settings.times + 1);
    let launcher = Launcher::new(directory);
    let entry = |number: usize| {
        let NodeAddresses { rpc, http } = addresses(number, ip);
        launcher.entry(number, rpc, http)
    };
    let options = [("snapshot_every", json!(SNAPSHOT_EVERY)), ("tail", json!(TAIL)), ("store_max_mib", json!(256))];
    launcher.configure((0..CLUSTER_SIZE).map(entry).collect(), &options).map_err(|error| error.to_string())?;
    let load = Load::new((0..count).map(|number| addresses(number, ip).http).collect(), settings.seed);
    load.change_targets(|targets| targets.truncate(CLUSTER_SIZE));
    let mut mover = Mover {
        settings,
        launcher,
        load: &load,
        sender: Sender::default(),
        random: Random::new(settings.seed, 997),
        arguments: BTreeMap::new(),
        rounds: BTreeMap::new(),
        is_killing: true,
        next_kill: Instant::now() + STEP_TIMEOUT,
        kills: 0,
    };
    for number in 0..CLUSTER_SIZE {
        mover.start(number, vec!["config.json".into(), number.to_string()])?;
    }
    mover.ask(HttpRequest::new("GET", "/readyz", ""), 2000, |_| Some(()))?;
    if !block_on(keys::fill(&mover.sender.0, load.http_addresses[0], 20)) {
        return Err("the cluster does not accept the first writes".into());
    }
    // The time that a new cluster spends listening before it bootstraps does not count as a gap.
    load.gaps.record_answer(load.now());
    mover.next_kill = Instant::now();
    let workload = Workload::new(&load);
    let (mut history, moved) = std::thread::scope(|scope| {
        let load = &load;
        let clients: Vec<_> =
            (0..settings.clients).map(|number| scope.spawn(move || block_on(keys::run(load, number)))).collect();
        let moved = workload.during(settings.clients.div_ceil(3), || {
            let moved = mover.run();
            load.end();
            moved
        });
        let mut history = History::default();
        let panicked =
            clients.into_iter().map(|client| client.join().map(|seen| history.merge(seen))).filter(Result::is_err);
        let panicked = panicked.count();
        (history, if panicked == 0 { moved } else { Err(format!("{panicked} clients panicked")) })
    });
    let gap = moved.as_ref().copied().unwrap_or_default();
    let agreed = mover.check_agreement(&mut history);
    let invalid_answers = load.invalid_answers.lock().clone();
    let validity = if invalid_answers.is_empty() { Ok(()) } else { Err(invalid_answers.join("\n    ")) };
    let guarantee = if settings.accidents.is_some() { RECOVERS } else { "the cluster moves whenever it is asked to" };
    let mut verdicts: Vec<Verdict> = vec![
        (guarantee, moved.map(drop)),
        ("all nodes have one state at one slot", agreed),
        ("every answer is valid", validity),
    ];
    verdicts.extend(checker::check_history(&history, true));
    let (of_revisions, exercised) = workload.check(false);
    verdicts.extend(of_revisions);
    let kills = mover.kills;
    let rounds = std::mem::take(&mut mover.rounds);
    drop(mover);
    if let Some(check) = &settings.check {
        let replayed = replay_in(&directory.join(TRACES), check).map(drop);
        verdicts.push(("the nodes' traces replay on the model without a violation", replayed));
    }
    Ok(Report { rounds, kills, gap, operations: history.operations(), exercised, verdicts })
}
