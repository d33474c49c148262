//! Records which sources last passed the model check. The record holds digests of the sources, and
//! the number of states found in each scope.
//!
//! The record is committed to git. When a node is built, the digest of the model's sources is
//! compared with the recorded one. So the node can report whether its protocol was checked. The
//! record guards against drift, not against tampering: anyone who can change the sources can change
//! the record.
//!
//! A record starts with the default scopes, and grows by one larger scope at a time. It names all
//! larger scopes, so a node can say how many have passed. A larger scope stays in the record until
//! the code of the model or of its check changes.
//!
//! There are two digests ([`Fingerprint`]). One covers the sources of the model, the engine, the
//! rules and `paxos-agreement`. The other covers the model alone. Comments and layout count in
//! neither. The record also names the checker's compiler, but another one does not make it stale.
//!
//! Of this crate, only `rules` is in a digest. The other modules start a search and show its
//! result.

pub(crate) mod built;
pub(crate) mod proved;

use crate::report::method::{count_by_method, method_of_built_in};
use crate::report::{ScopeReport, files};
use crate::rules::collections::collect;
use paxos_digest::protocol::ScopesByMethod;
use paxos_digest::{MODEL, Package, SourcesByCrate};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::Path,
};

/// The path of the record, below the workspace.
pub const FILE: &str = "spec/record.json";

const CHECK: [Package; 4] = [
    ("paxos-agreement", "spec/agreement"),
    ("paxos-engine", "spec/engine"),
    ("paxos-rules", "spec/rules"),
    ("paxos-spec", "spec"),
];
const PACKAGES: [Package; 8] = [MODEL[0], MODEL[1], MODEL[2], MODEL[3], CHECK[0], CHECK[1], CHECK[2], CHECK[3]];

/// Identifies the sources of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// SHA-256 over the code of the model, the engine and the rules, in hexadecimal.
    pub digest: String,
    /// The digest of the model alone. A node was built from the checked protocol if the digest of
    /// the model's sources in its build equals this one.
    pub protocol: String,
    /// The output of `rustc -Vv` for the checker's compiler, on one line. No digest covers it.
    pub compiler: String,
}

/// The counts of one scope. The depth is left out, because it varies with the number of threads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedScope {
    /// The scope's name.
    pub name: String,
    /// The number of distinct states.
    pub unique_states: u64,
    /// The number of transitions.
    pub generated_states: u64,
}

/// The contents of `spec/record.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The sources of the check.
    #[serde(flatten)]
    pub fingerprint: Fingerprint,
    /// The counts of the default scopes.
    pub scopes: Vec<RecordedScope>,
    /// The counts of those larger scopes that have passed since their code changed. The larger
    /// scopes run only by name or with `--full`.
    pub larger: Vec<RecordedScope>,
    /// The names of all larger scopes, passed or not; `None` if the writer didn't know them.
    #[serde(skip_serializing_if = "Option::is_none")]
    all_larger: Option<Vec<String>>,
    /// The digest of each crate of the model, so that a node can say which one was not checked.
    crates: BTreeMap<String, String>,
}

/// The contents of the file. The counts are for `--version` of a node, which does not know how each
/// scope is checked. They cover the default scopes and the recorded larger ones.
#[derive(Serialize)]
struct RecordWithCounts<'a> {
    #[serde(flatten)]
    record: &'a Record,
    inductive: usize,
    seeded: usize,
}

/// A fingerprint, with the digest of each crate of the model.
#[derive(Clone, Debug)]
pub(crate) struct Digests {
    pub(crate) fingerprint: Fingerprint,
    crates: BTreeMap<String, String>,
}

impl Digests {
    fn of(sources: &SourcesByCrate) -> Result<Digests, String> {
        let mut crates = paxos_digest::digests_by_crate(sources)?;
        let digest = paxos_digest::sha256_of_named_parts(&crates);
        crates.retain(|name, _| CHECK.iter().all(|(check, _)| check != name));
        let protocol = paxos_digest::sha256_of_named_parts(&crates);
        Ok(Digests { fingerprint: Fingerprint { digest, protocol, compiler: built::COMPILER.into() }, crates })
    }
}

