//! Reads tables of mutants, and applies their edits. This module is shared by the project's own
//! tools, and is not part of the public API.
//!
//! A table is a TOML file with the mutants of one source file; `docs/internals/mutants.md` shows
//! one. An edit replaces the code `find` by `replace`. `find` must match exactly one place of the
//! unchanged file, ignoring layout and comments, so an edit breaks only when the code that it
//! quotes changes.

use super::{
    Change, list_files_recursively, read_if_exists,
    tokens::{Token, find_matching_token_ranges, tokenize},
};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Component, Path, PathBuf},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MutantTable {
    file: PathBuf,
    mutant: Vec<Entry>,
}

/// A mutant (a deliberate bug), as defined by one `[[mutant]]` section of a TOML file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The path of the TOML file that defines the mutant, relative to the workspace root.
    #[serde(skip)]
    pub table: PathBuf,
    /// The mutant's name, which is unique.
    pub name: String,
    /// A one-line description of the bug.
    pub bug: String,
    /// The system or publication in which a bug of this kind has occurred. Empty if the mutant was
    /// invented.
    #[serde(default)]
    pub from: String,
    /// The scope (bounded model) in which the model checker must find the bug.
    pub scope: Option<String>,
    /// The property that the model checker must report as violated.
    pub property: Option<String>,
    /// In place of `scope` and `property`: the test in `spec/tests/cases/` that must fail.
    pub test: Option<String>,
    /// Whether the model checker checks only `property`, and ignores all other properties.
    #[serde(default)]
    pub alone: bool,
    /// Present if the simulator must find the bug.
    pub simulation: Option<Expected>,
    /// Present if real nodes under faults must show the bug.
    pub soak: Option<Expected>,
    /// Present if real nodes must show the bug while their cluster moves.
    pub moves: Option<Expected>,
    /// Present if the loop of real nodes must repeat the checker's counterexample.
    #[serde(rename = "round-trip")]
    pub round_trip: Option<Expected>,
    /// The mutant's edits; there is at least one. If the TOML file gives `find` and `replace`
    /// directly in the `[[mutant]]` section, `read_mutant_table` moves them here.
    #[serde(default, rename = "edit")]
    pub edits: Vec<Edit>,
    find: Option<String>,
    replace: Option<String>,
}

/// How a test of running nodes must fail with a mutant.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default, deny_unknown_fields)]
pub struct Expected {
    /// Text that the failure must contain. If it is empty, any failure counts.
    pub verdict: String,
    /// An option that narrows the test, for a bug that is too rare without it.
    pub option: Option<String>,
}

/// One replacement in a source file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    /// The source file, relative to the workspace root. Defaults to the table's `file`.
    #[serde(default)]
    pub file: PathBuf,
    find: String,
    replace: String,
}

/// Reads the mutants of all TOML files below `directory` of the workspace at `root`, sorted by
/// name.
pub fn read_all_mutant_tables(root: &Path, directory: &str) -> Result<Vec<Entry>, String> {
    read_mutant_tables(root, &[directory])
}

/// Like [`read_all_mutant_tables`], for several directories. A name must be unique among them all.
pub fn read_mutant_tables(root: &Path, directories: &[&str]) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    for directory in directories {
        for table in list_files_recursively(root, Path::new(directory))?.iter().filter(|it| is_mutant_table_file(it)) {
            entries.extend(read_mutant_table(root, table)?);
        }
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    match entries.windows(2).find(|pair| pair[0].name == pair[1].name) {
        Some([first, second]) => Err(second.error(&format!("a mutant in {} has this name too", first.table.display()))),
        _ => Ok(entries),
    }
}

/// Returns whether `file` has the extension of a mutant table.
pub fn is_mutant_table_file(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "toml")
}

/// Reads the mutants that the TOML file `table` defines. An error message is a single line that
/// includes the file's path.
pub fn read_mutant_table(root: &Path, table: &Path) -> Result<Vec<Entry>, String> {
    let text = read_source(root, table)?;
    let MutantTable { file, mutant: mut entries } = toml::from_str(&text).map_err(|error| {
        let line = line_number_at_byte(&text, error.span().map_or(0, |span| span.start));
        format!("{}:{line}: {}", table.display(), error.message().replace('\n', " "))
    })?;
    for entry in &mut entries {
        entry.table = table.into();
        match (entry.find.take(), entry.replace.take(), entry.edits.is_empty()) {
            (Some(find), Some(replace), true) => entry.edits.push(Edit { file: file.clone(), find, replace }),
            (None, None, false) => (),
            _ => return Err(entry.error("give either `find` and `replace`, or a `[[mutant.edit]]` for each edit")),
        }
        for edit in entry.edits.iter_mut().filter(|edit| edit.file.as_os_str().is_empty()) {
            edit.file.clone_from(&file);
        }
        let is_inside = |edit: &Edit| edit.file.components().all(|part| matches!(part, Component::Normal(_)));
        if !entry.edits.iter().all(is_inside) {
            return Err(entry.error("`file` must be a path from the root of the workspace, without `..`"));
        }
    }
    Ok(entries)
}

