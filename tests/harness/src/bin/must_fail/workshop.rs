//! Builds a mutant in a copy of the workspace below `target/fire/`.

use super::mutants::Mutant;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory with the copy.
pub(crate) const COPY: &str = "target/fire/work";
const BUILD: &str = "target/fire/build";

/// Returns the names of the entries in `directory`. `top` says that the directory is the root of
/// the workspace. There, `target`, `data` and hidden entries are left out because they are not
/// sources.
fn names(directory: &Path, top: bool) -> io::Result<BTreeSet<OsString>> {
    let all = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<BTreeSet<_>>>()?;
    let source =
        |name: &OsString| !top || !(name == "target" || name == "data" || name.to_string_lossy().starts_with('.'));
    Ok(all.into_iter().filter(source).collect())
}

/// Makes the directory `to` equal to `from`. Equal files are not touched, so that a build compiles
/// only what the mutant changes.
fn mirror(from: &Path, to: &Path, top: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let wanted = names(from, top)?;
    for name in names(to, top)?.difference(&wanted) {
        let stranger = to.join(name);
        if stranger.is_dir() { fs::remove_dir_all(stranger)? } else { fs::remove_file(stranger)? }
    }
    for name in &wanted {
        let (source, place) = (from.join(name), to.join(name));
        if source.is_dir() {
            mirror(&source, &place, false)?;
        } else {
            let content = fs::read(&source)?;
            if fs::read(&place).ok().as_ref() != Some(&content) {
                fs::write(&place, content)?;
            }
        }
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let told = String::from_utf8_lossy(&output.stderr);
    let why = told.lines().find(|line| line.contains("error")).unwrap_or("it does not say why");
    if output.status.success() { Ok(()) } else { Err(why.chars().take(300).collect()) }
}

/// Builds `programs` with the mutant, and returns the directory with them.
pub(crate) fn build(root: &Path, mutant: &Mutant, programs: &[&str]) -> Result<PathBuf, String> {
    let (copy, target) = (root.join(COPY), root.join(BUILD));
    mirror(root, &copy, true).map_err(|error| format!("the workspace cannot be copied to {COPY}: {error}"))?;
    let patch = fs::read_to_string(&mutant.patch).map_err(|error| format!("its patch cannot be read: {error}"))?;
    mutant_patch::apply(&patch, &copy).map_err(|why| format!("does not apply: {why}"))?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Select the same packages as `tests/harness/run`, whichever programs are needed. Cargo can
    // then use the same builds of the dependencies for all mutants.
    cargo.args(["build", "--quiet", "--locked", "-p", "paxos", "-p", "paxos-spec", "-p", "paxos-harness"]);
    cargo.args(programs.iter().flat_map(|program| ["--bin", program])).arg("--target-dir").arg(&target);
    // A mutant changes a few functions, so most of the build before it can be used again.
    cargo.env("CARGO_INCREMENTAL", "1").env("CARGO_TERM_COLOR", "never").current_dir(&copy);
    run(&mut cargo).map_err(|why| format!("does not build: {why}"))?;
    Ok(target.join("debug"))
}
