//! Tells whether the protocol being built has passed the model check. It compares a digest of the
//! protocol's sources with the digest that the last successful check recorded.
//!
//! The digest is computed at build time. Equal sources give the same digest whether they are built
//! in this workspace, in a git checkout made by cargo, or from packages whose manifests cargo has
//! rewritten.
//!
//! `Cargo.lock` is excluded, because it can vary between builds: `cargo install` without `--locked`
//! resolves all versions anew, and a program that embeds the node has a lock file of its own.
//! Instead, the manifest of this digest crate pins the exact versions of the protocol's
//! dependencies, and cargo obeys these pins in every build. Build profiles are excluded too, since
//! they also vary between builds. Their only relevant setting is overflow checks, which the program
//! detects by itself.

use super::code::code;
use super::{MODEL, Parts, compiler, model_crates, sha256, sources, toml_file};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The path of the record of the last successful check: `spec/record.json`, or a package's copy.
pub const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/", env!("RECORD"));

/// The manifest of this package, with the versions of everything that the model is built from.
const VERSIONS: &str = include_str!("../Cargo.toml");

/// The result of comparing a protocol with the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    /// The digest of the protocol, or `unknown`.
    pub digest: String,
    /// Whether the record has the same digest.
    pub checked: bool,
    /// [`Self::checked`] in words, for people who run the program.
    pub verdict: String,
}

/// How many of the check's scopes have passed, according to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scopes {
    /// The default scopes, and the larger ones that have passed.
    pub checked: usize,
    /// All scopes.
    pub total: usize,
}

/// Counts the scopes in the file `record`. `None` if it can't be read or doesn't name all scopes.
pub fn scopes(record: &Path) -> Option<Scopes> {
    let record = read(record);
    let count = |list: &str| record[list].as_array().map(Vec::len);
    let default = count("scopes")?;
    Some(Scopes { checked: default + count("larger")?, total: default + count("all_larger")? })
}

/// A record that can't be read is `null`, which matches no protocol.
fn read(record: &Path) -> serde_json::Value {
    serde_json::from_str(&fs::read_to_string(record).unwrap_or_default()).unwrap_or_default()
}

