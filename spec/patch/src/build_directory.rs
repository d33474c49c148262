//! Builds mutants in a copy of the workspace below `target/mutants/`.
//!
//! A file of the copy is written only if its content differs. Its modification time stays the same
//! otherwise, so cargo compiles only what a mutant changed. Third-party crates are not recompiled,
//! because the copy shares their build output with the workspace.

use super::{
    Change,
    mirror::mirror_directory,
    process::{cargo, run},
    write_changes,
};
use std::{
    fs,
    path::{Path, PathBuf},
};

const BUILD_DIRECTORY: &str = "target/mutants";
/// The timeout of a build, which is enough for a cold build on a busy machine.
const BUILD_TIMEOUT_SECONDS: u64 = 1800;

/// The build directory for mutants, with a copy of the workspace. Each workspace has one, which
/// only one process can use at a time.
#[derive(Debug)]
pub struct MutantWorkspace {
    root: PathBuf,
    copy: PathBuf,
    #[allow(clippy::disallowed_types, reason = "only an open file can be locked")]
    _lock: fs::File,
}

impl MutantWorkspace {
    /// Creates or updates the copy of the workspace at `root`. Waits while another process is using
    /// it.
    pub fn open(root: &Path) -> Result<MutantWorkspace, String> {
        let failed = |error| format!("cannot open {BUILD_DIRECTORY}: {error}");
        let root = fs::canonicalize(root).map_err(failed)?;
        let directory = root.join(BUILD_DIRECTORY);
        fs::create_dir_all(&directory).map_err(failed)?;
        let lock = fs::OpenOptions::new().create(true).append(true).open(directory.join("lock")).map_err(failed)?;
        if lock.try_lock().is_err() {
            eprintln!("waiting for another run of mutants in {BUILD_DIRECTORY}");
            lock.lock().map_err(failed)?;
        }
        let workshop = MutantWorkspace { root, copy: directory.join("work"), _lock: lock };
        workshop.restore()?;
        Ok(workshop)
    }

    /// Returns the root of the copy, to which a mutant's changes are applied.
    pub fn copy(&self) -> &Path {
        &self.copy
    }

    /// Resets the copy of the workspace to the original sources, which undoes any mutant's changes.
    pub fn restore(&self) -> Result<(), String> {
        let failed = |error| format!("cannot copy the workspace to {BUILD_DIRECTORY}: {error}");
        mirror_directory(&self.root, &self.copy, true).map_err(failed)
    }

    /// Resets the copy of the workspace to the original sources, and then applies `changes` to it.
    pub fn restore_and_apply_changes(&self, changes: &[Change]) -> Result<(), String> {
        self.restore()?;
        write_changes(changes, &self.copy)
    }

    /// Builds `binaries` from the copy in its current state, and returns their directory. `options`
    /// are passed to cargo. An error is the compiler's first error, on one line.
    pub fn build(&self, binaries: &[&str], options: &[&str]) -> Result<PathBuf, String> {
        let mut cargo = self.cargo_build("short");
        cargo.args(options).args(binaries.iter().flat_map(|binary| ["--bin", binary]));
        let ended = run(&mut cargo, "cargo", BUILD_TIMEOUT_SECONDS)?;
        if ended.status.success() { Ok(self.target().join("debug")) } else { Err(ended.said("error")) }
    }

    /// Builds the test program `name` like [`Self::build`], and returns its path.
    pub fn build_test(&self, name: &str) -> Result<PathBuf, String> {
        self.build(&[], &["--test", name])?;
        // The file's name has a hash, which only cargo's messages tell. Nothing is built again.
        let messages = self.cargo_build("json").args(["--test", name]).output();
        let messages = messages.map_err(|error| format!("cannot run cargo: {error}"))?.stdout;
        let all =
            serde_json::Deserializer::from_slice(&messages).into_iter::<serde_json::Value>().map_while(Result::ok);
        let mut of_test = all.filter(|it| it["target"]["name"] == name);
        let path = of_test.find_map(|it| it["executable"].as_str().map(PathBuf::from));
        path.ok_or_else(|| format!("cargo names no program for the test `{name}`"))
    }

    fn target(&self) -> PathBuf {
        self.root.join(BUILD_DIRECTORY).join("build")
    }

    fn cargo_build(&self, message_format: &str) -> std::process::Command {
        let mut cargo = cargo();
        // Pass `--workspace`, so that dependencies get the same features as in a normal build and
        // need not be recompiled.
        cargo.args(["build", "--quiet", "--locked", "--workspace", "--message-format", message_format]);
        cargo.arg("--target-dir").arg(self.target());
        // Incremental compilation pays off, because consecutive builds differ little.
        cargo.env("CARGO_INCREMENTAL", "1").env("CARGO_TERM_COLOR", "never").current_dir(&self.copy);
        if cfg!(unix) {
            // By default, cargo gives the build output of the copy the same file names as that of
            // the workspace, and would then mistake a mutant for the original. Cargo hashes
            // `RUSTC_WORKSPACE_WRAPPER` into these names, so setting it makes them differ. The
            // wrapper `env` just runs the compiler.
            cargo.env("RUSTC_WORKSPACE_WRAPPER", "env");
            // Share the workspace's `target` directory, unless the caller has chosen another one. A
            // caller may do so because cargo runs only one build at a time in a directory.
            if std::env::var_os("CARGO_BUILD_BUILD_DIR").is_none() {
                cargo.env("CARGO_BUILD_BUILD_DIR", self.root.join("target"));
            }
        }
        cargo
    }
}

#[cfg(test)]
mod tests {
    use super::MutantWorkspace;
    use std::{
        fs,
        path::{Path, PathBuf},
        process::Command,
    };

    #[test]
    #[cfg(unix)]
    fn a_mutant_shares_the_dependencies_of_the_workspace_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let put = |file: &str, text: &str| {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let package = |name: &str| format!("[package]\nname = '{name}'\nedition = '2024'\n");
        let other = directory.path().join("other");
        put("other/Cargo.toml", &package("other"));
        put("other/src/lib.rs", "");
        put("toy/Cargo.toml", &format!("{}[dependencies]\nother.path = '{}'\n", package("toy"), other.display()));
        put("toy/src/main.rs", "use other as _; fn main() { print!(\"original\") }");
        let root = directory.path().join("toy");
        let printed = |directory: &Path| Command::new(directory.join("toy")).output().unwrap().stdout;
        let original = || {
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args(["build", "--quiet", "--target-dir", "target"]).env("CARGO_INCREMENTAL", "1");
            assert!(cargo.current_dir(&root).status().unwrap().success());
            printed(&root.join("target/debug"))
        };
        let library = || {
            let entries = |directory: PathBuf| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
            let files = entries(root.join("target/debug/build/other")).flat_map(|unit| entries(unit.join("out")));
            let libraries = files.filter(|file| file.extension().is_some_and(|extension| extension == "rlib"));
            libraries.map(|file| fs::metadata(file).unwrap().modified().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(original(), b"original");
        let before = library();

        let workshop = MutantWorkspace::open(&root).unwrap();
        fs::write(workshop.copy().join("src/main.rs"), "fn main() { print!(\"mutant\") }").unwrap();
        let built = workshop.build(&["toy"], &[]).unwrap();
        assert_eq!(printed(&built), b"mutant");
        assert!(before.len() == 1 && library() == before && !built.join("build/other").exists());
        assert_eq!(printed(&root.join("target/debug")), b"original");
        assert_eq!(original(), b"original");
    }
}
