//! Tests which changes affect the digests, and how the record is written and verified.

use super::{FILE, Status, built, fingerprint, status, verify, write};
use crate::cli::tests::put;
use crate::report::samples;
use std::{fs, path::Path};

fn workspace() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    put(root.path(), "model/storage/src/lib.rs", "fn journal() {}");
    put(root.path(), "model/store/src/range.rs", "fn range() { fail(\"no such key\") }");
    put(root.path(), "spec/rules/src/store/mod.rs", "fn leases() {}");
    put(root.path(), "model/consensus/src/replica/paxos/acceptor.rs", "/// Votes.\nfn acceptor() {} // comment");
    put(root.path(), "model/consensus/src/replica/notes.txt", "// notes");
    put(root.path(), "crates/step/src/lib.rs", "fn step() {}");
    put(root.path(), "spec/agreement/src/lib.rs", "fn agreement() {}");
    put(root.path(), "spec/engine/src/lib.rs", "fn engine() {}");
    put(root.path(), "spec/src/rules/scopes/mod.rs", "const SCOPES: &str = \"// scopes\";");
    put(root.path(), "spec/src/report/table.rs", "fn table() {}");
    root
}

#[test]
fn only_the_code_of_the_model_and_of_its_check_changes_the_digests() {
    let first = fingerprint(workspace().path()).unwrap();
    for (file, text, in_digest, in_protocol) in [
        ("model/consensus/src/replica/paxos/acceptor.rs", "fn other() {}", true, true),
        ("model/consensus/src/replica/notes.txt", "// other", true, true),
        ("model/store/src/range.rs", "fn range() { fail(\"not found\") }", true, true),
        ("model/store/src/new.rs", "", true, true),
        ("model/storage/src/lib.rs", "", true, true),
        ("crates/step/src/lib.rs", "", true, true),
        ("spec/rules/src/store/mod.rs", "", true, false),
        ("spec/agreement/src/lib.rs", "", true, false),
        ("spec/engine/src/lib.rs", "", true, false),
        ("spec/src/rules/scopes/mod.rs", "const SCOPES: &str = \"// other\";", true, false),
        ("model/consensus/src/replica/paxos/acceptor.rs", "/// Casts a vote.\nfn acceptor() {}", false, false),
        ("model/storage/src/.lib.rs.swp", "", false, false),
        ("spec/src/report/table.rs", "", false, false),
        ("Cargo.lock", "version = 4", false, false),
        ("Cargo.toml", "profile.dev.opt-level = 3", false, false),
    ] {
        let root = workspace();
        put(root.path(), file, text);
        let now = fingerprint(root.path()).unwrap();
        assert_eq!((now.digest != first.digest, now.protocol != first.protocol), (in_digest, in_protocol), "{file}");
    }
    let root = workspace();
    fs::rename(root.path().join("model/storage/src/lib.rs"), root.path().join("model/storage/src/moved.rs")).unwrap();
    assert_ne!(fingerprint(root.path()), Ok(first), "a file that moved");
}

#[test]
fn the_checker_knows_what_was_compiled_into_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    assert_eq!(built::digests_for(&root, true).map(|built| built.fingerprint), fingerprint(&root));
    assert!(built::digests_for(&root, false).unwrap_err().contains("overflow-checks"));
}

#[test]
fn a_record_matches_its_own_run_and_says_what_differs() {
    let root = workspace();
    let now = fingerprint(root.path()).unwrap();
    let mut scopes = vec![samples::report("one"), samples::report("two")];
    assert_eq!(status(root.path(), &now), Ok(Status::Missing));
    write(root.path(), &now, &scopes, None).unwrap();
    assert_eq!(status(root.path(), &now), Ok(Status::Matches));
    assert_eq!(verify(root.path(), &now, &scopes, None, true), Ok(Status::Matches));

    scopes[0].depth += 1;
    scopes[0].seconds += 1.0;
    assert_eq!(verify(root.path(), &now, &scopes, None, true), Ok(Status::Matches), "depth and time are not recorded");
    scopes[1].unique_states += 1;
    scopes.push(samples::report("three"));
    let differs = |what: &[&str]| Ok(Status::Differs { what: what.iter().map(|w| (*w).to_string()).collect() });
    assert_eq!(verify(root.path(), &now, &scopes, None, true), differs(&["the counts of three", "the counts of two"]));

    put(root.path(), "model/consensus/src/replica/paxos/acceptor.rs", "fn changed() {}");
    let changed = fingerprint(root.path()).unwrap();
    assert_eq!(status(root.path(), &changed), differs(&["the sources (`check --record` renews it)"]));
    let mut other = now.clone();
    other.compiler = "another".into();
    assert_eq!(status(root.path(), &other), Ok(Status::Matches));
}

#[test]
fn the_larger_scopes_are_recorded_as_long_as_the_sources_are_the_same() {
    let root = workspace();
    let now = fingerprint(root.path()).unwrap();
    let scopes = [samples::report("one")];
    let mut larger = [samples::report("large")];
    let differs = |what: &str| Ok(Status::Differs { what: vec![what.into()] });
    write(root.path(), &now, &scopes, None).unwrap();
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), differs("the counts of large"));
    write(root.path(), &now, &scopes, Some(&larger)).unwrap();
    write(root.path(), &now, &scopes, None).unwrap();
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), Ok(Status::Matches));
    assert_eq!(verify(root.path(), &now, &scopes, None, true), Ok(Status::Matches));
    larger[0].unique_states += 1;
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), differs("the counts of large"));

    put(root.path(), "model/consensus/src/replica/paxos/acceptor.rs", "fn changed() {}");
    let changed = fingerprint(root.path()).unwrap();
    write(root.path(), &changed, &scopes, None).unwrap();
    larger[0].unique_states -= 1;
    assert_eq!(verify(root.path(), &changed, &scopes, Some(&larger), true), differs("the counts of large"));
}

#[test]
fn an_unreadable_record_or_source_is_reported_in_one_line() {
    let root = workspace();
    let now = fingerprint(root.path()).unwrap();
    put(root.path(), FILE, "{");
    let error = status(root.path(), &now).unwrap_err();
    assert!(error.starts_with("spec/record.json is not a record: ") && !error.contains('\n'), "{error}");
    put(root.path(), "model/consensus/src/replica/paxos/acceptor.rs", "fn acceptor() {\n    \"\n}");
    let error = fingerprint(root.path()).unwrap_err();
    assert_eq!(error, "paxos-consensus: src/replica/paxos/acceptor.rs: line 2 is not Rust");
}

#[test]
fn the_record_counts_the_methods_of_default_and_larger_scopes() {
    let root = workspace();
    let default = ["hole", "store-seeded", "store-seeded-wide", "store-users"].map(samples::report);
    let larger = [samples::report("one-step-from-anywhere-owners")];
    write(root.path(), &fingerprint(root.path()).unwrap(), &default, Some(&larger)).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&fs::read(root.path().join(FILE)).unwrap()).unwrap();
    assert_eq!(["inductive", "seeded"].map(|method| record[method].as_u64()), [1, 2].map(Some));
}
