//! What must be possible in each state of an exhaustive scope, if its faults end there.

use super::cluster::Cluster;
use super::host::{Host, StepNote};
use super::step::{Ask, Step};
use super::witness;
use crate::scopes::identity::Findings;
use crate::store::lost_majority::{CLOCK, replica};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::unsaved::UnsavedDecisions;
use paxos_store::{KeyRange, Mvcc, RevisionBumpOptions};
use std::mem::take;
use std::sync::Arc;

pub(super) const KEYS: [&str; 3] = ["ka", "kb", "kc"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Only the steps themselves are checked.
    Nothing,
    /// Although no space is freed, some leader serves a delete and a read, and also a put if a
    /// majority has space. Local reads never stop.
    DeleteIsAnswered,
    /// Once clients have deleted all keys, the small disk of node 2 votes again.
    SmallDiskVotes,
    /// A recovery from the disk of node 0 keeps the values and revisions that it has served. Only a
    /// kill may lose one, and only if the node has fetched it since its second-last tick. A tick or
    /// a stop saves nothing that the stored votes imply.
    RecoveryKeepsServed,
}

impl Goal {
    pub(super) const fn property(self) -> &'static str {
        match self {
            Goal::Nothing => super::ALL_RULES,
            Goal::DeleteIsAnswered | Goal::SmallDiskVotes => "delete-is-answered",
            Goal::RecoveryKeepsServed => "recovery-keeps-served",
        }
    }
}

/// What [`Goal::RecoveryKeepsServed`] remembers of node 0.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Survivor {
    /// The slots that it had applied at its last two ticks, the earlier one first.
    applied_at_ticks: [Slot; 2],
    /// Whether it has fetched a decision from a peer since it last saved.
    has_fetched: bool,
}

impl Survivor {
    pub(super) fn record_restart(&mut self) {
        self.applied_at_ticks[1] = self.applied_at_ticks[0];
        self.has_fetched = false;
    }
}

impl Cluster {
    pub(super) fn check_goal(mut self) -> Findings {
        match self.setup.goal {
            Goal::Nothing => {}
            Goal::DeleteIsAnswered => self.check_delete_is_answered(),
            Goal::SmallDiskVotes => self.check_small_disk_votes(),
            Goal::RecoveryKeepsServed => self.check_recovery_keeps_served(),
        }
        self.findings
    }

    fn check_delete_is_answered(&mut self) {
        for at in 0..self.hosts.len() {
            if self.hosts[at].has_served_reads {
                self.ask(at, &Ask::LocalRead("k"));
                self.work_alone(at);
                let is_answered = self.clients.last_done[at] == self.hosts[at].last_request;
                self.require(is_answered, || format!("node {at} has served a local read, and the next one waits"));
            }
        }
        self.run("012");
        let has_space = 2 * self.hosts.iter().filter(|host| host.disk.has_ample_space()).count() > self.hosts.len();
        let recovers = ["012", "120", "201"].into_iter().any(|group| {
            let mut cluster = self.clone();
            cluster.elect(group);
            let serves = cluster.serves(group, &Ask::Delete("k"))
                && cluster.serves(group, &Ask::Read("k"))
                && (!has_space || cluster.serves(group, &Ask::Put("k", 0)));
            self.findings.violated.append(&mut cluster.findings.violated);
            serves
        });
        let what = if has_space {
            "a delete, a read and a value, although a majority has space"
        } else {
            "a delete and a read"
        };
        self.require(recovers, || format!("once the faults have ended, no leader gets an answer to {what}"));
    }

    /// In the end node 1 fails, so that a delete needs the small disk.
    fn check_small_disk_votes(&mut self) {
        KEYS.into_iter().for_each(|key| _ = self.serves("01", &Ask::Delete(key)));
        for _ in 0..3 {
            self.run("012");
            self.take(&Step::Probe(2));
        }
        let is_done = self.serves("02", &Ask::Delete(KEYS[0]));
        self.require(is_done, || "clients have emptied the cluster, and node 2 does not vote for a delete".into());
    }

    pub(super) fn check_step_of_survivor(&mut self, note: &StepNote) {
        self.require(!(note.is_tick && note.has_saved) || self.survivor.has_fetched, || {
            "a tick of node 0 saves, although its stored votes imply all that it has applied".into()
        });
        let Survivor { applied_at_ticks, has_fetched } = &mut self.survivor;
        *has_fetched |= note.has_applied && matches!(note.message, "Part" | "Decided");
        *has_fetched &= !note.has_saved;
        if note.is_tick {
            *applied_at_ticks = [applied_at_ticks[1], note.applied_before];
        }
    }

    fn check_recovery_keeps_served(&mut self) {
        let durable = self.hosts[0].node.state().durable.clone();
        let stored = self.hosts[0].disk.stored.clone();
        if stored.decided < durable.decided
            && let Some(voted) = stored.log.get(&stored.decided)
        {
            let is_implied = durable.log.get(&stored.decided) == Some(voted);
            self.witness(if is_implied { witness::ONLY_VOTED } else { witness::OVERRULED }, true);
        }
        let Survivor { applied_at_ticks, has_fetched } = self.survivor;
        let lost = self.lost_in_recovery(if has_fetched { applied_at_ticks[0] } else { durable.decided });
        self.require(lost.is_none(), || format!("{}, after a kill", lost.unwrap_or_default()));

        let needs_last_save = self.lost_in_recovery(durable.decided).is_some();
        self.witness(witness::ONLY_LEARNED, needs_last_save);
        let Host { node, environment, .. } = &mut self.hosts[0];
        node.save_before_stop(environment);
        let has_stepped = !take(&mut environment.steps).is_empty();
        self.require(has_fetched || !has_stepped, || "a stop saves what the stored votes imply".into());
        self.work_alone(0);
        let lost = self.lost_in_recovery(durable.decided);
        self.require(lost.is_none(), || format!("{}, after a clean stop", lost.unwrap_or_default()));
        let timer = UnsavedDecisions::default().timer_before_stop(&stored, &durable, true);
        self.require(timer.is_none(), || "a node with a full disk saves at its stop".into());
    }

    /// Describes the first record of the state before `slot` that would differ after a recovery
    /// from the disk of node 0, or in a backup of that disk.
    fn lost_in_recovery(&self, slot: Slot) -> Option<String> {
        let served = &self.chosen.since(slot)[0].machine;
        let stored = &self.hosts[0].disk.stored;
        let recovered = Mvcc::recover(&replica(3), 0, stored.clone(), 1, &[], RevisionBumpOptions::default(), CLOCK);
        [("a recovery", Arc::new(recovered)), ("a backup of its disk", stored.clone())].into_iter().find_map(
            |(what, disk)| {
                let store = replica(0).state_with_votes_applied(0.into(), disk).machine;
                let record = served.records(&KeyRange::all()).find(|record| store.get(&record.key) != *record)?;
                let found = store.get(&record.key).mod_revision;
                Some(format!(
                    "node 0 has served {:?} at revision {}, and {what} has revision {found}",
                    record.key, record.mod_revision
                ))
            },
        )
    }
}
