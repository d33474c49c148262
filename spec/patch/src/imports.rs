//! Repairs a hunk of a patch that changes only imports and no longer applies.
//!
//! The `use` lines of a file change whenever a module is renamed or a function moves, so such hunks
//! often go stale. But the position of an import does not matter. A stale hunk can therefore be
//! replaced by one that adds the missing imports above the file's first `use`.

use super::diff::{Hunk, LineKind};

impl Hunk {
    /// Converts this patch hunk, which changes only `use` lines, to a hunk that inserts the added
    /// imports above the first `use` line of `text`. The new hunk removes no imports, since an
    /// unused import does no harm.
    ///
    /// Returns `None` if this hunk changes lines other than imports, or if `text` has no `use`
    /// line.
    pub(super) fn to_import_insertion(&self, text: &str) -> Option<Hunk> {
        let imports_of_kind = |wanted: LineKind| -> Option<Vec<String>> {
            let lines = self.lines.iter().filter(|(kind, _)| *kind == wanted).map(|(_, line)| imported_paths(line));
            Some(lines.collect::<Option<Vec<_>>>()?.concat())
        };
        let removed = imports_of_kind(LineKind::Removed)?;
        let mut added = imports_of_kind(LineKind::Added)?;
        let name = |path: &String| path.rsplit("::").next().unwrap_or(path).to_string();
        let known: Vec<String> = text.lines().filter_map(imported_paths).flatten().map(|path| name(&path)).collect();
        added.retain(|path| !removed.contains(path) && !known.contains(&name(path)));
        let first = text.lines().position(|line| line.starts_with("use "))?;
        let mut lines: Vec<(LineKind, String)> =
            added.iter().map(|path| (LineKind::Added, format!("use {path};"))).collect();
        lines.push((LineKind::Context, text.lines().nth(first)?.to_string()));
        Some(Hunk { line: first + 1, lines })
    }
}

/// Returns the full paths that a line imports. Returns `None` unless the line is a complete `use`
/// statement without nested braces.
fn imported_paths(line: &str) -> Option<Vec<String>> {
    let import = line.trim().strip_prefix("use ")?.strip_suffix(';')?;
    let Some((module, names)) = import.split_once("::{") else {
        return Some(vec![import.to_string()]);
    };
    let names = names.strip_suffix('}').filter(|names| !names.contains('{'))?;
    Some(names.split(", ").map(|name| format!("{module}::{name}")).collect())
}
