//! Checks when a node hands out a local backup. The node starts after it has missed the removal of
//! a user, and that user keeps asking for a backup.

use super::{Check, Commands, Found, Step};
use paxos_rules::ensure;
use paxos_store::local_backup::{LocalBackupConditions, LocalBackupDecision};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Event {
    Second,
    Quorum(bool),
    Leader(bool),
    CatchUp,
    Fence,
}

impl Step for Event {
    fn describe(&self) -> String {
        match self {
            Event::Second => "a second passes",
            Event::Quorum(true) => "a quorum connects",
            Event::Quorum(false) => "the connections end",
            Event::Leader(true) => "the node hears a leader",
            Event::Leader(false) => "the node loses its leader",
            Event::CatchUp => "the node applies the removal of the user",
            Event::Fence => "the node is fenced",
        }
        .into()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct BackupNode {
    is_excluded: bool,
    has_caught_up: bool,
    reaches_quorum: bool,
    has_leader: bool,
    seconds_alone: u64,
}

impl BackupNode {
    fn apply(&mut self, event: Event) -> Check {
        match event {
            Event::Second => self.seconds_alone = if self.has_leader { 0 } else { 31.min(self.seconds_alone + 1) },
            Event::Quorum(is_reached) => self.reaches_quorum = is_reached,
            Event::Leader(true) => (self.has_leader, self.seconds_alone) = (true, 0),
            Event::Leader(false) => self.has_leader = false,
            Event::CatchUp => self.has_caught_up |= self.has_leader,
            Event::Fence => self.is_excluded = true,
        }
        let BackupNode { is_excluded, has_caught_up, reaches_quorum, seconds_alone, .. } = *self;
        let leaderless = Duration::from_secs(seconds_alone);
        let may_catch_up = !has_caught_up && (seconds_alone < 4 || reaches_quorum && seconds_alone < 30);
        let (is_right, otherwise) =
            match (LocalBackupConditions { is_excluded, has_caught_up, leaderless, reaches_quorum }).decide() {
                LocalBackupDecision::Serve => {
                    (!is_excluded && !may_catch_up, "a user who may have been removed gets a backup")
                }
                LocalBackupDecision::Wait => (!is_excluded && may_catch_up, "a request waits needlessly"),
                LocalBackupDecision::Refuse => (is_excluded, "a member refuses everybody"),
            };
        ensure!(is_right, "{otherwise}");
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut steps = vec![Event::Second, Event::CatchUp, Event::Fence];
    steps.extend([true, false].into_iter().flat_map(|is_on| [Event::Quorum(is_on), Event::Leader(is_on)]));
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(vec![(Vec::new(), Ok(BackupNode::default()))], |node, event| node.apply(*event), |_, _| Ok(()))
}
