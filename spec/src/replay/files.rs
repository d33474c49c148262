//! Finds trace files, puts those of each node in order, and reads their lines.

#![allow(clippy::disallowed_types, reason = "a trace is files")]

use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::trace::file::FileName;
use paxos_consensus::trace::line::{At, Begin, Digest, FORMAT, Line, StepTraceLine, Taken};
use paxos_store::Mvcc;
use rustc_hash::FxHashSet;
use serde::Deserialize;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// The longest line that is read. It is generous, because one line can hold a node's whole state.
const LINE_BYTES_MAX: u64 = 1 << 30;

/// A trace file, with the facts from its first line.
#[derive(Debug)]
pub(super) struct TraceFile {
    pub(super) path: PathBuf,
    number: FileNumber,
    /// The file before this one, if the node names one.
    after: Option<FileNumber>,
    /// Whether the node had nothing stored when the file began.
    from_nothing: bool,
    /// Before the file began, the node had not voted in this slot or a later one.
    votes_end: Slot,
    /// Whether the node could not write the file to its end.
    pub(super) cut: bool,
    /// Whether no steps are missing before this file: it continues where the node's previous file
    /// ends, or it begins with the node's first start.
    pub(super) follows: bool,
}

/// Identifies a trace file of a node: the number of the incarnation, and of the file within that
/// incarnation. A node begins a new incarnation at each start.
type FileNumber = (u64, u64);

/// The traces to be replayed.
#[derive(Debug)]
pub(super) struct Traces {
    /// The files of each node, in order.
    pub(super) parts: BTreeMap<Id, Vec<TraceFile>>,
    /// What the first lines of all files have in common: cluster, options and sources.
    pub(super) begin: Begin<Mvcc>,
    /// The members whose traces are complete.
    pub(super) fully_traced: BTreeSet<Id>,
    /// Votes in slots below this one may be missing from the traces.
    pub(super) unseen_below: Slot,
}

/// Reads a file line by line.
pub(super) struct Lines {
    path: PathBuf,
    reader: BufReader<File>,
    number: usize,
    text: Vec<u8>,
    /// When the node began its trace by its own clock, in microseconds since 1970.
    pub(super) began: Option<u64>,
}

/// The part of a file's first line that is the same in every format.
#[derive(Deserialize)]
struct FirstLine {
    begin: FileHeader,
}

#[derive(Deserialize)]
struct FileHeader {
    format: u32,
    began: Option<u64>,
}

impl Lines {
    pub(super) fn open(path: &Path) -> Result<Lines, String> {
        let file = File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let reader = BufReader::with_capacity(1 << 20, file);
        Ok(Lines { path: path.into(), reader, number: 0, text: Vec::new(), began: None })
    }

    /// The length of the line that was read last.
    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the path and line number of the line that was read last.
    pub(super) fn place(&self) -> String {
        format!("{}:{}", self.path.display(), self.number)
    }

    /// Reads a line; false at the end. A last line without a line break was being written when
    /// the node was killed. It is left out, because the node had not yet sent any output of the
    /// step that the line records.
    fn read(&mut self) -> Result<bool, String> {
        self.text.clear();
        let read = self.reader.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut self.text);
        self.number += 1;
        read.map_err(|error| format!("cannot read {}: {error}", self.path.display()))?;
        if self.text.len() as u64 > LINE_BYTES_MAX {
            return Err(format!("{}: the line is longer than {LINE_BYTES_MAX} bytes", self.place()));
        }
        Ok(self.text.last() == Some(&b'\n'))
    }

    /// The next line; `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<Line<Mvcc>>, String> {
        if !self.read()? {
            return Ok(None);
        }
        if self.number == 1
            && let Ok(FirstLine { begin }) = serde_json::from_slice(&self.text)
        {
            self.began = begin.began;
            if begin.format != FORMAT {
                return Err(format!(
                    "{}: the trace has format {}, and this binary reads only format {FORMAT}. Replay it with the \
                     `check` of the version that wrote it",
                    self.path.display(),
                    begin.format
                ));
            }
        }
        let line = serde_json::from_slice(&self.text);
        line.map(Some).map_err(|error| format!("{}: no line of a trace: {error}", self.place()))
    }

    /// Parses the measurements of the step from the line that was read last.
    pub(super) fn parse_measurements(&self) -> RuntimeMeasurements {
        serde_json::from_slice::<StepTraceLine<_>>(&self.text).map(|line| line.step).unwrap_or_default()
    }
}

