//! Functions that read manifests and lock files. They remain only because they are in the released
//! API: no digest depends on them.

use super::Package;
use std::collections::BTreeSet;
use toml::{Table, Value};

/// Returns the name and version of each dependency of the model, as pinned in `manifest`.
pub fn versions(manifest: &str) -> Result<Vec<String>, String> {
    let manifest: Table = manifest.parse().map_err(|_| "the versions of the model's dependencies can't be read")?;
    let table = |table: &Table, key: &str| table.get(key).and_then(Value::as_table).cloned().unwrap_or_default();
    let pinned = table(&table(&table(&manifest, "target"), "cfg(any())"), "dependencies");
    let line = |(key, value): (&String, &Value)| {
        let string_field = |field: &str| value.get(field).and_then(Value::as_str);
        let version = string_field("version").and_then(|version| version.strip_prefix('='));
        version
            .map(|version| format!("{} {version}", string_field("package").unwrap_or(key)))
            .ok_or_else(|| format!("{key} is not pinned to an exact version"))
    };
    let lines: BTreeSet<String> = pinned.iter().map(line).collect::<Result<_, _>>()?;
    Ok(lines.into_iter().collect())
}

/// Lists every package that `packages` depend on, directly or indirectly, with its version and
/// checksum.
pub fn resolved(lock: &Table, packages: &[Package]) -> Result<String, String> {
    let mut pending: Vec<&str> = packages.iter().map(|(name, _)| *name).collect();
    let mut found = BTreeSet::new();
    while let Some(wanted) = pending.pop() {
        let package = find_locked_package(lock, wanted)?;
        if found.insert(["name", "version", "checksum"].map(|key| string_field(package, key)).join(" ")) {
            pending.extend(locked_dependencies(package));
        }
    }
    Ok(found.into_iter().collect::<Vec<_>>().join("\n"))
}

/// Returns the lock file's entry for `wanted`. `Cargo.lock` writes a dependency as `name`; as
/// `name version` if several versions are in use; or as `name version (source)`.
fn find_locked_package<'a>(lock: &'a Table, wanted: &str) -> Result<&'a Value, String> {
    let packages = lock.get("package").and_then(Value::as_array).ok_or("Cargo.lock lists no packages")?;
    let mut words = wanted.split(' ');
    let name = words.next().unwrap_or_default();
    let version = words.next();
    let is_wanted = |package: &&Value| {
        string_field(package, "name") == name && version.is_none_or(|v| string_field(package, "version") == v)
    };
    packages.iter().find(is_wanted).ok_or_else(|| format!("Cargo.lock lacks {wanted}: build first"))
}

fn locked_dependencies(package: &Value) -> impl Iterator<Item = &str> {
    package.get("dependencies").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn string_field<'a>(package: &'a Value, key: &str) -> &'a str {
    package.get(key).and_then(Value::as_str).unwrap_or_default()
}
