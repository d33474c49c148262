//! General helpers that do not depend on the rest of the runtime.

pub mod private_files;
pub mod strict_json;
pub mod text_file;

/// Returns this crate's `src` directory. Searches upwards from `CARGO_MANIFEST_DIR`, because the
/// unit tests are also compiled as a part of the package `paxos-tests`, which has another
/// directory.
#[cfg(test)]
pub(crate) fn crate_source_directory() -> std::path::PathBuf {
    let above = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    above
        .map(|it| it.join("crates/runtime/src"))
        .find(|it| it.is_dir())
        .expect("CARGO_MANIFEST_DIR or one of its ancestors should contain crates/runtime/src")
}
