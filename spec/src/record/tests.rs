use super::{FILE, STORE, Status, fingerprint, read, status, verify, write};
use crate::report::samples;
use std::{fs, path::Path};

const LOCK: &str = r#"
[[package]]
name = "paxos-model"
version = "0.1.0"
dependencies = ["paxos-consensus", "paxos-store"]
[[package]]
name = "paxos-consensus"
version = "0.1.0"
dependencies = ["imbl", "tokio"]
[[package]]
name = "paxos-store"
version = "0.1.0"
dependencies = ["paxos-consensus", "twice 2.0.0"]
[[package]]
name = "paxos-rules"
version = "0.1.0"
dependencies = ["paxos-engine", "paxos-model"]
[[package]]
name = "paxos-engine"
version = "0.1.0"
dependencies = ["actor-step"]
[[package]]
name = "actor-step"
version = "0.1.0"
[[package]]
name = "imbl"
version = "7.0.0"
checksum = "aa"
[[package]]
name = "twice"
version = "1.0.0"
checksum = "bb"
[[package]]
name = "twice"
version = "2.0.0"
checksum = "cc"
[[package]]
name = "tokio"
version = "1.0.0"
checksum = "dd"
"#;

fn workspace() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    put(root.path(), "Cargo.toml", "[workspace.dependencies]\nimbl = '7'\ntokio = '1'\n[profile.dev]\nopt-level = 2\n");
    put(root.path(), "Cargo.lock", LOCK);
    put(root.path(), "model/Cargo.toml", "[dependencies]\npaxos-consensus = '1'\npaxos-store = '1'\n");
    let consensus = "[dependencies]\nimbl.workspace = true\n[dev-dependencies]\ntokio.workspace = true\n";
    put(root.path(), "model/consensus/Cargo.toml", consensus);
    put(root.path(), "model/store/Cargo.toml", "[dependencies]\ntwice = '2'\n");
    put(root.path(), "model/src/lib.rs", "pub use paxos_store as mvcc;");
    put(root.path(), "model/store/src/range.rs", "fn range() { fail(\"no such key\") }");
    put(root.path(), "spec/rules/src/store/mod.rs", "fn leases() {}");
    for package in ["crates/step", "spec/engine", "spec/rules", "spec"] {
        put(root.path(), &format!("{package}/Cargo.toml"), "[dependencies]\n");
    }
    put(root.path(), "model/consensus/src/replica/acceptor.rs", "/// Votes.\nfn acceptor() {} // comment");
    put(root.path(), "model/consensus/src/replica/notes.txt", "// notes");
    put(root.path(), "crates/step/src/lib.rs", "fn step() {}");
    put(root.path(), "spec/engine/src/lib.rs", "fn engine() {}");
    put(root.path(), "spec/rules/src/scopes/mod.rs", "const SCOPES: &str = \"// scopes\";");
    put(root.path(), "spec/src/report/table.rs", "fn table() {}");
    root
}

