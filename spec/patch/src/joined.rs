//! Compiles many mutants into one program, to save build time. A mutant is a copy of the code with
//! a deliberate bug, and building it takes far longer than checking it.
//!
//! A mutant that changes only bodies of functions can be *joined*, that is, compiled into one
//! program with other mutants. The joined program holds each such body in all its variants. A
//! switch, read once from the environment, selects the variant. (R. H. Untch, A. J. Offutt and M.
//! J. Harrold call this *mutant schemata*, ISSTA 1993.) The bodies are copied as they stand in the
//! mutant's file. So the program runs the selected mutant's code in the functions that this mutant
//! changes, and the original code everywhere else.
//!
//! The switch cannot choose between variants of the other parts of a file: types, constants,
//! signatures, macros, a `const fn`, or a function whose return type contains `impl`. A mutant that
//! changes any of these is built alone.

use crate::Change;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::{Path, PathBuf},
};
use syn::{Block, ImplItem, Item, Signature, TraitItem};

/// The environment variable with the number of the mutant that a joined program runs.
pub const SWITCH: &str = "CHECK_RUNS_MUTANT";
/// The function that reads the switch. Each crate with joined mutants gets one.
const READER: &str = "the_mutant_that_runs";

/// A change that replaces only bodies of functions, so that it can be [joined](join) with others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bodies {
    file: PathBuf,
    /// The text of the file before the change.
    original: String,
    /// The places of the replaced bodies, and the new bodies.
    replaced: Vec<(Range<usize>, String)>,
}

impl Bodies {
    /// Returns the function bodies that `change` replaces, or `None` if it changes anything else.
    pub fn of(change: Change) -> Option<Bodies> {
        let Change { file, before, after } = change;
        if file.extension()? != "rs" {
            return None;
        }
        let ours = bodies(&before)?;
        let theirs = bodies(&after)?;
        if around(&before, &ours) != around(&after, &theirs) {
            return None;
        }
        let pairs = ours.into_iter().zip(theirs).map(|(our, their)| (our, after[their].to_string()));
        let replaced = pairs.filter(|(our, body)| before[our.clone()] != *body).collect();
        Some(Bodies { file, original: before, replaced })
    }
}

/// Merges all `mutants` into the sources of one program, and returns the new text of each changed
/// file. Each mutant comes with the number that selects it at run time. `read` returns the text of
/// a file. An error is a one-line message that names a file.
pub fn join(
    mutants: &[(usize, &[Bodies])],
    read: impl Fn(&Path) -> Result<String, String>,
) -> Result<BTreeMap<PathBuf, String>, String> {
    let mut changed: BTreeMap<&Path, Vec<(usize, &Bodies)>> = BTreeMap::new();
    for (number, change) in mutants.iter().flat_map(|(number, changes)| changes.iter().map(|change| (*number, change)))
    {
        changed.entry(&change.file).or_default().push((number, change));
    }
    let mut files = BTreeMap::new();
    let mut roots = BTreeSet::new();
    for (file, changes) in changed {
        let text = joined(&changes)
            .ok_or_else(|| format!("{}: the file changed while the mutants were being built", file.display()))?;
        files.insert(file.to_path_buf(), text);
        roots.insert(root_of(file, &read)?);
    }
    for root in roots {
        let text = files.remove(&root).map_or_else(|| read(&root), Ok)?;
        files.insert(root, text + &reader());
    }
    Ok(files)
}

/// Merges the mutants' `changes` to one file, and returns the file's new text. Each changed
/// function body becomes a `match` that selects a mutant's variant at run time. Returns `None` if
/// the `changes` do not all start from the same original text.
fn joined(changes: &[(usize, &Bodies)]) -> Option<String> {
    let original = &changes.first()?.1.original;
    let mut variants: BTreeMap<(usize, usize), String> = BTreeMap::new();
    for (number, change) in changes {
        if change.original != *original {
            return None;
        }
        for (place, body) in &change.replaced {
            *variants.entry((place.start, place.end)).or_default() += &format!("{number} => {body}\n");
        }
    }
    let mut text = String::new();
    let mut done = 0;
    for ((start, end), variants) in variants {
        let around = &original[done..start];
        let body = &original[start..end];
        text += &format!("{around}{{ match crate::{READER}() {{\n{variants}_ => {body}\n}} }}");
        done = end;
    }
    Some(text + &original[done..])
}

