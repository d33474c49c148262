//! Non-blocking output for a node's log and printed lines.
//!
//! Writing blocks on an unread pipe, or on a terminal after Ctrl-S. A blocked node would neither
//! serve clients nor handle SIGTERM. So lines go into a bounded queue that a dedicated thread
//! drains. If the queue is full, lines are dropped, and their count is reported when output
//! resumes.
//!
//! Existing non-blocking log crates are unsuitable: at exit they print an error to stderr, which
//! can block again.

use std::cell::Cell;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// At most this many bytes wait for the writer thread.
const QUEUED_BYTES: usize = 1 << 20;

thread_local! {
    /// Whether this thread writes what others queue.
    static WRITES: Cell<bool> = const { Cell::new(false) };
}

/// Lines that wait to be written. Clones share one queue.
#[derive(Clone)]
pub struct LineQueue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Notified when a line is queued, and when the writer thread has written what it took.
    changed: Condvar,
    /// Whether the log formatter uses colour. If so, the queue lets the escape sequences in log
    /// lines through. That is safe because the formatter has already escaped those that come from
    /// user input.
    coloured: bool,
}

#[derive(Default)]
struct State {
    /// Whole lines, each with its line feed.
    lines: Vec<u8>,
    /// How many lines were dropped since the writer thread last took some.
    dropped: u64,
    /// Whether the writer thread is writing lines that it took.
    writing: bool,
}

impl LineQueue {
    /// Starts the thread that writes to `output`. After lines were lost, the thread calls
    /// `tell_missing` with their number as soon as `output` takes lines again. `coloured` says
    /// whether the formatter of the log colours its lines.
    pub fn start(
        output: impl Write + Send + 'static,
        coloured: bool,
        tell_missing: impl Fn(u64) + Send + 'static,
    ) -> io::Result<LineQueue> {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Condvar::new(), coloured });
        let queue = LineQueue(shared.clone());
        thread::Builder::new().name("output".into()).spawn(move || shared.write_to(output, &tell_missing))?;
        Ok(queue)
    }

    /// Queues a line, or drops it if the queue is full. Control characters and line breaks are
    /// escaped, so that user input cannot control the terminal or forge a line.
    pub fn push(&self, line: &str) {
        self.0.push(line, None, QUEUED_BYTES);
    }

    /// Queues the last line of a process, which says why it ends, even if the queue is full.
    pub fn push_last(&self, line: &str) {
        self.0.push(line, None, usize::MAX);
    }

    /// Waits until every line is written, but no longer than `time_max`.
    pub fn finish(&self, time_max: Duration) {
        let unfinished = |state: &mut State| state.writing || !state.lines.is_empty();
        drop(self.0.changed.wait_timeout_while(self.0.lock(), time_max, unfinished));
    }
}

/// Takes the lines of a log. Each call brings a whole one.
impl Write for LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        self.0.push(text, self.0.coloured.then_some('\u{1b}'), QUEUED_BYTES);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &str, kept: Option<char>, bytes_max: usize) {
        // The writer thread only reports how many lines are missing. That line is never dropped.
        let bytes_max = if WRITES.get() { usize::MAX } else { bytes_max };
        let mut state = self.lock();
        // After one drop, keep dropping until the thread drains the queue, so that the lost lines
        // form a single gap.
        let full = state.dropped > 0 || state.lines.len().saturating_add(line.len()) > bytes_max;
        if full && bytes_max != usize::MAX {
            state.dropped += 1;
            count_dropped();
        } else {
            escape(line, kept, &mut state.lines);
            state.lines.push(b'\n');
        }
        // While the thread writes, it looks for more by itself.
        if !state.writing {
            self.changed.notify_all();
        }
    }

    /// Waits for lines, and takes them all. Also returns how many were dropped after them.
    fn take(&self) -> (Vec<u8>, u64) {
        let mut state = self.lock();
        state.writing = false;
        self.changed.notify_all();
        while state.lines.is_empty() && state.dropped == 0 {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.writing = true;
        (std::mem::take(&mut state.lines), std::mem::take(&mut state.dropped))
    }

    /// Writes what is queued, until the process ends.
    fn write_to(&self, mut output: impl Write, tell_missing: &dyn Fn(u64)) {
        WRITES.set(true);
        // Lines lost since the last successful write. A closed output may get a new reader later.
        let mut refused = 0;
        loop {
            let (lines, dropped) = self.take();
            if dropped > 0 {
                // The queue is empty here, so this line stands where the missing ones would stand.
                tell_missing(dropped);
            }
            // A write for each line: other processes may write to the same output.
            for line in lines.split_inclusive(|byte| *byte == b'\n') {
                if output.write_all(line).is_err() {
                    refused += 1;
                    count_dropped();
                } else if refused > 0 {
                    tell_missing(std::mem::take(&mut refused));
                }
            }
        }
    }
}

