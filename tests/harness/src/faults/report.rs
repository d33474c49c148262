//! Collects the result of a fault injection run, and formats it for printing.

use super::Settings;
use super::final_checks;
use super::inject::FaultStats;
use super::network::Network;
use super::nodes::{Nodes, ShimTotals};
use crate::checker::history::{Act, History, Outcome, Time};
use crate::checker::revisions::CaseCounts;
use crate::checker::{self, Verdict, violations};
use crate::workload::Load;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

pub struct Report {
    settings: Settings,
    history: History,
    stats: BTreeMap<String, FaultStats>,
    /// Each ballot in which a node was seen to lead.
    ballots: BTreeSet<String>,
    lasted: Time,
    pub in_transfer: u64,
    pub deposed: u64,
    pub stopped: usize,
    verdicts: Vec<Verdict>,
    /// How long after the last fault every node had done a write, in microseconds.
    recovery: Option<Time>,
    /// In how many slots the logs of two nodes were compared.
    compared: u64,
    check_time: Duration,
    packets: String,
    /// The totals of the shims' counters.
    disks: ShimTotals,
    /// What `check` says of the traces that it replayed.
    replayed: String,
    /// What the clients of transactions, watches and leases have exercised.
    exercised: CaseCounts,
}

impl Report {
    pub(crate) fn new(
        settings: &Settings,
        history: History,
        stats: BTreeMap<String, FaultStats>,
        ballots: BTreeSet<String>,
        lasted: Time,
    ) -> Report {
        let settings = settings.clone();
        let (in_transfer, deposed, stopped, verdicts, recovery, compared, check_time, packets, disks, replayed) =
            Default::default();
        Report {
            settings,
            history,
            stats,
            ballots,
            lasted,
            in_transfer,
            deposed,
            stopped,
            verdicts,
            recovery,
            compared,
            check_time,
            packets,
            disks,
            replayed,
            exercised: CaseCounts::new(),
        }
    }

    pub(crate) fn verdict(&mut self, what: &'static str, verdict: Result<(), String>) {
        self.verdicts.push((what, verdict));
    }

    pub(crate) fn add_revisions(&mut self, verdicts: Vec<Verdict>, exercised: CaseCounts) {
        self.verdicts.extend(verdicts);
        self.exercised = exercised;
    }

    /// Requires that the nodes recover and agree, and checks the history of the clients.
    pub(crate) fn end(&mut self, load: &Load, mut nodes: Nodes<'_>, network: &Network, settings: &Settings) {
        let carried = network.carried();
        match final_checks::check_progress(load, &mut nodes) {
            Ok(recovery) => {
                let is_bypassed = carried.is_some() && network.carried() == carried;
                let used = if is_bypassed { Err("the proxy carried none of the last writes".into()) } else { Ok(()) };
                self.verdict("the nodes use the links that have the faults", used);
                self.recovery = Some(recovery);
                self.verdict("every node does a write once all faults have ended", Ok(()));
            }
            Err(why) => self.verdict("every node does a write once all faults have ended", Err(why)),
        }
        let agreement = final_checks::check_agreement(load, &mut nodes, &mut self.history);
        self.verdict("all nodes have one state at one slot", agreement);
        let logs = final_checks::check_logs(&nodes, &settings.logcat);
        self.compared = *logs.as_ref().unwrap_or(&0);
        self.verdict("all logs have the same entry in each slot", logs.map(drop));
        self.verdict("no node panicked", nodes.panics());
        self.verdict("journals grow, wrap around and are checkpointed", nodes.check_journal_events());
        let invalid_answers = load.invalid_answers.lock().clone();
        let validity = if invalid_answers.is_empty() { Ok(()) } else { Err(invalid_answers.join("\n    ")) };
        self.verdict("every answer is valid", validity);
        let begin = Instant::now();
        self.verdicts.extend(checker::check_history(&self.history, true));
        self.check_time = begin.elapsed();
        self.packets = network.packet_summary();
        self.disks = nodes.shims().unwrap_or_default();
        if let Some(check) = &settings.check {
            let replayed = final_checks::replay(&mut nodes, check);
            self.replayed = replayed.as_ref().cloned().unwrap_or_default();
            self.verdict("the nodes' traces replay on the model without a violation", replayed.map(drop));
        }
    }

    /// Returns one message for each guarantee that was violated.
    pub fn failures(&self) -> Vec<String> {
        violations(&self.verdicts)
    }

    /// How many kinds of faults took place.
    pub fn kinds(&self) -> usize {
        self.stats.len()
    }

    pub fn operations(&self) -> usize {
        self.history.operations()
    }

    fn outcomes(&self) -> String {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for operation in self.history.keys.values().flatten() {
            let name = match (operation.act, operation.outcome) {
                (Act::Write { .. }, Outcome::Applied(_)) => "writes done",
                (Act::Write { .. }, Outcome::Seen(_)) => "conflicts",
                (Act::Local, _) => "local reads",
                (Act::Read, _) => "reads",
                (_, Outcome::Refused) => "writes refused",
                (_, Outcome::Unknown) => "writes of unknown outcome",
            };
            *counts.entry(name).or_default() += 1;
        }
        counts.insert("listings", self.history.listings.len() as u64);
        counts.insert("backups", self.history.backups.len() as u64);
        counts.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
    }
}

fn seconds(time: Time) -> f64 {
    time as f64 / 1e6
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { seed, nodes, clients, .. } = self.settings;
        writeln!(f, "seed {seed}: {nodes} nodes, {clients} clients, {:.0} s of faults", seconds(self.lasted))?;
        writeln!(
            f,
            "operations  {} checked in {:.1} s: {}",
            self.operations(),
            self.check_time.as_secs_f64(),
            self.outcomes()
        )?;
        writeln!(f, "revisions   {}", crate::workload::revisions::summary(&self.exercised))?;
        writeln!(f, "packets     {}", self.packets)?;
        let ShimTotals { hits, undone } = self.disks;
        writeln!(
            f,
            "disks       {hits} calls met a fault of disk or clock, {undone} writes undone, as they were not synced"
        )?;
        if !self.replayed.is_empty() {
            writeln!(f, "traces      {}", self.replayed)?;
        }
        writeln!(f, "failovers   {} ballots in which somebody was seen to lead", self.ballots.len())?;
        writeln!(f, "            {} nodes stopped since their disk failed", self.stopped)?;
        writeln!(f, "            {} leaders killed while a node was still far behind", self.in_transfer)?;
        writeln!(f, "            {} deposed leaders woke up after their successor had written", self.deposed)?;
        let worst = self.stats.values().map(|stats| stats.gap).max().unwrap_or(0);
        writeln!(f, "worst time without an answer: {:.2} s, faults included", seconds(worst))?;
        if let Some(recovery) = self.recovery {
            writeln!(
                f,
                "a write at every node {:.2} s after the last fault; {} slots compared",
                seconds(recovery),
                self.compared
            )?;
        }
        writeln!(f, "{:<44} {:>6}  longest without an answer, until all serve again", "fault", "times")?;
        for (name, stats) in &self.stats {
            writeln!(
                f,
                "{name:<44} {:>6}  {:>6.2} s {:>6.2} s",
                stats.times,
                seconds(stats.gap),
                seconds(stats.recovery_time)
            )?;
        }
        for (what, verdict) in &self.verdicts {
            match verdict {
                Ok(()) => writeln!(f, "holds       {what}")?,
                Err(why) => writeln!(f, "FAILS       {what}: {why}")?,
            }
        }
        Ok(())
    }
}