/// The root of the crate that contains `file`: the nearest `lib.rs` or `main.rs` beside the file or
/// above it.
fn root_of(file: &Path, read: impl Fn(&Path) -> Result<String, String>) -> Result<PathBuf, String> {
    let roots = file.ancestors().skip(1).flat_map(|directory| ["lib.rs", "main.rs"].map(|name| directory.join(name)));
    let mut roots = roots.filter(|root| read(root).is_ok());
    roots.next().ok_or_else(|| format!("{}: cannot find the lib.rs or main.rs of its crate", file.display()))
}

fn reader() -> String {
    format!(
        "\npub(crate) fn {READER}() -> usize {{\n    \
            static NUMBER: std::sync::LazyLock<usize> = std::sync::LazyLock::new(|| \
            std::env::var(\"{SWITCH}\").map_or(0, |number| number.parse().expect(\"{SWITCH} is a number\")));\n    \
            *NUMBER\n}}\n"
    )
}

/// The text around the bodies, in pieces. There is one more piece than there are bodies.
fn around<'a>(text: &'a str, bodies: &[Range<usize>]) -> Vec<&'a str> {
    let starts = std::iter::once(0).chain(bodies.iter().map(|body| body.end));
    let ends = bodies.iter().map(|body| body.start).chain(std::iter::once(text.len()));
    starts.zip(ends).map(|(start, end)| &text[start..end]).collect()
}

/// Finds the function bodies in `text` that can be swapped for a mutant's variant at run time.
/// Returns their byte ranges in source order. Returns `None` if the text is not Rust.
fn bodies(text: &str) -> Option<Vec<Range<usize>>> {
    let file = syn::parse_file(text).ok()?;
    let mut found = Vec::new();
    file.items.iter().for_each(|item| of_item(text, item, &mut found));
    Some(found)
}

fn of_item(text: &str, item: &Item, found: &mut Vec<Range<usize>>) {
    match item {
        Item::Fn(function) => of_function(text, &function.sig, &function.block, found),
        Item::Impl(block) => {
            for item in &block.items {
                if let ImplItem::Fn(function) = item {
                    of_function(text, &function.sig, &function.block, found);
                }
            }
        }
        Item::Trait(block) => {
            for item in &block.items {
                if let TraitItem::Fn(function) = item
                    && let Some(body) = &function.default
                {
                    of_function(text, &function.sig, body, found);
                }
            }
        }
        Item::Mod(module) => {
            module.content.iter().flat_map(|(_, items)| items).for_each(|item| of_item(text, item, found));
        }
        _ => (),
    }
}

fn of_function(text: &str, signature: &Signature, body: &Block, found: &mut Vec<Range<usize>>) {
    let parameters = signature.paren_token.span.close().byte_range();
    let braces = body.brace_token.span;
    let braces = braces.open().byte_range().start..braces.close().byte_range().end;
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let opaque = text[parameters.end..braces.start].split(|c| !is_word(c)).any(|word| word == "impl");
    if signature.constness.is_none() && !opaque {
        found.push(braces);
    }
}

#[cfg(test)]
mod tests {
    use super::{Bodies, Change, bodies, join};
    use std::path::Path;

    const ROOT: &str = "//! Größe.
mod a;
fn main() {}
";
    const FILE: &str = "\
// É: { in a comment.
struct A { a: u8 }
const TEXT: &str = \"fn f() {\";
impl A {
    fn one(&self) -> u8 { if self.a == 1 { return 2; } 3 }
    const fn fixed() -> u8 { 4 }
    fn opaque() -> Option<impl Fn()> { Some(|| {}) }
}
trait B {
    fn must(&self);
    fn may(&self) -> u8 { 5 }
}
mod inner {
    pub fn two() -> char { '}' }
}
";

    fn change(from: &str, to: &str) -> Change {
        assert!(FILE.contains(from), "{from}");
        Change { file: "x/src/a.rs".into(), before: FILE.into(), after: FILE.replace(from, to) }
    }