fn count_dropped() {
    metrics::counter!("paxos_log_lines_dropped_total").increment(1);
}

/// Whether a character begins a line, steers a terminal, or changes the direction of text.
fn steers(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Appends `line` with control characters as JSON escapes, so that a JSON line stays valid.
fn escape(line: &str, kept: Option<char>, into: &mut Vec<u8>) {
    let mut rest = line;
    while let Some(at) = rest.find(|character: char| steers(character) && Some(character) != kept) {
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

    const SOON: Duration = Duration::from_secs(20);

    /// A queue that ends in a pipe. As the log does it, the number of missing lines is queued, too.
    fn piped() -> (LineQueue, io::PipeReader) {
        let (reader, writer) = io::pipe().expect("a pipe");
        let itself: Arc<OnceLock<LineQueue>> = Arc::default();
        let known = itself.clone();
        let tell = move |missing: u64| known.wait().push(&format!("{missing} missing"));
        let queue = LineQueue::start(writer, false, tell).expect("a thread");
        itself.get_or_init(|| queue.clone());
        (queue, reader)
    }

    #[test]
    fn a_pipe_that_nobody_reads_holds_nobody_up_and_its_reader_learns_what_is_missing() {
        let (queue, reader) = piped();
        let line = "x".repeat(1023);
        let pushed = 4 * QUEUED_BYTES / 1024;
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
        assert!(missing > QUEUED_BYTES / 1024, "{missing} lines were dropped");
        queue.push("later");
        assert_eq!(lines.next().as_deref(), Some("later"));
        queue.finish(SOON);
    }

    #[test]
    fn the_last_line_finds_room_in_a_full_queue() {
        let (queue, reader) = piped();
        let line = "x".repeat(QUEUED_BYTES / 2 - 1);
        (0..6).for_each(|_| queue.push(&line));
        queue.push_last("why");
        let mut lines = BufReader::new(reader).lines().map(|line| line.expect("text"));
        assert!(lines.any(|line| line == "why"));
    }

    /// Refuses all lines until it is told to take them.
    struct Closed(Arc<Mutex<bool>>, Sender<String>);

    impl Write for Closed {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            if *self.0.lock().expect("no panic") {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            self.1.send(String::from_utf8_lossy(line).into()).expect("the test listens");
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_closed_output_ends_nothing_and_what_it_refused_is_told_when_it_is_open_again() {
        let closed = Arc::new(Mutex::new(true));
        let (written, lines) = channel();
        let (tell, told) = channel();
        let tell = move |missing: u64| tell.send(missing).expect("the test listens");
        let queue = LineQueue::start(Closed(closed.clone(), written), false, tell).expect("a thread");
        (0..3).for_each(|_| queue.push("lost"));
        queue.finish(SOON);
        *closed.lock().expect("no panic") = false;
        queue.push("kept");
        assert_eq!(lines.recv_timeout(SOON).as_deref(), Ok("kept\n"));
        assert_eq!(told.recv_timeout(SOON), Ok(3));
    }

    #[test]
    fn the_text_of_a_user_stays_one_line_of_text() {
        let escaped = |line: &str, kept| {
            let mut into = Vec::new();
            escape(line, kept, &mut into);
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
