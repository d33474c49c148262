//! Copies the sources of a workspace.

use std::{collections::BTreeSet, ffi::OsString, fs, io, path::Path};

/// Whether a file or directory in the root of the workspace is part of the sources.
fn is_workspace_source_entry(name: &str) -> bool {
    !matches!(name, "target" | "data") && (!name.starts_with('.') || name == ".cargo")
}

fn entry_names(directory: &Path, is_root: bool) -> io::Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if !is_root || is_workspace_source_entry(&name.to_string_lossy()) {
            names.insert(name);
        }
    }
    Ok(names)
}

/// Makes the directory `to` a copy of `from`, writing only files whose content differs. If
/// `is_root` is set, `from` is the root of a workspace, and its entries that are not sources are
/// skipped.
pub(super) fn mirror_directory(from: &Path, to: &Path, is_root: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let wanted = entry_names(from, is_root)?;
    for name in entry_names(to, is_root)?.difference(&wanted) {
        remove_file_or_directory(&to.join(name))?;
    }
    for name in &wanted {
        let source = from.join(name);
        let target = to.join(name);
        if source.is_dir() {
            if target.is_file() {
                remove_file_or_directory(&target)?;
            }
            mirror_directory(&source, &target, false)?;
        } else if source.is_file() {
            if target.is_dir() {
                remove_file_or_directory(&target)?;
            }
            let content = fs::read(&source)?;
            if fs::read(&target).ok().as_ref() != Some(&content) {
                fs::write(&target, content)?;
            }
        }
    }
    Ok(())
}

fn remove_file_or_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

#[cfg(test)]
mod tests {
    use super::mirror_directory;
    use std::fs;

    #[test]
    fn the_copy_is_restored_and_unchanged_files_are_not_rewritten() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        for file in ["Cargo.toml", "model/src/lib.rs", "target/x", ".git/x", "data/x", "model/target/kept"] {
            let path = from.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, file).unwrap();
        }
        let copied = |file: &str| fs::read_to_string(to.path().join(file)).ok();
        let is_equal = || {
            let sources = ["Cargo.toml", "model/src/lib.rs", "model/target/kept"];
            sources.iter().all(|file| copied(file).as_deref() == Some(*file))
        };
        mirror_directory(from.path(), to.path(), true).unwrap();
        assert!(is_equal() && !["target", ".git", "data"].iter().any(|name| to.path().join(name).exists()));
        let time = |file: &str| fs::metadata(to.path().join(file)).unwrap().modified().unwrap();
        let before = time("Cargo.toml");

        fs::write(to.path().join("model/src/lib.rs"), "changed").unwrap();
        fs::write(to.path().join("model/src/added.rs"), "added by a mutant").unwrap();
        fs::create_dir(to.path().join("target")).unwrap();
        mirror_directory(from.path(), to.path(), true).unwrap();
        assert!(is_equal() && copied("model/src/added.rs").is_none());
        assert_eq!(time("Cargo.toml"), before);
        assert!(to.path().join("target").exists(), "the copy's build output is kept");
    }
}
