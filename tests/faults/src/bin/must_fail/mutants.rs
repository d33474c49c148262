//! The mutants that each method must find, and the verdicts that must refute them.

use mutant_patch::table::{Entry, read_all_mutant_tables};
use paxos_harness::checker::revisions;
use std::path::Path;

const FAULT_MUTANTS: &str = "tests/faults/mutants";
const SPEC_MUTANTS: &str = "spec/mutants";
/// Mutants of `check` that also show under fault injection, with their verdicts.
const SPEC_MUTANTS_FOR_FAULT_INJECTION: [(&str, &str); 3] = [
    ("read-without-round", LINEARIZABLE),
    ("local-read-after-restart", "local reads never go back"),
    ("conflict-answered-as-written", "every answer"),
];
/// The mutants that the simulator must detect, each with a part of the rule that must be broken.
const BY_SIMULATION: [(&str, &str); 29] = [
    // Of the model.
    ("shortcut-before-own-sync", SYNCED),
    ("replies-not-kept", LINEARIZABLE),
    ("vote-not-saved", DURABLE),
    ("votes-saved-late", DURABLE),
    ("promise-not-saved", DURABLE),
    ("conflict-answered-as-written", "every answer"),
    ("quorum-of-half", ANY),
    ("read-served-before-applied", ANY),
    ("resend-not-rearmed", ANY),
    ("delete-drops-version", "equal states"),
    ("read-checked-after-write", revisions::SERIAL),
    ("watch-cuts-a-revision", revisions::WATCHES),
    ("cursor-lowered-to-applied", revisions::WATCHES),
    ("expiry-ignores-renewal", revisions::LEASES),
    ("watch-outlives-permission", revisions::PERMISSIONS),
    // Of the runtime.
    ("reply-before-commit", DURABLE),
    ("votes-not-loaded", STORED),
    ("journal-unsynced", ANY),
    ("settings-not-loaded", ANY),
    ("checksums-unchecked", ANY),
    ("members-of-the-file-only", ANY),
    ("told-address-ignored", ANY),
    ("joining-node-rules-alone", ANY),
    ("registration-forgets-promotion", ANY),
    ("lease-time-counted-again", revisions::LEASES),
    // Of the service.
    ("range-is-local", revisions::SERIAL),
    ("session-ignored", ANY),
    ("interrupted-is-refused", ANY),
    ("progress-of-the-node", revisions::WATCHES),
];
/// The mutants that the simulation of replicas must detect. It makes far more runs,
/// which some bugs in the model need.
const BY_REPLICAS: [(&str, &str); 25] = [
    ("shortcut-before-own-sync", SYNCED),
    ("reply-before-commit", DURABLE),
    ("full-taken-for-done", STORED),
    ("votes-not-loaded", STORED),
    ("replies-not-kept", LINEARIZABLE),
    ("read-without-round", LINEARIZABLE),
    ("vote-not-saved", DURABLE),
    ("promise-not-saved", DURABLE),
    ("local-read-after-restart", "local reads never go back"),
    ("conflict-answered-as-written", "every answer"),
    ("accept-ignores-promise", DURABLE),
    ("duplicate-applied-again", LINEARIZABLE),
    ("quorum-of-half", AGREEMENT),
    ("lowest-vote-recovered", AGREEMENT),
    ("read-served-before-applied", LINEARIZABLE),
    ("read-lease", LINEARIZABLE),
    ("snapshot-without-sessions", "equal states"),
    ("resend-not-rearmed", "progress"),
    ("delete-drops-version", LINEARIZABLE),
    ("read-checked-after-write", revisions::SERIAL),
    ("watch-cuts-a-revision", revisions::WATCHES),
    ("cursor-lowered-to-applied", revisions::WATCHES),
    ("progress-overtakes-events", revisions::WATCHES),
    ("expiry-ignores-renewal", revisions::LEASES),
    ("watch-outlives-permission", revisions::PERMISSIONS),
];
/// The mutants that only stop a cluster whose links or disks are slow.
const BY_COSTS: [(&str, &str); 3] = [
    ("resends-on-every-tick", "goodput after the fault"),
    ("election-timeout-is-fixed", "a leader is elected"),
    ("admits-whatever-the-links-carry", "goodput"),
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
    for entry in read_all_mutant_tables(root, FAULT_MUTANTS)?
        .into_iter()
        .filter(|entry| BY_COSTS.iter().all(|(name, _)| *name != entry.name))
    {
        let verdict = entry.verdict.clone().ok_or_else(|| entry.error("it has no `verdict`"))?;
        mutants.push(Mutant { entry, verdict });
    }
    mutants.sort_by(|a, b| a.entry.name.cmp(&b.entry.name));
    Ok(mutants)
}

fn all_entries(root: &Path) -> Result<Vec<Entry>, String> {
    Ok([read_all_mutant_tables(root, FAULT_MUTANTS)?, read_all_mutant_tables(root, SPEC_MUTANTS)?].concat())
}

/// Returns the mutants that the simulator of whole nodes must detect.
pub(crate) fn for_simulation(root: &Path) -> Result<Vec<Mutant>, String> {
    with_verdicts(&all_entries(root)?, &BY_SIMULATION)
}

/// Returns the mutants that the simulation of replicas must detect.
pub(crate) fn for_replicas(root: &Path) -> Result<Vec<Mutant>, String> {
    with_verdicts(&all_entries(root)?, &BY_REPLICAS)
}

/// The mutants that the simulation with costs must find.
pub(crate) fn for_costs(root: &Path) -> Result<Vec<Mutant>, String> {
    with_verdicts(&read_all_mutant_tables(root, FAULT_MUTANTS)?, &BY_COSTS)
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
