//! The faults of simulated disks, below the journal and LMDB.
//!
//! Nodes write real files, and [`system`](super::system) shows this module each write and each
//! sync. It keeps the previous contents of unsynced sectors, so that a power cut can put
//! some of them back. Changes of directories and of file lengths are always durable.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::journal;
use crate::random::Random;
use libc::c_int;
use paxos_runtime::host;
use paxos_simulation::Machine;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::IpAddr;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

const SECTOR_BYTES: u64 = 512;

/// What happens instead of the next sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncFault {
    /// The process is killed. Its writes stay in the page cache.
    Kill,
    PowerCut,
    /// The sync fails with an I/O error.
    Error,
}

struct Disk {
    machine: Arc<Machine>,
    /// Whether the power may be cut, so that unsynced writes must be tracked.
    may_lose_power: bool,
    has_lost_power: bool,
    next_sync: Option<SyncFault>,
    /// How many faults are in force that let every write fail.
    write_faults: u32,
    /// The files that have unsynced writes, by inode.
    unsynced: BTreeMap<u64, UnsyncedFile>,
}

struct UnsyncedFile {
    file: File,
    /// The durable contents of each sector that was written, by its offset.
    sectors: BTreeMap<u64, Vec<u8>>,
}

thread_local! {
    static DISKS: RefCell<BTreeMap<IpAddr, Disk>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn attach(machine: &Arc<Machine>, may_lose_power: bool) {
    let disk = Disk {
        machine: machine.clone(),
        may_lose_power,
        has_lost_power: false,
        next_sync: None,
        write_faults: 0,
        unsynced: BTreeMap::new(),
    };
    DISKS.with_borrow_mut(|disks| disks.insert(machine.address(), disk));
}

fn with_disk<T>(machine: &Machine, work: impl FnOnce(&mut Disk) -> T) -> T {
    DISKS.with_borrow_mut(|disks| work(disks.get_mut(&machine.address()).expect("every member has a disk")))
}

/// Calls `work` with the disk of the caller's machine. Does nothing for the simulator's own files.
fn with_callers_disk(work: impl FnOnce(&mut Disk) -> Result<(), c_int>) -> Result<(), c_int> {
    let Some(host) = host::simulated() else { return Ok(()) };
    DISKS.with(|disks| match disks.try_borrow_mut().as_mut().ok().and_then(|disks| disks.get_mut(&host.address())) {
        // A process that has just been killed runs until its next `await`, and must change nothing.
        Some(disk) if !disk.machine.is_running() => Err(libc::EIO),
        Some(disk) => work(disk),
        None => Ok(()),
    })
}

/// Sets what happens instead of the machine's next sync. Returns what was set before, unless that
/// has happened.
pub(super) fn set_next_sync(machine: &Machine, fault: Option<SyncFault>) -> Option<SyncFault> {
    with_disk(machine, |disk| std::mem::replace(&mut disk.next_sync, fault))
}

/// Begins or ends a fault that lets every write fail for lack of space.
pub(super) fn count_write_faults(machine: &Machine, change: i32) {
    with_disk(machine, |disk| disk.write_faults = disk.write_faults.strict_add_signed(change));
}

pub(super) fn cut_power(machine: &Machine) {
    with_disk(machine, Disk::cut_power);
}

/// If the machine has lost power, undoes some of its unsynced writes. Its process must have ended.
pub(super) fn tear_unsynced_writes(machine: &Machine, random: &mut Random) {
    with_disk(machine, |disk| {
        if !std::mem::take(&mut disk.has_lost_power) {
            return;
        }
        let lost_percent = *random.pick(&[20, 50, 100]);
        // Inode numbers differ from run to run, so they must not decide the order of the draws.
        let seed = random.next_u64();
        for UnsyncedFile { file, sectors } in std::mem::take(&mut disk.unsynced).into_values() {
            let length = file.metadata().expect("an open file has a length").len();
            let is_lost = |offset: u64| offset < length && Random::new(seed, offset).percent(lost_percent);
            for (offset, durable) in sectors.iter().filter(|(offset, _)| is_lost(**offset)) {
                let within_file = &durable[..durable.len().min((length - offset) as usize)];
                file.write_all_at(within_file, *offset).expect("the temporary directory is writable");
                journal::count("sectors lost in a power cut");
            }
        }
    });
}

impl Disk {
    fn cut_power(&mut self) {
        self.has_lost_power = true;
        self.machine.cut_power();
    }

    fn remember_sectors(&mut self, descriptor: c_int, inode: u64, written: Range<u64>) {
        let unsynced = self.unsynced.entry(inode).or_insert_with(|| {
            let file = File::options().read(true).write(true).open(path_of(descriptor));
            UnsyncedFile { file: file.expect("an open file can be opened again"), sectors: BTreeMap::new() }
        });
        let first = written.start / SECTOR_BYTES * SECTOR_BYTES;
        // What lies beyond the end of the file stays zero.
        let mut contents = vec![0; (written.end - first).next_multiple_of(SECTOR_BYTES) as usize];
        unsynced.file.read_at(&mut contents, first).expect("the temporary directory is readable");
        let offsets = (first..).step_by(SECTOR_BYTES as usize);
        for (offset, sector) in offsets.zip(contents.chunks(SECTOR_BYTES as usize)) {
            unsynced.sectors.entry(offset).or_insert_with(|| sector.to_vec());
        }
    }
}

fn path_of(descriptor: c_int) -> String {
    format!("/proc/self/fd/{descriptor}")
}

/// Whether each write through `descriptor` is synced by itself, as those of LMDB's meta pages are.
fn syncs_each_write(descriptor: c_int) -> bool {
    #[allow(unsafe_code, reason = "the standard library cannot read the flags of a descriptor")]
    // SAFETY: the call takes no pointer.
    let flags = unsafe { libc::fcntl(descriptor, libc::F_GETFL) };
    flags & libc::O_DSYNC != 0
}

/// Prepares for a write of the bytes in the range `written`. The error is the write's `errno`.
pub(super) fn before_write(descriptor: c_int, written: Range<u64>) -> Result<(), c_int> {
    with_callers_disk(|disk| {
        if disk.write_faults > 0 {
            journal::count("writes without space");
            return Err(libc::ENOSPC);
        }
        let free_bytes = disk.machine.free_bytes();
        if free_bytes.is_none() && !disk.may_lose_power {
            return Ok(());
        }
        let Ok(metadata) = fs::metadata(path_of(descriptor)) else { return Ok(()) };
        if free_bytes.is_some_and(|free| written.end > metadata.len() + free) {
            journal::count("writes without space");
            return Err(libc::ENOSPC);
        }
        if disk.may_lose_power && metadata.is_file() && !syncs_each_write(descriptor) {
            disk.remember_sectors(descriptor, metadata.ino(), written);
        }
        Ok(())
    })
}

/// Simulates a sync. The error is its `errno`.
pub(super) fn sync(descriptor: c_int) -> Result<(), c_int> {
    with_callers_disk(|disk| {
        match disk.next_sync.take() {
            Some(SyncFault::Kill) => disk.machine.kill(),
            Some(SyncFault::PowerCut) => disk.cut_power(),
            Some(SyncFault::Error) => {}
            None => {
                if !disk.unsynced.is_empty() {
                    fs::metadata(path_of(descriptor)).into_iter().for_each(|it| drop(disk.unsynced.remove(&it.ino())));
                }
                return Ok(());
            }
        }
        journal::count("syncs interrupted");
        Err(libc::EIO)
    })
}
