//! Records which sources last passed the model check (a *green* run). The record holds digests of
//! the sources, and the number of states found in each scope.
//!
//! The record is committed to git. When a node is built, the digest of the model's sources is
//! compared with the recorded one. So the node can report whether its protocol was checked. The
//! record guards against drift, not against tampering: anyone who can change the sources can change
//! the record.
//!
//! A record starts with the default scopes, and grows by one larger scope at a time. It names all
//! larger scopes, so a node can say how many have passed. A larger scope stays in the record until
//! the code that it runs changes: see `Searched`.
//!
//! There are two digests ([`Fingerprint`]). One covers everything that a check depends on: the
//! model, the engine and the rules, their dependencies and features, the build profiles and the
//! compiler. The other covers the model alone. Comments and layout count in neither.
//!
//! The tools in this crate are in neither digest: they start a search and show its result, and
//! `paxos-rules` decides whether it has passed.

use crate::report::method::Method;
use crate::report::{ScopeReport, files};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::{Path, PathBuf},
};

/// The path of the record, below the workspace.
pub const FILE: &str = "spec/record.json";

const PACKAGES: [paxos_digest::Package; 4] =
    [paxos_digest::MODEL[0], paxos_digest::MODEL[1], ("paxos-engine", "spec/engine"), ("paxos-rules", "spec/rules")];

/// The store and storage, with their scopes and properties.
const STORE: [&str; 4] = ["model/store/", "spec/rules/src/store/", "model/storage/", "spec/rules/src/storage/"];

/// Identifies everything that a check depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// SHA-256 over the code, the dependencies, the features, the profiles and the compiler, in
    /// hexadecimal.
    pub digest: String,
    /// The digest of the model alone. A node was built from the checked protocol if the digest of
    /// the model's sources in its build equals this one.
    pub protocol: String,
    /// The output of `rustc -Vv`, on one line.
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
}

/// A record as it is stored. [`Record`] is released, so it can't gain a field.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    record: Record,
    /// The names of all larger scopes, passed or not; `None` if the writer didn't know them.
    #[serde(skip_serializing_if = "Option::is_none")]
    all_larger: Option<Vec<String>>,
    /// The digest of each crate of the model, so that a node can say which one was not checked.
    #[serde(default)]
    crates: BTreeMap<String, String>,
    #[serde(default)]
    searched: Searched,
    /// How many of the default scopes are seeded runs. No larger one is.
    #[serde(default)]
    seeded: usize,
    /// The same for lists of cases.
    #[serde(default)]
    cases: usize,
}

/// Digests of the code that scopes run, without the wording of messages. The default scopes run
/// again after any change, and the larger ones only when their digest here changes.
#[derive(Default, Serialize, Deserialize)]
struct Searched {
    /// For the scopes that are not in `store_scopes`: all but the store and its scopes.
    consensus: String,
    /// For those that are: everything.
    store: String,
    store_scopes: Vec<String>,
}

impl Searched {
    fn of(root: &Path, compiler: &str) -> Result<Searched, String> {
        Ok(Searched {
            consensus: paxos_digest::digest_without_messages(root, &PACKAGES, &STORE, compiler)?,
            store: paxos_digest::digest_without_messages(root, &PACKAGES, &[], compiler)?,
            store_scopes: paxos_rules::store::scope_names().into_iter().map(String::from).collect(),
        })
    }

