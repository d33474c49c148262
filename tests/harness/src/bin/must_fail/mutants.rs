//! The mutants that each method must find, and the verdicts that must refute them.

use mutant_patch::table::{Entry, Run, read_all_mutant_tables};
use paxos_harness::checker::revisions;
use std::path::Path;

const FAULT_MUTANTS: &str = "tests/faults/mutants";
const SPEC_MUTANTS: &str = "spec/mutants";
/// Mutants of `check` that also show under fault injection, with their verdicts.
const SPEC_MUTANTS_FOR_FAULT_INJECTION: [(&str, &str); 4] = [
    ("reply-before-commit", LINEARIZABLE),
    ("read-without-round", LINEARIZABLE),
    ("local-read-after-restart", "local reads never go back"),
    ("conflict-answered-as-written", "every answer"),
];
/// The mutants that the simulator must detect, each with a part of the rule that must be broken.
/// Those with `run = "simulation"` come on top.
const BY_SIMULATION: [(&str, &str); 40] = [
    // Of the model.
    ("shortcut-before-own-sync", SYNCED),
    ("replies-not-kept", ANY),
    ("vote-not-saved", DURABLE),
    ("votes-saved-late", DURABLE),
    ("promise-not-saved", DURABLE),
    ("accept-ignores-promise", ANY),
    ("lowest-vote-recovered", AGREEMENT),
    ("conflict-answered-as-written", "every answer"),
    ("duplicate-applied-again", ANY),
    ("quorum-of-half", ANY),
    ("read-without-round", ANY),
    ("read-lease", ANY),
    ("read-served-before-applied", ANY),
    ("local-read-after-restart", "local reads never go back"),
    ("resend-not-rearmed", ANY),
    ("snapshot-without-sessions", "equal states"),
    ("read-checked-after-write", revisions::SERIAL),
    ("watch-cuts-a-revision", "watch"),
    ("cursor-lowered-to-applied", "watch"),
    ("progress-overtakes-events", "watch"),
    ("expiry-ignores-renewal", revisions::LEASES),
    ("watch-outlives-permission", revisions::PERMISSIONS),
    ("reply-before-commit", DURABLE),
    // Of the runtime.
    ("full-taken-for-done", ANY),
    ("votes-not-loaded", STORED),
    ("journal-unsynced", ANY),
    ("settings-not-loaded", ANY),
    ("checksums-unchecked", ANY),
    ("members-of-the-file-only", ANY),
    ("told-address-ignored", ANY),
    ("evidence-ignored", ANY),
    ("joining-node-rules-alone", ANY),
    ("registration-forgets-promotion", ANY),
    ("lease-time-counted-again", revisions::LEASES),
    // Of the service.
    ("read-is-local", ANY),
    ("range-is-local", ANY),
    ("backup-unconfirmed", ANY),
    ("session-ignored", ANY),
    ("interrupted-is-refused", ANY),
    ("progress-of-the-node", "watch"),
];
const LINEARIZABLE: &str = "each key is linearizable";
const DURABLE: &str = "durable before visible";
const AGREEMENT: &str = "agreement";
const SYNCED: &str = "synced before applied";
const STORED: &str = "what was committed is stored";
/// A mutant with this verdict may be refuted by any verdict.
pub(crate) const ANY: &str = "any";
/// The mutants whose counterexamples are replayed by default. Some of these counterexamples begin
/// with nodes that have no data, some begin with a setup script, and one restarts a node.
const ROUND_TRIPS: [&str; 5] = [
    "accept-ignores-promise",
    "restart-forgets-promise",
    "read-without-round",
    "duplicate-applied-again",
    "deadline-not-cancelled",
];

/// A known bug.
pub(crate) struct Mutant {
    pub(crate) entry: Entry,
    /// A part of the verdict that must refute the mutant.
    pub(crate) verdict: String,
}

impl Mutant {
    fn with_own_verdict(entry: Entry) -> Result<Mutant, String> {
        let verdict = entry.verdict.clone().ok_or_else(|| entry.error("it has no `verdict`"))?;
        Ok(Mutant { entry, verdict })
    }

