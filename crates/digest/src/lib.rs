//! Digests that identify the sources on which the model check passed.
//!
//! - [`digest`] covers packages of a workspace: the code of their sources, the versions of their
//!   dependencies in `Cargo.lock`, the dependencies and features that their manifests declare, the
//!   build profiles and the compiler. The program `check` computes it for its own sources.
//! - [`protocol::protocol`] covers only the packages that implement the protocol. The build script
//!   of the node compares this digest with the one that the last successful check recorded.
//!
//! Comments and layout don't count ([`code`]), so a comment can be corrected without a new check.

#![forbid(unsafe_code)]

pub mod code;
pub mod protocol;

use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;
use toml::{Table, Value};

/// A package: its name, and its directory below the workspace.
pub type Package = (&'static str, &'static str);

/// The packages that make up the protocol. A node runs the code of both. In every digest,
/// `paxos-model` also stands for the crates that it re-exports.
pub const MODEL: [Package; 2] = [("paxos-model", "model"), ("actor-step", "crates/step")];

/// The inputs of a digest: byte strings by name.
type Parts = BTreeMap<String, Vec<u8>>;

/// Reduces a Rust source to what counts in a digest.
type Code = fn(&str) -> Result<String, String>;

/// The output of `rustc -Vv`, on one line. The error is one line.
pub fn compiler(rustc: Option<OsString>) -> Result<String, String> {
    let rustc = rustc.unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc).arg("-Vv").output().map_err(|error| format!("cannot run rustc -Vv: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || text.trim().is_empty() {
        return Err("rustc -Vv does not say which compiler it is".into());
    }
    Ok(text.lines().collect::<Vec<_>>().join("; "))
}

/// Returns a SHA-256 digest, in hexadecimal, of `packages` in the workspace at `root`. Source files
/// whose paths begin with an entry of `left_out` are skipped. An error is a one-line message.
pub fn digest(root: &Path, packages: &[Package], left_out: &[&str], compiler: &str) -> Result<String, String> {
    digest_by(code::code, root, packages, left_out, compiler)
}

/// Like [`digest`], but the wording of messages does not count.
#[doc(hidden)]
pub fn digest_without_messages(
    root: &Path,
    packages: &[Package],
    left_out: &[&str],
    compiler: &str,
) -> Result<String, String> {
    digest_by(code::code_without_messages, root, packages, left_out, compiler)
}

fn digest_by(
    code: Code,
    root: &Path,
    packages: &[Package],
    left_out: &[&str],
    compiler: &str,
) -> Result<String, String> {
    let mut all: Vec<(String, String)> = packages.iter().map(|(name, path)| ((*name).into(), (*path).into())).collect();
    if let Some((_, model)) = packages.iter().find(|(name, _)| *name == MODEL[0].0) {
        let crates = model_crates(&toml_file(root, &format!("{model}/Cargo.toml"))?);
        all.extend(crates.into_iter().map(|folder| (format!("paxos-{folder}"), format!("{model}/{folder}"))));
    }
    // A package that is left out whole takes its dependencies with it.
    all.retain(|(_, directory)| !left_out.iter().any(|left_out| format!("{directory}/").starts_with(left_out)));
    let mut parts = Parts::new();
    let mut manifests = Vec::new();
    for (name, directory) in &all {
        sources(code, root, &format!("{directory}/src"), left_out, &mut parts)?;
        manifests.push((name.as_str(), toml_file(root, &format!("{directory}/Cargo.toml"))?));
    }
    parts.insert("declared".into(), declared(root, &manifests)?.into_bytes());
    parts.insert("resolved".into(), used(&toml_file(root, "Cargo.lock")?, &manifests)?.into_bytes());
    parts.insert("compiler".into(), compiler.into());
    Ok(sha256(&parts))
}

/// The folders of the crates that `paxos-model` re-exports: `paxos-NAME` is in `model/NAME`. They
/// are taken from its `manifest`, so a new crate is covered as soon as a node can run its code.
fn model_crates(manifest: &Table) -> Vec<String> {
    let names = manifest.get("dependencies").and_then(Value::as_table).into_iter().flat_map(Table::keys);
    names.filter_map(|name| name.strip_prefix("paxos-")).map(String::from).collect()
}