fn put(root: &Path, file: &str, text: &str) {
    let path = root.join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

#[test]
fn whatever_can_change_a_verdict_changes_the_digest_and_nothing_else_does() {
    let root = workspace();
    let digest = || fingerprint(root.path()).unwrap().digest;
    let first = digest();
    assert_eq!(first.len(), 64);
    let change = |file: &str, from: &str, to: &str, counts: bool| {
        let before = fs::read_to_string(root.path().join(file)).unwrap();
        assert!(before.contains(from), "{file} has no {from}");
        put(root.path(), file, &before.replacen(from, to, 1));
        assert_eq!(digest() != first, counts, "{file}: {from} to {to}");
        put(root.path(), file, &before);
        assert_eq!(digest(), first);
    };
    change("model/consensus/src/replica/acceptor.rs", "acceptor", "other", true);
    change("model/consensus/src/replica/notes.txt", "notes", "other", true);
    change("model/store/src/range.rs", "range", "other", true);
    change("model/store/src/range.rs", "no such key", "not found", true);
    change("crates/step/src/lib.rs", "step", "other", true);
    change("spec/engine/src/lib.rs", "engine", "other", true);
    change("spec/rules/src/scopes/mod.rs", "// scopes", "// other", true);
    change("Cargo.lock", "checksum = \"aa\"", "checksum = \"ab\"", true);
    change("Cargo.lock", "checksum = \"cc\"", "checksum = \"ab\"", true);
    change("Cargo.toml", "imbl = '7'", "imbl = { version = '7', features = ['serde'] }", true);
    change("Cargo.toml", "opt-level = 2", "overflow-checks = false", true);
    change("model/Cargo.toml", "[dependencies]", "[features]\na = []\n[dependencies]", true);
    change("model/consensus/src/replica/acceptor.rs", "Votes", "Casts a vote", false);
    change("model/consensus/src/replica/acceptor.rs", "comment", "corrected", false);
    // The next four changes must leave the digest unchanged, because they cannot affect the check.
    // They concern a crate version that the check does not use, a dependency of tests, and
    // code that only prints results.
    change("Cargo.lock", "checksum = \"bb\"", "checksum = \"ab\"", false);
    change("Cargo.lock", "checksum = \"dd\"", "checksum = \"ab\"", false);
    change("Cargo.toml", "tokio = '1'", "tokio = '2'", false);
    change("spec/src/report/table.rs", "table", "other", false);

    fs::rename(
        root.path().join("model/consensus/src/replica/acceptor.rs"),
        root.path().join("model/consensus/src/acceptor.rs"),
    )
    .unwrap();
    assert_ne!(digest(), first, "a file that moved");
}

#[test]
fn the_protocol_is_the_model_with_what_it_depends_on() {
    let root = workspace();
    let protocol = || fingerprint(root.path()).unwrap().protocol;
    let first = protocol();
    for (file, from, to, counts) in [
        ("model/consensus/src/replica/acceptor.rs", "acceptor", "other", true),
        ("model/store/src/range.rs", "range", "other", true),
        ("model/src/lib.rs", "mvcc", "other", true),
        ("crates/step/src/lib.rs", "step", "other", true),
        ("model/Cargo.toml", "[dependencies]", "[features]\na = []\n[dependencies]", true),
        ("Cargo.toml", "imbl = '7'", "imbl = { version = '7', features = ['serde'] }", true),
        // `paxos-digest` demands the versions of dependencies, and a program has its own profile.
        ("Cargo.lock", "checksum = \"cc\"", "checksum = \"ab\"", false),
        ("Cargo.toml", "opt-level = 2", "opt-level = 1", false),
        ("spec/engine/src/lib.rs", "engine", "other", false),
        ("spec/rules/src/scopes/mod.rs", "scopes", "other", false),
        ("spec/Cargo.toml", "[dependencies]", "[features]\na = []\n[dependencies]", false),
        ("Cargo.lock", "checksum = \"dd\"", "checksum = \"ab\"", false),
    ] {
        let before = fs::read_to_string(root.path().join(file)).unwrap();
        put(root.path(), file, &before.replacen(from, to, 1));
        assert_eq!(protocol() != first, counts, "{file}: {from} to {to}");
        put(root.path(), file, &before);
    }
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

    put(root.path(), "model/consensus/src/replica/acceptor.rs", "fn changed() {}");
    let changed = fingerprint(root.path()).unwrap();
    assert_eq!(status(root.path(), &changed), differs(&["sources, dependencies or features"]));
    let mut other = now.clone();
    other.compiler = "another".into();
    assert_eq!(status(root.path(), &other), differs(&["the compiler"]));
}

#[test]
fn the_larger_scopes_are_recorded_as_long_as_the_sources_are_the_same() {
    let root = workspace();
    let now = fingerprint(root.path()).unwrap();
    let (scopes, mut larger) = ([samples::report("one")], [samples::report("large")]);
    let differs = |what: &str| Ok(Status::Differs { what: vec![what.into()] });
    write(root.path(), &now, &scopes, None).unwrap();
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), differs("the counts of large"));
    write(root.path(), &now, &scopes, Some(&larger)).unwrap();
    write(root.path(), &now, &scopes, None).unwrap();
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), Ok(Status::Matches));
    assert_eq!(verify(root.path(), &now, &scopes, None, true), Ok(Status::Matches));
    larger[0].unique_states += 1;
    assert_eq!(verify(root.path(), &now, &scopes, Some(&larger), true), differs("the counts of large"));

    put(root.path(), "model/consensus/src/replica/acceptor.rs", "fn changed() {}");
    let changed = fingerprint(root.path()).unwrap();
    write(root.path(), &changed, &scopes, None).unwrap();
    larger[0].unique_states -= 1;
    assert_eq!(verify(root.path(), &changed, &scopes, Some(&larger), true), differs("the counts of large"));
}

