//! Backups of a state machine, and their file format.
//!
//! A backup file consists of [`FILE_MAGIC`], a body, and the CRC-32 of both. The body is encoded
//! with `postcard`. It holds the state machine's name, its version and the feature level, then
//! `Some((place, item))` for each item, and finally `None`.

use crate::Hosted;
use crate::shared::SharedMachine;
use crate::{Error, Handle};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_runtime::util::private_files::NewFile;
use std::fs;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::Path;
use std::sync::Arc;

const FILE_MAGIC: &[u8] = b"paxos-embed backup 1\n";

/// A saved state, from which [`Node::restore`](crate::Node::restore) creates a new cluster.
#[derive(Clone, Debug)]
pub struct Backup<M> {
    pub(crate) state: Arc<M>,
    /// The feature level (version of operations and formats) of `state`. A restored cluster starts
    /// at this level or above, so that the state machine's `raise_level` is never called twice for
    /// the same level.
    pub(crate) level: u32,
}

impl<M: Hosted> Handle<M> {
    /// Returns a backup that contains every write acknowledged before this call. Has the same cost
    /// as [`Handle::state`].
    pub async fn backup(&self) -> Result<Backup<M>, Error> {
        loop {
            let level = self.feature_level();
            let state = self.state().await?;
            // Retry if the cluster's feature level was raised during the read, because the level
            // that was read before might then not match the state.
            if level == self.feature_level() {
                return Ok(Backup { state, level });
            }
        }
    }
}

impl<M: Hosted> Backup<M> {
    /// Creates a backup from a state that you have built or saved yourself. The state must be at
    /// the machine's highest feature level.
    pub fn of(state: impl Into<Arc<M>>) -> Self {
        Backup { state: state.into(), level: M::highest_level() }
    }

    /// Returns the saved state.
    pub fn state(&self) -> &M {
        &self.state
    }

    /// Writes and syncs the file `path`, which only its owner may read. An existing file is
    /// replaced atomically. This function blocks, so do not call it on a tokio worker thread.
    pub fn save(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let save = || {
            SharedMachine::check_snapshot(
                &Executor { machine: SharedMachine(self.state.clone().into()), ..Executor::default() },
                &Executor::default(),
            )
            .map_err(invalid_data)?;
            let mut file = BufWriter::new(NewFile::create_for_user_given_path(path.as_ref())?);
            let mut checksum = crc32fast::Hasher::new();
            let mut write = |bytes: Result<Vec<u8>, postcard::SerializerError<_, _>>| {
                let bytes = bytes.map_err(invalid_data)?;
                checksum.update(&bytes);
                file.write_all(&bytes)
            };
            write(postcard::serialize_with_flavor(&(M::NAME, M::VERSION, self.level), FILE_MAGIC.to_vec()))?;
            for (place, item) in self.state.items(None) {
                write(postcard::to_vec(&Some((place, item))))?;
            }
            write(postcard::to_vec(&None::<()>))?;
            file.write_all(&checksum.finalize().to_le_bytes())?;
            file.into_inner()?.finish(true)
        };
        let is_special = path.as_ref().metadata().is_ok_and(|metadata| !metadata.is_file());
        with_path_in_error(
            path.as_ref(),
            if is_special {
                Err(invalid_data("cannot save the backup: the path is not a regular file"))
            } else {
                save()
            },
        )
    }

    /// Reads the backup file `path`. Fails if the file is incomplete or damaged. This function
    /// blocks.
    pub fn load(path: impl AsRef<Path>) -> io::Result<Self> {
        with_path_in_error(
            path.as_ref(),
            read_if_backup(path.as_ref()).and_then(|bytes| Backup::decode(&bytes).map_err(invalid_data)),
        )
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        if !bytes.starts_with(FILE_MAGIC) {
            return Err(
                "the file was not written by `Backup::save`, or it has since been compressed or converted as text"
                    .into(),
            );
        }
        let verified =
            bytes.split_last_chunk().filter(|(content, checksum)| crc32fast::hash(content).to_le_bytes() == **checksum);
        let header = verified.and_then(|(content, _)| {
            postcard::take_from_bytes::<(&str, u32, u32)>(content.strip_prefix(FILE_MAGIC)?).ok()
        });
        let ((name, version, level), mut rest) = header.ok_or("the backup is incomplete or damaged")?;
        let mut state = M::default();
        while name == M::NAME && level <= M::highest_level() {
            match postcard::take_from_bytes(rest) {
                Ok((Some((place, item)), after)) => {
                    state.put(place, item);
                    rest = after;
                }
                Ok((None, [])) => return Ok(Backup { state: state.into(), level }),
                _ => break,
            }
        }
        Err(format!(
            "the backup is intact, but this state machine cannot decode it. The backup was written by version \
             {version} of {name:?}, at feature level {level}"
        ))
    }
}

fn invalid_data(why: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.to_string())
}

fn with_path_in_error<T>(path: &Path, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Reads a file whole only if it begins like a backup, so that a wrong file cannot fill the memory.
#[allow(clippy::disallowed_types, reason = "a backup is a file")]
fn read_if_backup(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = fs::File::open(path)?;
    let mut bytes = Vec::new();
    (&file).take(FILE_MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes == FILE_MAGIC {
        file.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