fn sha256(parts: &Parts) -> String {
    let mut digest = Sha256::new();
    for (name, content) in parts {
        // Each part is prefixed with its length. Otherwise two different sequences of parts could
        // be the same bytes.
        for bytes in [name.as_bytes(), content] {
            digest.update((bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        }
    }
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Adds the code of all files below `directory` of `root`.
fn sources(code: Code, root: &Path, directory: &str, left_out: &[&str], parts: &mut Parts) -> Result<(), String> {
    let failed = |what: &str, error| format!("cannot read {what}: {error}");
    for entry in fs::read_dir(root.join(directory)).map_err(|error| failed(directory, error))? {
        let entry = entry.map_err(|error| failed(directory, error))?;
        let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            sources(code, root, &path, left_out, parts)?;
        } else if !left_out.iter().any(|left_out| path.starts_with(left_out)) {
            let content = fs::read(entry.path()).map_err(|error| failed(&path, error))?;
            let content = if path.ends_with(".rs") { code_of(code, &path, content)? } else { content };
            parts.insert(path, content);
        }
    }
    Ok(())
}

/// The bytes of the Rust source at `path` that count.
fn code_of(code: Code, path: &str, content: Vec<u8>) -> Result<Vec<u8>, String> {
    let text = String::from_utf8(content).map_err(|_| format!("{path} is not UTF-8"))?;
    code(&text).map(String::into_bytes).map_err(|error| format!("{path}: {error}"))
}

fn toml_file(root: &Path, file: &str) -> Result<Table, String> {
    let text = fs::read_to_string(root.join(file)).map_err(|error| format!("cannot read {file}: {error}"))?;
    text.parse().map_err(|error: toml::de::Error| format!("cannot read {file}: {}", error.message()))
}

/// Returns the dependencies, features and build profiles that the manifests declare, as the text of
/// sorted TOML tables.
fn declared(root: &Path, manifests: &[(&str, Table)]) -> Result<String, String> {
    let mut found = Table::new();
    let mut names = BTreeSet::new();
    for (package, manifest) in manifests {
        for section in ["dependencies", "features", "target"] {
            if let Some(value) = manifest.get(section) {
                names.extend(value.as_table().into_iter().flat_map(Table::keys).cloned());
                found.insert(format!("{package}.{section}"), value.clone());
            }
        }
    }
    let workspace = toml_file(root, "Cargo.toml")?;
    let shared = workspace.get("workspace").and_then(|table| table.get("dependencies")).and_then(Value::as_table);
    // Our own packages count by their sources, not by their version.
    let is_foreign = |(name, value): &(&String, &Value)| names.contains(*name) && value.get("path").is_none();
    for (name, value) in shared.into_iter().flatten().filter(is_foreign) {
        found.insert(format!("workspace.{name}"), value.clone());
    }
    if let Some(profiles) = workspace.get("profile") {
        found.insert("profile".into(), profiles.clone());
    }
    toml::to_string(&found).map_err(|error| format!("cannot encode the dependencies: {error}"))
}

/// Every package that `packages` depend on, directly or indirectly, with its version and checksum.
pub fn resolved(lock: &Table, packages: &[Package]) -> Result<String, String> {
    with_dependencies(lock, packages.iter().map(|(name, _)| *name).collect())
}

/// Like [`resolved`], for the foreign packages that `manifests` need to be built. The lock file
/// also lists those that only tests need, and optional ones.
fn used(lock: &Table, manifests: &[(&str, Table)]) -> Result<String, String> {
    let mut direct = Vec::new();
    for (name, manifest) in manifests {
        for wanted in dependencies(locked(lock, name)?) {
            let package = locked(lock, wanted)?;
            let declared = manifest.get("dependencies").and_then(|table| table.get(text(package, "name")));
            let is_own = package.get("checksum").or(package.get("source")).is_none();
            if !is_own && declared.is_some_and(|declared| declared.get("optional").is_none()) {
                direct.push(wanted);
            }
        }
    }
    with_dependencies(lock, direct)
}

fn with_dependencies<'a>(lock: &'a Table, mut waiting: Vec<&'a str>) -> Result<String, String> {
    let mut found = BTreeSet::new();
    while let Some(wanted) = waiting.pop() {
        let package = locked(lock, wanted)?;
        if found.insert(["name", "version", "checksum"].map(|key| text(package, key)).join(" ")) {
            waiting.extend(dependencies(package));
        }
    }
    Ok(found.into_iter().collect::<Vec<_>>().join("\n"))
}

/// The entry of the lock file for `wanted`. `Cargo.lock` writes a dependency as `name`; as
/// `name version` if several versions are in use; or as `name version (source)`.
fn locked<'a>(lock: &'a Table, wanted: &str) -> Result<&'a Value, String> {
    let packages = lock.get("package").and_then(Value::as_array).ok_or("Cargo.lock lists no packages")?;
    let mut words = wanted.split(' ');
    let (name, version) = (words.next().unwrap_or_default(), words.next());
    let is_it =
        |package: &&Value| text(package, "name") == name && version.is_none_or(|v| text(package, "version") == v);
    packages.iter().find(is_it).ok_or_else(|| format!("Cargo.lock lacks {wanted}: build first"))
}

fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    package.get("dependencies").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn text<'a>(package: &'a Value, key: &str) -> &'a str {
    package.get(key).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests;
