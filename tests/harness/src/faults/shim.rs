//! Controls the disk and the wall clock of a node's process. A small library, `shim.c`, is loaded
//! into that process and replaces some system calls. Through a shared file, this module tells the
//! library which faults to cause.

#![allow(clippy::disallowed_types, reason = "the node's process shares this file")]

use std::fs::File;
use std::io;
use std::net::SocketAddrV4;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = include_str!("shim.c");
/// The byte offsets of the fields in the file that is shared with the node's process. They must
/// match `struct words` in `shim.c`.
const DELAY_US: u64 = 0;
const SYNCS_FAIL: u64 = 4;
const FULL: u64 = 8;
const JOURNAL_ALONE: u64 = 12;
const WALL_MS: u64 = 16;
const HITS: u64 = 24;
const HELD: u64 = 32;
const WRITTEN: u64 = 40;
const ROUTES: u64 = 48;
const LENGTH: u64 = ROUTES + 8 * 12;

/// Redirects what a node sends to the address `peer` to the proxy's address `link`.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub peer: SocketAddrV4,
    pub link: SocketAddrV4,
}

pub struct Shim {
    library: PathBuf,
    path: PathBuf,
    file: File,
}

impl Shim {
    /// Compiles the library into `directory`, and returns its path.
    pub fn build(directory: &Path) -> io::Result<PathBuf> {
        let source = directory.join("shim.c");
        let library = directory.join("shim.so");
        std::fs::write(&source, SOURCE)?;
        let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
        let output =
            compiler.args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl").output()?;
        let failure = || io::Error::other(format!("shim.c: {}", String::from_utf8_lossy(&output.stderr)));
        if output.status.success() { Ok(library) } else { Err(failure()) }
    }

    pub fn new(library: &Path, path: &Path) -> io::Result<Shim> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        file.set_len(LENGTH)?;
        Ok(Shim { library: library.into(), path: path.into(), file })
    }

    pub fn preload(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("PAXOS_FAULTS_SHIM", &self.path);
    }

    /// Installs the routes that lead the node's messages through the proxy.
    pub fn route(&mut self, routes: &[Route]) -> io::Result<()> {
        let bytes = |address: &SocketAddrV4| address.port().to_be_bytes().into_iter().chain(address.ip().octets());
        let bytes: Vec<u8> = routes.iter().flat_map(|route| [&route.peer, &route.link]).flat_map(bytes).collect();
        assert!(ROUTES + bytes.len() as u64 <= LENGTH, "too many peers");
        self.file.write_all_at(&bytes, ROUTES)
    }

    pub fn delay_us(&mut self, delay: u32) -> io::Result<()> {
        self.file.write_all_at(&delay.to_ne_bytes(), DELAY_US)
    }

    pub fn syncs_fail(&mut self, fail: bool) -> io::Result<()> {
        const INPUT_OUTPUT: u32 = 5;
        self.file.write_all_at(&0u32.to_ne_bytes(), JOURNAL_ALONE)?;
        self.file.write_all_at(&if fail { INPUT_OUTPUT } else { 0 }.to_ne_bytes(), SYNCS_FAIL)
    }

    /// Lets syncs of the journal fail with the system's error number `error`. All other syncs
    /// succeed.
    pub fn journal_syncs_fail(&mut self, error: u32) -> io::Result<()> {
        self.file.write_all_at(&1u32.to_ne_bytes(), JOURNAL_ALONE)?;
        self.file.write_all_at(&error.to_ne_bytes(), SYNCS_FAIL)
    }

    pub fn full(&mut self, full: bool) -> io::Result<()> {
        self.file.write_all_at(&u32::from(full).to_ne_bytes(), FULL)
    }

    /// Makes only the writes of LMDB's meta pages fail for lack of space.
    pub fn meta_full(&mut self) -> io::Result<()> {
        self.file.write_all_at(&2u32.to_ne_bytes(), FULL)
    }

    /// Sets how far the wall clock is ahead, in milliseconds.
    pub fn wall_ms(&mut self, offset: i64) -> io::Result<()> {
        self.file.write_all_at(&offset.to_ne_bytes(), WALL_MS)
    }

    fn read(&self, at: u64) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, at)?;
        Ok(u64::from_ne_bytes(bytes))
    }

    /// How many system calls of the node met a fault so far.
    pub fn hits(&self) -> io::Result<u64> {
        self.read(HITS)
    }

    /// Returns how many unsynced disk writes were undone because the node was killed or a sync
    /// failed.
    pub fn undone(&self) -> io::Result<u64> {
        Ok(self.read(HELD)?.saturating_sub(self.read(WRITTEN)?))
    }
}
