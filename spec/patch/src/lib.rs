//! Puts a deliberate bug (a mutant) into the sources, and builds the result.
//!
//! The mutants of this workspace are find-and-replace edits in TOML files (`table.rs`). A user may
//! also give one as a unified diff (`diff.rs`). [`MutantWorkspace`] is the build directory in which
//! `check mutants` compiles the changed sources.

#![forbid(unsafe_code)]

mod build_directory;
mod diff;
pub mod joined;
mod mirror;
mod process;
pub mod table;
mod tokens;

pub use build_directory::MutantWorkspace;
pub use diff::changes;
pub use process::{Ended, cargo, run};

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The text of a file before and after a patch. The text of a missing file is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The file's path, relative to the workspace root.
    pub file: PathBuf,
    /// The text before the patch.
    pub before: String,
    /// The text after the patch.
    pub after: String,
}

fn write_changes(changes: &[Change], root: &Path) -> Result<(), String> {
    for Change { file, after, .. } in changes {
        let path = root.join(file);
        let written = if after.is_empty() {
            fs::remove_file(path)
        } else {
            fs::create_dir_all(path.parent().unwrap_or(root)).and_then(|()| fs::write(path, after))
        };
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }
    Ok(())
}

fn read_if_exists(root: &Path, file: &Path) -> Result<Option<String>, String> {
    match fs::read_to_string(root.join(file)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(|error| format!("cannot read {}: {error}", file.display())),
    }
}

/// Lists the files below `directory` recursively, sorted, with paths relative to `root`.
fn list_files_recursively(root: &Path, directory: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |error| format!("cannot read {}: {error}", directory.display());
    if !root.join(directory).is_dir() {
        return Ok(vec![]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(directory)).map_err(failed)? {
        let path = directory.join(entry.map_err(failed)?.file_name());
        if root.join(&path).is_dir() {
            found.extend(list_files_recursively(root, &path)?);
        } else {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
