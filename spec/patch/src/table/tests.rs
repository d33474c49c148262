use super::read_all_mutant_tables;
use std::{fs, path::Path};

const ACCEPTOR_SOURCE: &str = "\
fn accept(
    ballot: Ballot,
) {
    // Without `self.vote();` nothing is decided.
    if ballot < self.promised {
        return;
    }
    self.vote();
}

fn prepare(ballot: Ballot) {
    if ballot < self.promised {
        self.refuse(ballot);
    }
}
";
const TABLE_HEADER: &str = "file = 'acceptor.rs'\n[[mutant]]\nname = 'bug'\nbug = 'b'\nfrom = 'f'\n";

/// Returns the new texts of the files that the first mutant of `table` changes.
fn apply_first_mutant(table: &str) -> Result<Vec<String>, String> {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("mutants/replica")).unwrap();
    for (file, text) in [("acceptor.rs", ACCEPTOR_SOURCE), ("other.rs", "a(1);"), ("mutants/replica/a.toml", table)] {
        fs::write(root.path().join(file), text).unwrap();
    }
    let changes = read_all_mutant_tables(root.path(), "mutants")?[0].changes(root.path())?;
    Ok(changes.into_iter().map(|change| change.after).collect())
}

fn edit_toml(find: &str, replace: &str) -> String {
    format!("find = '''{find}'''\nreplace = '''{replace}'''\n")
}

#[test]
fn an_edit_ignores_layout_and_comments_and_keeps_those_around_the_change() {
    for (find, replace, old, new) in [
        ("self . vote ( ) ;", "", "    self.vote();", "    "),
        ("self.vote();", "self.vote(); again();", "    self.vote();", "    self.vote(); again();"),
        ("self.vote();", "first(); self.vote();", "    self.vote();", "    first(); self.vote();"),
        ("self.refuse(\n    ballot, // why\n)", "drop(ballot)", "self.refuse(ballot)", "drop(ballot)"),
        ("accept(ballot: Ballot,) { if ballot <", "accept(ballot: Ballot,) { if ballot <=", "< self", "<= self"),
        ("accept(ballot: Ballot)", "accept()", "accept(\n    ballot: Ballot,\n)", "accept()"),
    ] {
        let expected = ACCEPTOR_SOURCE.replacen(old, new, 1);
        assert_eq!(
            apply_first_mutant(&(TABLE_HEADER.to_owned() + &edit_toml(find, replace))),
            Ok(vec![expected]),
            "{find}"
        );
    }
}

#[test]
fn a_mutant_may_have_several_edits_in_several_files() {
    let edits = [
        edit_toml("refuse", "vote"),
        edit_toml("self.vote()", "self.wait()"),
        edit_toml("1", "2") + "file = 'other.rs'",
    ];
    let table = edits.iter().fold(TABLE_HEADER.to_owned(), |table, edit| table + "[[mutant.edit]]\n" + edit);
    let expected = ACCEPTOR_SOURCE.replace("    self.vote", "    self.wait").replace("refuse", "vote");
    assert_eq!(apply_first_mutant(&table), Ok(vec![expected, "a(2);".into()]));
}

#[test]
fn an_error_is_one_line_with_the_table_the_mutant_and_the_cause() {
    let twice = format!("[[mutant.edit]]\n{}", edit_toml("return", "panic!()")).repeat(2);
    let second = edit_toml("return", "") + TABLE_HEADER.split_once('\n').unwrap().1 + &edit_toml("return", "");
    let elsewhere = |file| format!("[[mutant.edit]]\nfile = '{file}'\n{}", edit_toml("a", "b"));
    for (keys, expected) in [
        (edit_toml("ballot >\n self", ""), ": mutant `bug`: `find` matches no code of acceptor.rs: `ballot > self`"),
        (edit_toml("self.promise", ""), ": mutant `bug`: `find` matches no code"),
        (edit_toml("// Without", ""), ": mutant `bug`: `find` matches no code"),
        (edit_toml("if ballot", ""), ": mutant `bug`: `find` matches lines 5, 12 of acceptor.rs: `if ballot`"),
        (edit_toml("return;", "return ; // same"), ": mutant `bug`: `replace` changes no code"),
        (twice.clone(), ": mutant `bug`: two edits change line 6 of acceptor.rs"),
        (edit_toml("a", "b") + &twice, ": mutant `bug`: give either `find` and `replace`, or"),
        ("find = 'return'".into(), ": mutant `bug`: give either"),
        (elsewhere("gone.rs"), ": mutant `bug`: there is no source file gone.rs"),
        (elsewhere("../other.rs"), ": mutant `bug`: `file` must be a path from the root"),
        (second, ": mutant `bug`: a mutant in mutants/replica/a.toml has this name too"),
        ("scop = 'a'".into(), ":6: unknown field `scop`"),
    ] {
        let error = apply_first_mutant(&(TABLE_HEADER.to_owned() + &keys)).unwrap_err();
        assert!(error.starts_with(&format!("mutants/replica/a.toml{expected}")) && !error.contains('\n'), "{error}");
    }
}

#[test]
fn each_mutant_of_the_workspace_applies() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let mut errors = Vec::new();
    for directory in ["spec/mutants", "tests/faults/mutants"] {
        let entries = read_all_mutant_tables(root, directory).unwrap();
        assert!(!entries.is_empty(), "{directory} has no mutant");
        errors.extend(entries.iter().filter_map(|entry| entry.changes(root).err()));
    }
    assert!(errors.is_empty(), "update these mutants to match the current code:\n{}", errors.join("\n"));
}