/// How the present sources and counts compare with the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// They are those of the record.
    Matches,
    /// They differ from the record.
    Differs {
        /// The differences, each in a few words.
        what: Vec<String>,
    },
    /// There is no record.
    Missing,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Status::Matches => write!(f, "matches {FILE}"),
            Status::Differs { what } => write!(f, "{FILE} differs in {}", what.join(", ")),
            Status::Missing => write!(f, "{FILE} is missing; `check --record` writes it"),
        }
    }
}

/// The fingerprint of the workspace at `root`. The error is one line.
pub fn fingerprint(root: &Path) -> Result<Fingerprint, String> {
    Ok(Digests::of(&sources(root)?)?.fingerprint)
}

fn sources(root: &Path) -> Result<SourcesByCrate, String> {
    // An installed binary has no sources beside it.
    if !root.join(MODEL[0].1).exists() {
        return Err(format!("the sources that this binary was built from are not in {}", root.display()));
    }
    let mut sources =
        paxos_digest::read_crate_sources(&PACKAGES.map(|(name, directory)| (name, root.join(directory))))?;
    sources.entry("paxos-spec".into()).or_default().retain(|path, _| path.starts_with("src/rules/"));
    Ok(sources)
}

/// Writes the record after the default `scopes` have passed.
///
/// `larger` has the reports of the additional scopes of `--full`, or is `None` if they did not run.
/// In that case the old record's counts are kept if it is of the same sources. The caller vouches
/// that the reports are about the sources of `fingerprint`. An error is a one-line message.
pub fn write(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: Option<&[ScopeReport]>,
) -> Result<(), String> {
    let all_larger = larger.map(|larger| larger.iter().map(|scope| scope.name.clone()).collect());
    let digests = Digests { fingerprint: fingerprint.clone(), ..Digests::of(&sources(root)?)? };
    write_with_names(root, digests, scopes, larger, all_larger)
}

/// Like [`write()`], and also records the names of all larger scopes. If `all_larger` is `None`,
/// keeps the names from an old record with the same fingerprint.
pub(crate) fn write_with_names(
    root: &Path,
    Digests { fingerprint, crates }: Digests,
    scopes: &[ScopeReport],
    larger: Option<&[ScopeReport]>,
    all_larger: Option<Vec<String>>,
) -> Result<(), String> {
    // An old record that cannot be read is replaced.
    let old = read(root).ok().flatten().filter(|old| differences(&old.fingerprint, &fingerprint).is_empty());
    let (mut kept, old_names) = old.map(|old| (old.larger, old.all_larger)).unwrap_or_default();
    kept.retain(|scope| all_larger.as_ref().is_none_or(|all| all.contains(&scope.name)));
    let larger = larger.map_or(kept, counts);
    store(root, &Record { fingerprint, scopes: counts(scopes), larger, all_larger: all_larger.or(old_names), crates })
}

/// Adds the `larger` scopes to the record, after they and the default `scopes` have passed. Changes
/// nothing if the record has a different fingerprint, or different counts for one of these scopes.
/// [`verify`] reports both cases.
pub(crate) fn add(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: &[ScopeReport],
    all_larger: Vec<String>,
) -> Result<(), String> {
    let Some(mut record) = read(root)? else { return Ok(()) };
    let is_recorded = |scope: &ScopeReport| record.larger.iter().any(|recorded| recorded.name == scope.name);
    let (known, new): (Vec<_>, Vec<_>) = larger.iter().cloned().partition(is_recorded);
    if verify(root, fingerprint, scopes, Some(&known), false)? != Status::Matches {
        return Ok(());
    }
    record.larger.extend(counts(&new));
    // Sort, so that the file does not depend on the order in which the scopes passed.
    record.larger.sort_by_key(|scope| all_larger.iter().position(|name| *name == scope.name));
    store(root, &Record { all_larger: Some(all_larger), ..record })
}