    /// Returns the focus of the only simulated runs that are tried, if the bug is rare in others.
    pub(crate) fn focus(&self) -> Option<&'static str> {
        match self.entry.name.as_str() {
            "resends-on-every-tick"
            | "election-timeout-is-fixed"
            | "admits-whatever-the-links-carry"
            | "timed-out-writes-are-forgotten"
            | "repeated-heartbeats-renew-their-own-age" => Some("capacity"),
            "failed-checkpoint-forgets-the-stored-state" => Some("elections"),
            "follower-backs-off-without-a-leader" => Some("recoveries"),
            _ => None,
        }
    }

    /// Returns a filter for the runs of this mutant on real nodes: only faults whose names contain
    /// the returned text are injected. Some bugs show only during one kind of fault, which is too
    /// rare in a schedule with all kinds.
    pub(crate) fn faults(&self) -> &'static str {
        match self.entry.name.as_str() {
            "local-read-after-restart" | "votes-saved-late" => "kill all",
            "read-without-round" => "deposed leader",
            "checksums-unchecked" => "corrupted",
            "joining-node-rules-alone" => "all members are silent",
            "evidence-ignored" => "without their disks",
            _ => "",
        }
    }
}

/// The mutants that must be found under fault injection.
pub(crate) fn for_fault_injection(root: &Path) -> Result<Vec<Mutant>, String> {
    let mut mutants = with_verdicts(&read_all_mutant_tables(root, SPEC_MUTANTS)?, &SPEC_MUTANTS_FOR_FAULT_INJECTION)?;
    for entry in
        read_all_mutant_tables(root, FAULT_MUTANTS)?.into_iter().filter(|entry| entry.run != Some(Run::Simulation))
    {
        mutants.push(Mutant::with_own_verdict(entry)?);
    }
    mutants.sort_by(|a, b| a.entry.name.cmp(&b.entry.name));
    Ok(mutants)
}

fn all_entries(root: &Path) -> Result<Vec<Entry>, String> {
    Ok([read_all_mutant_tables(root, FAULT_MUTANTS)?, read_all_mutant_tables(root, SPEC_MUTANTS)?].concat())
}

/// Returns the mutants that the simulator of whole nodes must detect.
pub(crate) fn for_simulation(root: &Path) -> Result<Vec<Mutant>, String> {
    let entries = all_entries(root)?;
    let mut mutants = with_verdicts(&entries, &BY_SIMULATION)?;
    for entry in entries.into_iter().filter(|entry| entry.run == Some(Run::Simulation)) {
        mutants.push(Mutant::with_own_verdict(entry)?);
    }
    Ok(mutants)
}

/// The mutants whose counterexamples are repeated. All mutants of `check` can be named.
pub(crate) fn for_round_trip(root: &Path, names: &[String]) -> Result<Vec<Mutant>, String> {
    let names = if names.is_empty() { ROUND_TRIPS.map(str::to_owned).to_vec() } else { names.to_vec() };
    let entries = read_all_mutant_tables(root, SPEC_MUTANTS)?;
    let mutant = |name: &String| {
        let entry = named(&entries, name)?;
        let verdict = entry.property.clone().ok_or_else(|| entry.error("it has no `property`"))?;
        Ok(Mutant { entry, verdict })
    };
    names.iter().map(mutant).collect()
}

/// The mutants that `verdicts` names, each with its verdict.
fn with_verdicts(entries: &[Entry], verdicts: &[(&str, &str)]) -> Result<Vec<Mutant>, String> {
    verdicts
        .iter()
        .map(|&(name, verdict)| Ok(Mutant { entry: named(entries, name)?, verdict: verdict.into() }))
        .collect()
}

fn named(entries: &[Entry], name: &str) -> Result<Entry, String> {
    entries.iter().find(|entry| entry.name == name).cloned().ok_or_else(|| format!("there is no mutant {name}"))
}
