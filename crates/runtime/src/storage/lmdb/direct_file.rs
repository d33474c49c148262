//! Reads a file directly from the disk, bypassing the page cache.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::layout::FileReader;
use crate::platform;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Direct reads need offsets, lengths and addresses that are multiples of the disk's block size.
const DIRECT_IO_ALIGNMENT_BYTES: usize = 4096;

pub(crate) struct DirectIoFile {
    /// `None` if the file system does not support direct I/O.
    direct: Option<File>,
    cached: File,
}

impl DirectIoFile {
    pub(crate) fn open(path: &Path) -> io::Result<DirectIoFile> {
        let direct = platform::open_uncached(path).ok();
        Ok(DirectIoFile { direct, cached: File::open(path)? })
    }

    /// Evicts the file's clean, unmapped pages from the page cache.
    pub(crate) fn evict_from_page_cache(&self) -> io::Result<()> {
        platform::evict_from_page_cache(&self.cached, 0, 0)
    }
}

impl FileReader for DirectIoFile {
    fn read_bytes(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let skipped = offset as usize % DIRECT_IO_ALIGNMENT_BYTES;
        let aligned_offset = offset - skipped as u64;
        let length = (skipped + bytes.len()).next_multiple_of(DIRECT_IO_ALIGNMENT_BYTES);
        let mut memory = vec![0; length + DIRECT_IO_ALIGNMENT_BYTES];
        let aligned = memory.as_ptr().align_offset(DIRECT_IO_ALIGNMENT_BYTES);
        let blocks = &mut memory[aligned..][..length];
        match self.direct.as_ref().map(|file| file.read_at(blocks, aligned_offset)) {
            Some(Ok(read)) if read < skipped + bytes.len() => return Err(ErrorKind::UnexpectedEof.into()),
            Some(Ok(_)) => bytes.copy_from_slice(&blocks[skipped..][..bytes.len()]),
            Some(Err(error)) if error.kind() != ErrorKind::InvalidInput => return Err(error),
            // The file system does not support direct reads. Evict the range and read it normally.
            // If the eviction fails too, the data comes from the page cache.
            _ => {
                let _ = platform::evict_from_page_cache(&self.cached, aligned_offset, length as u64);
                self.cached.read_exact_at(bytes, offset)?;
            }
        }
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        self.cached.length()
    }
}
