//! Reads a unified diff, as `git diff` and `diff -u` write it.

use std::path::{Component, PathBuf};

/// The part of a diff that changes one file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FileDiff {
    /// The path before the change; `None` if the diff adds the file.
    pub(super) old: Option<PathBuf>,
    /// The path after the change; `None` if the diff removes the file.
    pub(super) new: Option<PathBuf>,
    pub(super) hunks: Vec<Hunk>,
}

/// A block of consecutive lines in a diff: context lines, removed lines and added lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hunk {
    /// The line number at which the hunk begins in the file after the change, counted from 1.
    pub(super) line: usize,
    pub(super) lines: Vec<(LineKind, String)>,
}

/// Whether a line of a hunk is unchanged context, removed or added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineKind {
    Context,
    Removed,
    Added,
}

impl Hunk {
    /// Returns whether the hunk has only added lines and no context, as in a diff that creates a
    /// new file.
    pub(super) fn only_adds_lines(&self) -> bool {
        self.lines.iter().all(|(kind, _)| *kind == LineKind::Added)
    }

    /// Returns a line that helps a reader to recognise the hunk: the first removed line, or else
    /// the first added line.
    pub(super) fn summary(&self) -> String {
        let first = |wanted| self.lines.iter().find(|(kind, line)| *kind == wanted && !line.trim().is_empty());
        let (sign, line) = first(LineKind::Removed)
            .map(|found| ('-', found))
            .or(first(LineKind::Added).map(|found| ('+', found)))
            .unzip();
        format!("`{}{}`", sign.unwrap_or(' '), line.map_or("", |(_, line)| line.trim()))
    }
}

/// Parses a diff into its changes to each file. Ignores any text before the first file.
pub(super) fn parse(text: &str) -> Result<Vec<FileDiff>, String> {
    let mut files: Vec<FileDiff> = Vec::new();
    // How many more old and new lines the current hunk must have, according to its header.
    let mut old_remaining: usize = 0;
    let mut new_remaining: usize = 0;
    for (index, line) in text.lines().enumerate() {
        let failed = |why: &str| format!("line {} of the patch {why}", index + 1);
        if old_remaining > 0 || new_remaining > 0 {
            let (kind, rest) = match line.split_at_checked(1) {
                Some(("-", rest)) => (LineKind::Removed, rest),
                Some(("+", rest)) => (LineKind::Added, rest),
                Some((" ", rest)) => (LineKind::Context, rest),
                Some(("\\", _)) => continue,
                // Editors and mail programs strip the leading space from an empty context line.
                None => (LineKind::Context, ""),
                Some(_) => return Err(failed("is inside a hunk, but does not begin with ` `, `-` or `+`")),
            };
            let too_long = || failed("exceeds the line count in its hunk's header");
            old_remaining = old_remaining.checked_sub(usize::from(kind != LineKind::Added)).ok_or_else(too_long)?;
            new_remaining = new_remaining.checked_sub(usize::from(kind != LineKind::Removed)).ok_or_else(too_long)?;
            if let Some(hunk) = files.last_mut().and_then(|file| file.hunks.last_mut()) {
                hunk.lines.push((kind, rest.to_string()));
            }
        } else if let Some(header) = line.strip_prefix("@@ ") {
            let file = files.last_mut().ok_or_else(|| failed("begins a hunk before any file header"))?;
            let HunkRanges { old, new } = parse_ranges(header).ok_or_else(|| failed("has no valid line ranges"))?;
            old_remaining = old.count;
            new_remaining = new.count;
            file.hunks.push(Hunk { line: new.first, lines: vec![] });
        } else if let Some(name) = line.strip_prefix("rename from ") {
            files.push(FileDiff { old: parse_path(name, "").map_err(|why| failed(&why))?, ..FileDiff::default() });
        } else if let Some(name) = line.strip_prefix("rename to ") {
            let new = parse_path(name, "").map_err(|why| failed(&why))?;
            files.last_mut().ok_or_else(|| failed("has no `rename from` before it"))?.new = new;
        } else if let Some(name) = line.strip_prefix("--- ") {
            let old = parse_path(name, "a/").map_err(|why| failed(&why))?;
            // A file that is both renamed and changed has a `rename from` line and a `---` line.
            // Record such a file only once.
            let is_renamed =
                files.last().is_some_and(|file| file.hunks.is_empty() && file.new.is_some() && file.old == old);
            if !is_renamed {
                files.push(FileDiff { old, ..FileDiff::default() });
            }
        } else if let Some(name) = line.strip_prefix("+++ ") {
            let new = parse_path(name, "b/").map_err(|why| failed(&why))?;
            files.last_mut().ok_or_else(|| failed("has no `---` before it"))?.new = new;
        }
    }
    if old_remaining > 0 || new_remaining > 0 {
        return Err("the last hunk of the patch is shorter than its header says".into());
    }
    Ok(files)
}

/// Parses the path in a file header. Returns `None` for `/dev/null`, which means that there is no
/// file.
fn parse_path(name: &str, prefix: &str) -> Result<Option<PathBuf>, String> {
    // A tab and a timestamp may follow the name.
    let name = name.split('\t').next().unwrap_or(name);
    if name == "/dev/null" {
        return Ok(None);
    }
    let file = name.strip_prefix(prefix).map(PathBuf::from);
    let file = file.filter(|file| file.components().all(|part| matches!(part, Component::Normal(_))));
    file.map(Some).ok_or_else(|| format!("names `{name}`, which is not a path below `{prefix}`"))
}

/// A range of lines in a hunk's header.
struct LineRange {
    first: usize,
    count: usize,
}

/// The lines that a hunk covers before the change (`old`) and after it (`new`).
struct HunkRanges {
    old: LineRange,
    new: LineRange,
}

/// Parses the old and the new range of a hunk header such as `-1,3 +1,4 @@ …`.
fn parse_ranges(header: &str) -> Option<HunkRanges> {
    let range = |sign: char, word: Option<&str>| {
        let (first, count) = word?.strip_prefix(sign)?.split_once(',').unwrap_or((word?.strip_prefix(sign)?, "1"));
        Some(LineRange { first: first.parse().ok()?, count: count.parse().ok()? })
    };
    let mut words = header.split(' ');
    Some(HunkRanges { old: range('-', words.next())?, new: range('+', words.next())? })
}
