//! The kinds of scopes and their searches. [`Scope`] is a bounded system of replicas and clients.

pub mod anywhere;
pub mod blocks;
pub mod bound;
pub mod cluster;
pub mod coarse;
pub mod combinations;
pub mod display;
pub mod explanation;
pub mod fields;
pub mod identity;
pub mod laws;
pub mod machine;
mod network;
pub mod oracle;
mod own;
pub mod plain;
pub mod prefix;
pub mod run;
pub mod sequences;
pub mod shortening;
pub mod shortest;
pub mod space;
pub mod standalone;
pub mod story;
mod system;
pub mod witness;

#[doc(inline)]
pub use crate::store::replicated as level_2;
pub use crate::store::standalone as store;
pub use network::{Losses, arrives_once};

use crate::engine::System;
use crate::properties::audit::AuditOf;
use crate::properties::participants::{ClientOf, ItemOf, ParticipantOf};
use crate::properties::progress::Links;
use crate::properties::specified::Specified;
use oracle::Oracle;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::{Configuration, Quorums, Role};
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::{Options, Timer};
use prefix::SetupStep;
use stateright::actor::Id;
use std::collections::BTreeSet;
use witness::{Witness, WitnessRule};

/// The timers that may fire in a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Election timers of nodes that do not lead.
    pub election: bool,
    /// Election timers of leaders. When one fires, the leader checks whether it has heard from a
    /// quorum, and may step down.
    pub step_down: bool,
    /// Resend timers.
    pub resend: bool,
    /// Deadlines of requests.
    pub deadline: bool,
}

/// The phrase in the bounds of a scope that runs plain Paxos.
pub const PLAIN_PAXOS: &str = "no shortcuts or flow control";

/// A bounded system of replicas and clients of the key-value store.
pub type Scope = ScopeOf<Kv>;

/// The system that the engine explores for a scope of the machine `M`.
pub type SystemOf<M> = System<ParticipantOf<M>, Oracle<M>>;

/// A bounded system of replicas and clients.
#[derive(Clone, Debug)]
pub struct ScopeOf<M: Specified> {
    /// The scope's name.
    pub name: &'static str,
    /// What the scope checks, in one sentence.
    pub description: &'static str,
    /// Whether `check` visits the scope by default. With `--full` it always does.
    pub default: bool,
    /// Whether the scope is small enough to be exhausted without reductions, too.
    pub small: bool,
    /// The number of replicas.
    pub replicas: usize,
    /// The replicas that are learners. The others are voters.
    pub learners: Vec<usize>,
    /// The replicas that are no members at the beginning. They know neither the members nor the
    /// limits on sessions.
    pub joining: Vec<usize>,
    /// Which voters elect and accept. Sizes are only for scopes whose members never change.
    pub quorums: Quorums,
    /// The options of all replicas that `differing` does not name.
    pub options: Options,
    /// Replicas with options of their own.
    pub differing: Vec<(usize, Options)>,
    /// The highest feature level that the replicas support, except those listed in `old`.
    pub level: u32,
    /// The feature level up to which a quorum raises the cluster without asking the other members.
    /// With 0, every raise needs their confirmation.
    pub lowest_level: u32,
    /// The replicas that support only feature level 0, like those of the first release.
    pub old: Vec<usize>,
    /// The replicas that support feature levels during the setup script (`prefix`), but only level
    /// 0 during the search, as if they had been downgraded to the first release.
    pub downgraded: Vec<usize>,
    /// The number of sessions that may be open, and of replies that each session keeps.
    pub sessions: (usize, u64),
    /// For each node, the number of ballots that it may begin. The ballot with which a candidate
    /// goes on after it has learned of a membership change does not count.
    pub elections: Vec<u8>,
    /// The number of restarts in a run; `None` for any number.
    pub restarts: Option<u8>,
    /// The nodes that may restart.
    pub restarting: Vec<usize>,
    /// The number of slots. A step that proposes in a later slot is not taken.
    pub slots: u64,
    /// Whether a leader may queue more operations than fit into the scope's remaining `slots`. If
    /// false, the search skips the steps that would make the queue that long.
    pub overfull: bool,
    /// The number of read rounds that a leader may begin. A repeated `ReadIndex` message would
    /// otherwise lead to ever more rounds.
    pub rounds: u64,
    /// The messages that are always lost.
    pub losses: Losses,
    /// The timers that may fire.
    pub timers: Timers,
    /// For each replica, the alternative measurements that the search tries in each step after the
    /// setup script. Empty if nothing is measured.
    pub measured: Vec<Vec<RuntimeMeasurements>>,
    /// The clients.
    pub clients: Vec<ClientOf<M>>,
    /// The script that is played before the exploration begins.
    pub prefix: Vec<SetupStep>,
    /// The sets of working network links under which liveness is checked. From each state, and with
    /// each of these sets, a leader must emerge and every request must be answered.
    pub progress: Vec<Links>,
    /// Events that must happen somewhere in the scope.
    pub witnesses: Vec<Witness>,
    /// Further such events, which are specific to the state machine.
    pub machine_witnesses: Vec<WitnessRule<Oracle<M>, M>>,
    /// Whether a new cluster is recovered from each state that a node stores.
    pub recovers: bool,
    /// Whether the checker's record of history drops the votes for a value, and the proposals of
    /// it, once that value is chosen. This gives fewer states.
    pub collapse: bool,
}

