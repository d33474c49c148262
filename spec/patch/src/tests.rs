use super::{Change, changes};
use std::{fs, path::Path};

const LEADER_SOURCE: &str = "\
//! A leader.

fn heed(ballot: Ballot) {
    // A corrected comment
    // on two lines.
    if ballot < self.promised {
        return;
    }
    self.vote();
}

/// Another corrected comment.
fn refuse(ballot: Ballot) {
    if ballot < self.promised {
        return;
    }
    self.leave();
}
";

/// A file below `model/src`, after a patch was applied to it.
#[derive(Debug, PartialEq)]
struct PatchedFile {
    name: String,
    text: String,
}

/// Creates a temporary workspace. `texts` maps the name of each file below `model/src` to its text.
fn workspace_with_files(texts: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (file, text) in texts {
        let path = root.path().join("model/src").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

/// Builds a patch of a file below `model/src`, with one hunk that begins at `line`.
fn patch_with_hunk(file: &str, line: usize, lines: &str) -> String {
    let count = |sign: char| lines.lines().filter(|line| !line.starts_with(sign)).count();
    let old = count('+');
    let new = count('-');
    format!("--- a/model/src/{file}\n+++ b/model/src/{file}\n@@ -{line},{old} +{line},{new} @@ fn\n{lines}")
}

/// Applies `patch` to a workspace with the files in `texts`. Returns the changed file, and panics
/// unless there is exactly one.
fn apply_to_one_file(texts: &[(&str, &str)], patch: &str) -> Result<PatchedFile, String> {
    let mut changes = changes(patch, workspace_with_files(texts).path())?;
    assert_eq!(changes.len(), 1, "{changes:?}");
    let Change { file, after, .. } = changes.remove(0);
    Ok(PatchedFile { name: file.strip_prefix("model/src").unwrap().display().to_string(), text: after })
}

#[test]
fn a_hunk_is_placed_by_its_code_regardless_of_comments() {
    let leader = |patch: &str| apply_to_one_file(&[("leader.rs", LEADER_SOURCE)], patch).map(|file| file.text);
    let patch = patch_with_hunk(
        "leader.rs",
        3,
        " fn heed(ballot: Ballot) {\n     // The old comment.\n-    if ballot < self.promised {\n+    if false {\n         return;\n",
    );
    assert_eq!(leader(&patch), Ok(LEADER_SOURCE.replacen("ballot < self.promised", "false", 1)));
    // A line that is added above a comment stays above it.
    let patch = patch_with_hunk(
        "leader.rs",
        8,
        "     self.vote();\n }\n \n+fn new() {}\n+\n /// An old one.\n fn refuse(ballot: Ballot) {\n",
    );
    assert_eq!(leader(&patch), Ok(LEADER_SOURCE.replace("/// Another", "fn new() {}\n\n/// Another")));
    // The comment above a removed line is removed too.
    let removed = " }\n \n-/// An old one.\n-fn refuse(ballot: Ballot) {\n+fn refused(ballot: Ballot) {\n";
    let expected = LEADER_SOURCE.replace("/// Another corrected comment.\nfn refuse(", "fn refused(");
    assert_eq!(leader(&patch_with_hunk("leader.rs", 8, removed)), Ok(expected));
}

#[test]
fn the_nearest_match_wins_and_a_tie_or_no_match_is_an_error() {
    let leader = |patch: &str| apply_to_one_file(&[("leader.rs", LEADER_SOURCE)], patch).map(|file| file.text);
    let lines = "-    if ballot < self.promised {\n+    if false {\n         return;\n";
    let (first, second) = LEADER_SOURCE.split_at(LEADER_SOURCE.find("/// Another").unwrap());
    let change = |text: &str| text.replace("ballot < self.promised", "false");
    assert_eq!(leader(&patch_with_hunk("leader.rs", 4, lines)), Ok(change(first) + second));
    assert_eq!(leader(&patch_with_hunk("leader.rs", 12, lines)), Ok(first.to_string() + &change(second)));
    assert_eq!(
        leader(&patch_with_hunk("leader.rs", 10, lines)),
        Err("hunk 1 of model/src/leader.rs fits equally well at lines 6 and 14".into())
    );
    assert_eq!(
        leader(&patch_with_hunk("leader.rs", 4, "-    if ballot > self.promised {\n+    if false {\n")),
        Err("hunk 1 of model/src/leader.rs fits nowhere: `-if ballot > self.promised {`".into())
    );
}

#[test]
fn changed_context_and_rewrapped_lines_are_tolerated() {
    let text = "fn f() {\n    a();\n    Some(served) => {\n        OutgoingTransfer { again: 1 }\n    }\n    b();\n}\n";
    let patch = patch_with_hunk(
        "a.rs",
        1,
        " fn f() {\n     z();\n-    Some(served) => OutgoingTransfer { again: 1 },\n+    None => {}\n     b();\n",
    );
    let expected = "fn f() {\n    a();\n    None => {}\n    b();\n}\n";
    assert_eq!(
        apply_to_one_file(&[("a.rs", text)], &patch),
        Ok(PatchedFile { name: "a.rs".into(), text: expected.into() })
    );
    let patch = patch_with_hunk(
        "a.rs",
        1,
        " fn g() {\n     a();\n+    c();\n     Some(served) => OutgoingTransfer { again: 1 },\n     z();\n",
    );
    let expected = text.replace("a();\n", "a();\n    c();\n");
    assert_eq!(apply_to_one_file(&[("a.rs", text)], &patch), Ok(PatchedFile { name: "a.rs".into(), text: expected }));
}

#[test]
fn new_imports_are_added_wherever_the_old_ones_went() {
    let text = "//! A.\n\nuse super::operation::Entry;\nuse std::fs;\n\nfn f() {}\n";
    let patch = patch_with_hunk(
        "a.rs",
        1,
        "-use super::message::{Entry, Message};\n+use super::message::{Entry, Message, Vote};\n use std::io;\n",
    );
    let expected = text.replace("use super::operation", "use super::message::Vote;\nuse super::operation");
    assert_eq!(apply_to_one_file(&[("a.rs", text)], &patch), Ok(PatchedFile { name: "a.rs".into(), text: expected }));
}

#[test]
fn a_hunk_follows_code_that_moved_to_another_file_of_the_crate() {
    let patch = patch_with_hunk(
        "replica/mod.rs",
        3,
        " fn heed(ballot: Ballot) {\n-    if ballot < self.promised {\n+    if false {\n",
    );
    let moved = [("replica/mod.rs", "mod leader;\n"), ("replica/leader.rs", LEADER_SOURCE)];
    let expected = LEADER_SOURCE.replacen("ballot < self.promised", "false", 1);
    assert_eq!(apply_to_one_file(&moved, &patch), Ok(PatchedFile { name: "replica/leader.rs".into(), text: expected }));
    let patch = patch_with_hunk("replica/mod.rs", 8, "-    self.vote();\n+    return;\n }\n");
    let copied = [("replica/a.rs", LEADER_SOURCE), ("replica/b.rs", LEADER_SOURCE)];
    assert_eq!(
        apply_to_one_file(&copied, &patch).unwrap_err(),
        "hunk 1 of model/src/replica/mod.rs is ambiguous: it fits at line 9 of model/src/replica/a.rs and at line 9 of \
         model/src/replica/b.rs"
    );
}

#[test]
fn a_hunk_that_only_adds_goes_to_another_file_only_with_all_its_context() {
    let patch = patch_with_hunk("a.rs", 2, "     a();\n     b();\n+    added();\n     c();\n     d();\n");
    let own = ("a.rs", "fn f() {\n    a();\n    b();\n    new();\n    c();\n    d();\n}\n");
    let why = apply_to_one_file(&[own, ("b.rs", "fn g() {\n    b();\n    c();\n}\n")], &patch).unwrap_err();
    assert!(why.contains("fits nowhere"), "{why}");
}

#[test]
fn a_patch_changes_adds_removes_and_renames_files() {
    let root = workspace_with_files(&[("a", "1\n"), ("gone", "1\n"), ("old", "1\n"), ("other", "1\n")]);
    let patch = "A header.\n\
        --- a/model/src/a\n+++ b/model/src/a\n@@ -1 +1 @@\n-1\n+2\n\
        --- /dev/null\n+++ b/model/src/deep/new\n@@ -0,0 +1 @@\n+3\n\
        --- a/model/src/gone\n+++ /dev/null\n@@ -1 +0,0 @@\n-1\n\
        diff --git a/model/src/old b/model/src/moved\nsimilarity index 100%\n\
        rename from model/src/old\nrename to model/src/moved\n";
    let expected =
        [("a", "1\n", "2\n"), ("deep/new", "", "3\n"), ("gone", "1\n", ""), ("moved", "", "1\n"), ("old", "1\n", "")]
            .map(|(file, before, after)| Change {
                file: Path::new("model/src").join(file),
                before: before.into(),
                after: after.into(),
            });
    assert_eq!(changes(patch, root.path()).unwrap(), expected);
}

#[test]
fn a_malformed_diff_gets_a_one_line_error() {
    let root = workspace_with_files(&[]);
    for (patch, expected) in [
        ("--- a/../outside\n", "line 1 of the patch names `a/../outside`, which is not a path below `a/`"),
        ("@@ -1 +1 @@\n", "line 1 of the patch begins a hunk before any file header"),
        ("--- a/x\n+++ b/x\n@@ 1 @@\n", "line 3 of the patch has no valid line ranges"),
        ("--- a/x\n+++ b/x\n@@ -1 +1 @@\n-1\n", "the last hunk of the patch is shorter than its header says"),
        ("--- a/x\n+++ b/x\n@@ -1 +1 @@\n-1\n-2\n", "line 5 of the patch exceeds the line count in its hunk's header"),
        (
            "--- a/x\n+++ b/x\n@@ -1 +1 @@\n*\n",
            "line 4 of the patch is inside a hunk, but does not begin with ` `, `-` or `+`",
        ),
    ] {
        assert_eq!(changes(patch, root.path()).unwrap_err(), expected);
    }
}
