//! Non-blocking output for a node's log and printed lines.
//!
//! Writing blocks on an unread pipe, or on a terminal after Ctrl-S. A blocked node would neither
//! serve clients nor handle SIGTERM. So lines go into a bounded queue that a dedicated thread
//! drains. If the queue is full, lines are dropped, and their count is reported when output
//! resumes.
//!
//! Existing non-blocking log crates are unsuitable: at exit they print an error to stderr, which
//! can block again.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::cell::Cell;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// At most this many bytes wait for the writer thread.
const QUEUED_BYTES_MAX: usize = 1 << 20;

thread_local! {
    /// Whether the current thread is the writer thread.
    static IS_WRITER_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// A bounded queue of output lines that a background thread writes. Clones share one queue.
#[derive(Clone)]
pub struct LineQueue(Arc<SharedQueue>);

struct SharedQueue {
    state: Mutex<QueueState>,
    /// Notified when a line is queued, and when the writer thread has finished a batch of lines.
    changed: Condvar,
    /// Whether the log formatter uses colour. If so, the queue does not escape the ESC character in
    /// log lines. This is safe because the formatter has already escaped any ESC that comes from
    /// user input.
    coloured: bool,
}

#[derive(Default)]
struct QueueState {
    /// Whole lines, each with its line feed.
    lines: Vec<u8>,
    /// The number of lines that were dropped since the writer thread took its last batch.
    dropped: u64,
    /// Whether the writer thread is currently writing a batch.
    writing: bool,
}

/// The lines that the writer thread takes from the queue at one time.
struct LineBatch {
    /// Whole lines, each with its line feed.
    lines: Vec<u8>,
    /// The number of lines that were dropped after those in `lines`, because the queue was full.
    dropped: u64,
}

impl LineQueue {
    /// Starts the thread that writes to `output`. If lines were lost, the thread calls
    /// `report_dropped` with their number as soon as `output` accepts lines again. `coloured` says
    /// whether the log formatter colours its lines.
    pub fn start(
        output: impl Write + Send + 'static,
        coloured: bool,
        report_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<LineQueue> {
        let shared = Arc::new(SharedQueue { state: Mutex::default(), changed: Condvar::new(), coloured });
        let queue = LineQueue(shared.clone());
        thread::Builder::new().name("output".into()).spawn(move || shared.run_writer_loop(output, &report_dropped))?;
        Ok(queue)
    }

    /// Queues a line, or drops it if the queue is full. Control characters and line breaks are
    /// escaped, so that user input cannot control the terminal or forge a line.
    pub fn push(&self, line: &str) {
        self.0.push(line, None, QUEUED_BYTES_MAX);
    }

    /// Queues a line even if the queue is full. This is meant for the message that says why the
    /// process exits.
    pub fn push_last(&self, line: &str) {
        self.0.push(line, None, usize::MAX);
    }

    /// Waits until every line is written, but no longer than `time_max`.
    pub fn finish(&self, time_max: Duration) {
        let unfinished = |state: &mut QueueState| state.writing || !state.lines.is_empty();
        self.0.changed.wait_while_for(&mut self.0.lock(), unfinished, time_max);
    }
}

/// Lets a log formatter write to the queue. Each call must pass one complete line.
impl Write for LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        self.0.push(text, self.0.coloured.then_some('\u{1b}'), QUEUED_BYTES_MAX);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SharedQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    fn push(&self, line: &str, unescaped: Option<char>, bytes_max: usize) {
        // The only line that the writer thread itself queues is the report of dropped lines. That
        // report must never be dropped, so no size limit applies to it.
        let bytes_max = if IS_WRITER_THREAD.get() { usize::MAX } else { bytes_max };
        let mut state = self.lock();
        // After one drop, keep dropping until the thread drains the queue, so that the lost lines
        // form a single gap.
        let full = state.dropped > 0 || state.lines.len().saturating_add(line.len()) > bytes_max;
        if full && bytes_max != usize::MAX {
            state.dropped += 1;
            count_dropped_log_line();
        } else {
            escape_control_characters(line, unescaped, &mut state.lines);
            state.lines.push(b'\n');
        }
        // A busy writer thread needs no wakeup: it checks the queue again after each batch.
        if !state.writing {
            self.changed.notify_all();
        }
    }

    /// Waits for lines, and removes them all from the queue. Also returns how many lines were
    /// dropped after them.
    fn wait_for_batch(&self) -> LineBatch {
        let mut state = self.lock();
        state.writing = false;
        self.changed.notify_all();
        while state.lines.is_empty() && state.dropped == 0 {
            self.changed.wait(&mut state);
        }
        state.writing = true;
        LineBatch { lines: std::mem::take(&mut state.lines), dropped: std::mem::take(&mut state.dropped) }
    }

    /// Runs the writer thread: writes queued lines to `output` until the process exits.
    fn run_writer_loop(&self, mut output: impl Write, report_dropped: &dyn Fn(u64)) {
        IS_WRITER_THREAD.set(true);
        // The number of lines lost since the last successful write. Keep trying after a failure,
        // because a closed output may get a new reader later.
        let mut failed_writes = 0;
        loop {
            let LineBatch { lines, dropped } = self.wait_for_batch();
            if dropped > 0 {
                // The queue is empty now, so the report appears exactly where the dropped lines
                // would have been.
                report_dropped(dropped);
            }
            // Use one write per line, so that lines do not interleave with those of other
            // processes.
            for line in lines.split_inclusive(|byte| *byte == b'\n') {
                if output.write_all(line).is_err() {
                    failed_writes += 1;
                    count_dropped_log_line();
                } else if failed_writes > 0 {
                    report_dropped(std::mem::take(&mut failed_writes));
                }
            }
        }
    }
}

fn count_dropped_log_line() {
    metrics::counter!("paxos_log_lines_dropped_total").increment(1);
}

/// Returns whether `character` can start a new line, control a terminal, or change the text
/// direction.
fn needs_escaping(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Appends `line` to `into`, and escapes all control characters except `unescaped`. Uses JSON
/// escapes, so that a line of JSON stays valid.
fn escape_control_characters(line: &str, unescaped: Option<char>, into: &mut Vec<u8>) {
    let mut rest = line;
    while let Some(at) = rest.find(|character: char| needs_escaping(character) && Some(character) != unescaped) {
        let (before, after) = rest.split_at(at);
        into.extend_from_slice(before.as_bytes());
        let mut characters = after.chars();
        match characters.next() {
            Some('\n') => into.extend_from_slice(b"\\n"),
            Some('\t') => into.extend_from_slice(b"\\t"),
            Some(other) => into.extend_from_slice(format!("\\u{:04x}", u32::from(other)).as_bytes()),
            None => {}
        }
        rest = characters.as_str();
    }
    into.extend_from_slice(rest.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::sync::OnceLock;
    use std::sync::mpsc::{Sender, channel};

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Returns a queue that writes to a pipe. Like the real log, it reports dropped lines through
    /// the queue itself.
    fn queue_into_pipe() -> (LineQueue, io::PipeReader) {
        let (reader, writer) = io::pipe().expect("a pipe");
        let queue_cell: Arc<OnceLock<LineQueue>> = Arc::default();
        let reporter_cell = queue_cell.clone();
        let report = move |missing: u64| reporter_cell.wait().push(&format!("{missing} missing"));
        let queue = LineQueue::start(writer, false, report).expect("a thread");
        queue_cell.get_or_init(|| queue.clone());
        (queue, reader)
    }

    #[test]
    fn an_unread_pipe_does_not_block_and_dropped_lines_are_reported() {
        let (queue, reader) = queue_into_pipe();
        let line = "x".repeat(1023);
        let pushed = 4 * QUEUED_BYTES_MAX / 1024;
        (0..pushed).for_each(|_| queue.push(&line));
        queue.finish(Duration::from_millis(1));
        let mut lines = BufReader::new(reader).lines().map(|line| line.expect("text"));
        let mut read = 0;
        let mut missing = 0;
        while read + missing < pushed {
            match lines.next().expect("the pipe stays open").strip_suffix(" missing") {
                Some(number) => missing += number.parse::<usize>().expect("a number"),
                None => read += 1,
            }
        }
        assert!(missing > QUEUED_BYTES_MAX / 1024, "{missing} lines were dropped");
        queue.push("later");
        assert_eq!(lines.next().as_deref(), Some("later"));
        queue.finish(TIMEOUT);
    }

    #[test]
    fn the_last_line_is_queued_even_if_the_queue_is_full() {
        let (queue, reader) = queue_into_pipe();
        let line = "x".repeat(QUEUED_BYTES_MAX / 2 - 1);
        (0..6).for_each(|_| queue.push(&line));
        queue.push_last("why");
        let mut lines = BufReader::new(reader).lines().map(|line| line.expect("text"));
        assert!(lines.any(|line| line == "why"));
    }

    /// An output that fails every write while `is_closed` is set.
    struct ClosableOutput {
        is_closed: Arc<Mutex<bool>>,
        written: Sender<String>,
    }

    impl Write for ClosableOutput {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            if *self.is_closed.lock() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            self.written.send(String::from_utf8_lossy(line).into()).expect("the test listens");
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_lost_to_a_closed_output_are_reported_when_it_reopens() {
        let closed = Arc::new(Mutex::new(true));
        let (written, lines) = channel();
        let (report, reports) = channel();
        let report = move |missing: u64| report.send(missing).expect("the test listens");
        let queue =
            LineQueue::start(ClosableOutput { is_closed: closed.clone(), written }, false, report).expect("a thread");
        (0..3).for_each(|_| queue.push("lost"));
        queue.finish(TIMEOUT);
        *closed.lock() = false;
        queue.push("kept");
        assert_eq!(lines.recv_timeout(TIMEOUT).as_deref(), Ok("kept\n"));
        assert_eq!(reports.recv_timeout(TIMEOUT), Ok(3));
    }

    #[test]
    fn control_characters_in_user_input_are_escaped() {
        let escaped = |line: &str, unescaped| {
            let mut into = Vec::new();
            escape_control_characters(line, unescaped, &mut into);
            String::from_utf8(into).expect("text")
        };
        assert_eq!(
            escaped("größe\na\r\tb\u{1b}[2J\u{7f}\u{9b}\u{202e}", None),
            "größe\\na\\u000d\\tb\\u001b[2J\\u007f\\u009b\\u202e"
        );
        assert_eq!(escaped("\u{1b}[32mINFO\u{1b}[0m a\nb", Some('\u{1b}')), "\u{1b}[32mINFO\u{1b}[0m a\\nb");
        let json = format!("{{\"a\":\"{}\"}}", escaped("\u{7f}\n\t\u{2028}", None));
        assert!(serde_json::from_str::<serde_json::Value>(&json).is_ok(), "{json}");
    }
}
