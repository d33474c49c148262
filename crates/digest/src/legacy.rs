//! Released functions that read manifests and lock files. No digest depends on them.

use super::Package;
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The name and version of each dependency of the model, as pinned in `manifest`.
pub fn versions(manifest: &str) -> Result<Vec<String>, String> {
    let manifest: Table = manifest.parse().map_err(|_| "the versions of the model's dependencies can't be read")?;
    let table = |table: &Table, key: &str| table.get(key).and_then(Value::as_table).cloned().unwrap_or_default();
    let demanded = table(&table(&table(&manifest, "target"), "cfg(any())"), "dependencies");
    let line = |(key, value): (&String, &Value)| {
        let text = |field: &str| value.get(field).and_then(Value::as_str);
        let version = text("version").and_then(|version| version.strip_prefix('='));
        version
            .map(|version| format!("{} {version}", text("package").unwrap_or(key)))
            .ok_or_else(|| format!("no exact version of {key} is demanded"))
    };
    let lines: BTreeSet<String> = demanded.iter().map(line).collect::<Result<_, _>>()?;
    Ok(lines.into_iter().collect())
}

/// Every package that `packages` depend on, directly or indirectly, with its version and checksum.
pub fn resolved(lock: &Table, packages: &[Package]) -> Result<String, String> {
    let mut waiting: Vec<&str> = packages.iter().map(|(name, _)| *name).collect();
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
    let name = words.next().unwrap_or_default();
    let version = words.next();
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
