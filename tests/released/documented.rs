//! Tests that programs which follow the manual still compile.
//!
//! `programs/` has copies of the example and of the manual's Rust code, as of commit `cb1b2054`.
//! Edit one only for a change that the changelog lists under "Breaking". Nothing here is run, so
//! the compiler only checks types, which saves the minutes that a model checker takes to build.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released");
/// The crates that the programs use.
const CRATES: &str =
    "paxos paxos_client paxos_embed paxos_simulation paxos_spec serde serde_json tempfile tokio tracing_subscriber";

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Runs cargo in the workspace's root, where it chooses the features that `cargo test` chose.
fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    // Cargo sets these for a test. `ring` is built again whenever one of them differs.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR"
        }) {
            cargo.env_remove(name);
        }
    }
    run(cargo.args(arguments.split(' ')).current_dir(Path::new(HERE).join("../..")))
}

/// The compiled libraries.
struct Libraries {
    /// The metadata of [`CRATES`], by name.
    direct: BTreeMap<String, PathBuf>,
    /// Where the compiler finds their dependencies. Each has a directory of its own.
    directories: BTreeSet<PathBuf>,
}

/// Asks cargo for the libraries, which are built already.
fn libraries() -> Libraries {
    let program = std::env::current_exe().expect("this test has a path");
    let directory = program.ancestors().nth(5).and_then(Path::file_name).expect("it is in PROFILE/build/*/*/out");
    let profile = if directory == "debug" { "dev".into() } else { directory.to_string_lossy() };
    let messages = cargo(&format!("build --locked --lib --test documented --profile {profile} --message-format json"));
    let messages: Vec<Value> = messages.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();

    let libraries = CRATES.split(' ').map(|name| {
        let built = messages.iter().filter(|message| {
            let target = &message["target"];
            message["reason"] == "compiler-artifact" && target["name"] == name && target["kind"][0] == "lib"
        });
        // Build scripts have copies of some libraries. Those are not optimised.
        let built = built.max_by_key(|message| message["profile"]["opt_level"].as_str());
        let file =
            built.into_iter().flat_map(files).max_by_key(|file| file.extension().is_some_and(|it| it == "rmeta"));
        (name.to_owned(), file.unwrap_or_else(|| panic!("cargo has not built {name}")).into())
    });
    let directories = messages.iter().flat_map(files).filter_map(Path::parent).map(PathBuf::from).collect();
    Libraries { direct: libraries.collect(), directories }
}

/// The files that a message of cargo reports as built.
fn files(message: &Value) -> impl Iterator<Item = &Path> {
    message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}

#[test]
fn programs_that_follow_the_manual_compile() {
    let libraries = libraries();
    let output = tempfile::tempdir().expect("a temporary directory");
    let type_check = |source: &str, flags: &[&str]| {
        let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.arg(Path::new(HERE).join("programs").join(source)).args(flags);
        rustc.args(["--edition=2024", "--emit=metadata", "--cap-lints=allow", "-L", "."]);
        // The default feature of the work queue.
        rustc.arg(r#"--cfg=feature="check""#);
        rustc.args(libraries.directories.iter().map(|directory| format!("-Ldependency={}", directory.display())));
        rustc.args(libraries.direct.iter().map(|(name, file)| format!("--extern={name}={}", file.display())));
        run(rustc.current_dir(&output));
    };

    type_check("work_queue/src/lib.rs", &["--crate-type=lib", "--crate-name=work_queue"]);
    type_check("work_queue/src/lib.rs", &["--test"]);
    type_check("work_queue/src/main.rs", &["--extern=work_queue"]);
    type_check("work_queue/src/bin/check_work_queue.rs", &["--extern=work_queue"]);
    type_check("work_queue/tests/simulated.rs", &["--extern=work_queue", "--test"]);

    let files = std::fs::read_dir(Path::new(HERE).join("programs")).expect("the directory can be read");
    for file in files.map(|file| file.expect("a file").path()).filter(|file| file.is_file()) {
        type_check(file.to_str().expect("the path is text"), &[]);
    }
}
