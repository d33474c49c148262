//! The file that lists the clusters which this node's cluster has replaced. The rules are in
//! [`paxos_model::identity::succession`].
//!
//! It is separate from `identity.json`, because earlier releases refuse unknown fields in that
//! file.

use crate::util::mutex::Mutex;
use crate::util::private_files::NewFile;
use paxos_model::identity::succession::Predecessors;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

const FILE: &str = "predecessors.json";

/// The predecessors that a node knows. Without a directory, they last as long as the process.
#[derive(Debug, Default)]
pub struct PredecessorFile {
    directory: Option<PathBuf>,
    known: Mutex<Predecessors>,
}

impl PredecessorFile {
    /// Reads the file in `directory`. The file only serves to fence other nodes, so a missing or
    /// unreadable one counts as empty.
    pub fn open(directory: &Path) -> PredecessorFile {
        let read = || io::Result::Ok(serde_json::from_slice(&std::fs::read(directory.join(FILE))?)?);
        let known = read().unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, "{FILE} cannot be read, so this node fences no node of a replaced cluster");
            }
            Predecessors::default()
        });
        PredecessorFile { directory: Some(directory.into()), known: Mutex::new(known) }
    }

    /// Returns the known predecessors.
    pub fn get(&self) -> Predecessors {
        self.known.lock().clone()
    }

    /// Writes and syncs the file in `directory`.
    pub fn write(directory: &Path, predecessors: &Predecessors) -> io::Result<()> {
        let mut file = NewFile::in_data_directory(&directory.join(FILE))?;
        file.write_all(&serde_json::to_vec(predecessors)?)?;
        file.finish(true)
    }

    /// Adopts the predecessors that an admitted peer has `advertised`, and saves any change.
    pub(crate) fn adopt(&self, advertised: &Predecessors) {
        let mut known = self.known.lock();
        if known.adopt(advertised)
            && let Some(Err(error)) = self.directory.as_ref().map(|directory| Self::write(directory, &known))
        {
            tracing::warn!(%error, "{FILE} cannot be written");
        }
    }
}
