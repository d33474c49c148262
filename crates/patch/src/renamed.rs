//! Applies the renames of `renamed.txt`, so that a patch written for release 0.5 still applies.

use super::diff::{Hunk, LineKind};
use super::tokens::tokens;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const TABLE: &str = include_str!("renamed.txt");

/// One entry of the table.
pub(super) struct Rename {
    /// The file or directory in which the name has changed.
    pub(super) path: &'static Path,
    pub(super) old: &'static str,
    pub(super) new: &'static str,
}

pub(super) fn renames() -> Vec<Rename> {
    let mut path = Path::new("");
    let mut renames = Vec::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        if line.starts_with(' ') {
            let pairs = line.split_whitespace().filter_map(|pair| pair.split_once('='));
            renames.extend(pairs.map(|(old, new)| Rename { path, old, new }));
        } else {
            path = Path::new(line);
        }
    }
    renames
}

/// Returns `hunk` with the current names of `file`, whose current text is `source`.
pub(super) fn with_new_names(hunk: &Hunk, file: &Path, source: &str) -> Hunk {
    let identifiers = |text| tokens(text).into_iter().map(|token| token.text);
    let in_source = BTreeSet::from_iter(identifiers(source));
    let lines_before = hunk.lines.iter().filter(|(kind, _)| *kind != LineKind::Added);
    let in_hunk_before = BTreeSet::from_iter(lines_before.flat_map(|(_, line)| identifiers(line)));
    let applies = |rename: &Rename| {
        // The renames of a single file are mostly common words, such as `from`. In an added line,
        // such a word may mean something else, so the old lines must have it too.
        let is_meant = rename.path != file || in_hunk_before.contains(rename.old);
        file.starts_with(rename.path) && is_meant && !in_source.contains(rename.old)
    };
    let new_names = BTreeMap::from_iter(renames().into_iter().filter(applies).map(|rename| (rename.old, rename.new)));
    let lines = hunk.lines.iter().map(|(kind, line)| (*kind, renamed_line(line, &new_names)));
    Hunk { line: hunk.line, lines: lines.collect() }
}

fn renamed_line(line: &str, new_names: &BTreeMap<&str, &str>) -> String {
    let mut renamed = line.to_owned();
    // From the end, so that the positions of the earlier tokens stay valid.
    for token in tokens(line).into_iter().rev() {
        if let Some(new) = new_names.get(token.text) {
            renamed.replace_range(token.start..token.end(), new);
        }
    }
    renamed
}
