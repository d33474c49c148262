//! The file that records how far each peer's disk has got, and where this node's earlier starts
//! ended.
//!
//! The positions change with every write. So they have a file of their own, which is saved lazily.

use super::identity_files::{checksum, verify_checksum};
use crate::util::private_files::NewFile;
use crate::util::text_file;
use paxos_consensus::identity::{RunEnds, SeenPositions};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

pub(crate) const POSITIONS_FILE: &str = "positions.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Positions {
    pub(crate) peers: SeenPositions,
    pub(crate) run_ends: RunEnds,
}

#[derive(Serialize, Deserialize)]
struct Content {
    positions: Positions,
    /// A position that was altered could get an intact disk refused.
    checksum: String,
}

/// The file `positions.json` of one data directory.
#[derive(Debug)]
pub(crate) struct PositionsFile {
    path: PathBuf,
    saved: Positions,
}

impl PositionsFile {
    /// Reads the file in `directory`. A missing or damaged file counts as empty, because the peers
    /// report their positions again.
    pub(crate) fn open(directory: &Path) -> PositionsFile {
        let path = directory.join(POSITIONS_FILE);
        let read = || -> io::Result<Positions> {
            let Content { positions, checksum } = serde_json::from_slice(&text_file::read_bytes(&path)?)?;
            verify_checksum(&checksum, &positions).map_err(io::Error::other)?;
            Ok(positions)
        };
        let saved = read().unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, "{POSITIONS_FILE} cannot be read, so this node has forgotten how far its \
                    peers' disks had got");
            }
            Positions::default()
        });
        PositionsFile { path, saved }
    }

    pub(crate) fn saved(&self) -> &Positions {
        &self.saved
    }

    /// Writes and syncs the file, unless it holds `positions` already.
    pub(crate) fn save(&mut self, positions: Positions) -> io::Result<()> {
        if positions != self.saved {
            let content = Content { checksum: checksum(&positions), positions };
            let mut file = NewFile::in_data_directory(&self.path)?;
            file.write_all(&serde_json::to_vec(&content)?)?;
            file.finish(true)?;
            self.saved = content.positions;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::identity::{Position, SeenPosition};
    use std::fs;

    #[test]
    fn positions_survive_a_restart_and_are_dropped_if_they_are_altered() {
        let directory = tempfile::tempdir().unwrap();
        let position = Position { decided: 1234, filled: 1235, ..Position::default() };
        let peers = SeenPositions::from([(2.into(), SeenPosition { run: u64::MAX, position })]);
        let positions = Positions { peers, run_ends: RunEnds::from([(u64::MAX, position)]) };
        PositionsFile::open(directory.path()).save(positions.clone()).unwrap();
        assert_eq!(*PositionsFile::open(directory.path()).saved(), positions);

        let path = directory.path().join(POSITIONS_FILE);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("1234", "9234")).unwrap();
        assert_eq!(*PositionsFile::open(directory.path()).saved(), Positions::default());
    }
}