#[test]
fn a_larger_scope_stays_in_the_record_until_the_code_that_it_runs_changes() {
    let (of_consensus, of_store) = ("five-replicas", "watches-longer");
    for (file, from, to, kept) in [
        ("model/consensus/src/replica/acceptor.rs", "acceptor", "other", &[][..]),
        ("spec/engine/src/lib.rs", "engine", "other", &[]),
        ("Cargo.lock", "checksum = \"aa\"", "checksum = \"ab\"", &[]),
        ("model/store/src/range.rs", "range", "other", &[of_consensus]),
        ("model/store/Cargo.toml", "twice = '2'", "", &[of_consensus]),
        ("spec/rules/src/store/mod.rs", "leases", "other", &[of_consensus]),
        ("Cargo.lock", "checksum = \"cc\"", "checksum = \"ab\"", &[of_consensus]),
        ("model/store/src/range.rs", "no such key", "not found", &[of_consensus, of_store]),
        ("Cargo.lock", "0.1.0", "0.2.0", &[of_consensus, of_store]),
    ] {
        let workspace = workspace();
        let root = workspace.path();
        write(root, &fingerprint(root).unwrap(), &[], Some(&[of_consensus, of_store].map(samples::report))).unwrap();
        put(root, file, &fs::read_to_string(root.join(file)).unwrap().replace(from, to));
        write(root, &fingerprint(root).unwrap(), &[], None).unwrap();
        let larger = read(root).unwrap().unwrap().record.larger;
        assert_eq!(larger.iter().map(|scope| &scope.name).collect::<Vec<_>>(), kept, "{file}: {from} to {to}");
    }
}

/// The record and the deep jobs rely on this when they keep results after a change of the store.
#[test]
fn only_the_scopes_of_the_store_use_the_store() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut pending = vec![root.join("spec/rules/src"), root.join("spec/engine/src")];
    let mut users = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() && !STORE.iter().any(|store| path.ends_with(store)) {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.is_file() {
            let code = paxos_digest::code::code(&fs::read_to_string(&path).unwrap()).unwrap();
            let uses = ["mvcc", "Mvcc", "paxos_store", "level_2", " store ::", " storage ::"]
                .iter()
                .any(|name| code.contains(name));
            users.extend(uses.then(|| path.strip_prefix(&root).unwrap().display().to_string()));
        }
    }
    users.sort();
    // These two only list the scopes of the store beside the others.
    assert_eq!(users, ["spec/rules/src/scopes/mod.rs", "spec/rules/src/scopes/standalone.rs"]);
}

#[test]
fn what_cannot_be_read_is_said_in_one_line() {
    let root = workspace();
    let now = fingerprint(root.path()).unwrap();
    put(root.path(), FILE, "{");
    let error = status(root.path(), &now).unwrap_err();
    assert!(error.starts_with("spec/record.json is not a record: ") && !error.contains('\n'), "{error}");
    put(root.path(), "model/consensus/src/replica/acceptor.rs", "fn acceptor() {\n    \"\n}");
    let error = fingerprint(root.path()).unwrap_err();
    assert_eq!(error, "model/consensus/src/replica/acceptor.rs: line 2 is not Rust");
    put(root.path(), "model/consensus/src/replica/acceptor.rs", "fn acceptor() {}");
    fs::remove_file(root.path().join("Cargo.lock")).unwrap();
    let error = fingerprint(root.path()).unwrap_err();
    assert!(error.starts_with("cannot read Cargo.lock: ") && !error.contains('\n'), "{error}");
}
