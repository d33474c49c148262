//! Determines whether the protocol being built has passed the model check, by comparing a digest of
//! its sources with the digest that the last successful check recorded.

use super::{MODEL, compiler, digests_by_crate, read_crate_sources, sha256_of_named_parts};
use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

/// The path of the JSON file that the last successful model check wrote: `spec/record.json`, or the
/// copy of that file in a published package.
pub const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/", env!("RECORD"));

/// The result of comparing the protocol's sources with the record of the last model check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuildVerdict {
    /// The digest of the protocol, or `unknown`.
    pub digest: String,
    /// Whether the last successful model check recorded this digest, which means that it checked
    /// these sources.
    pub checked: bool,
    /// A sentence for users that says whether the protocol was checked.
    pub verdict: String,
}

/// How many scopes (bounded models of a cluster) passed the last model check, according to
/// `spec/record.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scopes {
    /// The number of scopes (bounded models) that passed: all that run by default, plus those of
    /// the optional larger scopes that were run.
    pub checked: usize,
    /// The total number of scopes (bounded models), whether or not they were run.
    pub total: usize,
}

/// How many scopes are checked by each method. The verdict of `check`, `--version` and the Explorer
/// all print this, so that they count in the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScopesByMethod {
    /// Searches that visit every reachable state.
    pub exhaustive: usize,
    /// Checks of every single step from every state that the proved invariant allows.
    pub inductive: usize,
    /// Random runs with fixed seeds.
    pub seeded: usize,
}

impl fmt::Display for ScopesByMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let methods =
            [(self.exhaustive, "exhaustively"), (self.inductive, "by induction"), (self.seeded, "by random runs")];
        let used = methods.iter().filter(|(count, _)| *count > 0).map(|(count, how)| format!("{count} {how}"));
        f.write_str(&used.collect::<Vec<_>>().join(", "))
    }
}

/// Counts the scopes (bounded models) that are listed in `record`, the JSON file that the model
/// check writes. Returns `None` if the file cannot be read, or lacks one of the lists.
pub fn scopes(record: &Path) -> Option<Scopes> {
    let record = read_model_check_record(record);
    let count = |list: &str| record[list].as_array().map(Vec::len);
    let default = count("scopes")?;
    Some(Scopes { checked: default + count("larger")?, total: default + count("all_larger")? })
}

/// Reads the JSON record of the last model check. Returns `null` if the file cannot be read, so
/// that the protocol counts as unchecked.
fn read_model_check_record(record: &Path) -> serde_json::Value {
    serde_json::from_str(&fs::read_to_string(record).unwrap_or_default()).unwrap_or_default()
}

/// Returns the name and the source directory of each package of the protocol. Call this from the
/// build script of a package that depends on the three crates in `model/`. The directories hold
/// copies of the sources that the model was compiled from, and cargo runs the build script again
/// when they change.
pub fn watched_packages() -> [(&'static str, PathBuf); 4] {
    MODEL.map(|(name, directory)| {
        // The snapshot of a crate includes those of its dependencies, such as `actor-step`.
        let exporter = if directory.starts_with("model/") { name } else { "paxos-consensus" };
        let variable = format!("DEP_{}_SOURCE_SNAPSHOT", exporter.to_uppercase().replace('-', "_"));
        (name, Path::new(&std::env::var_os(variable).unwrap_or_else(|| "no-snapshot".into())).join(directory))
    })
}

/// Computes the digest of the protocol's `packages`, given by name and directory, and compares it
/// with the digest saved in the file `record`. If the sources cannot be read, the protocol is
/// reported as unchecked. A compiler that differs from the recorded one is mentioned in the
/// verdict, but does not make the protocol unchecked.
pub fn verdict_on(packages: &[(&str, PathBuf)], record: &Path, rustc: Option<OsString>) -> BuildVerdict {
    let crates = match read_crate_sources(packages).and_then(|sources| digests_by_crate(&sources)) {
        Ok(crates) => crates,
        Err(why) => {
            let verdict = format!("NOT checked as far as this binary can tell: {}", why.replace('\n', " "));
            return BuildVerdict { digest: "unknown".into(), checked: false, verdict };
        }
    };
    let scopes = scopes(record);
    let record = read_model_check_record(record);
    let coverage = scopes.map(|Scopes { checked, total }| {
        let count = |method: &str| record[method].as_u64().map(|count| count as usize);
        let methods = count("seeded").map(|seeded| {
            let inductive = count("inductive").unwrap_or(0);
            let exhaustive = checked.saturating_sub(inductive + seeded);
            format!("{}, ", ScopesByMethod { exhaustive, inductive, seeded })
        });
        format!("{checked} of {total} scopes, {}", methods.unwrap_or_default())
    });
    let digest = sha256_of_named_parts(&crates);
    let checked = record["protocol"] == digest;
    let verdict = if checked {
        let note = match (compiler(rustc), record["compiler"].as_str()) {
            (Ok(used), Some(recorded)) if used == recorded => String::new(),
            (Ok(used), Some(recorded)) => {
                format!(
                    "; the compiler differs from the record's: {}, not {}",
                    compiler_version_and_host(&used),
                    compiler_version_and_host(recorded)
                )
            }
            _ => "; whether the compiler differs from the one used for that check is unknown".into(),
        };
        format!("checked, {}as spec/record.json records{note}", coverage.unwrap_or_default())
    } else {
        let differs = |(name, digest): &(String, String)| {
            record["crates"][name].as_str().is_some_and(|recorded| recorded != digest)
        };
        let changed: Vec<_> = crates.into_iter().filter(differs).map(|(name, _)| name).collect();
        let other = if changed.is_empty() { "one".into() } else { changed.join(" and ") };
        format!(
            "NOT checked, since spec/record.json records another {other}; run `check --record` to model-check these sources"
        )
    };
    BuildVerdict { digest, checked, verdict }
}

/// Extracts the version and the host from the output of [`compiler`].
fn compiler_version_and_host(compiler: &str) -> String {
    let host = compiler.split("; ").find_map(|part| part.strip_prefix("host: "));
    format!("{} on {}", compiler.split("; ").next().unwrap_or_default(), host.unwrap_or("an unknown host"))
}

/// Returns a SHA-256 digest, in hexadecimal, of the source code of `packages`, the crates that
/// implement the protocol. On failure, returns a one-line message.
pub fn protocol(packages: &[(&str, PathBuf)]) -> Result<String, String> {
    Ok(sha256_of_named_parts(&digests_by_crate(&read_crate_sources(packages)?)?))
}
