//! Runs one command on a host, as both binaries do: inspect, plan, apply, and then start the node.

use super::actions::{Command, Fault};
use super::host::{Disk, Host};
use paxos_storage::planner::{DataDirectoryPlan, Outcome, Precondition, Refusal, Request, Step, plan};

/// How a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The command failed for a reason that existed before it began.
    Refused,
    Interrupted,
    /// `node recover` has built this store, and printed the command that starts it.
    Built(Disk),
    /// A node runs on this store.
    Runs(Disk),
}

impl Host {
    pub(super) fn plan(&self, command: Command, fault: Fault) -> Result<DataDirectoryPlan, Refusal> {
        let request = match command {
            Command::Start { force_new_cluster } => Request::Start { force_new_cluster },
            Command::Recover { accepts_loss, allows_retired, .. } => Request::Recover { accepts_loss, allows_retired },
            Command::StartRecovered(into) if self.attempts[into].is_some_and(|attempt| attempt.names_survivor) => {
                Request::StartRecovered
            }
            Command::StartRecovered(_) => {
                return Ok(DataDirectoryPlan { result: Outcome::Unchanged, steps: Vec::new() });
            }
        };
        plan(request, &self.facts(command, request, fault))
    }

    pub(super) fn has_check(&self, command: Command) -> bool {
        self.plan(command, Fault::None).is_ok_and(|plan| plan.steps.iter().any(|step| matches!(step, Step::Check(_))))
    }

    /// Plans and runs `command` with `fault`. `others_run` says whether the other members of a
    /// restore are running.
    pub(super) fn run(&mut self, command: Command, fault: Fault, others_run: bool) -> Ending {
        let Ok(plan) = self.plan(command, fault) else { return Ending::Refused };
        let is_operation = plan.result != Outcome::Unchanged;
        let mut has_changed = false;
        for (at, step) in plan.steps.iter().copied().enumerate() {
            if let Step::Check(need) = step {
                if fault == Fault::Lacks(need) || need == Precondition::NoOtherInitialMember && others_run {
                    return Ending::Refused;
                }
                continue;
            }
            // A missing prerequisite that no check has found causes a failure only after the first
            // change.
            let fails = fault == Fault::Lacks(Precondition::Permission) && is_operation && has_changed;
            if fails || fault == Fault::Lacks(Precondition::Space) && step == Step::FillNewStore {
                return Ending::Refused;
            }
            if fault == Fault::StoreIsMounted && matches!(step, Step::MoveOldStoreAside | Step::ActivateNewStore) {
                return Ending::Refused;
            }
            has_changed = true;
            match fault {
                Fault::FullAt(full) if full == at && plan.may_fail(step) => continue,
                Fault::FullAt(full) if full == at => return Ending::Interrupted,
                Fault::KilledAmid(killed) if killed == at => {
                    self.begin(step, command);
                    return Ending::Interrupted;
                }
                _ => self.change(step, command).unwrap_or_else(|| panic!("the files do not allow {step:?}")),
            }
            if fault == Fault::KilledAfter(at) {
                return Ending::Interrupted;
            }
        }
        let attempt = self.attempts[command.attempt()].as_mut();
        match (command, fault) {
            (Command::Recover { .. }, _) => Ending::Built(attempt.and_then(|attempt| attempt.disk).unwrap_or_default()),
            (_, Fault::Lacks(Precondition::Start) | Fault::StillRuns) => Ending::Refused,
            (_, Fault::Lacks(Precondition::Permission)) if is_operation => Ending::Refused,
            (_, Fault::Lacks(Precondition::Space)) if plan.steps.contains(&Step::LinkSeed) => Ending::Refused,
            (Command::StartRecovered(_), _) => attempt.map_or(Ending::Refused, |attempt| {
                attempt.has_run = true;
                Ending::Runs(attempt.disk.unwrap_or_default())
            }),
            (Command::Start { .. }, _) => self.start(plan.result, fault),
        }
    }

    fn start(&mut self, result: Outcome, fault: Fault) -> Ending {
        self.open(result);
        let Some(store) = self.store.as_mut().filter(|_| fault != Fault::KilledEmpty) else {
            return Ending::Interrupted;
        };
        if let Some(seed) = self.seed.filter(|_| store.uses_seed) {
            store.data |= seed.data;
            if fault == Fault::KilledSeeded {
                return Ending::Interrupted;
            }
            self.seed = None;
        }
        Ending::Runs(*store)
    }
}
