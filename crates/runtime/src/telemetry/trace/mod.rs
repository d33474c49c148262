//! Writes the trace of a node (`--trace`), which `check replay` runs through the model. The trace
//! records every step of the replica, every commit to disk, and every release of messages to the
//! network. The module [`paxos_consensus::trace::line`] describes the lines.
//!
//! Each event is written to the trace before its effects become visible. A step is written before
//! the state that it saved goes to disk. A commit, and the release of the messages that waited for
//! it, are written before those messages are sent. So the trace of a killed node covers everything
//! that others observed. The trace is not synced, so a power failure may lose more.
//!
//! The node blocks until a line is written. If the trace cannot be written, the node continues
//! without tracing.

mod files;

use crate::machine::RuntimeMachine;
use crate::{MessageOf, StoredOf};
use files::TraceFiles;
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::line::{At, Begin, FORMAT, Line, Outputs, StepTraceLine, StepWithInputs, Taken};
use paxos_consensus::trace::{Input, OutputOf};
use serde::Serialize;
use stateright::actor::{Command as Output, Id};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Buffered lines are written out once they take this many bytes. The first line of a file holds
/// the replica's state, and may be longer than this.
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// The trace of one node, shared by its threads.
#[derive(Debug)]
pub struct Trace<M: RuntimeMachine = Kv>(Mutex<TraceWriter<M>>);

#[derive(Debug)]
struct TraceWriter<M: RuntimeMachine> {
    files: TraceFiles,
    cluster: String,
    /// The header line of the current trace file. In the file the header also holds the replica's
    /// state, which this copy leaves out. Each incarnation of the replica begins a new file. `None`
    /// before the first start, and after an error.
    header: Option<Begin<M>>,
    /// When the trace was opened.
    opened_at: Instant,
    /// When the trace was opened, by the wall clock, in microseconds since 1970.
    opened_at_us: u64,
    buffer: Vec<u8>,
    /// The number of the next step.
    step: u64,
    /// How many messages the replica has produced since its last start.
    sent: u64,
    /// How many of the messages that the replica has produced have left the node. The others still
    /// wait for a commit to disk.
    released: u64,
    /// The durable state that the replica most recently asked to save.
    saved: Option<StoredOf<M>>,
    /// The number of the last step whose durable state was handed to the disk for writing.
    last_submitted_step: u64,
}

impl Trace {
    /// Opens a trace in `directory`, which is created if it is missing. The oldest trace files are
    /// deleted to keep the total size within about `mib` MiB.
    #[inline]
    pub fn create(directory: &Path, cluster: &str, node: u64, mib: u64) -> Result<Trace, String> {
        Trace::of_machine(directory, cluster, node, mib)
    }
}

impl<M: RuntimeMachine> Trace<M> {
    /// Opens a trace like [`Trace::create`], but for any state machine.
    pub fn of_machine(directory: &Path, cluster: &str, node: u64, mib: u64) -> Result<Self, String> {
        let files = TraceFiles::open(directory, node, mib << 20)
            .map_err(|error| format!("--trace: cannot use {}: {error}", directory.display()))?;
        Ok(Trace(Mutex::new(TraceWriter {
            files,
            cluster: cluster.into(),
            header: None,
            opened_at: now(),
            opened_at_us: unix_time_us(),
            buffer: Vec::new(),
            step: 0,
            sent: 0,
            released: 0,
            saved: None,
            last_submitted_step: 0,
        })))
    }

    /// Records that the replica starts, or restarts, from the durable state `stored`. The caller
    /// then passes the outputs of this start to [`Trace::record_step`].
    pub(crate) fn record_start(&self, id: Id, replica: &Replica<M>, stored: &Option<StoredOf<M>>) {
        let mut writer = self.0.lock();
        writer.flush();
        let incarnation = writer.files.next_incarnation();
        let begin = Begin {
            format: FORMAT,
            protocol: env!("PAXOS_PROTOCOL_DIGEST").into(),
            cluster: writer.cluster.clone(),
            node: id,
            life: incarnation,
            file: 0,
            after: writer.files.latest_file_number().map(Into::into),
            configuration: initial_membership(replica),
            options: replica.options.clone(),
            at: At::Start(stored.clone()),
        };
        writer.step = 0;
        writer.sent = 0;
        writer.released = 0;
        writer.last_submitted_step = 0;
        writer.saved = stored.clone();
        writer.start_file(begin);
    }

    /// Records a step of the replica. `state` is the state after the step.
    pub(crate) fn record_step(
        &self,
        input: Input<MessageOf<M>, Timer>,
        replica: &Replica<M>,
        outputs: &[OutputOf<Replica<M>>],
        state: &State<M>,
    ) {
        self.0.lock().record_step(input, replica, outputs, state);
    }

    /// Records that the replica continues from `state` with new `options`. Options appear only in a
    /// file's header, so this starts a new file.
    pub(crate) fn record_options_change(&self, options: &Options, state: &State<M>) {
        let mut writer = self.0.lock();
        writer.flush();
        writer.continue_in_new_file(options, state);
    }

    /// Records that the durable state of all steps so far is being handed to the disk for writing.
    pub(crate) fn mark_saves_submitted(&self) {
        let mut writer = self.0.lock();
        writer.last_submitted_step = writer.step.saturating_sub(1);
        writer.flush();
    }

