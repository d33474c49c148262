//! Builds and locates the workspace's binaries, such as `node`, `kv` and `check`, and controls
//! their child processes.

use crate::until;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};
use std::sync::Once;

/// The directory in which Cargo puts binaries, such as `target/debug`.
///
/// Cargo puts examples into its subdirectory `examples`, and tests deeper below it.
pub fn directory() -> PathBuf {
    let program = std::env::current_exe().expect("this program has a path");
    let parent = program.parent().expect("a program lies in a directory");
    let above_examples = parent.parent().filter(|_| parent.ends_with("examples"));
    profile_directory_of_test(&program).or(above_examples).unwrap_or(parent).to_path_buf()
}

/// Returns `PROFILE` if `program` lies in `PROFILE/build/PACKAGE/HASH/out`, where Cargo runs tests.
fn profile_directory_of_test(program: &Path) -> Option<&Path> {
    let build = program.ancestors().nth(4).filter(|it| it.ends_with("build"))?;
    build.parent().filter(|_| program.parent().is_some_and(|it| it.ends_with("out")))
}

/// The directory of the workspace, with the sources that this binary was built from.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate lies in tests/harness")
}

/// The path of a binary of the package `paxos`.
///
/// A command such as `cargo test --test node` builds no binary of another package. In a test, this
/// function therefore builds the binaries first. Otherwise the test might run an outdated node.
pub fn program(name: &str) -> PathBuf {
    static BUILT: Once = Once::new();
    if is_test() {
        BUILT.call_once(|| build(&["node", "paxos-etcd", "kv", "logcat"]).expect("the binaries can be built"));
    }
    directory().join(name)
}

fn is_test() -> bool {
    std::env::current_exe().is_ok_and(|this| profile_directory_of_test(&this).is_some())
}

/// The path of `check`, which replays traces.
///
/// `check` belongs to package `paxos-spec`. Cargo does not build it when only the tests of another
/// package are run, so this function does. It is always the dev build, which is optimised, and
/// compiles several times faster than a release build.
pub fn check() -> PathBuf {
    static BUILT: Once = Once::new();
    let directory = directory().with_file_name("debug");
    // Like `cargo replay`. The traces of a test are too short to repay the longer build.
    let options: &[&str] = if is_test() { &[] } else { &["--config=profile.dev.package.paxos-spec.opt-level=1"] };
    BUILT.call_once(|| build_into(&directory, &["check"], options).expect("`check` can be built"));
    directory.join("check")
}

/// Builds binaries of the workspace into [`directory`], with the profile of the running one.
pub fn build(binaries: &[&str]) -> Result<(), String> {
    build_into(&directory(), binaries, &[])
}

fn build_into(directory: &Path, binaries: &[&str], options: &[&str]) -> Result<(), String> {
    let profile = directory.file_name().and_then(|name| name.to_str()).expect("a directory for each profile");
    let mut cargo = mutant_patch::cargo();
    cargo.args(["build", "--quiet", "--locked", "--profile", if profile == "debug" { "dev" } else { profile }]);
    cargo.arg("--target-dir").arg(directory.parent().expect("a profile's directory is in the target directory"));
    cargo.args(binaries.iter().flat_map(|binary| ["--bin", binary])).args(options).current_dir(workspace());
    let status = cargo.status().map_err(|error| format!("cannot run cargo: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("cannot build {}", binaries.join(", "))) }
}

/// Runs `kv` against `endpoints`. Returns its exit status, its output, and its error output.
pub fn kv(endpoints: &[String], arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(program("kv"));
    for endpoint in endpoints {
        command.arg(format!("--endpoint=http://{endpoint}"));
    }
    let Output { status, stdout, stderr } = command.args(arguments).output().expect("kv runs");
    (status.code().expect("kv ends by itself"), text(&stdout), text(&stderr))
}

/// Output of a program as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The first line that a child process prints. Its standard output must be piped.
pub fn first_line(child: &mut Child) -> String {
    let mut line = String::new();
    let stdout = child.stdout.take().expect("the output is piped");
    BufReader::new(stdout).read_line(&mut line).expect("the output can be read");
    line
}

/// Waits until a child process ends.
pub fn wait(mut child: Child) -> ExitStatus {
    until("the process to end", || child.try_wait().expect("a child can be awaited"))
}

/// Sends a signal, such as `TERM`, to a child process.
pub fn send_signal(child: &Child, signal: &str) {
    let sent = Command::new("kill").arg(format!("-{signal}")).arg(child.id().to_string()).status();
    assert!(sent.expect("there is a kill command").success());
}

/// Suspends a child process, and waits until all its threads have stopped.
pub fn suspend(child: &Child) {
    suspend_process(child.id());
}

/// Like [`suspend`], for the child process with the ID `pid`.
pub fn suspend_process(pid: u32) {
    let sent = Command::new("kill").args(["-STOP", &pid.to_string()]).status();
    assert!(sent.expect("there is a kill command").success());
    let threads = format!("/proc/{pid}/task");
    let stopped = |thread: std::io::Result<std::fs::DirEntry>| {
        let stat = std::fs::read_to_string(thread.ok()?.path().join("stat")).ok()?;
        stat.rsplit_once(')')?.1.trim_start().starts_with('T').then_some(())
    };
    until("all threads to stop", || {
        std::fs::read_dir(&threads).ok()?.all(|thread| stopped(thread).is_some()).then_some(())
    });
}

/// Copies the data directory `from` of a node that is stopped or suspended. `to` must not exist.
pub fn copy_data(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).status();
    assert!(copied.expect("there is a cp command").success(), "{} cannot be copied", from.display());
}
