//! The format of the journal's sectors. A record occupies one or more sectors, and never shares one
//! with another record.
//!
//! | bytes | content, little-endian |
//! |---|---|
//! | 0 to 4 | CRC-32 of the disk ID, the sector's index in the file, and its other bytes |
//! | 4 to 12 | the *base*: the number of the database transaction that last emptied the journal |
//! | 12 to 16 | number of the record, from 0 |
//! | 16 to 20 | index of the sector in its record, from 0 |
//! | 20 to 24 | number of sectors in the record |
//! | 24 to 28 | number of bytes of the record in this sector; the sector ends with zeros |
//!
//! An unused sector is *erased*: it holds an empty record of base 0. So every sector has a
//! checksum, and a sector of zeros is damaged.

use std::ops::Range;

const HEADER_BYTES: usize = 28;

/// The header of a journal sector. The table at the top of this file explains the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SectorHeader {
    pub(crate) base: u64,
    pub(crate) record: u32,
    pub(crate) index: u32,
    pub(crate) sectors: u32,
}

/// The header of an unused sector.
pub(crate) const ERASED_HEADER: SectorHeader = SectorHeader { base: 0, record: 0, index: 0, sectors: 1 };

/// Encodes and decodes the sectors of one journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SectorCodec {
    /// The ID of the data directory. Each checksum covers it, so that sectors of another
    /// directory's journal are rejected.
    pub store: u128,
    /// The size of a sector, in bytes.
    pub bytes: usize,
}

impl SectorCodec {
    /// Returns the number of record bytes that fit in one sector.
    pub(crate) fn payload_capacity_bytes(self) -> usize {
        self.bytes - HEADER_BYTES
    }

    /// Encodes the sector with the index `sector_index`, and appends it to `buffer`.
    pub(crate) fn encode(self, sector_index: usize, header: SectorHeader, payload: &[u8], buffer: &mut Vec<u8>) {
        let begin = buffer.len();
        buffer.extend_from_slice(&[0; 4]);
        buffer.extend_from_slice(&header.base.to_le_bytes());
        for field in [header.record, header.index, header.sectors, payload.len() as u32] {
            buffer.extend_from_slice(&field.to_le_bytes());
        }
        buffer.extend_from_slice(payload);
        buffer.resize(begin + self.bytes, 0);
        let sum = self.checksum(sector_index, &buffer[begin..]);
        buffer[begin..begin + 4].copy_from_slice(&sum);
    }

    /// Decodes a sector into its header and payload. Returns `None` if it is not intact.
    pub(crate) fn decode(self, sector_index: usize, sector: &[u8]) -> Option<(SectorHeader, &[u8])> {
        let number = |offset: usize| u32::from_le_bytes(sector[offset..offset + 4].try_into().expect("four bytes"));
        let base = u64::from_le_bytes(sector[4..12].try_into().expect("eight bytes"));
        let header = SectorHeader { base, record: number(12), index: number(16), sectors: number(20) };
        let payload = sector[HEADER_BYTES..].get(..number(24) as usize)?;
        // Comparing the index with the sector count rejects a sector of all zeros, even if its
        // checksum happens to be 0.
        (sector[..4] == self.checksum(sector_index, sector) && header.index < header.sectors)
            .then_some((header, payload))
    }

    /// Whether the header and the checksum of `sector` are valid. `sector_index` is its position in
    /// the journal file, which the checksum also covers.
    pub fn is_intact(self, sector_index: usize, sector: &[u8]) -> bool {
        self.decode(sector_index, sector).is_some()
    }

    fn checksum(self, sector_index: usize, sector: &[u8]) -> [u8; 4] {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.store.to_le_bytes());
        hasher.update(&(sector_index as u64).to_le_bytes());
        hasher.update(&sector[4..]);
        hasher.finalize().to_le_bytes()
    }
}

/// Returns the bytes of the erased sectors with these `indexes` in the file.
pub fn erased_sectors(sectors: SectorCodec, indexes: Range<usize>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(indexes.len() * sectors.bytes);
    indexes.for_each(|at| sectors.encode(at, ERASED_HEADER, &[], &mut bytes));
    bytes
}

/// Whether `sector`, which may be of any journal or cut short, names no base, and so is no part of
/// a record.
pub fn is_unused(sector: &[u8]) -> bool {
    sector.iter().take(12).skip(4).all(|byte| *byte == 0)
}