/// The protocol's packages by name and directory, for the build script of a package that depends on
/// the model. Also tells cargo to run that script again when they change.
pub fn watched_packages() -> [(&'static str, PathBuf); 2] {
    // The build scripts of the model's packages export the directories of their sources.
    let packages = [(MODEL[0].0, exported("root")), (MODEL[1].0, exported("step"))];
    // If the crates can't be listed, `judge` says so.
    for (_, directory) in with_model_crates(&packages).unwrap_or_default() {
        println!("cargo::rerun-if-changed={}", directory.display());
    }
    packages
}

/// A directory that the build script of `paxos-model` exports to those of its dependents.
fn exported(name: &str) -> PathBuf {
    std::env::var_os(format!("DEP_PAXOS_MODEL_{}", name.to_uppercase())).unwrap_or_default().into()
}

/// `packages`, and the crates that `paxos-model` re-exports if it is among them.
fn with_model_crates(packages: &[(&str, PathBuf)]) -> Result<Vec<(String, PathBuf)>, String> {
    let mut all: Vec<_> = packages.iter().map(|(name, directory)| ((*name).to_owned(), directory.clone())).collect();
    if let Some((name, model)) = packages.iter().find(|(name, _)| *name == MODEL[0].0) {
        for folder in model_crates(&toml_file(model, "Cargo.toml").map_err(|why| format!("{name}: {why}"))?) {
            // A packaged crate is not below `paxos-model`, and only cargo knows where it is.
            let directory = if *model == exported("root") { exported(&folder) } else { model.join(&folder) };
            if directory.as_os_str().is_empty() {
                return Err(format!("the build script of {name} does not say where paxos-{folder} is"));
            }
            all.push((format!("paxos-{folder}"), directory));
        }
    }
    Ok(all)
}

/// Computes the digest of the protocol's `packages`, given by name and directory, and compares it
/// with the digest saved in the file `record`. If the sources cannot be read, the protocol is
/// reported as unchecked.
pub fn judge(packages: &[(&str, PathBuf)], record: &Path, rustc: Option<OsString>) -> Judged {
    let digest = match compiler(rustc).and_then(|compiler| protocol(packages, &compiler)) {
        Ok(digest) => digest,
        Err(why) => {
            let verdict = format!("NOT checked as far as this binary can tell: {}", why.replace('\n', " "));
            return Judged { digest: "unknown".into(), checked: false, verdict };
        }
    };
    let (scopes, record) = (scopes(record), read(record));
    let extent = scopes.map(|Scopes { checked, total }| {
        let methods = record["seeded"].as_u64().zip(record["cases"].as_u64()).map(|(seeded, cases)| {
            let exhausted = (checked as u64).saturating_sub(seeded).saturating_sub(cases);
            format!("{exhausted} of them exhausted, {seeded} by seeded runs and {cases} by lists of cases, ")
        });
        format!("{checked} of {total} scopes, {}", methods.unwrap_or_default())
    });
    let recorded = |digest: &str| record["protocol"].as_str() == Some(digest);
    let by_another_compiler =
        || record["compiler"].as_str().is_some_and(|it| protocol(packages, it).is_ok_and(|digest| recorded(&digest)));
    let checked = recorded(&digest);
    let verdict = if checked {
        &format!("checked, {}as spec/record.json records", extent.unwrap_or_default())
    } else if by_another_compiler() {
        "NOT checked with this compiler, but with the one that spec/record.json records"
    } else {
        let differs =
            |(name, digest): &(String, String)| record["crates"][name].as_str().is_some_and(|it| it != digest);
        let changed: Vec<_> = crates(packages).into_iter().flatten().filter(differs).map(|(name, _)| name).collect();
        let other = if changed.is_empty() { "one".into() } else { changed.join(" and ") };
        &format!("NOT checked, since spec/record.json records another {other}; `check --record` checks this one")
    };
    Judged { digest, checked, verdict: verdict.into() }
}

/// Returns a SHA-256 digest, in hexadecimal, of the protocol's `packages`. It covers their code,
/// the dependencies and features that they declare, the versions of all their transitive
/// dependencies, and the compiler. An error is a one-line message.
pub fn protocol(packages: &[(&str, PathBuf)], compiler: &str) -> Result<String, String> {
    let mut parts: Parts = crates(packages)?.into_iter().map(|(name, digest)| (name, digest.into_bytes())).collect();
    parts.insert("versions".into(), versions(VERSIONS)?.join("\n").into_bytes());
    parts.insert("compiler".into(), compiler.into());
    Ok(sha256(&parts))
}

/// The digest of each crate of the protocol, by its name: of its code and of what it declares.
#[doc(hidden)]
pub fn crates(packages: &[(&str, PathBuf)]) -> Result<BTreeMap<String, String>, String> {
    let mut digests = BTreeMap::new();
    for (name, directory) in with_model_crates(packages)? {
        let mut parts = Parts::new();
        sources(code, &directory, "src", &[], &mut parts).map_err(|why| format!("{name}: {why}"))?;
        parts.insert("declared".into(), declared(&directory).map_err(|why| format!("{name}: {why}"))?.into_bytes());
        digests.insert(name, sha256(&parts));
    }
    Ok(digests)
}

/// The name and version of each dependency of the model, as pinned in `manifest`.
pub fn versions(manifest: &str) -> Result<Vec<String>, String> {
    let manifest: Table = manifest.parse().map_err(|_| "the versions of the model's dependencies can't be read")?;
    let table = |table: &Table, key: &str| table.get(key).and_then(Value::as_table).cloned().unwrap_or_default();
    let demanded = table(&table(&table(&manifest, "target"), "cfg(any())"), "dependencies");
    let line = |(key, value): (&String, &Value)| {
        let text = |field: &str| value.get(field).and_then(Value::as_str);
        let version = text("version").and_then(|version| version.strip_prefix('='));
        version
            .map(|version| format!("{} {version}", text("package").unwrap_or(key)))
            .ok_or_else(|| format!("no exact version of {key} is demanded"))
    };
    let lines: BTreeSet<String> = demanded.iter().map(line).collect::<Result<_, _>>()?;
    Ok(lines.into_iter().collect())
}

/// Returns the features and dependencies that the package in `directory` declares, as sorted
/// tables. The result is the same before and after cargo rewrites the manifest for packaging.
fn declared(directory: &Path) -> Result<String, String> {
    let manifest = toml_file(directory, "Cargo.toml")?;
    let mut found = Table::new();
    for section in ["features", "target"] {
        if let Some(value) = manifest.get(section) {
            found.insert(section.into(), value.clone());
        }
    }
    let mut dependencies = Table::new();
    for (name, declared) in manifest.get("dependencies").and_then(Value::as_table).into_iter().flatten() {
        dependencies.insert(name.clone(), dependency(directory, name, declared)?.into());
    }
    found.insert("dependencies".into(), dependencies.into());
    toml::to_string(&found).map_err(|error| format!("cannot encode the dependencies: {error}"))
}

/// A dependency in its full form, with what the workspace says about it.
fn dependency(directory: &Path, name: &str, declared: &Value) -> Result<Table, String> {
    let mut table = match declared {
        Value::Table(table) => table.clone(),
        version => Table::from_iter([("version".into(), version.clone())]),
    };
    if table.remove("workspace").is_some() {
        let mut shared = dependency(directory, name, &of_workspace(directory, name)?)?;
        let features = [&table, &shared].map(|table| table.get("features").and_then(Value::as_array).cloned());
        shared.extend(table);
        let features: Vec<Value> = features.into_iter().flatten().flatten().collect();
        shared.extend((!features.is_empty()).then(|| ("features".into(), features.into())));
        table = shared;
    }
    if let Some(Value::Array(features)) = table.get_mut("features") {
        features.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    }
    // A manifest refers to our own packages by `path` inside the workspace and by `version` outside
    // it. Drop both keys, so that the digest is the same in either case. Dropping the version hides
    // no change to the protocol's crates, because the digest covers their sources.
    if name.starts_with("paxos-") || name == MODEL[1].0 || name == "compiler-flags" {
        table.retain(|key, _| key != "path" && key != "version");
    }
    Ok(table)
}

/// The declaration of the dependency `name` in the workspace that contains `directory`.
fn of_workspace(directory: &Path, name: &str) -> Result<Value, String> {
    let workspace = directory.ancestors().skip(1).find_map(|above| {
        let manifest = toml_file(above, "Cargo.toml").ok()?;
        manifest.get("workspace")?.get("dependencies")?.get(name).cloned()
    });
    workspace.ok_or_else(|| format!("no workspace declares {name}"))
}
