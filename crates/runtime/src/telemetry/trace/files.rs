//! The files of a trace. They lie in one directory, and each has a bounded length. The oldest are
//! removed when all of them take too much room.

#![allow(clippy::disallowed_types, reason = "a trace is files")]

use crate::util::private_files;
use paxos_model::trace::file::FileName;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// About how many files share the room for a trace.
const FILES: u64 = 16;
/// A file grows at least to this length, unless the life of the node ends before.
const FILE_BYTES_MIN: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Files {
    directory: PathBuf,
    node: u64,
    bytes_max: u64,
    next_life: u64,
    /// The file that is being written. None before the first one, and after an error.
    file: Option<File>,
    path: PathBuf,
    /// The life and the number of the newest file.
    latest: Option<(u64, u64)>,
    /// The length of the present file, in bytes.
    length: u64,
    /// The length at which the present file is full.
    full_at: u64,
    /// The files before the present one, the oldest first, with their lengths.
    earlier: Vec<(PathBuf, u64)>,
}

impl Files {
    /// Finds the files of `node` in `directory`. All of them together may take up to `bytes_max`
    /// bytes.
    pub(super) fn open(directory: &Path, node: u64, bytes_max: u64) -> io::Result<Files> {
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
        Ok(Files {
            directory: directory.into(),
            node,
            bytes_max,
            next_life: found.last().map_or(0, |((life, _), ..)| life + 1),
            file: None,
            path: PathBuf::new(),
            latest: found.last().map(|(numbers, ..)| *numbers),
            length: 0,
            full_at: 0,
            earlier: found.into_iter().map(|(_, path, length)| (path, length)).collect(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The life and the number of the newest file, if there is any.
    pub(super) fn latest(&self) -> Option<(u64, u64)> {
        self.latest
    }

    /// The number of a new life of the node. Each call returns another one.
    pub(super) fn next_life(&mut self) -> u64 {
        self.next_life += 1;
        self.next_life - 1
    }

    /// Goes on in a new file. Removes the oldest files if all of them take too much room.
    pub(super) fn next(&mut self, life: u64, file: u64) -> io::Result<()> {
        if self.file.take().is_some() {
            self.earlier.push((std::mem::take(&mut self.path), self.length));
        }
        let mut total: u64 = self.earlier.iter().map(|(_, length)| length).sum();
        // The file before the new one always stays, because the new one refers to it.
        while total + self.bytes_max / FILES > self.bytes_max && self.earlier.len() > 1 {
            let (path, length) = self.earlier.remove(0);
            // The trace goes on if the file is gone already, or cannot be removed.
            let _ = fs::remove_file(path);
            total -= length;
        }
        let name = FileName { node: self.node, number: (life, file), cut: false };
        let path = self.directory.join(name.to_string());
        match private_files::open(OpenOptions::new().append(true).create_new(true), &path) {
            Ok(opened) => {
                (self.path, self.length, self.file) = (path, 0, Some(opened));
                self.latest = Some((life, file));
                Ok(())
            }
            Err(error) => {
                self.cut_off_earlier();
                Err(error)
            }
        }
    }

    /// Marks the newest of the earlier files: no file tells what happened after it.
    fn cut_off_earlier(&mut self) {
        if let Some((path, length)) = self.earlier.pop() {
            self.earlier.push((cut_off(&path), length));
        }
    }

    /// Sets the current file's size limit from `first`, the length of its first line in bytes. The
    /// lines after it may take the largest of three sizes: `first`, one file's share of the whole
    /// trace (`bytes_max / FILES`), and `FILE_BYTES_MIN`.
    pub(super) fn set_first_line(&mut self, first: u64) {
        self.full_at = first + first.max(self.bytes_max / FILES).max(FILE_BYTES_MIN);
    }

    /// Whether the present file has reached its length.
    pub(super) fn is_full(&self) -> bool {
        self.length >= self.full_at
    }

    /// Closes the present file, and marks that its end could not be written.
    pub(super) fn cut_off(&mut self) {
        if self.file.take().is_none() {
            return;
        }
        if self.length == 0 {
            // The empty file tells nothing, so the mark belongs to the file before it.
            let _ = fs::remove_file(&self.path);
            self.cut_off_earlier();
        } else {
            self.earlier.push((cut_off(&self.path), self.length));
        }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(file) = &mut self.file else { return Err(io::Error::other("there is no file")) };
        file.write_all(bytes)?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}

/// Renames the file `path` to mark that its end could not be written. Returns its new path.
fn cut_off(path: &Path) -> PathBuf {
    let name = path.file_name().and_then(|name| name.to_str()).and_then(FileName::parse);
    let Some(name) = name.filter(|name| !name.cut) else { return path.into() };
    let to = path.with_file_name(FileName { cut: true, ..name }.to_string());
    // If the rename fails too, a replay still detects the gap before the replica's next start.
    if fs::rename(path, &to).is_ok() { to } else { path.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = entries.collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_marked_once_if_the_next_one_cannot_be_created() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = Files::open(directory.path(), 0, 16 << 20).unwrap();
        files.next(0, 0).unwrap();
        files.append(b"{}\n").unwrap();
        for life in [1, 2] {
            let name = FileName { node: 0, number: (life, 0), cut: false };
            fs::create_dir(directory.path().join(name.to_string())).unwrap();
            assert!(files.next(life, 0).is_err(), "something is in the way");
        }
        assert_eq!(names(directory.path())[0], "node0-life000000-file0000-cut.ndjson");
        assert_eq!(files.latest(), Some((0, 0)), "the next one tells that this one was before it");
        files.next(3, 0).unwrap();
        files.append(b"{}\n").unwrap();
        files.next(4, 0).unwrap();
        files.cut_off();
        assert_eq!(files.latest(), Some((4, 0)), "though it is empty, and gone");
        files.next(5, 0).unwrap();
        files.append(b"{}\n").unwrap();
        files.cut_off();
        files.next(6, 0).unwrap();
        files.cut_off();
        let names = names(directory.path());
        assert!(names.iter().all(|name| !name.contains("-cut-cut") && !name.contains("life000004")), "{names:?}");
        for life in [3, 5] {
            assert!(names.contains(&format!("node0-life00000{life}-file0000-cut.ndjson")), "{names:?}");
        }
        assert_eq!(Files::open(directory.path(), 0, 16 << 20).unwrap().next_life(), 6);
    }
}
