//! Marks the source directory of a recovery as retired, and finds the directory that has replaced a
//! retired one.
//!
//! The marker has the same text in every release. The server writes the command that starts the new
//! node, and the library writes the path of the new directory.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::recovery::RETIREMENT_MARKER_FILE;
use crate::identity::predecessors::PredecessorFile;
use crate::storage::location::is_same_file;
use crate::storage::space::full_disk::is_disk_full_error;
use crate::storage::space::reserve;
use crate::storage::{BOOTSTRAP_FILE, STORE_FILE, identity_in, resolve_data_directory};
use crate::util::private_files::{self, NewFile};
use crate::util::text_file;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The name prefix of the directories to which `--force-new-cluster` moves the stores that it
/// replaces. They are inside etcd's `member` directory.
pub const REPLACED_STORE_DIRECTORY_PREFIX: &str = "before-recovery";

/// Durably writes the marker with `text` into the directory `data`, even if its disk is full: that
/// is a common reason to recover to another disk.
pub fn write_retirement_marker(data: &Path, text: &str) -> io::Result<()> {
    let path = data.join(RETIREMENT_MARKER_FILE);
    if text_file::read_bytes(&path).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(());
    }
    let write = || {
        let mut file = NewFile::in_data_directory(&path)?;
        file.write_all(text.as_bytes())?;
        file.finish(true)
    };
    let mut written = write();
    if written.as_ref().is_err_and(is_disk_full_error) && reserve::delete(data) {
        written = write();
    }
    if written.as_ref().is_err_and(is_disk_full_error) && !path.exists() {
        // An empty file takes no block. It does not name the successor, but it retires the store.
        private_files::open(File::options().write(true).create_new(true), &path)?.sync_all()?;
        return File::open(data)?.sync_all();
    }
    written
}

/// Splits `command` into words, as a shell does. It is quoted by [`crate::advice::shell_quote`].
fn shell_words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut characters = command.chars();
    while let Some(character) = characters.next() {
        match character {
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => word.extend(characters.next()),
            ' ' | '\n' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    words
}

/// Returns the new directory that the `text` of a marker names.
pub fn directory_in_marker(text: &str) -> Option<PathBuf> {
    if let Some(path) = text.strip_suffix('\n').filter(|path| path.starts_with('/')) {
        return Some(path.into());
    }
    let is_option = |word: &String| word == "--data" || word == "--data-dir";
    shell_words(text).into_iter().skip_while(|word| !is_option(word)).nth(1).map(PathBuf::from)
}

/// Whether the store in `newer` was recovered from the one in `older`, directly or not. If `older`
/// is too damaged to tell, any recovered store counts.
fn is_recovered_from(newer: &Path, older: &Path) -> bool {
    let ancestors = PredecessorFile::open(newer).get().survivor_disk_ids();
    newer.join(STORE_FILE).exists()
        && !ancestors.is_empty()
        && identity_in(older).ok().is_none_or(|identity| ancestors.contains(&identity.store.0))
}

/// The newest directory in the chain of recoveries that began with a retired directory. It is
/// displayed as a sentence for the operator.
pub struct Successor {
    /// The newest directory that still has its store.
    pub present: Option<PathBuf>,
    /// A still newer directory, which no longer has its store.
    pub missing: Option<PathBuf>,
    /// The text of the newest marker, unless it is empty or unreadable.
    pub command: Option<String>,
}

impl Successor {
    /// Returns `None` unless a recovery has replaced the store in `data`. Changes no file.
    pub fn find(data: &Path) -> Option<Successor> {
        let mut found = Successor { present: None, missing: None, command: None };
        let mut visited = Vec::new();
        let mut store = data.to_owned();
        while let Some((directory, command)) = Successor::next_after(&store) {
            found.command = command;
            visited.push(store.clone());
            let Some(directory) = directory else { break };
            let newer = resolve_data_directory(&directory);
            // Directories can be renamed, so a marker may name one that now has another store.
            if visited.iter().any(|older| is_same_file(older, &newer)) || !is_recovered_from(&newer, &store) {
                found.missing = Some(directory);
                break;
            }
            found.present = Some(directory);
            store = newer;
        }
        (!visited.is_empty()).then_some(found)
    }

    /// If one recovery has replaced `store`, returns its directory and its command, as far as they
    /// are known.
    fn next_after(store: &Path) -> Option<(Option<PathBuf>, Option<String>)> {
        let marker = store.join(RETIREMENT_MARKER_FILE);
        if marker.exists() {
            let text = text_file::read_to_string(marker).ok().filter(|text| !text.is_empty());
            return Some((text.as_deref().and_then(directory_in_marker), text));
        }
        // `--force-new-cluster` writes no marker. It renames the store that it replaces.
        let store = std::path::absolute(store).ok()?;
        let is_set_aside = store.file_name()?.to_string_lossy().starts_with(REPLACED_STORE_DIRECTORY_PREFIX);
        let newer = store.with_file_name("paxos");
        (is_set_aside && newer.join(BOOTSTRAP_FILE).exists() && is_recovered_from(&newer, &store))
            .then_some((Some(newer), None))
    }
}

impl fmt::Display for Successor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.missing, &self.present) {
            (None, Some(present)) => write!(f, "The newer data is in {}", present.display()),
            (None, None) => write!(f, "The file `{RETIREMENT_MARKER_FILE}` does not say where the newer data is"),
            (Some(missing), present) => {
                write!(
                    f,
                    "The newer data was in {}, but is not there now: it may have been moved, or its disk may not be \
                     mounted",
                    missing.display()
                )?;
                present.iter().try_for_each(|it| write!(f, ". The newest data that is left is in {}", it.display()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::advice::shell_quote;

    #[test]
    fn every_kind_of_marker_names_its_directory() {
        for path in ["/var/lib/new", "/mnt/it's --data new\\ 2"] {
            let quoted = shell_quote(path);
            for marker in [
                format!("paxos-node join --cluster a --node 0 --data {quoted} --config /etc/paxos.json"),
                format!("paxos-etcd ITS-OTHER-FLAGS --data-dir {quoted}"),
                format!("{path}\n"),
            ] {
                assert_eq!(directory_in_marker(&marker), Some(path.into()), "{marker}");
            }
        }
        assert_eq!(["", "node join --data"].map(directory_in_marker), [None, None]);
    }
}
