//! Helpers that know nothing of a node.

pub(crate) mod mutex;
pub mod private_files;
pub mod strict_json;

/// This crate's `src`. Its unit tests are also compiled as a part of the package `paxos-tests`.
#[cfg(test)]
pub(crate) fn source_directory() -> std::path::PathBuf {
    let above = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    above.map(|it| it.join("crates/runtime/src")).find(|it| it.is_dir()).expect("the sources are there")
}
