//! Weights the scopes by their relevance to the changed lines of the model. `check --first`
//! searches the most relevant scopes first and longest.
//!
//! Each mutant in `spec/mutants/` names a scope that detects a bug at the lines that it edits. A
//! new bug near these lines is likely to show in the same scope. CI runs the mutants, so this
//! information stays current.

use crate::{mutants, record};
use mutant_patch::table::{self, Edit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A mutant's edit is near a change if their first lines are at most this many lines apart.
const NEAR_LINES: usize = 20;
/// The weight of a scope that finds a bug in the very code that has changed.
const SAME_CODE: u32 = 200;
/// The weight of a scope that finds a bug near a change.
const NEAR: u32 = 100;
/// The weight of a scope that finds a bug elsewhere in a changed file.
const SAME_FILE: u32 = 25;
/// The weight of a scope that finds a bug in the directory of a changed file.
const SAME_DIRECTORY: u32 = 2;
/// The weight of every other scope.
pub(super) const UNRELATED: u32 = 1;

/// A file, and the line at which a hunk begins in it.
type Hunk = (PathBuf, usize);

/// Returns the weights of the scopes that are more relevant than [`UNRELATED`]. Returns none if git
/// or the mutant tables are missing. That is harmless: the order of the scopes only affects how
/// soon a violation is found.
pub(super) fn weights(root: &Path) -> BTreeMap<String, u32> {
    let changed = changed(root).unwrap_or_default();
    let mut weights = BTreeMap::new();
    for mutant in table::read_all_mutant_tables(root, mutants::DIRECTORY).unwrap_or_default() {
        let weight = mutant.edits.iter().filter_map(|edit| weight(edit, &changed, root)).max();
        if let Some((scope, weight)) = mutant.scope.zip(weight) {
            let highest = weights.entry(scope).or_insert(weight);
            *highest = weight.max(*highest);
        }
    }
    weights
}

fn weight(edit: &Edit, changed: &[Hunk], root: &Path) -> Option<u32> {
    let mut lines = changed.iter().filter(|(file, _)| *file == edit.file).map(|(_, line)| line).peekable();
    if lines.peek().is_none() {
        return changed.iter().any(|(file, _)| file.parent() == edit.file.parent()).then_some(SAME_DIRECTORY);
    }
    // If the edit no longer applies, the code that it quotes has changed.
    let Ok(at) = edit.line(root) else { return Some(SAME_CODE) };
    Some(if lines.any(|line| at.abs_diff(*line) <= NEAR_LINES) { NEAR } else { SAME_FILE })
}

/// Returns the uncommitted changes to the model. If there are none, returns the changes since the
/// record of the last successful check was committed.
fn changed(root: &Path) -> Option<Vec<Hunk>> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").current_dir(root).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    // Unlike `git diff`, this command does not take its format from the user's configuration.
    let since = |commit: &str| Some(hunks(&git(&["diff-index", "-U0", "--relative", commit, "--", "model"])?));
    let uncommitted = since("HEAD")?;
    if uncommitted.is_empty() {
        since(git(&["rev-list", "-1", "HEAD", "--", record::FILE])?.trim())
    } else {
        Some(uncommitted)
    }
}

/// Returns the hunks of a unified diff, with their line numbers in the new files.
fn hunks(diff: &str) -> Vec<Hunk> {
    let mut file = None;
    let mut hunks = Vec::new();
    for line in diff.lines() {
        if let Some(name) = line.strip_prefix("+++ ") {
            file = name.strip_prefix("b/").map(PathBuf::from);
        } else if let Some(range) = line.strip_prefix("@@ -").and_then(|ranges| Some(ranges.split_once(" +")?.1)) {
            hunks.extend(file.clone().zip(range.split([',', ' ']).next().and_then(|line| line.parse().ok())));
        }
    }
    hunks
}
