//! The mutants that each method must find, and the verdicts that must refute them.

use paxos_harness::judge::revisions;
use std::fs;
use std::path::{Path, PathBuf};

const OWN: &str = "tests/fire/mutants";
const OF_CHECK: &str = "spec/mutants";
/// Mutants of `check` that also show under fire, with their verdicts.
const OF_SPEC: [(&str, &str); 4] = [
    ("read-without-round", LINEARIZABLE),
    ("vote-not-saved", LINEARIZABLE),
    ("local-read-after-restart", "local reads never go back"),
    ("conflict-answered-as-applied", "every answer"),
];
/// The mutants that the simulator must detect, each with a part of the expected failure message.
/// Mutants of HTTP and of sockets are left out, since neither is simulated.
const BY_SIMULATION: [(&str, &str); 24] = [
    ("reply-before-commit", DURABLE),
    ("full-taken-for-done", "what was committed is stored"),
    ("votes-not-loaded", "what was committed is stored"),
    ("replies-not-kept", LINEARIZABLE),
    ("read-without-round", LINEARIZABLE),
    ("vote-not-saved", DURABLE),
    ("promise-not-saved", DURABLE),
    ("local-read-after-restart", "local reads never go back"),
    ("conflict-answered-as-applied", "every answer"),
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
const LINEARIZABLE: &str = "each key is linearizable";
const DURABLE: &str = "durable before visible";
const AGREEMENT: &str = "agreement";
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
    pub(crate) name: String,
    pub(crate) patch: PathBuf,
    /// A part of the verdict that must refute the mutant.
    pub(crate) verdict: String,
}

impl Mutant {
    /// Returns a filter for the runs of this mutant on real nodes: only faults whose names contain
    /// the returned text are injected. Some bugs show only during one kind of fault, which is too
    /// rare in a schedule with all kinds.
    pub(crate) fn faults(&self) -> &'static str {
        match self.name.as_str() {
            "local-read-after-restart" => "kill all",
            "read-without-round" => "deposed leader",
            "checksums-unchecked" => "corrupted",
            "evidence-ignored" => "without their disks",
            _ => "",
        }
    }
}

/// The mutants that must be found under fire.
pub(crate) fn of_fire(root: &Path) -> Result<Vec<Mutant>, String> {
    let mut mutants = Vec::new();
    for entry in fs::read_dir(root.join(OWN)).map_err(|error| format!("{OWN}: {error}"))? {
        let patch = entry.map_err(|error| error.to_string())?.path();
        let verdict = header(&patch, "Verdict")?;
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        mutants.push(Mutant { name, patch, verdict });
    }
    for (name, verdict) in OF_SPEC {
        let patch = root.join(OF_CHECK).join(format!("{name}.patch"));
        mutants.push(Mutant { name: name.to_owned(), patch, verdict: verdict.to_owned() });
    }
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// The mutants that simulated lives must find.
pub(crate) fn of_simulation(root: &Path) -> Vec<Mutant> {
    let mutant = |(name, verdict): (&str, &str)| {
        let own = root.join(OWN).join(format!("{name}.patch"));
        let patch = if own.exists() { own } else { root.join(OF_CHECK).join(format!("{name}.patch")) };
        Mutant { name: name.to_owned(), patch, verdict: verdict.to_owned() }
    };
    BY_SIMULATION.map(mutant).into()
}

/// The mutants whose counterexamples are repeated. All mutants of `check` can be named.
pub(crate) fn of_round_trip(root: &Path, names: &[String]) -> Result<Vec<Mutant>, String> {
    let names = if names.is_empty() { ROUND_TRIPS.map(str::to_owned).to_vec() } else { names.to_vec() };
    let mutant = |name: String| {
        let patch = root.join(OF_CHECK).join(format!("{name}.patch"));
        let verdict = header(&patch, "Property")?;
        Ok(Mutant { name, patch, verdict })
    };
    names.into_iter().map(mutant).collect()
}

/// The value of a header line before the patch.
pub(crate) fn header(patch: &Path, field: &str) -> Result<String, String> {
    let text = fs::read_to_string(patch).map_err(|error| format!("{}: {error}", patch.display()))?;
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
    value.map(str::to_owned).ok_or_else(|| format!("{} names no {field}", patch.display()))
}