    fn digest_of(&self, scope: &str) -> &str {
        if self.store_scopes.iter().any(|name| name == scope) { &self.store } else { &self.consensus }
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
    // An installed program has only itself.
    if !root.join(paxos_digest::MODEL[0].1).exists() {
        return Err(format!("the sources that this binary was built from are not in {}", root.display()));
    }
    let compiler = paxos_digest::compiler(std::env::var_os("RUSTC"))?;
    Ok(Fingerprint {
        digest: paxos_digest::digest(root, &PACKAGES, &[], &compiler)?,
        protocol: paxos_digest::protocol::protocol(&model(root), &compiler)?,
        compiler,
    })
}

fn model(root: &Path) -> [(&'static str, PathBuf); 2] {
    paxos_digest::MODEL.map(|(name, directory)| (name, root.join(directory)))
}

/// The compiler that the record names, if it is not that of `fingerprint`.
pub(crate) fn other_compiler(root: &Path, fingerprint: &Fingerprint) -> Option<String> {
    let recorded = read(root).ok()??.record.fingerprint.compiler;
    (recorded != fingerprint.compiler).then_some(recorded)
}

/// Writes the record after the default `scopes` have passed.
///
/// `larger` has the reports of the additional scopes of `--full`, or is `None` if they did not run.
/// In that case the old record's counts are kept for those whose code is unchanged, and dropped for
/// the others. An error is a one-line message.
pub fn write(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: Option<&[ScopeReport]>,
) -> Result<(), String> {
    let all_larger = larger.map(|larger| larger.iter().map(|scope| scope.name.clone()).collect());
    write_with_names(root, fingerprint, scopes, larger, all_larger)
}

/// Like [`write()`], with the names of all larger scopes. Without them, those of an old record with
/// the same fingerprint stay.
pub(crate) fn write_with_names(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: Option<&[ScopeReport]>,
    all_larger: Option<Vec<String>>,
) -> Result<(), String> {
    let searched = Searched::of(root, &fingerprint.compiler)?;
    // An old record that cannot be read is replaced.
    let old = read(root).ok().flatten();
    let is_current = |old: &Stored, scope: &RecordedScope| {
        old.searched.digest_of(&scope.name) == searched.digest_of(&scope.name)
            && all_larger.as_ref().is_none_or(|all| all.contains(&scope.name))
    };
    let kept = old.iter().flat_map(|old| old.record.larger.iter().filter(move |scope| is_current(old, scope)));
    let larger = larger.map_or_else(|| kept.cloned().collect(), counts);
    let old_names = old.filter(|old| old.record.fingerprint == *fingerprint).and_then(|old| old.all_larger);
    let record = Record { fingerprint: fingerprint.clone(), scopes: counts(scopes), larger };
    let crates = paxos_digest::protocol::crates(&model(root))?;
    let [seeded, cases] = [Method::Seeded, Method::Cases].map(|method| method.count(scopes));
    store(root, &Stored { record, all_larger: all_larger.or(old_names), crates, searched, seeded, cases })
}

/// Adds the `larger` scopes, which have passed like the default `scopes`. Changes nothing if the
/// record has another fingerprint, or other counts for one of them: [`verify`] reports both.
pub(crate) fn add(
    root: &Path,
    fingerprint: &Fingerprint,
    scopes: &[ScopeReport],
    larger: &[ScopeReport],
    all_larger: Vec<String>,
) -> Result<(), String> {
    let Some(mut stored) = read(root)? else { return Ok(()) };
    let record = &mut stored.record;
    let is_recorded = |scope: &ScopeReport| record.larger.iter().any(|recorded| recorded.name == scope.name);
    let (known, new): (Vec<_>, Vec<_>) = larger.iter().cloned().partition(is_recorded);
    if verify(root, fingerprint, scopes, Some(&known), false)? != Status::Matches {
        return Ok(());
    }
    record.larger.extend(counts(&new));
    // The file is the same in whichever order its scopes have passed.
    record.larger.sort_by_key(|scope| all_larger.iter().position(|name| *name == scope.name));
    store(root, &Stored { all_larger: Some(all_larger), ..stored })
}

fn store(root: &Path, stored: &Stored) -> Result<(), String> {
    let text = serde_json::to_string_pretty(stored).map_err(|error| format!("cannot encode {FILE}: {error}"))?;
    files::write(&root.join(FILE), &(text + "\n"))
}

/// Whether the record has this `fingerprint`. The error is one line.
pub fn status(root: &Path, fingerprint: &Fingerprint) -> Result<Status, String> {
    Ok(match read(root)? {
        None => Status::Missing,
        Some(Stored { record, .. }) => judged(differences(&record.fingerprint, fingerprint)),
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
    let Some(Stored { record, .. }) = read(root)? else {
        return Ok(Status::Missing);
    };
    let mut what = differences(&record.fingerprint, fingerprint);
    let by_name =
        |scopes: Vec<RecordedScope>| -> BTreeMap<_, _> { scopes.into_iter().map(|s| (s.name.clone(), s)).collect() };
    let (mut recorded, mut found) = (by_name(record.scopes), by_name(counts(scopes)));
    if let Some(larger) = larger {
        recorded.append(&mut by_name(record.larger));
        found.append(&mut by_name(counts(larger)));
    }
    recorded.retain(|name, _| whole || found.contains_key(name));
    let names: BTreeSet<&String> = recorded.keys().chain(found.keys()).collect();
    what.extend(
        names
            .into_iter()
            .filter(|name| recorded.get(*name) != found.get(*name))
            .map(|name| format!("the counts of {name}")),
    );
    Ok(judged(what))
}

fn judged(what: Vec<String>) -> Status {
    if what.is_empty() { Status::Matches } else { Status::Differs { what } }
}

fn differences(recorded: &Fingerprint, found: &Fingerprint) -> Vec<String> {
    if recorded.compiler != found.compiler {
        vec!["the compiler".into()]
    } else if recorded.digest != found.digest || recorded.protocol != found.protocol {
        vec!["sources, dependencies or features".into()]
    } else {
        vec![]
    }
}

fn counts(scopes: &[ScopeReport]) -> Vec<RecordedScope> {
    let count = |scope: &ScopeReport| RecordedScope {
        name: scope.name.clone(),
        unique_states: scope.unique_states,
        generated_states: scope.generated_states,
    };
    scopes.iter().map(count).collect()
}

/// The recorded number of transitions of each scope, whatever sources the record is of. Empty if
/// the record cannot be read.
pub(crate) fn transitions(root: &Path) -> BTreeMap<String, u64> {
    let records = read(root).ok().flatten().into_iter().map(|stored| stored.record);
    let scopes = records.flat_map(|record| record.scopes.into_iter().chain(record.larger));
    scopes.map(|scope| (scope.name, scope.generated_states)).collect()
}

fn read(root: &Path) -> Result<Option<Stored>, String> {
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
