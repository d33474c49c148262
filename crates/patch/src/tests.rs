use super::{Change, changes, list_files_recursively, names, refresh::refresh_patch_if_stale, renamed, stale};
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
        " fn f() {\n     z();\n-    Some(served) => Serving { again: 1 },\n+    None => {}\n     b();\n",
    );
    let expected = "fn f() {\n    a();\n    None => {}\n    b();\n}\n";
    assert_eq!(
        apply_to_one_file(&[("a.rs", text)], &patch),
        Ok(PatchedFile { name: "a.rs".into(), text: expected.into() })
    );
    let patch = patch_with_hunk(
        "a.rs",
        1,
        " fn g() {\n     a();\n+    c();\n     Some(served) => Serving { again: 1 },\n     z();\n",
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
fn names_of_the_first_release_are_mapped_to_current_names() {
    let present = "use super::coverage::CoveragePoint;\nfn f() {\n    self.gateway.place();\n}\n";
    let patch = patch_with_hunk(
        "replica/gateway.rs",
        2,
        " fn f() {\n-    self.gateway.place();\n+    Mark::NotAMember.hit();\n",
    );
    let expected = present.replace("self.gateway.place()", "CoveragePoint::NotAMember.hit()");
    let renamed = [("replica/client_requests.rs", present)];
    assert_eq!(
        apply_to_one_file(&renamed, &patch),
        Ok(PatchedFile { name: "replica/client_requests.rs".into(), text: expected })
    );
    for (file, old, new) in [
        ("model/src/a.rs", "use crate::mark::Mark;", "use crate::coverage::CoveragePoint;"),
        ("model/src/a.rs", "Some(Place::Item(place)) => S::Place", "Some(SnapshotKey::Item(place)) => S::Place"),
        ("model/src/kv.rs", "type Place = Place; // É", "type Place = StoreKey; // É"),
        ("model/src/a.rs", "super::message::fitting(sizes)", "super::operation::fitting(sizes)"),
        ("src/a.rs", "Mark::new()", "Mark::new()"),
        ("model/src/a.rs", "Marked, a_Mark, on_part(pieces)", "Marked, a_Mark, on_snapshot_chunk(pieces)"),
    ] {
        assert_eq!(names::line_with_current_names(old, Path::new(file)), new);
    }
}

#[test]
fn a_patch_from_before_the_model_was_split_applies_to_the_new_crates() {
    for (old, new, added, expected) in [
        ("lib.rs", "src/lib.rs", "b();", "b();"),
        ("replica/gateway.rs", "consensus/src/replica/client_requests.rs", "ask();", "send_fetch();"),
        ("mvcc/mod.rs", "store/src/lib.rs", "crate::mvcc::ask();", "crate::ask();"),
        ("mvcc/range.rs", "store/src/range.rs", "crate::kv::b();", "paxos_consensus::kv::b();"),
    ] {
        let root = workspace_with_files(&[("../consensus/Cargo.toml", ""), (&format!("../{new}"), "a();\n")]);
        let change =
            Change { file: Path::new("model").join(new), before: "a();\n".into(), after: format!("{expected}\n") };
        assert_eq!(changes(&patch_with_hunk(old, 1, &format!("-a();\n+{added}\n")), root.path()), Ok(vec![change]));
    }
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

#[test]
fn a_stale_patch_is_rewritten_below_its_header() {
    let root = workspace_with_files(&[("leader.rs", LEADER_SOURCE)]);
    let lines = "     // The old comment.\n-    if ballot < self.promised {\n+    if false {\n         return;\n";
    let header = "Mutant: votes always\nScope: one-slot\n\n";
    let old = format!("{header}{}", patch_with_hunk("leader.rs", 4, lines));
    let new = refresh_patch_if_stale(&old, root.path()).unwrap().unwrap();
    let diff = "\
diff --git a/model/src/leader.rs b/model/src/leader.rs
--- a/model/src/leader.rs
+++ b/model/src/leader.rs
@@ -3,7 +3,7 @@
 fn heed(ballot: Ballot) {
     // A corrected comment
     // on two lines.
-    if ballot < self.promised {
+    if false {
         return;
     }
     self.vote();
";
    assert_eq!(new, format!("{header}{diff}"));
    assert_eq!(refresh_patch_if_stale(&new, root.path()), Ok(None));
    let lost = refresh_patch_if_stale(&old.replace("ballot <", "ballot >"), root.path());
    assert_eq!(lost, Err("hunk 1 of model/src/leader.rs fits nowhere: `-if ballot > self.promised {`".into()));
}

#[test]
fn a_patch_is_stale_only_if_git_refuses_it_or_must_choose_a_place() {
    let root = workspace_with_files(&[("leader.rs", LEADER_SOURCE)]);
    let is_stale = |line, lines| {
        refresh_patch_if_stale(&patch_with_hunk("leader.rs", line, lines), root.path()).unwrap().is_some()
    };
    let unique = "     }\n-    self.vote();\n }\n";
    assert!(!is_stale(8, unique) && !is_stale(30, unique));
    assert!(is_stale(1, unique), "bound to the start of the file");
    assert!(is_stale(8, "     }\n-    self.vote();\n"), "bound to the end of the file");
    assert!(is_stale(8, " }\n-self.vote();\n }\n"), "indented differently");
    let twice = "-    if ballot < self.promised {\n+    if false {\n         return;\n";
    assert!(!is_stale(6, twice) && is_stale(7, twice));
}

#[test]
fn a_renamed_file_is_refreshed_as_removed_and_added() {
    let root = workspace_with_files(&[("old", "1\n")]);
    let new = refresh_patch_if_stale("diff --git\nrename from model/src/old\nrename to model/src/new\n", root.path());
    let expected = "\
        diff --git a/model/src/new b/model/src/new\nnew file mode 100644\n\
        --- /dev/null\n+++ b/model/src/new\n@@ -0,0 +1 @@\n+1\n\
        diff --git a/model/src/old b/model/src/old\ndeleted file mode 100644\n\
        --- a/model/src/old\n+++ /dev/null\n@@ -1 +0,0 @@\n-1\n";
    assert_eq!(new, Ok(Some(expected.into())));
}

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[test]
fn old_names_are_no_longer_in_use() {
    let root = Path::new(WORKSPACE);
    for (old, new) in names::RENAMED_FILES {
        assert!(root.join(names::current_path(Path::new(old), root)).exists(), "{old} is {new}");
    }
    for file in list_files_recursively(root, Path::new("model/consensus/src")).unwrap() {
        // This file keeps the old paths of public items on purpose.
        if file.ends_with("released_names.rs") {
            continue;
        }
        let text = fs::read_to_string(root.join(&file)).unwrap();
        let old = Path::new("model/src").join(file.strip_prefix("model/consensus/src").unwrap());
        for line in text.lines().filter(|line| !line.trim().starts_with("//") && !line.contains("released_names::")) {
            assert_eq!(names::line_with_current_names(line, &old), line, "{}", file.display());
        }
    }
}

#[test]
fn a_workspace_with_tables_has_no_stale_patch() {
    assert_eq!(stale(Path::new(WORKSPACE)), Ok(vec![]));
    assert!(stale(workspace_with_files(&[]).path()).unwrap_err().starts_with("there is no mutant in "));
}

#[test]
fn a_patch_may_use_the_names_of_release_0_5() {
    let file = "model/consensus/src/replica/paxos/acceptor.rs";
    let patch = format!(
        "--- a/{file}\n+++ b/{file}\n@@ -1,2 +1,2 @@\n\
         -    fn has_room_for_vote(&self, slot: Slot, entry: &Entry<S::Command>, is_repeated: bool) -> bool {{\n\
         +    fn has_room_for_vote(&self, slot: Slot, entry: &Entry<S::Command>, _: bool) -> bool {{\n         \
         let durable = &self.state.durable;\n"
    );
    let changed = changes(&patch, Path::new(WORKSPACE)).unwrap();
    assert!(changed[0].after.contains("fn may_vote(&self, slot: Slot, entry: &Entry<S::Command>, _: bool)"));
    for rename in renamed::renames() {
        assert!(Path::new(WORKSPACE).join(rename.path).exists(), "there is no {}", rename.path.display());
    }
}
