//! Says how much each scope matters for the lines of the model that have changed, so that
//! `check --first` searches there first and longest.
//!
//! Each mutant in `spec/mutants/` names a scope that finds a bug at its lines. A new bug near these
//! lines is likely to show in the same scope. CI runs the mutants, so they do not go stale.

use crate::{mutants, record};
use mutant_patch::table::{self, Edit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An edit is near a change if at most this many lines lie between their beginnings.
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

/// The weights of those scopes that matter more than [`UNRELATED`]. Without git or without the
/// tables there are none: the order of a search decides only how soon it finds a violation.
pub(super) fn weights(root: &Path) -> BTreeMap<String, u32> {
    let changed = changed(root).unwrap_or_default();
    let mut weights = BTreeMap::new();
    for mutant in table::read_all(root, mutants::DIRECTORY).unwrap_or_default() {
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
    // An edit that does not apply quotes the very code that has changed.
    let Ok(at) = edit.line(root) else { return Some(SAME_CODE) };
    Some(if lines.any(|line| at.abs_diff(*line) <= NEAR_LINES) { NEAR } else { SAME_FILE })
}

/// The changes of the model that are not committed. If there are none, those since the record of
/// the last successful check was committed.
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

/// The hunks of a unified diff, with their lines after the change.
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