impl Entry {
    /// Formats a one-line error message: the path of the mutant's TOML file, the mutant's name, and
    /// the reason `why`.
    pub fn error(&self, why: &str) -> String {
        format!("{}: mutant `{}`: {why}", self.table.display(), self.name)
    }

    /// Computes the new text of each file below `root` that the mutant changes, without writing it.
    pub fn changes(&self, root: &Path) -> Result<Vec<Change>, String> {
        let mut by_file: BTreeMap<&Path, Vec<&Edit>> = BTreeMap::new();
        for edit in &self.edits {
            by_file.entry(&edit.file).or_default().push(edit);
        }
        let changes = by_file.into_iter().map(|(file, edits)| apply_edits(root, file, &edits));
        changes.collect::<Result<_, _>>().map_err(|why| self.error(&why))
    }
}

impl Edit {
    /// Returns the number of the source line, counted from 1, at which this edit begins. `root` is
    /// the workspace root.
    pub fn line(&self, root: &Path) -> Result<usize, String> {
        let text = read_source(root, &self.file)?;
        Ok(line_number_at_byte(&text, self.locate_replacement(&text, &tokenize(&text))?.0.start))
    }

    /// Returns the byte range to remove from `text`, and its replacement. `source` holds the tokens
    /// of `text`.
    fn locate_replacement(&self, text: &str, source: &[Token<'_>]) -> Result<(Range<usize>, &str), String> {
        let failed = |why: &str| {
            let find: Vec<&str> = self.find.split_whitespace().collect();
            format!("{why} of {}: `{}`", self.file.display(), find.join(" "))
        };
        let old = match &find_matching_token_ranges(source, &tokenize(&self.find))[..] {
            [] => return Err(failed("`find` matches no code")),
            [only] => &source[only.clone()],
            several => {
                let lines =
                    several.iter().map(|found| line_number_at_byte(text, source[found.start].start).to_string());
                return Err(failed(&format!("`find` matches lines {}", lines.collect::<Vec<_>>().join(", "))));
            }
        };
        // Replace only the tokens in which `find` and `replace` differ. `find` may quote a function
        // signature just to locate the edit. If that signature counted as changed, the mutant could
        // not be compiled in one build with other mutants.
        let new = tokenize(&self.replace);
        let is_same = |(old, new): &(&Token<'_>, &Token<'_>)| old.text == new.text;
        let head = old.iter().zip(&new).take_while(is_same).count();
        let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(is_same).count();
        if head == old.len() && head == new.len() {
            return Err(failed("`replace` changes no code"));
        }
        Ok((
            byte_range_without_outer_tokens(old, head, tail),
            &self.replace[byte_range_without_outer_tokens(&new, head, tail)],
        ))
    }
}

fn apply_edits(root: &Path, file: &Path, edits: &[&Edit]) -> Result<Change, String> {
    let before = read_source(root, file)?;
    let source = tokenize(&before);
    let mut splices =
        edits.iter().map(|edit| edit.locate_replacement(&before, &source)).collect::<Result<Vec<_>, _>>()?;
    splices.sort_by_key(|(bytes, _)| bytes.start);
    let mut after = String::new();
    let mut copied_up_to = 0;
    for (bytes, new) in splices {
        if bytes.start < copied_up_to {
            return Err(format!(
                "two edits change line {} of {}",
                line_number_at_byte(&before, bytes.start),
                file.display()
            ));
        }
        after.extend([&before[copied_up_to..bytes.start], new]);
        copied_up_to = bytes.end;
    }
    after += &before[copied_up_to..];
    Ok(Change { file: file.into(), before, after })
}

/// Returns the byte range between the first `head` tokens and the last `tail` tokens.
fn byte_range_without_outer_tokens(tokens: &[Token<'_>], head: usize, tail: usize) -> Range<usize> {
    let (Some(first), Some(last)) = (tokens.first(), tokens.last()) else { return 0..0 };
    let start = tokens[..head].last().map_or(first.start, Token::end_offset);
    start..tokens[tokens.len() - tail..].first().map_or(last.end_offset(), |token| token.start)
}

fn read_source(root: &Path, file: &Path) -> Result<String, String> {
    read_if_exists(root, file)?.ok_or_else(|| format!("there is no source file {}", file.display()))
}

fn line_number_at_byte(text: &str, byte: usize) -> usize {
    1 + text.bytes().take(byte).filter(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod tests;
