//! Detects a disk that has gone back, such as a volume that was reverted to a snapshot.
//!
//! Each node reports the [`Position`] of what it has synced, and its peers remember the latest
//! report. An intact disk never goes back, not even in a power cut. So a disk that is behind one of
//! its own reports has lost promises or votes.
//!
//! Reports can overtake each other. So two positions are compared only if their order is certain:
//!
//! - A peer compares the reports from an *earlier start* of the node with the position at which
//!   that start ended. So a disk that has gone back is detected even after it has caught up
//!   elsewhere.
//! - The node compares its *present* position with the report that a peer returns in its handshake.
//!   This detects a virtual machine that was reverted with its memory, and so did not restart.

use super::{HandshakeMessage, Identity, View};
use crate::machine::StateMachine;
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::durable::Durable;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;

/// How far a disk has got. On an intact disk, no field ever decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The number of decided slots.
    pub decided: Slot,
    /// The number of slots that are decided or have a vote.
    pub filled: Slot,
}

impl Position {
    /// Returns the position of a disk that holds `stored`. That state must have been synced.
    pub fn of<S: StateMachine>(stored: &Durable<S>) -> Position {
        let filled = stored.decided.saturating_add(stored.accepted.len() as Slot);
        Position { promised: stored.promised, decided: stored.decided, filled }
    }

    fn is_behind(self, other: Position) -> bool {
        self.promised < other.promised || self.decided < other.decided || self.filled < other.filled
    }
}

/// A position that a peer has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SeenPosition {
    /// The random number of the peer's start in which it made the report.
    pub run: u64,
    /// The reported position.
    pub position: Position,
}

/// The furthest position that each peer has reported.
pub type SeenPositions = BTreeMap<Id, SeenPosition>;

/// For each earlier start of a node, by its random number, the position at which a later start
/// found the disk. An intact disk has reported nothing beyond that in the earlier start.
pub type RunEnds = BTreeMap<u64, Position>;

impl Identity {
    /// The positions that the node should save from time to time. If a crash loses the latest ones,
    /// the node detects less, but it refuses no intact disk.
    pub fn seen_positions(&self) -> &SeenPositions {
        &self.seen_positions
    }

    /// Gives a starting node the positions that it has `saved`.
    pub fn with_seen_positions(self, saved: SeenPositions) -> Identity {
        Identity { seen_positions: saved, ..self }
    }

    /// The positions that the node should save together with [`Identity::seen_positions`].
    pub fn run_ends(&self) -> &RunEnds {
        &self.run_ends
    }

    /// Gives a starting node the ends of its earlier starts. Those that it has not `saved` end at
    /// the position at which it has `found` its disk.
    pub fn end_earlier_runs(&mut self, saved: &RunEnds, found: Position) {
        let end = |run: u64| saved.get(&run).copied().unwrap_or(found);
        self.run_ends = self.record.runs.earlier().map(|run| (run, end(run))).collect();
    }

    /// Records the `position` that a peer reports on the connection that began with the handshake
    /// `peer`.
    pub fn record_position(&mut self, peer: &HandshakeMessage, position: Position) {
        let Some(run) = peer.run().filter(|run| self.accepted_run(peer.node) == Some(*run)) else { return };
        if self.seen_position(peer.node).is_none_or(|seen| !position.is_behind(seen.position)) {
            self.seen_positions.insert(peer.node, SeenPosition { run, position });
        }
    }

    /// The latest start of `peer` that this node has accepted.
    fn accepted_run(&self, peer: Id) -> Option<u64> {
        self.record.peer_disk_ids.get(&peer)?.runs.latest()
    }

    /// The furthest position that `peer` has reported in the latest start that this node has
    /// accepted. A report from another start may be that of a disk that has been replaced.
    pub(super) fn seen_position(&self, peer: Id) -> Option<SeenPosition> {
        self.seen_positions.get(&peer).copied().filter(|seen| self.accepted_run(peer) == Some(seen.run))
    }

    /// Whether `peer` has restarted, and was behind what it reported before the restart. The caller
    /// has checked that the peer has the recorded disk, and remembers the accepted start.
    pub(super) fn has_peer_gone_back(&self, peer: &HandshakeMessage) -> bool {
        let Some(seen) = self.seen_position(peer.node) else { return false };
        // A peer that has restarted too often to remember the start has only its present position.
        let end = peer.run_ends.get(&seen.run).copied().or(peer.position);
        peer.run() != Some(seen.run) && end.is_some_and(|end| end.is_behind(seen.position))
    }

    /// Whether a node with `view` is behind what `peer` has seen of its disk.
    pub(super) fn has_own_disk_gone_back(peer: &HandshakeMessage, view: &View) -> bool {
        peer.seen_position.is_some_and(|seen| view.position.is_behind(seen))
    }
}
