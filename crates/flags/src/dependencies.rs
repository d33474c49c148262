//! Finds the versions of the crates that a dependency was compiled with.
//!
//! `Cargo.lock` is not reliable for this: `cargo install` ignores it, and a library cannot find its
//! user's lock file. But a crate's metadata contains the file suffix (`-HASH`) of each of its
//! transitive dependencies. The file `NAME-HASH.d` lists that dependency's sources, which cargo
//! unpacks to `NAME-VERSION/`. Rust guarantees none of this, so anything that is not found is
//! reported as unknown.

use std::collections::BTreeSet;
use std::fs;

/// Names of crates with their versions. A crate from a path or from git has no version.
type CrateVersions = BTreeSet<(String, Option<String>)>;

/// Returns all transitive dependencies of the direct dependency `name`. `flags` are the compiler's
/// command-line arguments.
pub(crate) fn linked_crates(flags: &[String], name: &str) -> Option<CrateVersions> {
    let metadata = fs::read(flags.iter().find_map(|flag| flag.strip_prefix(name)?.strip_prefix('='))?).ok()?;
    let metadata = String::from_utf8_lossy(&metadata);
    let identify = |entry: fs::DirEntry| {
        let file = entry.file_name().into_string().ok()?;
        let (name, _) = file.strip_suffix(".d")?.rsplit_once('-').filter(|(_, hash)| metadata.contains(hash))?;
        Some((
            name.to_owned(),
            fs::read_to_string(entry.path()).ok().and_then(|rule| version_from_dep_file(name, &rule)),
        ))
    };
    let directories = flags.iter().filter_map(|flag| fs::read_dir(flag.strip_prefix("dependency=")?).ok());
    Some(directories.flatten().flatten().filter_map(identify).collect())
}

/// Extracts the version of the crate `name` from `rule`, the contents of the crate's `.d` file. The
/// first source path in that file has a directory called `NAME-VERSION`.
fn version_from_dep_file(name: &str, rule: &str) -> Option<String> {
    let (source, _) = rule.split_once(": ")?.1.split_once(".rs")?;
    source.rsplit(['/', '\\']).find_map(|directory| {
        let (package, version) = directory.split_at_checked(name.len())?;
        let version = version.strip_prefix('-').filter(|version| version.starts_with(char::is_numeric))?;
        (package.replace('-', "_") == name).then(|| version.to_owned())
    })
}

/// Compares the crate versions of this build (`linked`) with those that the last model check used
/// (`recorded`, in the form `NAME VERSION,…`). Returns a note that lists the crates whose versions
/// differ, or an empty string if there are none.
///
/// Only crates that appear in both lists are compared, because the set of crates varies with the
/// platform and with features.
pub(crate) fn dependency_difference_note(linked: &CrateVersions, recorded: &str) -> String {
    let recorded: Vec<_> = recorded.split(',').filter_map(|entry| entry.split_once(' ')).collect();
    let shared: Vec<_> = linked.iter().filter(|(name, _)| recorded.iter().any(|(other, _)| other == name)).collect();
    if shared.iter().all(|(_, version)| version.is_none()) {
        return "; whether dependencies differ from the record's is unknown".into();
    }
    let differing: Vec<_> = shared
        .iter()
        .map(|(name, version)| (name.as_str(), version.as_deref().unwrap_or("of unknown version")))
        .filter(|entry| !recorded.contains(entry))
        .map(|(name, version)| format!("{name} {version}"))
        .collect();
    if differing.is_empty() {
        return String::new();
    }
    format!("; dependencies differ from the record's: {}", differing.join(", "))
}

#[cfg(test)]
mod tests {
    use super::{dependency_difference_note, version_from_dep_file};

    #[test]
    fn other_and_unknown_versions_are_reported() {
        for (directory, expected) in [
            ("/registry/id-set-0.2.2", ""),
            ("/registry/id-set-0.2.3", "; dependencies differ from the record's: id_set 0.2.3"),
            ("vendor/id-set", "; whether dependencies differ from the record's is unknown"),
        ] {
            let version = version_from_dep_file("id_set", &format!("/deps/id_set-12ab.d: {directory}/src/lib.rs"));
            let linked = [("id_set".into(), version), ("paxos_store".into(), None)].into();
            assert_eq!(dependency_difference_note(&linked, "id_set 0.2.2,safe_arch 0.7.4"), expected);
        }
    }
}
