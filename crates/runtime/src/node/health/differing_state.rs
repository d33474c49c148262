//! Remembers that this node's applied state was found to differ from that of a majority, so that
//! the node does not start again with it.

#![allow(clippy::disallowed_types, reason = "this is where a file is")]

use crate::errors::Failure;
use crate::machine::RuntimeMachine;
use crate::telemetry::log_throttle;
use crate::util::private_files::NewFile;
use crate::util::text_file;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::snapshot_items::SnapshotKeyOf;
use paxos_consensus::replica::{Role, State};
use std::io::{ErrorKind, Write};
use std::path::Path;

/// The name of the file in the data directory that marks the node's state as differing from the
/// majority's. It is never removed: the node's replacement gets a new directory.
const STATE_DIFFERS_MARKER_FILE: &str = "state_differs";

/// Returns the error message for a node whose state differs from the majority's at `slot`.
pub(crate) fn state_differs_message(slot: Slot) -> String {
    format!(
        "this node's data at log slot {slot} is not that of a majority of the nodes; faulty memory or \
         a faulty disk can cause \
         this. Replace the node as if it had lost its disk. Keep its data directory, though: if another member was \
         started from an old copy of that member's data directory, some acknowledged writes may exist only here"
    )
}

/// Writes the marker file, which keeps the node from starting again with the data in `directory`.
pub(crate) fn write_state_differs_marker(directory: &Path, slot: Slot) {
    let written = NewFile::in_data_directory(&directory.join(STATE_DIFFERS_MARKER_FILE)).and_then(|mut file| {
        writeln!(file, "{}", state_differs_message(slot))?;
        file.finish(true)
    });
    if let Err(error) = written {
        tracing::error!(%error, "cannot write the file {STATE_DIFFERS_MARKER_FILE}, which marks this node's data as differing from \
            the majority's. Do not start this node again before it is replaced");
    }
}

/// Fails if the data directory is marked as holding a state that differs from the majority's. Such
/// a node has to be replaced.
pub(crate) fn check_no_state_differs_marker(directory: &Path) -> Result<(), Failure> {
    match text_file::read_to_string(directory.join(STATE_DIFFERS_MARKER_FILE)) {
        Ok(why) => Err(Failure::NeedsReplacement(format!(
            "this node stopped before and must not start again, because {}",
            why.trim_end()
        ))),
        // Whether there is a data directory at all is checked elsewhere.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        Err(error) => Err(Failure::from_read_error(
            format!("{STATE_DIFFERS_MARKER_FILE} in this node's data directory"),
            &error,
            Failure::NeedsReplacement,
        )),
    }
}

/// Remembers at the leader that the nodes compared a key range of their states, and no quorum had
/// the same content. Holds the slot of that comparison, and the key just before the range. It is
/// cleared when a quorum agrees on the range, or when this node stops leading.
#[derive(Default)]
pub(crate) struct StateDisagreement<M: RuntimeMachine>(Option<(Slot, Option<SnapshotKeyOf<M>>)>);

impl<M: RuntimeMachine> StateDisagreement<M> {
    /// Records or clears the disagreement, based on the leader's latest comparison of the nodes'
    /// states. Returns the slot at which the states differed, if a disagreement remains.
    pub(crate) fn update_from_comparison(&mut self, state: &State<M>) -> Option<Slot> {
        if !matches!(state.role, Role::Leading(_)) {
            self.0 = None;
            return None;
        }
        let (comparison, settings) = state.comparison.as_ref().zip(state.executor.settings.as_ref())?;
        match comparison.has_quorum_agreement(settings.latest()) {
            Some(true) => _ = self.0.take_if(|(_, after)| *after == comparison.after),
            Some(false) if self.0.as_ref().is_none_or(|(slot, _)| *slot != comparison.slot) => {
                self.0 = Some((comparison.slot, comparison.after.clone()));
                let why = "no majority has the same state, so the leader cannot tell which node has wrong \
                 data, and stops no node. \
                    The state machine may not be deterministic";
                log_throttle::warn("the nodes have different data after applying the same log entries", "states", why);
            }
            _ => {}
        }
        self.0.as_ref().map(|(slot, _)| *slot)
    }
}
