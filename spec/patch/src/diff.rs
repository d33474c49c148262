//! Applies a unified diff, such as `git diff`'s. A hunk may have moved, but its lines must match.

use super::{Change, read_if_exists};
use diffy::patch_set::{FileOperation, ParseOptions, PatchSet};
use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

/// Computes the new text of each file below `root` that `patch` changes, without writing it. Fails
/// with a one-line message if the patch changes nothing, or if a hunk does not fit.
pub fn changes(patch: &str, root: &Path) -> Result<Vec<Change>, String> {
    // Editors and mail programs on Windows add a carriage return to each line.
    let patch = patch.replace("\r\n", "\n");
    let mut changes: BTreeMap<PathBuf, Change> = BTreeMap::new();
    for diff in PatchSet::parse(&patch, ParseOptions::unidiff()) {
        let diff = diff.map_err(|error| error.to_string())?;
        let file = match diff.operation().strip_prefix(1) {
            FileOperation::Create(file) | FileOperation::Delete(file) => PathBuf::from(&*file),
            FileOperation::Modify { original, modified } if original == modified => PathBuf::from(&*original),
            _ => return Err("it renames a file: write it with `git diff --no-renames`".into()),
        };
        if !file.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(format!("{} is outside the workspace", file.display()));
        }
        let hunks = diff.patch().as_text().ok_or_else(|| format!("{} is not text", file.display()))?;
        let before = read_if_exists(root, &file)?.unwrap_or_default();
        let change = changes.entry(file.clone()).or_insert(Change { file, after: before.clone(), before });
        change.after =
            diffy::apply(&change.after, hunks).map_err(|error| format!("{}: {error}", change.file.display()))?;
    }
    let changes = Vec::from_iter(changes.into_values().filter(|change| change.before != change.after));
    if changes.is_empty() { Err("it changes nothing".into()) } else { Ok(changes) }
}

#[cfg(test)]
mod tests {
    use super::changes;
    use std::fs;

    const PATCH: &str = "Mutant: b is wrong\n\ndiff --git a/x.rs b/x.rs\n--- a/x.rs\n+++ b/x.rs\n\
        @@ -1,3 +1,3 @@\n a\n-b\n+B\n c\n--- /dev/null\n+++ b/y.rs\n@@ -0,0 +1 @@\n+new\n";

    fn apply(patch: &str, source: &str) -> Result<Vec<String>, String> {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("x.rs"), source).unwrap();
        Ok(changes(patch, root.path())?.into_iter().map(|change| change.after).collect())
    }

    #[test]
    fn a_hunk_applies_where_its_lines_have_moved() {
        for patch in [PATCH.to_owned(), PATCH.replace('\n', "\r\n")] {
            assert_eq!(apply(&patch, "first\na\nb\nc\n").unwrap(), ["first\na\nB\nc\n", "new\n"]);
        }
    }

    #[test]
    fn a_patch_that_cannot_apply_is_refused_with_the_file() {
        assert_eq!(apply(PATCH, "a\nb\nother\n").unwrap_err(), "x.rs: error applying hunk #1");
        let outside = PATCH.replace("b/y.rs", "b/../y.rs");
        assert_eq!(apply(&outside, "a\nb\nc\n").unwrap_err(), "../y.rs is outside the workspace");
    }
}
