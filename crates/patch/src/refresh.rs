//! Rewrites stale patches so that `git apply` accepts them.
//!
//! A patch is *fresh* if `git apply` makes the same changes with it as the more tolerant
//! [`changes`] does. Otherwise it is *stale*. A fresh patch may have inexact line numbers, so
//! editing a source file only affects the patches that quote the edited lines.

use super::{
    CONTEXT_LINES, Change, PatchedSources, changes,
    diff::{self, Hunk, LineKind},
    list_files_recursively,
    table::is_mutant_table_file,
};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The directories that hold mutants: deliberate bugs in the protocol, and in the node.
const MUTANT_DIRECTORIES: [&str; 2] = ["spec/mutants", "tests/faults/mutants"];

/// A patch that `git apply` would reject, or might apply at the wrong place.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stale {
    /// The patch's path, relative to the workspace root.
    pub file: PathBuf,
    /// A rewritten patch that `git apply` accepts, with the same header and the same effect. An
    /// error says why the patch cannot be rewritten.
    pub refreshed: Result<String, String>,
}

/// Finds the patches among the mutants of the workspace at `root` that `git apply` refuses or might
/// misplace. Writes nothing.
pub fn stale(root: &Path) -> Result<Vec<Stale>, String> {
    let mut stale = Vec::new();
    for directory in MUTANT_DIRECTORIES {
        let mut patches = list_files_recursively(root, Path::new(directory))?;
        let has_tables = patches.iter().any(|file| is_mutant_table_file(file));
        patches.retain(|file| file.extension().is_some_and(|extension| extension == "patch"));
        if patches.is_empty() && !has_tables {
            return Err(format!("there is no mutant in {}", root.join(directory).display()));
        }
        for file in patches {
            let patch = fs::read_to_string(root.join(&file));
            let patch = patch.map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            stale.extend(refresh_patch_if_stale(&patch, root).transpose().map(|refreshed| Stale { file, refreshed }));
        }
    }
    Ok(stale)
}

/// Rewrites `patch` so that `git apply` accepts it for the sources below `root`. Returns `None` if
/// `git apply` already applies it correctly.
pub(super) fn refresh_patch_if_stale(patch: &str, root: &Path) -> Result<Option<String>, String> {
    let mutant = changes(patch, root)?;
    let is_fresh = |patch: &str| changes_by_git_apply(patch, root).as_ref() == Some(&mutant);
    if is_fresh(patch) {
        return Ok(None);
    }
    let header = patch.split_inclusive('\n').take_while(|line| !line.starts_with("diff ") && !line.starts_with("--- "));
    let new: String = header.map(String::from).chain(mutant.iter().map(unified_diff)).collect();
    // Verify that the new patch has the same effect as the old one. It might not: the function
    // `changes` maps identifiers of earlier releases to current ones, and could mistake a current
    // identifier in the new patch for an old one.
    if is_fresh(&new) && changes(&new, root).as_ref() == Ok(&mutant) {
        Ok(Some(new))
    } else {
        Err("the refreshed patch would produce a different mutant".into())
    }
}

fn unified_diff(Change { file, before, after }: &Change) -> String {
    let old = format!("a/{}", file.display());
    let new = format!("b/{}", file.display());
    let (mode, from, to) = match (before.is_empty(), after.is_empty()) {
        (true, _) => ("new file mode 100644\n", "/dev/null", new.as_str()),
        (_, true) => ("deleted file mode 100644\n", old.as_str(), "/dev/null"),
        _ => ("", old.as_str(), new.as_str()),
    };
    let diff = similar::TextDiff::from_lines(before.as_str(), after.as_str());
    format!("diff --git {old} {new}\n{mode}{}", diff.unified_diff().context_radius(CONTEXT_LINES).header(from, to))
}

/// Returns the changes that `git apply` would make for `patch`. Returns `None` if git would refuse
/// the patch, or would have to choose between several places.
fn changes_by_git_apply(patch: &str, root: &Path) -> Option<Vec<Change>> {
    let mut sources = PatchedSources { root, changed: BTreeMap::new() };
    for diff in diff::parse(patch).ok()? {
        let file = diff.new.or(diff.old)?;
        let text = sources.current_file_text(&file).ok()?.unwrap_or_default();
        let mut lines: Vec<&str> = text.lines().collect();
        for hunk in &diff.hunks {
            apply_hunk_without_fuzz(hunk, &mut lines)?;
        }
        sources.changed.insert(file, lines.iter().flat_map(|line| [*line, "\n"]).collect());
    }
    sources.changes().ok()
}

fn apply_hunk_without_fuzz<'a>(hunk: &'a Hunk, lines: &mut Vec<&'a str>) -> Option<()> {
    let without = |other| hunk.lines.iter().filter(move |(kind, _)| *kind != other).map(|(_, line)| line.as_str());
    let old: Vec<&str> = without(LineKind::Added).collect();
    // Like git, require a hunk that begins at line 1 to match at the start of the file, and a hunk
    // without trailing context lines to match at the end of the file.
    let at_start = hunk.line <= 1;
    let at_end = hunk.lines.last()?.0 != LineKind::Context;
    let fits = |start: &usize| {
        lines[*start..].starts_with(&old) && (!at_start || *start == 0) && (!at_end || start + old.len() == lines.len())
    };
    let starts: Vec<usize> = (0..=lines.len()).filter(fits).collect();
    let start = starts.iter().copied().find(|start| starts.len() == 1 || start + 1 == hunk.line)?;
    lines.splice(start..start + old.len(), without(LineKind::Removed));
    Some(())
}
