//! Reads the trace of one node, file by file.

use super::files::{Lines, TraceFile};
use super::incarnation::Incarnation;
use super::timeline::Absence;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::trace::line::Line;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::collections::VecDeque;

/// The trace of one node, as far as the replay has followed it.
#[derive(Default)]
pub(super) struct Player {
    pub(super) node: Id,
    parts: VecDeque<TraceFile>,
    lines: Option<Lines>,
    /// The next line; `None` at the end.
    pub(super) next: Option<Line<Mvcc>>,
    /// The measurements with which the step in that line was taken.
    pub(super) measured: RuntimeMeasurements,
    pub(super) incarnation: Option<Incarnation>,
    /// Whether the present file continues where the one before ends.
    pub(super) follows: bool,
    /// Whether steps are missing since the last one that was replayed.
    pub(super) has_gap: bool,
    /// Whether the node could not write the present file to its end.
    cut: bool,
    /// The path and line number of the next line.
    pub(super) place: String,
}

impl Player {
    pub(super) fn new(node: Id, parts: Vec<TraceFile>) -> Self {
        Player { node, parts: parts.into(), ..Player::default() }
    }

    /// Reads the next line, from the next file if the present one has ended.
    pub(super) fn read_next(&mut self) -> Result<(), String> {
        self.next = None;
        loop {
            if let Some(lines) = &mut self.lines {
                if let Some(line) = lines.next()? {
                    self.place = lines.place();
                    self.measured = lines.parse_measurements();
                    self.next = Some(line);
                    return Ok(());
                }
                self.lines = None;
            }
            let Some(part) = self.parts.pop_front() else { return Ok(()) };
            self.follows = part.follows;
            self.cut = part.cut;
            self.has_gap |= !part.follows;
            self.lines = Some(Lines::open(&part.path)?);
        }
    }

    /// Returns when the node began its trace, in microseconds since 1970 on its own clock, if the
    /// trace records that.
    pub(super) fn began(&self) -> Option<u64> {
        self.lines.as_ref().and_then(|lines| lines.began)
    }

    /// Returns the time of the next line on the node's clock, if the trace records it.
    pub(super) fn time(&self) -> Option<u64> {
        let us = match self.next.as_ref()? {
            Line::Begin(_) => return None,
            Line::Step(taken) => taken.us,
            Line::Committed { us, .. } | Line::Released { us, .. } => *us,
        };
        self.began().map(|began| began.saturating_add(us))
    }

    /// Why the node takes no further step in its incarnation; `None` if it does take one.
    pub(super) fn absence(&self) -> Option<Absence> {
        match &self.next {
            None if self.cut => Some(Absence::Untraced),
            None => Some(Absence::Down),
            Some(Line::Step(taken)) if taken.n == 0 && !self.has_gap => Some(Absence::Down),
            Some(_) => None,
        }
    }

    /// The length of the next line.
    pub(super) fn bytes(&self) -> usize {
        self.lines.as_ref().map_or(0, Lines::bytes)
    }

    /// Returns the node's current incarnation. Fails if the trace has not begun one.
    pub(super) fn incarnation(&mut self) -> Result<&mut Incarnation, String> {
        let place = &self.place;
        self.incarnation.as_mut().ok_or_else(|| format!("{place}: the first line does not begin a trace"))
    }
}
