//! The file that lists the *predecessors* of this node's cluster: the earlier clusters that it has
//! replaced by a recovery. The rules are in [`paxos_consensus::identity::succession`].
//!
//! The list is not stored in `identity.json`, because earlier releases refuse unknown fields in
//! that file.

use crate::util::private_files::NewFile;
use crate::util::text_file;
use parking_lot::Mutex;
use paxos_consensus::identity::succession::Predecessors;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

const PREDECESSORS_FILE: &str = "predecessors.json";

/// The earlier clusters that this node's cluster has replaced, and the file that stores them.
/// Without a directory, the list is kept only in memory.
#[derive(Debug, Default)]
pub struct PredecessorFile {
    directory: Option<PathBuf>,
    known: Mutex<Predecessors>,
}

impl PredecessorFile {
    /// Reads `predecessors.json` in `directory`. A missing or unreadable file counts as an empty
    /// list, because the list is needed only to shut out nodes that still run in a replaced
    /// cluster.
    pub fn open(directory: &Path) -> PredecessorFile {
        let read =
            || io::Result::Ok(serde_json::from_slice(&text_file::read_bytes(directory.join(PREDECESSORS_FILE))?)?);
        let known = read().unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, "{PREDECESSORS_FILE} cannot be read, so this node cannot shut out nodes that still \
                    run in an earlier cluster that `node recover` has replaced");
            }
            Predecessors::default()
        });
        PredecessorFile { directory: Some(directory.into()), known: Mutex::new(known) }
    }

    /// Returns the earlier clusters that this node's cluster is known to have replaced.
    pub fn get(&self) -> Predecessors {
        self.known.lock().clone()
    }

    /// Writes `predecessors` to `predecessors.json` in `directory`, and syncs the file.
    pub fn write(directory: &Path, predecessors: &Predecessors) -> io::Result<()> {
        let mut file = NewFile::in_data_directory(&directory.join(PREDECESSORS_FILE))?;
        file.write_all(&serde_json::to_vec(predecessors)?)?;
        file.finish(true)
    }

    /// Updates this node's list of replaced clusters from the list in a peer's handshake, and saves
    /// the result if it has changed.
    pub(crate) fn merge_advertised_predecessors(&self, advertised: &Predecessors) {
        let mut known = self.known.lock();
        if known.adopt(advertised)
            && let Some(Err(error)) = self.directory.as_ref().map(|directory| Self::write(directory, &known))
        {
            tracing::warn!(%error, "{PREDECESSORS_FILE} cannot be written, so the updated list of clusters that this cluster \
                has replaced is kept only in memory");
        }
    }
}