/// No cluster has more members than this.
const MEMBERS_MAX: usize = 32;

/// Finds the traces in `paths`, which are files or directories, and puts them in order.
pub(super) fn find(paths: &[PathBuf]) -> Result<Traces, String> {
    let mut parts: BTreeMap<Id, Vec<TraceFile>> = BTreeMap::new();
    // Files that lack even a first line. The node took no step while they were open.
    let mut empty: BTreeSet<(Id, FileNumber)> = BTreeSet::new();
    let mut common: Option<Begin<Mvcc>> = None;
    for path in expanded(paths)? {
        let Some(line) = Lines::open(&path)?.next()? else {
            empty.extend(name_of(&path).map(|name| (Id::from(name.node as usize), name.number)));
            continue;
        };
        let Line::Begin(begin) = line else {
            return Err(format!("{}: its first line does not begin a trace", path.display()));
        };
        begin.options.validate().map_err(|why| format!("{}: {why}", path.display()))?;
        if begin.configuration.members.len() > MEMBERS_MAX {
            return Err(format!("{}: more than {MEMBERS_MAX} members", path.display()));
        }
        if let Some(common) = &common {
            let same = |begin: &Begin<Mvcc>| (begin.cluster.clone(), begin.protocol.clone());
            // Compare the members only if both nodes took them from their configuration files. Two
            // kinds of node do not: one that joined later has no members in its file, and one at
            // feature level 1 or higher takes them from the replicated settings.
            let in_file = |begin: &Begin<Mvcc>| !begin.configuration.members.is_empty() && !has_settings(begin);
            let other_members = in_file(common) && in_file(&begin) && common.configuration != begin.configuration;
            if same(common) != same(&begin) || other_members {
                let advice = "give files of one cluster whose nodes were built from the same sources";
                return Err(format!(
                    "{}: its cluster or its sources differ from those of the other files; {advice}",
                    path.display()
                ));
            }
        }
        let part = TraceFile {
            cut: name_of(&path).is_some_and(|name| name.cut),
            path,
            number: (begin.life, begin.file),
            after: begin.after,
            from_nothing: is_new(&begin.at),
            votes_end: votes_end(&begin),
            follows: false,
        };
        parts.entry(begin.node).or_default().push(part);
        if common.as_ref().is_none_or(|common| common.configuration.members.is_empty()) {
            common = Some(*begin);
        }
    }
    let begin = common.ok_or("there is no trace in the given paths")?;
    let mut fully_traced = BTreeSet::new();
    let mut unseen_below = 0;
    for (node, parts) in &mut parts {
        let unseen = put_in_order(*node, parts, &empty)?;
        fully_traced.extend(unseen.is_none().then_some(*node));
        unseen_below = unseen_below.max(unseen.unwrap_or(0));
    }
    if begin.configuration.members.keys().any(|node| !parts.contains_key(node)) {
        unseen_below = Slot::MAX;
    }
    Ok(Traces { parts, begin, fully_traced, unseen_below })
}

/// Returns whether the replicated settings define the members at the beginning of a file.
fn has_settings(begin: &Begin<Mvcc>) -> bool {
    match &begin.at {
        At::Start(stored) => stored.as_ref().is_some_and(|stored| stored.snapshot.settings.is_some()),
        At::Middle { state, .. } => state.executor.settings.is_some(),
    }
}

/// Returns whether the file begins with the start of a new node. Such a node has stored only its
/// first incarnation number and, if it is an initial member of a new cluster, the bootstrap marker.
fn is_new(at: &At<Mvcc>) -> bool {
    match at {
        At::Start(None) => true,
        At::Start(Some(stored)) => (1..=Mvcc::highest_level())
            .map(|level| Durable::of_initial_member_at(0, level))
            .chain([Durable::default()])
            .any(|first| **stored == Durable { incarnation: stored.incarnation, ..first }),
        At::Middle { .. } => false,
    }
}

/// Returns a slot from which on the node cannot have voted yet. A node never votes beyond its
/// horizon.
fn votes_end(begin: &Begin<Mvcc>) -> Slot {
    let stored = match &begin.at {
        At::Start(stored) => stored,
        At::Middle { saved, .. } => saved,
    };
    let decided = stored.as_ref().map_or(0, |stored| stored.decided);
    decided.saturating_add(begin.options.horizon.saturating_mul(2))
}

