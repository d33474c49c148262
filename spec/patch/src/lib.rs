//! Applies a patch to sources whose comments have changed since the patch was written.
//!
//! `git apply` fails if any line around a change is different. A patch that inserts a deliberate
//! bug (a mutant) should keep applying as the code evolves. So these differences are allowed:
//!
//! - *Comments and blank lines*: a hunk is placed by its lines of code alone.
//! - *Wrapped lines*: a line also matches if `rustfmt` has since split it.
//! - *Imports*: if the imports that a hunk changes are gone, the hunk only adds its new ones.
//! - *Code that moved*: a hunk that does not fit in its own file may fit in another file of the
//!   same crate.
//! - *Changed code nearby*: the context lines at the start and end of a hunk may differ from the
//!   source.
//!
//! If a hunk fits at several places of its file, the place nearest to its line number is taken, as
//! `git apply` does. A hunk that fits only in another file, or only with changed context, must fit
//! at exactly one place.
//!
//! The mutants of this workspace do not depend on these rules, because they are find-and-replace
//! edits in TOML files (`table.rs`). [`MutantWorkspace`] is the build directory in which `check
//! mutants` and `must_fail` compile the changed sources.

#![forbid(unsafe_code)]

mod build_directory;
mod diff;
mod hunk;
mod imports;
pub mod joined;
mod mirror;
mod process;
pub mod table;
mod tokens;

pub use build_directory::MutantWorkspace;
pub use process::{Ended, cargo, run};

use diff::{FileDiff, Hunk};
use hunk::HunkMatch;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The text of a file before and after a patch. The text of a missing file is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The file's path, relative to the workspace root.
    pub file: PathBuf,
    /// The text before the patch.
    pub before: String,
    /// The text after the patch.
    pub after: String,
}

/// Computes the new text of each file below `root` that `patch` changes, without writing it. Fails
/// with a one-line message if the patch changes nothing, or if a hunk does not fit. In the latter
/// case the message names the hunk.
pub fn changes(patch: &str, root: &Path) -> Result<Vec<Change>, String> {
    let mut sources = PatchedSources { root, changed: BTreeMap::new() };
    for diff in diff::parse(patch)? {
        sources.apply_file_diff(&diff)?;
    }
    sources.changes()
}

/// How many lines `git diff` shows above and below a change.
const CONTEXT_LINES: usize = 3;

/// Applies the diff in `patch` to the sources below `root`. If a hunk does not fit, changes no file
/// and returns a one-line error that names the hunk.
pub fn apply(patch: &str, root: &Path) -> Result<(), String> {
    write_changes(&changes(patch, root)?, root)
}

fn write_changes(changes: &[Change], root: &Path) -> Result<(), String> {
    for Change { file, after, .. } in changes {
        let path = root.join(file);
        let written = if after.is_empty() {
            fs::remove_file(path)
        } else {
            fs::create_dir_all(path.parent().unwrap_or(root)).and_then(|()| fs::write(path, after))
        };
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }
    Ok(())
}

/// The source files of a workspace, with the changes of the hunks that have been applied so far.
struct PatchedSources<'a> {
    root: &'a Path,
    /// The new text of each file that a hunk has changed so far.
    changed: BTreeMap<PathBuf, String>,
}