/// How a scope is run.
#[derive(Clone, Copy, Debug)]
pub struct Variation<'a> {
    /// A number that goes into every fingerprint.
    pub salt: u64,
    /// Whether dead messages are removed.
    pub reduce: bool,
    /// If set, the only property that the run checks. Violations of other properties in the scope's
    /// setup script (`prefix`) are then ignored. `None` checks all properties.
    pub sought: Option<&'a str>,
}

impl Default for Variation<'_> {
    fn default() -> Self {
        Variation { salt: 0, reduce: true, sought: None }
    }
}

impl<M: Specified> ScopeOf<M> {
    /// This scope with plain Paxos at every replica: see [`Options::plain`].
    #[must_use]
    pub fn plain(self) -> Self {
        let differing = self.differing.into_iter().map(|(node, options)| (node, options.plain())).collect();
        ScopeOf { options: self.options.plain(), differing, ..self }
    }

    fn options_of(&self, node: usize) -> &Options {
        self.differing.iter().find(|(other, _)| *other == node).map_or(&self.options, |(_, options)| options)
    }

    /// The members at the beginning.
    fn configuration(&self) -> Configuration {
        let mut configuration = self.everybody();
        for node in &self.joining {
            configuration.members.remove(&Id::from(*node));
        }
        configuration
    }

    fn everybody(&self) -> Configuration {
        let (sessions_max, replies_max) = self.sessions;
        let quorums = self.quorums;
        let mut configuration =
            Configuration { sessions_max, replies_max, quorums, ..Configuration::of_voters(self.replicas) };
        configuration.members.extend(self.learners.iter().map(|node| (Id::from(*node), Role::Learner)));
        configuration
    }

    /// The initial members: the nodes that begin with a store for a new cluster.
    fn initial_members(&self) -> BTreeSet<Id> {
        self.prefix.iter().filter_map(SetupStep::initial_member::<AuditOf<M>>).map(|(node, _)| node.into()).collect()
    }

    /// The items of all scripts.
    fn items(&self) -> impl Iterator<Item = &ItemOf<M>> {
        self.clients.iter().flat_map(|client| match client {
            ClientOf::Script(items) => items.as_slice(),
            ClientOf::Source(_) => &[],
        })
    }

    /// The number of different operations that leaders are given without a client's script.
    fn values(&self) -> usize {
        let mut all = self.step_checker().operations;
        all.truncate(all.len() - self.initial_members().len());
        all.iter().enumerate().filter(|(index, operation)| !all[..*index].contains(operation)).count()
    }

