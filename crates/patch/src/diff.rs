//! Reads a unified diff, as `git diff` and `diff -u` write it.

use super::names;
use std::path::{Component, Path, PathBuf};

/// The part of a diff that changes one file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FileDiff {
    /// The file before; `None` if the diff adds it.
    pub(super) old: Option<PathBuf>,
    /// The file after; `None` if the diff removes it.
    pub(super) new: Option<PathBuf>,
    pub(super) hunks: Vec<Hunk>,
}

/// Lines of a file that follow each other, and what becomes of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hunk {
    /// The number of the first line in the changed file.
    pub(super) line: usize,
    pub(super) lines: Vec<(Kind, String)>,
}

/// The kind of a line in a hunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Kept,
    Removed,
    Added,
}

impl Hunk {
    /// The same hunk with the present names of `file` in place of the old ones.
    pub(super) fn with_present_names(&self, file: &Path) -> Hunk {
        let lines = self.lines.iter().map(|(kind, line)| (*kind, names::present_line(line, file)));
        Hunk { line: self.line, lines: lines.collect() }
    }

    /// Whether the hunk makes a file that was not there.
    pub(super) fn is_whole_file(&self) -> bool {
        self.lines.iter().all(|(kind, _)| *kind == Kind::Added)
    }

    /// Returns a line that helps a reader to recognise the hunk: the first removed line, or else
    /// the first added line.
    pub(super) fn shown(&self) -> String {
        let first = |wanted| self.lines.iter().find(|(kind, line)| *kind == wanted && !line.trim().is_empty());
        let (sign, line) =
            first(Kind::Removed).map(|found| ('-', found)).or(first(Kind::Added).map(|found| ('+', found))).unzip();
        format!("`{}{}`", sign.unwrap_or(' '), line.map_or("", |(_, line)| line.trim()))
    }
}

/// The files that `text` changes. Whatever stands before the first of them is passed over.
pub(super) fn parse(text: &str) -> Result<Vec<FileDiff>, String> {
    let mut files: Vec<FileDiff> = Vec::new();
    // How many lines the current hunk still has of the file before and after.
    let mut left = (0, 0);
    for (index, line) in text.lines().enumerate() {
        let failed = |why: &str| format!("line {} of the patch {why}", index + 1);
        if left != (0, 0) {
            let (kind, rest) = match line.split_at_checked(1) {
                Some(("-", rest)) => (Kind::Removed, rest),
                Some(("+", rest)) => (Kind::Added, rest),
                Some((" ", rest)) => (Kind::Kept, rest),
                Some(("\\", _)) => continue,
                // Editors and mail strip the space of an empty line.
                None => (Kind::Kept, ""),
                Some(_) => return Err(failed("begins with none of ` `, `-`, `+`, though its hunk goes on")),
            };
            let taken = (usize::from(kind != Kind::Added), usize::from(kind != Kind::Removed));
            left = match (usize::checked_sub(left.0, taken.0), usize::checked_sub(left.1, taken.1)) {
                (Some(old), Some(new)) => (old, new),
                _ => return Err(failed("is more than its hunk announces")),
            };
            if let Some(hunk) = files.last_mut().and_then(|file| file.hunks.last_mut()) {
                hunk.lines.push((kind, rest.to_string()));
            }
        } else if let Some(header) = line.strip_prefix("@@ ") {
            let file = files.last_mut().ok_or_else(|| failed("is a hunk of no file"))?;
            let (old, new) = ranges(header).ok_or_else(|| failed("gives no range of lines"))?;
            left = (old.1, new.1);
            file.hunks.push(Hunk { line: new.0, lines: vec![] });
        } else if let Some(name) = line.strip_prefix("rename from ") {
            files.push(FileDiff { old: named(name, "").map_err(|why| failed(&why))?, ..FileDiff::default() });
        } else if let Some(name) = line.strip_prefix("rename to ") {
            let new = named(name, "").map_err(|why| failed(&why))?;
            files.last_mut().ok_or_else(|| failed("has no `rename from` before it"))?.new = new;
        } else if let Some(name) = line.strip_prefix("--- ") {
            let old = named(name, "a/").map_err(|why| failed(&why))?;
            // A renamed file that is changed too has both headers.
            let is_renamed =
                files.last().is_some_and(|file| file.hunks.is_empty() && file.new.is_some() && file.old == old);
            if !is_renamed {
                files.push(FileDiff { old, ..FileDiff::default() });
            }
        } else if let Some(name) = line.strip_prefix("+++ ") {
            let new = named(name, "b/").map_err(|why| failed(&why))?;
            files.last_mut().ok_or_else(|| failed("has no `---` before it"))?.new = new;
        }
    }
    if left == (0, 0) { Ok(files) } else { Err("the last hunk of the patch is shorter than it announces".into()) }
}

/// The file that a header names; `None` for `/dev/null`, which stands for no file.
fn named(name: &str, prefix: &str) -> Result<Option<PathBuf>, String> {
    // A time may follow the name after a tab.
    let name = name.split('\t').next().unwrap_or(name);
    if name == "/dev/null" {
        return Ok(None);
    }
    let file = name.strip_prefix(prefix).map(PathBuf::from);
    let file = file.filter(|file| file.components().all(|part| matches!(part, Component::Normal(_))));
    file.map(Some).ok_or_else(|| format!("names `{name}`, which is no file below `{prefix}`"))
}

/// The first line and the number of lines, before and after, of `-1,3 +1,4 @@ …`.
fn ranges(header: &str) -> Option<((usize, usize), (usize, usize))> {
    let range = |sign: char, word: Option<&str>| {
        let (first, count) = word?.strip_prefix(sign)?.split_once(',').unwrap_or((word?.strip_prefix(sign)?, "1"));
        Some((first.parse().ok()?, count.parse().ok()?))
    };
    let mut words = header.split(' ');
    Some((range('-', words.next())?, range('+', words.next())?))
}