impl PatchedSources<'_> {
    fn changes(&self) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        for (file, after) in &self.changed {
            let before = read_if_exists(self.root, file)?.unwrap_or_default();
            if before != *after {
                changes.push(Change { file: file.clone(), before, after: after.clone() });
            }
        }
        if changes.is_empty() { Err("changes nothing".into()) } else { Ok(changes) }
    }

    fn current_file_text(&self, file: &Path) -> Result<Option<String>, String> {
        match self.changed.get(file) {
            Some(text) => Ok((!text.is_empty()).then(|| text.clone())),
            None => read_if_exists(self.root, file),
        }
    }

    fn apply_file_diff(&mut self, diff: &FileDiff) -> Result<(), String> {
        let Some(file) = diff.new.clone().or(diff.old.clone()) else { return Ok(()) };
        if let Some(old) = diff.old.clone()
            && old != file
        {
            let text = self.current_file_text(&old)?.ok_or_else(|| format!("{} does not exist", old.display()))?;
            self.changed.insert(old, String::new());
            self.changed.insert(file.clone(), text);
        }
        let mut shift = 0;
        for (index, hunk) in diff.hunks.iter().enumerate() {
            let mut hunk = hunk.clone();
            let mut found = self.locate_hunk(&hunk, &file, shift);
            if let (Err(_), Some(imports)) =
                (&found, self.current_file_text(&file)?.and_then(|text| hunk.to_import_insertion(&text)))
            {
                found = self.locate_hunk(&imports, &file, 0);
                hunk = imports;
            }
            let HunkLocation { file: matched_file, text, place } =
                found.map_err(|why| format!("hunk {} of {} {why}", index + 1, file.display()))?;
            if matched_file == file {
                shift = place.shift;
            }
            self.changed.insert(matched_file, hunk.apply_at_match(&text, &place));
        }
        Ok(())
    }

    /// Finds where `hunk` applies: in `file` if possible, otherwise in another file of the same
    /// crate.
    fn locate_hunk(&self, hunk: &Hunk, file: &Path, shift: isize) -> Result<HunkLocation, String> {
        let text = self.current_file_text(file)?;
        if text.is_none() && hunk.only_adds_lines() {
            return Ok(HunkLocation { file: file.to_path_buf(), text: String::new(), place: HunkMatch::default() });
        }
        if let Some(text) = &text
            && let Some(place) = hunk.find_nearest_match(text, is_rust_file(file), shift)?
        {
            return Ok(HunkLocation { file: file.to_path_buf(), text: text.clone(), place });
        }
        if is_rust_file(file) {
            let own = BTreeMap::from_iter(text.map(|text| (file.to_path_buf(), text)));
            let others = self.sibling_sources(file)?;
            if let Ok(Some(found)) = find_unique_match(hunk, &others, 0) {
                return Ok(found);
            }
            // Retry, ignoring more and more context lines. Search the other files only if the hunk
            // removes lines. A hunk that only adds lines is located by its context alone, and the
            // two context lines that remain could match another file by chance.
            let removes = hunk.lines.iter().any(|(kind, _)| *kind == diff::LineKind::Removed);
            for files in [&own].into_iter().chain(removes.then_some(&others)) {
                for fuzz in 1..=CONTEXT_LINES {
                    if let Some(found) = find_unique_match(hunk, files, fuzz)? {
                        return Ok(found);
                    }
                }
            }
        }
        Err(format!("fits nowhere: {}", hunk.summary()))
    }

    /// Returns the other Rust files of the crate that contains `file`, with their texts.
    fn sibling_sources(&self, file: &Path) -> Result<BTreeMap<PathBuf, String>, String> {
        let mut others = BTreeMap::new();
        let sources = file.ancestors().skip(1).find(|directory| directory.ends_with("src"));
        for other in sources.map_or(Ok(vec![]), |sources| list_files_recursively(self.root, sources))? {
            if other != file && is_rust_file(&other) {
                others.extend(self.current_file_text(&other)?.map(|text| (other, text)));
            }
        }
        Ok(others)
    }
}

/// The place at which a hunk matches, with the file and the file's current text.
struct HunkLocation {
    file: PathBuf,
    text: String,
    place: HunkMatch,
}

/// Finds the only place in the Rust sources `files` where `hunk` fits, ignoring up to `fuzz`
/// context lines at each end of the hunk. Returns an error if it fits in several places.
fn find_unique_match(
    hunk: &Hunk,
    files: &BTreeMap<PathBuf, String>,
    fuzz: usize,
) -> Result<Option<HunkLocation>, String> {
    let places = |(file, text): (&PathBuf, &String)| {
        hunk.find_matches(text, fuzz)
            .into_iter()
            .map(|place| HunkLocation { file: file.clone(), text: text.clone(), place })
            .collect::<Vec<_>>()
    };
    let mut found: Vec<HunkLocation> = files.iter().flat_map(places).collect();
    match &found[..] {
        [first, second, ..] => Err(format!(
            "is ambiguous: it fits at line {} of {} and at line {} of {}",
            first.place.first_line_number(),
            first.file.display(),
            second.place.first_line_number(),
            second.file.display()
        )),
        _ => Ok(found.pop()),
    }
}

fn is_rust_file(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "rs")
}

fn read_if_exists(root: &Path, file: &Path) -> Result<Option<String>, String> {
    match fs::read_to_string(root.join(file)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(|error| format!("cannot read {}: {error}", file.display())),
    }
}

/// Lists the files below `directory` recursively, sorted, with paths relative to `root`.
fn list_files_recursively(root: &Path, directory: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |error| format!("cannot read {}: {error}", directory.display());
    if !root.join(directory).is_dir() {
        return Ok(vec![]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(directory)).map_err(failed)? {
        let path = directory.join(entry.map_err(failed)?.file_name());
        if root.join(&path).is_dir() {
            found.extend(list_files_recursively(root, &path)?);
        } else {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests;