/// Sorts the trace files of a node, and notes for each whether it continues where the previous one
/// ends. If part of the trace is missing, returns a slot number: the node's votes in lower slots
/// may be missing from the files. Returns `None` if the trace is complete.
fn put_in_order(node: Id, parts: &mut [TraceFile], empty: &BTreeSet<(Id, FileNumber)>) -> Result<Option<Slot>, String> {
    parts.sort_by_key(|part| part.number);
    if let Some(pair) = parts.windows(2).find(|pair| pair[0].number == pair[1].number) {
        let a = pair[0].path.display();
        let b = pair[1].path.display();
        return Err(format!("{a} and {b} have the same node, incarnation and number"));
    }
    let mut unseen_below = None;
    let mut before: Option<(FileNumber, bool)> = None;
    for part in parts.iter_mut() {
        let is_empty = |number: FileNumber| empty.contains(&(node, number));
        part.follows = match before {
            None => part.from_nothing && part.after.is_none_or(is_empty),
            Some((number, cut)) => !cut && part.after.is_some_and(|after| follows(after, number, &is_empty)),
        };
        if !part.follows {
            // It is unknown how far the log grew in a missing file.
            unseen_below = unseen_below.max(Some(if before.is_none() { part.votes_end } else { Slot::MAX }));
        }
        before = Some((part.number, part.cut));
    }
    Ok(if before.is_some_and(|(_, cut)| cut) { Some(Slot::MAX) } else { unseen_below })
}

/// Whether no steps are missing between two consecutive trace files. `before` is the number of the
/// earlier file. `number` is the number that the later file's header gives for its predecessor. No
/// steps are missing if the two numbers are equal, or if every file after `before`, up to and
/// including `number`, is empty.
///
/// A file is numbered by its incarnation (the time from one start of the replica to the next) and
/// its position in that incarnation. An empty file has no header that names its predecessor, so the
/// predecessor is inferred: the previous file of the same incarnation or, for the first file, any
/// file of the previous incarnation.
fn follows(number: FileNumber, before: FileNumber, is_empty: &impl Fn(FileNumber) -> bool) -> bool {
    let (incarnation, file) = number;
    number == before
        || is_empty(number)
            && match (incarnation, file) {
                (0, 0) => false,
                (_, 0) => before.0 + 1 == incarnation || follows((incarnation - 1, 0), before, is_empty),
                _ => follows((incarnation, file - 1), before, is_empty),
            }
}

/// Parses the name of a trace file.
fn name_of(path: &Path) -> Option<FileName> {
    FileName::parse(path.file_name()?.to_str()?)
}

/// Every message that the traces contain: sender, receiver, digest.
pub(super) fn all_sends(parts: &BTreeMap<Id, Vec<PathBuf>>) -> Result<FxHashSet<(Id, Id, Digest)>, String> {
    let mut sends = FxHashSet::default();
    for (node, paths) in parts {
        for path in paths {
            let mut lines = Lines::open(path)?;
            while let Some(line) = lines.next()? {
                if let Line::Step(Taken { out, .. }) = line {
                    sends.extend(out.sends.into_iter().map(|(dst, _, digest)| (*node, dst, digest)));
                }
            }
        }
    }
    Ok(sends)
}

/// Returns the files in `paths`, with each directory replaced by the trace files in it.
fn expanded(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for path in paths {
        let failed = |error| format!("cannot read {}: {error}", path.display());
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        for entry in fs::read_dir(path).map_err(failed)? {
            let found = entry.map_err(failed)?.path();
            if found.extension().is_some_and(|extension| extension == "ndjson") {
                files.push(found);
            }
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_file_hides_nothing_that_is_missing_before_it() {
        let empty = [(1, 2), (2, 0), (3, 0), (0, 0)];
        let is_empty = |number| empty.contains(&number);
        let after = |number, before| follows(number, before, &is_empty);
        assert!(after((1, 1), (1, 1)) && !after((1, 1), (1, 0)));
        assert!(after((1, 2), (1, 1)) && !after((1, 2), (1, 0)), "(1, 1) is missing");
        assert!(after((3, 0), (1, 7)) && after((3, 0), (2, 1)), "incarnation 2 may have been empty, or not");
        assert!(!after((3, 0), (0, 3)), "incarnation 1 is missing");
    }
}
