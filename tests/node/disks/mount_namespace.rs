//! A private mount namespace, in which a test puts directories on mounts of their own.

use paxos_harness::{first_line, text};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// The mounts end when this is dropped.
pub(crate) struct MountNamespace {
    /// A process that keeps the namespace alive. Its working directory is the test's.
    holder: Child,
}

/// The mode and the checksum of each file, directory and link.
type Tree = BTreeMap<PathBuf, (u32, u32)>;

fn read_tree(path: &Path, tree: &mut Tree) {
    for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
        let found = entry.metadata().unwrap();
        let path = entry.path();
        // Every reader of a store writes to LMDB's reader table, and running nodes to their logs.
        let is_compared =
            found.is_file() && !path.ends_with("lock.mdb") && path.extension().is_none_or(|it| it != "log");
        let bytes = if is_compared { fs::read(&path).unwrap() } else { Vec::new() };
        if found.is_dir() {
            read_tree(&path, tree);
        }
        tree.insert(path, (found.mode(), paxos_runtime::cluster::recovery::digest(&bytes)));
    }
}

impl MountNamespace {
    /// Creates a namespace for commands that run in `directory`. Returns `None`, and says so, if
    /// this machine does not allow it.
    pub(crate) fn new(directory: &Path) -> Option<MountNamespace> {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "cat"]).current_dir(directory);
        let started = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok();
        let namespace = started.map(|holder| MountNamespace { holder }).and_then(|mut namespace| {
            // `cat` answers only once it runs in the new namespace.
            writeln!(namespace.holder.stdin.as_ref()?, "ready").ok()?;
            (first_line(&mut namespace.holder) == "ready\n").then_some(namespace)
        });
        if namespace.is_none() {
            let _ = writeln!(std::io::stderr(), "SKIPPED: `unshare` cannot make namespaces here");
        }
        namespace
    }

    /// Returns a command that runs `command` in the namespace.
    pub(crate) fn enter(&self, command: &Command) -> Command {
        let mut nsenter = Command::new("nsenter");
        nsenter.arg(format!("--target={}", self.holder.id())).args([
            "--user",
            "--mount",
            "--preserve-credentials",
            "--wd",
        ]);
        nsenter.arg(command.get_program()).args(command.get_args()).stdin(Stdio::null());
        nsenter
    }

    /// Runs each of `lines`, which is a program and its arguments.
    #[track_caller]
    pub(crate) fn run(&self, lines: &[&str]) {
        for line in lines {
            let words = Vec::from_iter(line.split(' '));
            self.assert_succeeds(Command::new(words[0]).args(&words[1..]));
        }
    }

    /// Moves the contents of the directory `path`, if any, to a file system of `mib` MiB that is
    /// mounted there.
    pub(crate) fn mount_disk(&self, path: &str, mib: usize) {
        self.run(&[
            &format!("mkdir -p {path}"),
            &format!("mv {path} moving"),
            &format!("mkdir {path}"),
            &format!("mount -t tmpfs -o size={mib}m tmpfs {path}"),
            &format!("cp -a moving/. {path}"),
            "rm -r moving",
        ]);
    }

    /// Returns where the test's own process sees `path` of the namespace.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        Path::new(&format!("/proc/{}/cwd", self.holder.id())).join(path)
    }

    #[track_caller]
    pub(crate) fn assert_succeeds(&self, command: &Command) -> Output {
        let output = self.enter(command).output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
        output
    }

    /// Runs `command`, which must fail with `why` and change nothing below the directory `watched`.
    #[track_caller]
    pub(crate) fn assert_refused(&self, command: &Command, watched: &str, why: &str) {
        let tree = || {
            let mut tree = Tree::new();
            read_tree(&self.path(watched), &mut tree);
            tree
        };
        let before = tree();
        let output = self.enter(command).output().unwrap();
        let printed = text(&output.stderr);
        assert!(output.status.code() == Some(1) && printed.contains(why), "{why:?} is not in: {printed}");
        assert_eq!(tree(), before, "{printed}");
    }
}

impl Drop for MountNamespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