    /// Hints on how to make the scope smaller, the most effective first.
    pub fn hints(&self) -> Vec<String> {
        let restarts = self.restarts.is_none() && !self.restarting.is_empty();
        let ballots: usize = self.elections.iter().map(|count| usize::from(*count)).sum();
        let scripts = self.clients.iter().filter(|client| matches!(client, ClientOf::Script(_))).count();
        let crashes = if self.restarting.is_empty() { 0 } else { self.restarts.unwrap_or(0) };
        let fewer_crashes = format!("fewer restarts (--crashes {})", crashes / 2);
        // Without clients, one value must be left to decide.
        let values = self.values();
        let values_min = usize::from(scripts == 0);
        let fewer_values = format!("fewer values (--values {})", values / 2);
        let has_more_timers = self.timers.resend || self.timers.step_down || self.timers.deadline;
        let all = [
            (self.losses == Losses::None, "no heartbeats, if reads and decisions do not matter (--lose heartbeats)"),
            (restarts, "a fixed number of restarts, not any (--crashes 1)"),
            (crashes > 0, &fewer_crashes),
            (has_more_timers, "only election timers: messages may be late anyway (--timers election)"),
            (ballots > 2, "two ballots (--ballots 1,1)"),
            (scripts > 1, "one client (--clients 1)"),
            (values > values_min, &fewer_values),
            (self.slots > 2, "fewer slots (--slots 2)"),
            (self.replicas > 3, "three replicas (--replicas 3)"),
            (self.options.window > 1, "one undecided slot at a time (--window 1)"),
            (self.options.snapshot_every > 0, "no snapshots (--snapshot-every 0)"),
            (self.options.pre_vote && self.progress.is_empty(), "no pre-votes (--pre-vote false)"),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, hint)| hint.to_owned()).collect()
    }

    /// The bounds in words, for reports and for the table in `spec/tables/scopes.md`.
    pub fn bounds(&self) -> String {
        let list =
            |numbers: &mut dyn Iterator<Item = usize>| numbers.map(|n| n.to_string()).collect::<Vec<_>>().join("+");
        let plural = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
        let elections = list(&mut self.elections.iter().map(|count| usize::from(*count)));
        let whose = match self.restarting.len() {
            all if all == self.replicas => String::new(),
            _ => format!(" of node {}", list(&mut self.restarting.iter().copied())),
        };
        let restarts = match self.restarts {
            _ if self.restarting.is_empty() || self.restarts == Some(0) => "no restarts".into(),
            Some(count) => format!("{}{whose}", plural(count.into(), "restart")),
            None => format!("restarts{whose} at every point"),
        };
        let scripts = self.clients.iter().filter(|client| matches!(client, ClientOf::Script(_))).count();
        let mut bounds = vec![
            plural(self.replicas, "replica"),
            plural(self.slots as usize, "slot"),
            format!("{elections} ballots"),
            restarts,
        ];
        if let Quorums::Sizes { electing, accepting } = self.quorums {
            bounds.push(format!("{electing} voters elect and {accepting} accept"));
        }
        if !self.learners.is_empty() {
            bounds.push(plural(self.learners.len(), "learner"));
        }
        if !self.joining.is_empty() {
            let nodes = list(&mut self.joining.iter().copied());
            bounds.push(format!("node {nodes} joins"));
        }
        if !self.differing.is_empty() {
            let nodes = list(&mut self.differing.iter().map(|(node, _)| *node));
            bounds.push(format!("other options at node {nodes}"));
        }
        if !self.initial_members().is_empty() {
            bounds.push(format!(
                "a new store at node {}",
                list(&mut self.initial_members().into_iter().map(usize::from))
            ));
        }
        if !self.old.is_empty() {
            bounds.push(format!("feature level 0 at node {}", list(&mut self.old.iter().copied())));
        }
        if self.lowest_level > 0 {
            bounds.push(format!("a quorum raises the feature level up to {}", self.lowest_level));
        }
        if !self.downgraded.is_empty() {
            let nodes = list(&mut self.downgraded.iter().copied());
            bounds.push(format!("feature level 0 at node {nodes} after the beginning"));
        }
        bounds.push(if scripts > 0 { plural(scripts, "client") } else { "no clients".into() });
        let Options { window, snapshot_every, pre_vote, .. } = self.options;
        let values = self.values();
        let timers = self.timers.names();
        bounds.extend((values > 0).then(|| plural(values, "value")));
        bounds.extend((window != 1).then(|| format!("window {window}")));
        bounds.extend(
            (snapshot_every > 0).then(|| format!("a snapshot every {}", plural(snapshot_every as usize, "slot"))),
        );
        bounds.extend(pre_vote.then(|| "pre-vote".into()));
        match timers[..] {
            ["election"] => {}
            [] => bounds.push("no timers".into()),
            _ => bounds.push(format!("{} timers", timers.join("+"))),
        }
        if !self.prefix.is_empty() {
            bounds.push("a scripted beginning".into());
        }
        bounds.extend(self.losses.words().map(|lost| format!("{lost} are never delivered")));
        if !self.progress.is_empty() {
            bounds.push(format!("progress checked over {} of links", plural(self.progress.len(), "set")));
        }
        bounds.extend((!self.options.shortcuts && !self.options.flow_control).then(|| PLAIN_PAXOS.into()));
        match self.measured.iter().map(Vec::len).max() {
            None => {}
            Some(1) => bounds.push("fixed measurements".into()),
            Some(count) => bounds.push(format!("any of {count} measurements in each step")),
        }
        bounds.extend(self.recovers.then(|| "recovery checked".into()));
        bounds.join(", ")
    }
}

impl Timers {
    /// The timers that may fire, by their names in `--timers`.
    fn names(self) -> Vec<&'static str> {
        let Timers { election, step_down, resend, deadline } = self;
        let all = [(election, "election"), (step_down, "step-down"), (resend, "resend"), (deadline, "deadline")];
        all.into_iter().filter_map(|(is_enabled, name)| is_enabled.then_some(name)).collect()
    }

    /// Whether `timer` may fire at a node that leads, if `leads`, or follows.
    pub fn allow(self, timer: &Timer, leads: bool) -> bool {
        match timer {
            Timer::Election if leads => self.step_down,
            Timer::Election => self.election,
            Timer::Resend => self.resend,
            Timer::Flush => true,
            Timer::Deadline(_) => self.deadline,
        }
    }
}
