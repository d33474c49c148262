//! Writes the program's log to the standard error, and its printed lines to the standard output.
//! The caller does not block if nobody reads them; see [`paxos_runtime::telemetry::line_queue`].

#![allow(clippy::disallowed_types, reason = "the outputs are open files")]

use crate::join_command::with_installed_binary_names;
use paxos_runtime::telemetry::line_queue::LineQueue;
use rustix::event::{PollFd, PollFlags, poll};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Arguments;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::panic::{self, PanicHookInfo};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

/// How long the process waits at exit, in total, for queued log lines and printed lines to be
/// written.
const FLUSH_AT_EXIT_TIMEOUT: Duration = Duration::from_secs(1);

struct ProcessOutputs {
    binary: &'static str,
    log: LineQueue,
    printed: LineQueue,
}

static OUTPUTS: OnceLock<ProcessOutputs> = OnceLock::new();

/// Starts the writer threads. Must be called before any other function of this module.
pub fn start(binary: &'static str) -> io::Result<()> {
    start_with_log_outputs(binary, io::stderr(), Vec::new())
}

/// Starts the writer threads like [`start`], but writes the log to `stream`, and a copy to each of
/// `files`.
pub fn start_with_log_outputs(binary: &'static str, stream: impl AsFd, files: Vec<File>) -> io::Result<()> {
    let is_terminal = stream.as_fd().is_terminal();
    let log_writer = BinaryNameRewriter { stream: OutputDescriptor::duplicate(stream)?, copies: files };
    let log = LineQueue::start(log_writer, is_terminal, |missing| {
        tracing::warn!(
            missing,
            "{missing} lines of the log are missing here: they were dropped because the log was not read fast enough"
        );
    })?;
    let stdout_writer = BinaryNameRewriter { stream: OutputDescriptor::duplicate(io::stdout())?, copies: Vec::new() };
    let printed = LineQueue::start(stdout_writer, false, |missing| {
        tracing::warn!(missing, "{missing} lines could not be printed: the standard output was not read fast enough");
    })?;
    OUTPUTS.get_or_init(|| ProcessOutputs { binary, log, printed });
    // The default hook writes directly to the standard error, and would block if nobody reads it.
    panic::set_hook(Box::new(log_panic));
    Ok(())
}

fn process_outputs() -> &'static ProcessOutputs {
    OUTPUTS.get().expect("`output::start` should have been called before anything is logged or printed")
}

/// Returns the name of the running binary, as passed to [`start`]: `node` or `paxos-etcd`.
pub(super) fn binary_name() -> &'static str {
    process_outputs().binary
}

/// Returns the queue to which log lines are written.
pub fn log() -> LineQueue {
    process_outputs().log.clone()
}

/// Prints a line to the standard output.
pub fn print_line(line: Arguments<'_>) {
    process_outputs().printed.push(&line.to_string());
}

/// Logs why the process exits, as the last line of the log.
pub fn log_exit_reason(why: &str) {
    // Flush the standard output first, because `why` may refer to lines that are still queued for
    // it.
    process_outputs().printed.finish(FLUSH_AT_EXIT_TIMEOUT / 2);
    process_outputs().log.push_last(&format!("{}: {why}", binary_name()));
}

/// Waits until all queued lines are written, but at most for `FLUSH_AT_EXIT_TIMEOUT`. Must be
/// called before the process ends.
#[allow(clippy::disallowed_methods, reason = "the actor has ended, and both waits share one timeout")]
pub fn finish() {
    let began = Instant::now();
    process_outputs().log.finish(FLUSH_AT_EXIT_TIMEOUT);
    process_outputs().printed.finish(FLUSH_AT_EXIT_TIMEOUT.saturating_sub(began.elapsed()));
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("unnamed");
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let message = panic.payload_as_str().unwrap_or("no message");
    process_outputs().log.push_last(&format!("node: thread {name:?} panicked at {place}: {message}"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        backtrace.to_string().lines().for_each(|line| process_outputs().log.push(line));
    }
    if name == "main" {
        finish();
    }
}

/// A writer that replaces the names of binaries in each line with the names under which they are
/// installed: for example, `kv get` may become `paxos-kv get`. Each write must consist of whole
/// lines.
struct BinaryNameRewriter {
    stream: OutputDescriptor,
    /// Log files that get a copy of each line.
    copies: Vec<File>,
}

impl Write for BinaryNameRewriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(lines);
        let text = with_installed_binary_names(&text);
        for copy in &mut self.copies {
            // Ignore errors: a full disk must not stop the output to the stream.
            let _ = copy.write_all(text.as_bytes());
        }
        self.stream.write_all(text.as_bytes())?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// A duplicate of the file descriptor of stdout or stderr. Writes to it bypass the standard
/// library's lock for that stream, so a blocked write does not hold the lock.
struct OutputDescriptor(File);

impl OutputDescriptor {
    fn duplicate(output: impl AsFd) -> io::Result<OutputDescriptor> {
        Ok(OutputDescriptor(output.as_fd().try_clone_to_owned()?.into()))
    }
}

impl Write for OutputDescriptor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.0.write(bytes) {
                // Another process that has the same pipe or terminal may have made it non-blocking.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&self.0, PollFlags::OUT)], None))?;
                }
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