    /// The same change as the bodies that it replaces.
    fn variant(from: &str, to: &str) -> Bodies {
        Bodies::of(change(from, to)).unwrap()
    }

    fn read(file: &Path) -> Result<String, String> {
        if file == Path::new("x/src/lib.rs") { Ok(ROOT.into()) } else { Err("not there".into()) }
    }

    #[test]
    fn function_bodies_are_found_with_their_byte_ranges() {
        let found: Vec<&str> = bodies(FILE).unwrap().into_iter().map(|body| &FILE[body]).collect();
        assert_eq!(found, ["{ if self.a == 1 { return 2; } 3 }", "{ 5 }", "{ '}' }"]);
        assert_eq!(bodies("fn f( {}"), None);
    }

    #[test]
    fn only_changes_to_function_bodies_are_joined() {
        for (from, to) in [("3 }", "4 }"), ("{ 5 }", "{ 6 }"), ("'}'", "'{'")] {
            assert!(Bodies::of(change(from, to)).is_some(), "{from}");
        }
        for (from, to) in [
            ("a: u8", "a: u16"),
            ("fn f()", "fn g()"),
            ("fn one(&self)", "fn one(self)"),
            ("{ 4 }", "{ 5 }"),
            ("Some(|| {})", "None"),
            ("fn must(&self);", "fn must(&self) {}"),
            ("struct", "fn new() {}\nstruct"),
            ("{ 5 }", "{ 5"),
        ] {
            assert_eq!(Bodies::of(change(from, to)), None, "{from}");
        }
        assert_eq!(Bodies::of(Change { file: "Cargo.toml".into(), ..change("3 }", "4 }") }), None);
    }

    #[test]
    fn each_body_has_the_variants_of_all_mutants_and_its_own() {
        let first = [variant("return 2", "return 9")];
        let second = [variant("3 }", "7 }")];
        let third = [variant("{ 5 }", "{ 6 }")];
        let files = join(&[(1, &first), (2, &second), (3, &third)], read).unwrap();
        let text = &files[Path::new("x/src/a.rs")];
        for part in [
            "fn one(&self) -> u8 { match crate::the_mutant_that_runs() {\n1 => { if self.a == 1 { return 9; } 3 }\n2 => { if self.a == 1 { return 2; } 7 }\n",
            "\n_ => { if self.a == 1 { return 2; } 3 }\n} }\n    const fn fixed",
            "fn may(&self) -> u8 { match crate::the_mutant_that_runs() {\n3 => { 6 }\n_ => { 5 }\n} }\n}\nmod inner {\n    pub fn two() -> char { '}' }\n}\n",
        ] {
            assert!(text.contains(part), "{text}\n--- has not ---\n{part}");
        }
        let root = &files[Path::new("x/src/lib.rs")];
        assert!(root.starts_with(ROOT) && root.matches("fn the_mutant_that_runs()").count() == 1, "{root}");
        assert!(syn::parse_file(text).is_ok() && syn::parse_file(root).is_ok());
    }

    #[test]
    fn a_root_that_a_mutant_changes_is_joined_too() {
        let root =
            Change { file: "x/src/lib.rs".into(), before: ROOT.into(), after: ROOT.replace("{}", "{ loop {} }") };
        let files = join(&[(4, &[Bodies::of(root).unwrap(), variant("{ 5 }", "{ 6 }")])], read).unwrap();
        let text = &files[Path::new("x/src/lib.rs")];
        assert!(text.contains("4 => { loop {} }") && text.contains("fn the_mutant_that_runs()"), "{text}");
        assert_eq!(files.len(), 2);
        let lost = Bodies { file: "y.rs".into(), ..variant("{ 5 }", "{ 6 }") };
        assert_eq!(join(&[(1, &[lost])], read).unwrap_err(), "y.rs: cannot find the lib.rs or main.rs of its crate");
    }

    #[test]
    fn a_file_that_changed_during_the_build_is_not_joined() {
        let before = variant("{ 5 }", "{ 6 }");
        let now = Bodies { original: FILE.replace("must", "can"), ..before.clone() };
        let error = join(&[(1, &[before]), (2, &[now])], read).unwrap_err();
        assert_eq!(error, "x/src/a.rs: the file changed while the mutants were being built");
    }
}
