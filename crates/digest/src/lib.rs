//! Digests that identify the sources on which the model check passed.
//!
//! A digest covers the files below `src/` of the given packages. It ignores comments and layout
//! ([`code`]), as well as manifests, dependencies, build profiles and the compiler. So the same
//! sources have the same digest in this workspace, in a git checkout, and in published packages.

#![forbid(unsafe_code)]

pub mod code;
pub mod protocol;

pub use source_snapshot::FileContentsByPath;

use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// A package: its name, and its directory below the workspace.
pub type Package = (&'static str, &'static str);

/// The packages of the model, whose code nodes run.
pub const MODEL: [Package; 4] = [
    ("paxos-consensus", "model/consensus"),
    ("paxos-storage", "model/storage"),
    ("paxos-store", "model/store"),
    ("actor-step", "crates/step"),
];

/// The source files of each crate, keyed by crate name. Their paths begin with `src/`.
pub type SourcesByCrate = BTreeMap<String, FileContentsByPath>;

/// Returns the output of `rustc -Vv`, joined into one line. An error is a one-line message.
pub fn compiler(rustc: Option<OsString>) -> Result<String, String> {
    let rustc = rustc.unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc).arg("-Vv").output().map_err(|error| format!("cannot run rustc -Vv: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || text.trim().is_empty() {
        return Err("rustc -Vv failed, or printed no version".into());
    }
    Ok(text.lines().collect::<Vec<_>>().join("; "))
}

/// Reads the source files of `packages`, given by name and directory.
pub fn read_crate_sources(packages: &[(&str, PathBuf)]) -> Result<SourcesByCrate, String> {
    let read = |(name, directory): &(&str, PathBuf)| {
        let mut files = FileContentsByPath::new();
        source_snapshot::read(&directory.join("src"), "src/", &mut files)
            .map_err(|error| format!("cannot read the sources of {name}: {error}"))?;
        Ok(((*name).to_owned(), files))
    };
    packages.iter().map(read).collect()
}

/// Returns the digest of each crate's code, keyed by crate name.
pub fn digests_by_crate(sources: &SourcesByCrate) -> Result<BTreeMap<String, String>, String> {
    let mut digests = BTreeMap::new();
    for (name, mut files) in sources.clone() {
        for (path, content) in files.iter_mut().filter(|(path, _)| path.ends_with(".rs")) {
            let text = str::from_utf8(content).map_err(|_| format!("{name}: {path} is not UTF-8"))?;
            *content = code::code(text).map_err(|error| format!("{name}: {path}: {error}"))?.into_bytes();
        }
        digests.insert(name, sha256_of_named_parts(&files));
    }
    Ok(digests)
}

/// Returns the SHA-256 digest of named byte strings, in hexadecimal.
pub fn sha256_of_named_parts(parts: &BTreeMap<String, impl AsRef<[u8]>>) -> String {
    let mut digest = Sha256::new();
    for (name, content) in parts {
        // Hash the length before each name and content. Otherwise different inputs, such as `ab`,
        // `c` and `a`, `bc`, would have the same digest.
        for bytes in [name.as_bytes(), content.as_ref()] {
            digest.update((bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        }
    }
    hex::encode(digest.finalize())
}

#[cfg(test)]
mod tests;
