//! Passes the sources that a crate is compiled from to the build scripts of its dependents.
//!
//! The working tree does not show what was compiled, because files may change during and after a
//! build. So the build script of each crate of the model and of its checker makes a copy of the
//! crate's sources, called a snapshot. Cargo recompiles a crate after every run of its build
//! script, so a snapshot is never newer than the compiled code.
//!
//! This crate is internal. It has no dependencies, because cargo would compile them twice: once for
//! build scripts, and once for the program.

#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The contents of files, by relative path.
pub type FileContentsByPath = BTreeMap<String, Vec<u8>>;

/// Copies the sources of the calling build script's package and of its dependencies to `OUT_DIR`,
/// in the layout of the workspace. `directory` is the package's path in the workspace. Cargo passes
/// the location of the copy to the build scripts of dependent packages, provided that the package's
/// manifest has a `links` key.
pub fn export_sources(directory: &str) -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    let mut files = dependency_sources()?;
    read(Path::new("src"), &format!("{directory}/src/"), &mut files)?;
    let snapshot = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it")).join("snapshot");
    if snapshot.exists() {
        fs::remove_dir_all(&snapshot)?;
    }
    for (path, content) in files {
        let path = snapshot.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&snapshot))?;
        fs::write(path, content)?;
    }
    println!("cargo::metadata=source_snapshot={}", snapshot.display());
    Ok(())
}

/// Returns the files that the dependencies of the calling build script's package have exported.
pub fn dependency_sources() -> io::Result<FileContentsByPath> {
    let mut files = FileContentsByPath::new();
    for (name, snapshot) in env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("DEP_") && name.ends_with("_SOURCE_SNAPSHOT")) {
            read(snapshot.as_ref(), "", &mut files)?;
        }
    }
    Ok(files)
}

/// Adds the files below `directory` to `files`, and prepends `prefix` to their paths. Skips hidden
/// files and editor backups.
pub fn read(directory: &Path, prefix: &str, files: &mut FileContentsByPath) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(['.', '#']) || name.ends_with('~') {
            continue;
        }
        if path.is_dir() {
            read(&path, &format!("{prefix}{name}/"), files)?;
        } else {
            files.insert(format!("{prefix}{name}"), fs::read(&path)?);
        }
    }
    Ok(())
}
