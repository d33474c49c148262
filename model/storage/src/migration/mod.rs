//! Reads the journals of earlier store formats, and converts their stores to the present format.
//!
//! The records and their sectors have never changed. But before store format 8, a sector that was
//! never written could be all zeros, and in the present format that is damage. A conversion
//! replaces those zeros with erased sectors, and then records the new format in the database. It
//! moves no record, and until its last step the release that wrote the store can still open it.

use crate::journal::journal_damage_fault;
use crate::recovery::JournalScan;
use crate::sector::{ERASED_HEADER, SectorCodec, erased_sectors};
use crate::{Disk, Fault, Start};
use paxos_consensus::machine::StateMachine;

/// A disk whose store has an earlier format.
pub trait OldDisk<S: StateMachine>: Disk<S> {
    /// Whether the store's format allows unused sectors to be all zeros.
    fn may_have_zeros(&self) -> bool;
    /// Records the present format in the database, and syncs it. The stored state and the start of
    /// the journal stay as they are.
    fn commit_format(&mut self) -> Result<(), Fault>;
}

/// Prepares `file`, the content of a journal whose format allows zeros, for a [`JournalScan`]:
/// replaces the sectors that were never written with erased ones.
///
/// Releases from 0.3.0 on give every unused sector a checksum when they open a journal of any
/// format. So if the journal has an erased sector, its zeros are damage, and they stay.
pub fn erase_unwritten_sectors(file: &mut [u8], sectors: SectorCodec, start: Start) {
    let mut ring = file.chunks_exact(sectors.bytes).take(start.sectors).enumerate();
    if !ring.any(|(at, sector)| sectors.decode(at, sector).is_some_and(|(header, _)| header == ERASED_HEADER)) {
        erase_zeroed_sectors(file, sectors);
    }
}

fn erase_zeroed_sectors(file: &mut [u8], sectors: SectorCodec) {
    for (at, sector) in file.chunks_exact_mut(sectors.bytes).enumerate() {
        if sector.iter().all(|byte| *byte == 0) {
            sector.copy_from_slice(&erased_sectors(sectors, at..at + 1));
        }
    }
}

/// Converts the store on `disk` to the present format. A damaged journal is refused before anything
/// is written. After a crash or any other failure, the conversion can begin again.
pub fn convert<S: StateMachine>(disk: &mut impl OldDisk<S>, sectors: SectorCodec) -> Result<(), Fault> {
    let start = disk.start();
    let found = disk.read()?;
    let mut file = found.clone();
    if disk.may_have_zeros() {
        erase_unwritten_sectors(&mut file, sectors, start);
    }
    let scan = JournalScan::from_file(&file, sectors, start).map_err(journal_damage_fault)?;
    scan.check_remaining_sectors().map_err(journal_damage_fault)?;
    let end = scan.end;
    if disk.may_have_zeros() {
        // Once one erased sector is on the disk, zeros directly after the last record count as
        // damage. So that sector is erased before all others. The records are synced before it,
        // since any of them may exist only in the page cache.
        let ring = ..start.sectors * sectors.bytes;
        write_and_sync(disk, 0, &found[ring])?;
        if end < start.sectors {
            let next = start.sector_index_at(end);
            let erased = erased_sectors(sectors, next..next + 1);
            write_and_sync(disk, next * sectors.bytes, &erased)?;
            file[next * sectors.bytes..][..sectors.bytes].copy_from_slice(&erased);
        }
        erase_zeroed_sectors(&mut file, sectors);
        write_and_sync(disk, 0, &file[ring])?;
    }
    disk.commit_format()
}

fn write_and_sync<S: StateMachine>(disk: &mut impl Disk<S>, at: usize, bytes: &[u8]) -> Result<(), Fault> {
    disk.write(at, bytes)?;
    disk.sync()
}
