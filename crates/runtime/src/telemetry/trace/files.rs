//! Rotates the files of a trace. All files are stored in one directory, and each has a bounded
//! length. The oldest files are deleted when the total size exceeds the limit.

#![allow(clippy::disallowed_types, reason = "a trace is stored in files")]

use crate::util::private_files;
use paxos_consensus::trace::file::FileName;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The approximate number of files that a trace consists of once it has reached its total size
/// limit.
const TARGET_TRACE_FILE_COUNT: u64 = 16;
/// A file is not rotated for its size until it has at least this many bytes. A restart of the
/// replica begins a new file at any size.
const ROTATION_BYTES_MIN: u64 = 1 << 20;

/// A trace file that is no longer written.
#[derive(Debug)]
struct ClosedFile {
    path: PathBuf,
    length: u64,
}

/// Identifies one of a node's trace files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileNumber {
    /// The run of the replica, from one start to the next, that wrote the file.
    pub(super) incarnation: u64,
    /// The position of the file among the files of that run.
    pub(super) sequence: u64,
}

/// Converts to the pair (incarnation, sequence) that is stored in the header of a trace file.
impl From<FileNumber> for (u64, u64) {
    fn from(number: FileNumber) -> Self {
        (number.incarnation, number.sequence)
    }
}

/// The trace files of one node.
#[derive(Debug)]
pub(super) struct TraceFiles {
    directory: PathBuf,
    node: u64,
    bytes_max: u64,
    next_incarnation: u64,
    /// The file that is being written. `None` before the first file, and after an error.
    file: Option<File>,
    path: PathBuf,
    /// Identifies the newest file. `None` if the node has no trace file yet.
    latest: Option<FileNumber>,
    /// The length of the current file, in bytes.
    length: u64,
    /// The length at which the current file is full.
    full_at: u64,
    /// The files before the current one, oldest first.
    closed_files: Vec<ClosedFile>,
}

