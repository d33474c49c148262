//! Reads a file from its disk, past the page cache.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::layout::Source;
use crate::platform;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Direct reads need offsets, lengths and addresses that are multiples of the disk's block size.
const BLOCK: usize = 4096;

pub(crate) struct DirectFile {
    /// `None` if the file system has no direct reads.
    direct: Option<File>,
    cached: File,
}

impl DirectFile {
    pub(crate) fn open(path: &Path) -> io::Result<DirectFile> {
        let direct = platform::open_uncached(path).ok();
        Ok(DirectFile { direct, cached: File::open(path)? })
    }

    /// Drops the pages of the file that are clean and not mapped from the page cache.
    pub(crate) fn evict(&self) -> io::Result<()> {
        platform::evict(&self.cached, 0, 0)
    }
}

impl Source for DirectFile {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        let skipped = at as usize % BLOCK;
        let first = at - skipped as u64;
        let length = (skipped + bytes.len()).next_multiple_of(BLOCK);
        let mut memory = vec![0; length + BLOCK];
        let aligned = memory.as_ptr().align_offset(BLOCK);
        let blocks = &mut memory[aligned..][..length];
        match self.direct.as_ref().map(|file| file.read_at(blocks, first)) {
            Some(Ok(read)) if read < skipped + bytes.len() => return Err(ErrorKind::UnexpectedEof.into()),
            Some(Ok(_)) => bytes.copy_from_slice(&blocks[skipped..][..bytes.len()]),
            Some(Err(error)) if error.kind() != ErrorKind::InvalidInput => return Err(error),
            // This file system refuses the read. If it also refuses the advice, the cache answers.
            _ => {
                let _ = platform::evict(&self.cached, first, length as u64);
                self.cached.read_exact_at(bytes, at)?;
            }
        }
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        self.cached.length()
    }
}