    /// Records that the state handed to the disk at the last [`Trace::mark_saves_submitted`] is now
    /// durable.
    pub(crate) fn record_commit(&self) {
        let mut writer = self.0.lock();
        let line = Line::Committed { step: writer.last_submitted_step, us: writer.elapsed_us() };
        writer.write_if_tracing(&line);
    }

    /// Records that `count` more messages are about to leave the node.
    pub(crate) fn record_messages_sent(&self, count: usize) {
        let mut writer = self.0.lock();
        writer.released += count as u64;
        let line = Line::Released { messages: writer.released, us: writer.elapsed_us() };
        writer.write_if_tracing(&line);
        writer.flush();
    }
}

impl<M: RuntimeMachine> Drop for Trace<M> {
    fn drop(&mut self) {
        self.0.lock().flush();
    }
}

/// Returns the cluster's initial membership: the configuration that applies to the first log slot.
fn initial_membership<M: RuntimeMachine>(replica: &Replica<M>) -> Configuration {
    replica.configurations.at(0).clone()
}

#[allow(clippy::disallowed_methods, reason = "the time is only written to the trace, and affects no behaviour")]
fn now() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time, in microseconds since 1970.
#[allow(clippy::disallowed_methods, reason = "the time is only written to the trace, and affects no behaviour")]
fn unix_time_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}

/// The header line of a file, plus the time at which the node opened its trace.
#[derive(Serialize)]
#[serde(bound = "")]
struct TimestampedFileHeader<'a, M: RuntimeMachine> {
    #[serde(flatten)]
    begin: &'a Begin<M>,
    began: u64,
}

impl<M: RuntimeMachine> TraceWriter<M> {
    /// Returns the time since the trace was opened, in microseconds.
    fn elapsed_us(&self) -> u64 {
        u64::try_from(self.opened_at.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Starts a new file with the header `begin`.
    fn start_file(&mut self, begin: Begin<M>) {
        let opened = self.files.start_file(begin.life, begin.file);
        self.write_json_line(&BTreeMap::from([(
            "begin",
            TimestampedFileHeader { begin: &begin, began: self.opened_at_us },
        )]));
        // Keep the header as a template for the next file, but without the state, which is already
        // written.
        self.header = Some(Begin { at: At::Start(None), ..begin });
        self.stop_on_error(opened);
        let length = self.buffer.len() as u64;
        self.flush();
        self.buffer.shrink_to(WRITE_BUFFER_BYTES);
        self.files.set_rotation_threshold(length);
    }

    fn record_step(
        &mut self,
        input: Input<MessageOf<M>, Timer>,
        replica: &Replica<M>,
        outputs: &[OutputOf<Replica<M>>],
        state: &State<M>,
    ) {
        if self.header.is_none() {
            return;
        }
        let out = Outputs::of(outputs, self.saved.as_deref());
        self.sent += out.sends.len() as u64;
        if let Some(value) = outputs.iter().rev().find_map(state_in_save_output) {
            self.saved = Some(value.clone());
        }
        let taken = Taken::<M> { n: self.step, us: self.elapsed_us(), input, out };
        self.step += 1;
        let measured = replica.measurements();
        self.write_json_line(&StepTraceLine { step: StepWithInputs { taken, measured } });
        if self.buffer.len() >= WRITE_BUFFER_BYTES || self.files.is_full() {
            self.flush();
        }
        if self.files.is_full() {
            self.continue_in_new_file(&replica.options, state);
        }
    }

    fn continue_in_new_file(&mut self, options: &Options, state: &State<M>) {
        let Some(begin) = &self.header else { return };
        let after = self.files.latest_file_number().map(Into::into);
        let at =
            At::Middle { step: self.step, sent: self.sent, saved: self.saved.clone(), state: Box::new(state.clone()) };
        self.start_file(Begin { file: begin.file + 1, after, options: options.clone(), at, ..begin.clone() });
    }

    fn write_if_tracing(&mut self, line: &Line<M>) {
        if self.header.is_some() {
            self.write_json_line(line);
        }
    }

    fn write_json_line(&mut self, line: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, line).expect("serializing a trace line as JSON should not fail");
        self.buffer.push(b'\n');
    }

    fn flush(&mut self) {
        if self.buffer.is_empty() {
            return;
        }
        let written = self.files.append(&self.buffer);
        self.buffer.clear();
        self.stop_on_error(written);
    }

    /// If `result` is an error, stops tracing until the replica restarts, and marks the last file
    /// as incomplete.
    fn stop_on_error(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && self.header.take().is_some()
        {
            self.buffer.clear();
            self.files.mark_incomplete();
            let directory = self.files.directory().display();
            tracing::error!(%directory, %error, "the trace cannot be written: the node continues \
                                                 without tracing until its replica restarts");
        }
    }
}

fn state_in_save_output<M: RuntimeMachine>(output: &OutputOf<Replica<M>>) -> Option<&StoredOf<M>> {
    match output {
        Output::Save(value) => Some(value),
        Output::Send(..) | Output::SetTimer(..) | Output::CancelTimer(_) | Output::ChooseRandom(..) => None,
    }
}