impl TraceFiles {
    /// Finds the files of `node` in `directory`. All of them together may take up to `bytes_max`
    /// bytes.
    pub(super) fn open(directory: &Path, node: u64, bytes_max: u64) -> io::Result<TraceFiles> {
        private_files::create_directory(directory)?;
        private_files::adopt(directory, |name| FileName::parse(name).is_some())?;
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str().and_then(FileName::parse).filter(|name| name.node == node) {
                found.push((name.number, entry.path(), entry.metadata()?.len()));
            }
        }
        found.sort();
        Ok(TraceFiles {
            directory: directory.into(),
            node,
            bytes_max,
            next_incarnation: found.last().map_or(0, |((incarnation, _), ..)| incarnation + 1),
            file: None,
            path: PathBuf::new(),
            latest: found.last().map(|&((incarnation, sequence), ..)| FileNumber { incarnation, sequence }),
            length: 0,
            full_at: 0,
            closed_files: found.into_iter().map(|(_, path, length)| ClosedFile { path, length }).collect(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the number of the newest file, if there is a file.
    pub(super) fn latest_file_number(&self) -> Option<FileNumber> {
        self.latest
    }

    /// Returns an unused incarnation number. Each start of the replica begins a new incarnation.
    pub(super) fn next_incarnation(&mut self) -> u64 {
        self.next_incarnation += 1;
        self.next_incarnation - 1
    }

    /// Starts a new file. First deletes the oldest files if the total size would exceed the limit.
    pub(super) fn start_file(&mut self, incarnation: u64, file: u64) -> io::Result<()> {
        if self.file.take().is_some() {
            self.closed_files.push(ClosedFile { path: std::mem::take(&mut self.path), length: self.length });
        }
        let mut total: u64 = self.closed_files.iter().map(|closed| closed.length).sum();
        // Never delete the most recent file, because the new file's header names it as its
        // predecessor.
        while total + self.bytes_max / TARGET_TRACE_FILE_COUNT > self.bytes_max && self.closed_files.len() > 1 {
            let ClosedFile { path, length } = self.closed_files.remove(0);
            // Tracing continues even if the file is already gone or cannot be deleted.
            let _ = fs::remove_file(path);
            total -= length;
        }
        let name = FileName { node: self.node, number: (incarnation, file), cut: false };
        let path = self.directory.join(name.to_string());
        match private_files::open(OpenOptions::new().append(true).create_new(true), &path) {
            Ok(opened) => {
                self.path = path;
                self.length = 0;
                self.file = Some(opened);
                self.latest = Some(FileNumber { incarnation, sequence: file });
                Ok(())
            }
            Err(error) => {
                self.mark_last_closed_incomplete();
                Err(error)
            }
        }
    }

    /// Marks the newest closed file as incomplete, because the events after it are not recorded.
    fn mark_last_closed_incomplete(&mut self) {
        if let Some(ClosedFile { path, length }) = self.closed_files.pop() {
            self.closed_files.push(ClosedFile { path: rename_as_incomplete(&path), length });
        }
    }

    /// Sets the size at which the current file is rotated. After its first line, the file may grow
    /// by its share of the trace's total size limit, but at least by `ROTATION_BYTES_MIN` and at
    /// least by the length of that first line.
    pub(super) fn set_rotation_threshold(&mut self, first_line_bytes: u64) {
        self.full_at =
            first_line_bytes + first_line_bytes.max(self.bytes_max / TARGET_TRACE_FILE_COUNT).max(ROTATION_BYTES_MIN);
    }

    /// Returns whether the current file has reached its size limit.
    pub(super) fn is_full(&self) -> bool {
        self.length >= self.full_at
    }

    /// Closes the current file after a write error, and marks it as incomplete.
    pub(super) fn mark_incomplete(&mut self) {
        if self.file.take().is_none() {
            return;
        }
        if self.length == 0 {
            // An empty file records nothing, so delete it and mark the previous file instead.
            let _ = fs::remove_file(&self.path);
            self.mark_last_closed_incomplete();
        } else {
            self.closed_files.push(ClosedFile { path: rename_as_incomplete(&self.path), length: self.length });
        }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(file) = &mut self.file else {
            return Err(io::Error::other("cannot append to the trace: no trace file is open"));
        };
        file.write_all(bytes)?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}

/// Renames the file `path` to mark it as incomplete. Returns its new path.
fn rename_as_incomplete(path: &Path) -> PathBuf {
    let name = path.file_name().and_then(|name| name.to_str()).and_then(FileName::parse);
    let Some(name) = name.filter(|name| !name.cut) else { return path.into() };
    let to = path.with_file_name(FileName { cut: true, ..name }.to_string());
    // If the rename fails, the file stays unmarked. `check replay` still detects that events are
    // missing before the replica's next start.
    if fs::rename(path, &to).is_ok() { to } else { path.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted_file_names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = entries.collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_marked_incomplete_once_if_the_next_one_cannot_be_created() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = TraceFiles::open(directory.path(), 0, 16 << 20).unwrap();
        files.start_file(0, 0).unwrap();
        files.append(b"{}\n").unwrap();
        for incarnation in [1, 2] {
            let name = FileName { node: 0, number: (incarnation, 0), cut: false };
            fs::create_dir(directory.path().join(name.to_string())).unwrap();
            assert!(files.start_file(incarnation, 0).is_err(), "a directory already has the name of the file");
        }
        assert_eq!(sorted_file_names(directory.path())[0], "node0-life000000-file0000-cut.ndjson");
        assert_eq!(
            files.latest_file_number(),
            Some(FileNumber { incarnation: 0, sequence: 0 }),
            "the next file will name this one as its predecessor"
        );
        files.start_file(3, 0).unwrap();
        files.append(b"{}\n").unwrap();
        files.start_file(4, 0).unwrap();
        files.mark_incomplete();
        assert_eq!(
            files.latest_file_number(),
            Some(FileNumber { incarnation: 4, sequence: 0 }),
            "even though the file was empty and has been deleted"
        );
        files.start_file(5, 0).unwrap();
        files.append(b"{}\n").unwrap();
        files.mark_incomplete();
        files.start_file(6, 0).unwrap();
        files.mark_incomplete();
        let names = sorted_file_names(directory.path());
        assert!(names.iter().all(|name| !name.contains("-cut-cut") && !name.contains("life000004")), "{names:?}");
        for incarnation in [3, 5] {
            assert!(names.contains(&format!("node0-life00000{incarnation}-file0000-cut.ndjson")), "{names:?}");
        }
        assert_eq!(TraceFiles::open(directory.path(), 0, 16 << 20).unwrap().next_incarnation(), 6);
    }
}
