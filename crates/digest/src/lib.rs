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
    let mut all: Vec<(String, String)> = packages.iter().map(|(name, path)| ((*name).into(), (*path).into())).collect();
    if let Some((_, model)) = packages.iter().find(|(name, _)| *name == MODEL[0].0) {
        let crates = model_crates(&toml_file(root, &format!("{model}/Cargo.toml"))?);
        all.extend(crates.into_iter().map(|folder| (format!("paxos-{folder}"), format!("{model}/{folder}"))));
    }
    let mut parts = Parts::new();
    for (_, directory) in &all {
        sources(root, &format!("{directory}/src"), left_out, &mut parts)?;
    }
    parts.insert("declared".into(), declared(root, &all)?.into_bytes());
    parts.insert("resolved".into(), resolved(&toml_file(root, "Cargo.lock")?, packages)?.into_bytes());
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
fn sources(root: &Path, directory: &str, left_out: &[&str], parts: &mut Parts) -> Result<(), String> {
    let failed = |what: &str, error| format!("cannot read {what}: {error}");
    for entry in fs::read_dir(root.join(directory)).map_err(|error| failed(directory, error))? {
        let entry = entry.map_err(|error| failed(directory, error))?;
        let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            sources(root, &path, left_out, parts)?;
        } else if !left_out.iter().any(|left_out| path.starts_with(left_out)) {
            let content = fs::read(entry.path()).map_err(|error| failed(&path, error))?;
            let content = if path.ends_with(".rs") { code_of(&path, content)? } else { content };
            parts.insert(path, content);
        }
    }
    Ok(())
}

/// The bytes of the Rust source at `path` that count.
fn code_of(path: &str, content: Vec<u8>) -> Result<Vec<u8>, String> {
    let text = String::from_utf8(content).map_err(|_| format!("{path} is not UTF-8"))?;
    code::code(&text).map(String::into_bytes).map_err(|error| format!("{path}: {error}"))
}

fn toml_file(root: &Path, file: &str) -> Result<Table, String> {
    let text = fs::read_to_string(root.join(file)).map_err(|error| format!("cannot read {file}: {error}"))?;
    text.parse().map_err(|error: toml::de::Error| format!("cannot read {file}: {}", error.message()))
}

/// Returns the dependencies, features and build profiles that the manifests declare, as the text of
/// sorted TOML tables.
fn declared(root: &Path, packages: &[(String, String)]) -> Result<String, String> {
    let mut found = Table::new();
    let mut names = BTreeSet::new();
    for (package, directory) in packages {
        let manifest = toml_file(root, &format!("{directory}/Cargo.toml"))?;
        for section in ["dependencies", "features", "target"] {
            if let Some(value) = manifest.get(section) {
                names.extend(value.as_table().into_iter().flat_map(Table::keys).cloned());
                found.insert(format!("{package}.{section}"), value.clone());
            }
        }
    }
    let workspace = toml_file(root, "Cargo.toml")?;
    let shared = workspace.get("workspace").and_then(|table| table.get("dependencies")).and_then(Value::as_table);
    for (name, value) in shared.into_iter().flatten().filter(|(name, _)| names.contains(*name)) {
        found.insert(format!("workspace.{name}"), value.clone());
    }
    if let Some(profiles) = workspace.get("profile") {
        found.insert("profile".into(), profiles.clone());
    }
    toml::to_string(&found).map_err(|error| format!("cannot encode the dependencies: {error}"))
}

/// Every package that `packages` depend on, directly or indirectly, with its version and checksum.
pub fn resolved(lock: &Table, packages: &[Package]) -> Result<String, String> {
    let locked = lock.get("package").and_then(Value::as_array).ok_or("Cargo.lock lists no packages")?;
    let text = |package: &Value, key: &str| package.get(key).and_then(Value::as_str).unwrap_or_default().to_string();
    let mut waiting: Vec<String> = packages.iter().map(|(name, _)| (*name).to_string()).collect();
    let mut found = BTreeSet::new();
    while let Some(wanted) = waiting.pop() {
        // `Cargo.lock` writes a dependency as `name`; as `name version` if several versions are in
        // use; or as `name version (source)`.
        let mut words = wanted.split(' ');
        let (name, version) = (words.next().unwrap_or_default(), words.next());
        let is_it =
            |package: &&Value| text(package, "name") == name && version.is_none_or(|v| text(package, "version") == v);
        let package = locked.iter().find(is_it).ok_or_else(|| format!("Cargo.lock lacks {wanted}: build first"))?;
        let line = format!("{name} {} {}", text(package, "version"), text(package, "checksum"));
        if found.insert(line) {
            let dependencies = package.get("dependencies").and_then(Value::as_array).into_iter().flatten();
            waiting.extend(dependencies.filter_map(Value::as_str).map(String::from));
        }
    }
    Ok(found.into_iter().collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests;
