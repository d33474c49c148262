//! Reads a mutant that is written as a patch. A header before the diff describes the bug, and names
//! the scope and the property that must detect it. `, alone` after the property sets
//! [`Mutant::alone`].

use super::Mutant;
use mutant_patch::table::is_mutant_table_file;
use std::{
    fs,
    path::{Component, Path, PathBuf},
};

const KEYS: [&str; 4] = ["Mutant", "From", "Scope", "Property"];

/// The values of [`KEYS`] in the header of a patch.
#[derive(Default)]
struct PatchHeader {
    description: String,
    from: String,
    scope: String,
    property: String,
}

/// Strips the directory and the extension `.patch` from the name of a mutant.
pub(super) fn plain(name: &str) -> &str {
    let name = name.rsplit('/').next().unwrap_or(name);
    name.strip_suffix(".patch").unwrap_or(name)
}

/// Returns the path of `file` for messages: relative to the workspace at `root`, if the file is
/// inside it.
pub(super) fn shown(file: &Path, root: &Path) -> String {
    file.strip_prefix(root).unwrap_or(file).display().to_string()
}

pub(super) fn text(file: &Path, root: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", shown(file, root)))
}

/// Reads the patch in `file`. An error is one line that names the file and, if possible, the line.
pub(super) fn read(file: &Path, root: &Path, needs_header: bool) -> Result<Mutant, String> {
    if is_mutant_table_file(file) {
        return Err(format!("{} is a table: give the names of its mutants", shown(file, root)));
    }
    parse(&text(file, root)?, &shown(file, root), file, needs_header)
}

fn parse(text: &str, shown: &str, file: &Path, needs_header: bool) -> Result<Mutant, String> {
    let is_diff = |line: &str| line.starts_with("diff ") || line.starts_with("--- ");
    let before: Vec<&str> = text.lines().take_while(|line| !is_diff(line)).collect();
    // Other text before the diff is not a header. For example, `git format-patch` writes its own
    // `From:` line.
    let has_header = before.iter().any(|line| line.starts_with("Scope:") || line.starts_with("Property:"));
    let PatchHeader { description, from, scope, property } =
        if needs_header || has_header { header(&before, shown)? } else { PatchHeader::default() };
    if !text.lines().any(is_diff) {
        return Err(format!("{shown}: it has no diff"));
    }
    let (property, alone) = match property.strip_suffix(", alone") {
        Some(property) => (property.to_string(), true),
        None => (property, false),
    };
    let name = plain(shown).into();
    let changed = changed(text);
    Ok(Mutant { name, description, from, scope, property, alone, file: file.into(), changed, ..Mutant::default() })
}

/// Parses the `lines` of a header. `shown` is the name of the file, for error messages.
fn header(lines: &[&str], shown: &str) -> Result<PatchHeader, String> {
    let mut values: [String; 4] = Default::default();
    for (index, line) in lines.iter().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let place = format!("{shown}:{}", index + 1);
        let found =
            line.split_once(':').and_then(|(key, value)| Some((KEYS.iter().position(|k| *k == key)?, value.trim())));
        match found {
            None => {
                return Err(format!("{place}: `{line}` is not a header line; give {} before the diff", list()));
            }
            Some((key, "")) => return Err(format!("{place}: `{}:` is empty", KEYS[key])),
            Some((key, _)) if !values[key].is_empty() => return Err(format!("{place}: a second `{}:`", KEYS[key])),
            Some((key, value)) => values[key] = value.to_string(),
        }
    }
    match values.iter().position(String::is_empty) {
        Some(key) => Err(format!("{shown}: no `{}:` before the diff; give {}", KEYS[key], list())),
        None => {
            let [description, from, scope, property] = values;
            Ok(PatchHeader { description, from, scope, property })
        }
    }
}

/// Returns the files that a patch changes, adds, removes or renames. Skips paths that point outside
/// the workspace.
fn changed(diff: &str) -> Vec<PathBuf> {
    let name = |line| ["--- a/", "+++ b/", "rename from "].iter().find_map(|start| str::strip_prefix(line, start));
    let inside = |file: &PathBuf| file.components().all(|part| matches!(part, Component::Normal(_)));
    // A time may follow the name, after a tab.
    let names = diff.lines().filter_map(name).map(|name| name.split('\t').next().unwrap_or(name));
    let mut files: Vec<PathBuf> = names.map(PathBuf::from).filter(inside).collect();
    files.sort();
    files.dedup();
    files
}

fn list() -> String {
    KEYS.map(|key| format!("`{key}:`")).join(", ")
}

#[cfg(test)]
mod tests {
    use super::{changed, parse, plain};
    use std::path::Path;

    const GOOD: &str = "Mutant: an acceptor forgets\nFrom: the original\n\nScope: one-slot\nProperty: promises-kept\n\ndiff --git a/x b/x\nBad: not looked at\n";

    fn parsed(text: &str) -> Result<super::Mutant, String> {
        parse(text, "spec/mutants/forgets.patch", Path::new("forgets.patch"), false)
    }

    #[test]
    fn a_header_is_read() {
        let mutant = parsed(GOOD).unwrap();
        assert_eq!((mutant.name.as_str(), mutant.description.as_str()), ("forgets", "an acceptor forgets"));
        assert_eq!((mutant.scope.as_str(), mutant.property.as_str()), ("one-slot", "promises-kept"));
        assert!(!mutant.alone);
        let mutant = parsed(&GOOD.replace("promises-kept", "agreement, alone")).unwrap();
        assert_eq!((mutant.property.as_str(), mutant.alone), ("agreement", true));
    }

    #[test]
    fn a_commit_message_is_no_header() {
        let mutant = parsed("From: A <a@example.org>\nSubject: [PATCH] Forget\n\n---\n--- a/x\n").unwrap();
        assert_eq!((mutant.name.as_str(), mutant.scope.as_str(), mutant.property.as_str()), ("forgets", "", ""));
    }

    #[test]
    fn changed_added_removed_and_renamed_files_are_listed() {
        let diff = "--- a/x/changed.rs\t2026-01-01\n+++ b/x/changed.rs\n--- /dev/null\n+++ b/added\n--- a/removed\n+++ /dev/null\n\
            rename from old\nrename to new\n--- a/../outside\n+++ b//outside\n-- a/x\n";
        assert_eq!(changed(diff), ["added", "old", "removed", "x/changed.rs"].map(std::path::PathBuf::from));
    }

    #[test]
    fn a_malformed_header_is_one_line_that_names_the_place() {
        for (from, to, expected) in [
            (
                "From: the original\n",
                "",
                "forgets.patch: no `From:` before the diff; give `Mutant:`, `From:`, `Scope:`, `Property:`",
            ),
            ("From:", "Form:", "forgets.patch:2: `Form: the original` is not a header line; give"),
            ("From: the original", "From:", "forgets.patch:2: `From:` is empty"),
            ("From: the original", "Mutant: again", "forgets.patch:2: a second `Mutant:`"),
            ("diff --git a/x b/x\nBad: not looked at\n", "", "forgets.patch: it has no diff"),
        ] {
            let error = parsed(&GOOD.replace(from, to)).unwrap_err();
            assert!(error.contains(expected), "{error}\ndoes not say {expected}");
            assert!(!error.contains('\n'));
        }
    }

    #[test]
    fn a_name_may_be_given_as_a_file() {
        assert_eq!(["a", "a.patch", "spec/mutants/a.patch"].map(plain), ["a", "a", "a"]);
    }
}