fn store(root: &Path, record: &Record) -> Result<(), String> {
    let scopes = record.scopes.iter().chain(&record.larger);
    let ScopesByMethod { inductive, seeded, .. } = count_by_method(scopes.map(|scope| method_of_built_in(&scope.name)));
    let text = serde_json::to_string_pretty(&RecordWithCounts { record, inductive, seeded })
        .map_err(|error| format!("cannot encode {FILE}: {error}"))?;
    files::write(&root.join(FILE), &(text + "\n"))
}

/// Whether the record has this `fingerprint`. The error is one line.
pub fn status(root: &Path, fingerprint: &Fingerprint) -> Result<Status, String> {
    Ok(match read(root)? {
        None => Status::Missing,
        Some(record) => status_from_differences(differences(&record.fingerprint, fingerprint)),
    })
}

/// Compares the record of the last successful check with this run: its `fingerprint`, and the state
/// counts of the default `scopes`. If `larger` is given, also compares the counts of those scopes,
/// which run only with `--full`. If `whole` is set, each list must contain every scope that was
/// recorded for it. Otherwise only the given scopes are compared. An error is a one-line message.
pub fn verify(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: Option<&[ScopeReport]>,
    whole: bool,
) -> Result<Status, String> {
    let Some(record) = read(root)? else {
        return Ok(Status::Missing);
    };
    let mut what = differences(&record.fingerprint, fingerprint);
    let by_name =
        |scopes: Vec<RecordedScope>| -> BTreeMap<_, _> { scopes.into_iter().map(|s| (s.name.clone(), s)).collect() };
    let mut recorded = by_name(record.scopes);
    let mut found = by_name(counts(scopes));
    if let Some(larger) = larger {
        recorded.append(&mut by_name(record.larger));
        found.append(&mut by_name(counts(larger)));
    }
    recorded.retain(|name, _| whole || found.contains_key(name));
    let names: BTreeSet<&String> = collect(recorded.keys().chain(found.keys()));
    what.extend(
        names
            .into_iter()
            .filter(|name| recorded.get(*name) != found.get(*name))
            .map(|name| format!("the counts of {name}")),
    );
    Ok(status_from_differences(what))
}

fn status_from_differences(what: Vec<String>) -> Status {
    if what.is_empty() { Status::Matches } else { Status::Differs { what } }
}

fn differences(recorded: &Fingerprint, found: &Fingerprint) -> Vec<String> {
    let is_same = recorded.digest == found.digest && recorded.protocol == found.protocol;
    if is_same { vec![] } else { vec!["the sources (`check --record` renews it)".into()] }
}

fn counts(scopes: &[ScopeReport]) -> Vec<RecordedScope> {
    let count = |scope: &ScopeReport| RecordedScope {
        name: scope.name.clone(),
        unique_states: scope.unique_states,
        generated_states: scope.generated_states,
    };
    scopes.iter().map(count).collect()
}

/// Returns the recorded number of transitions of each scope, even if the sources have changed
/// since. The result is empty if the record cannot be read.
pub(crate) fn transitions(root: &Path) -> BTreeMap<String, u64> {
    let records = read(root).ok().flatten().into_iter();
    let scopes = records.flat_map(|record| record.scopes.into_iter().chain(record.larger));
    scopes.map(|scope| (scope.name, scope.generated_states)).collect()
}

fn read(root: &Path) -> Result<Option<Record>, String> {
    match fs::read_to_string(root.join(FILE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {FILE}: {error}")),
        Ok(text) => serde_json::from_str(&text)
            .map(Some)
            .map_err(|error| format!("{FILE} is not a record: {error}; `check --record` writes a new one")),
    }
}

#[cfg(test)]
mod tests;
