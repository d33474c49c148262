//! Applies the renames of `renamed.txt`, so that a patch written for release 0.5 still applies.

use super::diff::{Hunk, LineKind};
use super::tokens::tokenize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const RENAMES_TEXT: &str = include_str!("renamed.txt");

/// An identifier that was renamed after release 0.5, as listed in `renamed.txt`.
pub(super) struct Rename {
    /// The file or directory in which the name has changed.
    pub(super) path: &'static Path,
    pub(super) old: &'static str,
    pub(super) new: &'static str,
}

pub(super) fn renames() -> Vec<Rename> {
    let mut path = Path::new("");
    let mut renames = Vec::new();
    for line in RENAMES_TEXT.lines().filter(|line| !line.starts_with('#')) {
        if line.starts_with(' ') {
            let pairs = line.split_whitespace().filter_map(|pair| pair.split_once('='));
            renames.extend(pairs.map(|(old, new)| Rename { path, old, new }));
        } else {
            path = Path::new(line);
        }
    }
    renames
}

/// Returns `hunk` with the identifiers of release 0.5 replaced by their current names. The hunk
/// patches `file`, whose current text is `source`. An identifier that still occurs in `source` is
/// kept.
pub(super) fn hunk_with_current_names(hunk: &Hunk, file: &Path, source: &str) -> Hunk {
    let identifiers = |text| tokenize(text).into_iter().map(|token| token.text);
    let in_source = BTreeSet::from_iter(identifiers(source));
    let lines_before = hunk.lines.iter().filter(|(kind, _)| *kind != LineKind::Added);
    let in_hunk_before = BTreeSet::from_iter(lines_before.flat_map(|(_, line)| identifiers(line)));
    let applies = |rename: &Rename| {
        // Renames that are listed for a single file are mostly of common words, such as `from`,
        // which an added line may use in another sense. So apply such a rename only if the word
        // also occurs in the hunk's context lines or removed lines.
        let is_meant = rename.path != file || in_hunk_before.contains(rename.old);
        file.starts_with(rename.path) && is_meant && !in_source.contains(rename.old)
    };
    let new_names = BTreeMap::from_iter(renames().into_iter().filter(applies).map(|rename| (rename.old, rename.new)));
    let lines = hunk.lines.iter().map(|(kind, line)| (*kind, replace_identifiers_in_line(line, &new_names)));
    Hunk { line: hunk.line, lines: lines.collect() }
}

fn replace_identifiers_in_line(line: &str, new_names: &BTreeMap<&str, &str>) -> String {
    let mut renamed = line.to_owned();
    // Replace the tokens from last to first, so that the offsets of the earlier tokens stay valid.
    for token in tokenize(line).into_iter().rev() {
        if let Some(new) = new_names.get(token.text) {
            renamed.replace_range(token.start..token.end_offset(), new);
        }
    }
    renamed
}
