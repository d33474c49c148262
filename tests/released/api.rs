//! Tests that code written against an earlier release still compiles.
//!
//! `freeze_api.py` made the files in `tests/data/api/`. Never edit them: if one fails, a released
//! item has moved or changed, and it must come back under its old path. Nothing here is run, so the
//! compiler only checks types.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

const HERE: &str = env!("CARGO_MANIFEST_DIR");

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
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    run(cargo.args(arguments.split(' ')).current_dir(Path::new(HERE).join("../..")))
}

/// The compiled dependencies of this package.
struct Libraries {
    /// The metadata of the direct ones, by their names in Rust.
    direct: BTreeMap<String, PathBuf>,
    /// Where the compiler finds the indirect ones. Each has a directory of its own.
    directories: BTreeSet<PathBuf>,
}

/// Asks cargo for the libraries, which are built already.
fn libraries() -> Libraries {
    let program = std::env::current_exe().expect("this test has a path");
    let directory = program.ancestors().nth(5).and_then(Path::file_name).expect("it is in PROFILE/build/*/*/out");
    let profile = if directory == "debug" { "dev".into() } else { directory.to_string_lossy() };
    let messages = cargo(&format!("build --locked --test api --profile {profile} --message-format json"));
    let messages: Vec<Value> = messages.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();

    let tree = cargo("tree --locked --package paxos-released --edges dev --depth 1 --prefix none");
    let libraries = tree.lines().skip(1).map(|line| {
        let (name, rest) = line.split_once(" v").expect("a name and a version");
        let name = name.replace('-', "_");
        let version = rest.split(' ').next().unwrap_or_default();
        let built = messages.iter().filter(|message| {
            message["reason"] == "compiler-artifact"
                && message["target"]["name"] == name
                && message["package_id"].as_str().is_some_and(|id| id.ends_with(version))
        });
        // Build scripts have copies of some libraries. Those are not optimised.
        let built = built.max_by_key(|message| message["profile"]["opt_level"].as_str());
        // A procedural macro has no file of metadata.
        let file =
            built.into_iter().flat_map(files).max_by_key(|file| file.extension().is_some_and(|it| it == "rmeta"));
        (name, file.unwrap_or_else(|| panic!("cargo has not built {line}")).into())
    });
    let directories = messages.iter().flat_map(files).filter_map(Path::parent).map(PathBuf::from).collect();
    Libraries { direct: libraries.collect(), directories }
}

/// The files that a message of cargo reports as built.
fn files(message: &Value) -> impl Iterator<Item = &Path> {
    message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}

/// Type-checks `programs` in `directory`, without generating code. They may use `own_libraries`,
/// which are given with their names and are checked first.
fn type_check(directory: &Path, own_libraries: &[(&str, &str)], programs: &[&str]) {
    static LIBRARIES: LazyLock<Libraries> = LazyLock::new(libraries);
    let mut libraries = LIBRARIES.direct.clone();
    let own_libraries = own_libraries.iter().map(|&(name, source)| ("lib", name, source));
    for (kind, name, source) in own_libraries.chain(programs.iter().map(|&source| ("bin", "program", source))) {
        let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args([source, "--edition=2024", "--emit=metadata", "--cap-lints=allow", "-L", "."]);
        rustc.args(LIBRARIES.directories.iter().map(|directory| format!("-Ldependency={}", directory.display())));
        rustc.args(["--crate-type", kind, "--crate-name", name]);
        // The default feature of the work queue.
        rustc.arg(r#"--cfg=feature="check""#);
        rustc.args(libraries.iter().map(|(name, file)| format!("--extern={name}={}", file.display())));
        run(rustc.env("CARGO_MANIFEST_DIR", directory).current_dir(directory));
        if kind == "lib" {
            libraries.insert(name.into(), format!("lib{name}.rmeta").into());
        }
    }
}

/// Type-checks the examples in the archive of a release, and the `benchmarks` that it also has.
fn examples_compile(release: &str, benchmarks: &[&str]) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let archive = Path::new(HERE).join(format!("../data/api/{release}.tar.xz"));
    run(Command::new("python3").args(["-m", "tarfile", "-e"]).arg(archive).arg(directory.path()));
    let examples = [
        "examples/work_queue/src/bin/check_work_queue.rs",
        "examples/work_queue/src/main.rs",
        "model/examples/counter.rs",
    ];
    type_check(directory.path(), &[("work_queue", "examples/work_queue/src/lib.rs")], &examples);
    if !benchmarks.is_empty() {
        type_check(directory.path(), &[("paxos_harness", "tests/harness/src/lib.rs")], benchmarks);
    }
}

#[test]
fn every_released_item_is_unchanged() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    type_check(directory.path(), &[("items", &format!("{HERE}/../data/api/items.rs"))], &[]);
}

#[test]
fn the_examples_of_4200a16_compile() {
    let benchmarks = ["examples/endurance.rs", "examples/scale.rs", "examples/scaling/main.rs", "examples/traced.rs"];
    examples_compile("4200a16", &benchmarks);
}

#[test]
fn the_examples_of_later_releases_compile() {
    for release in ["d5599a87", "620f5095"] {
        examples_compile(release, &["benches/endurance.rs", "benches/scale.rs", "benches/traced.rs"]);
    }
    for release in ["e40e13b5", "e2cf0c4d", "cef91487"] {
        examples_compile(release, &[]);
    }
}
