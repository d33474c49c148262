//! Prints the results and messages of `kv`, and maps errors to exit statuses.
//!
//! Keys and values may contain control characters. These are escaped on a terminal, where they
//! could move the cursor or overwrite text. Output to a pipe or a file is unchanged.

use super::refusals::RejectionReason;
use paxos::join_command::with_installed_binary_names;
use paxos_client::answer::Failure;
use paxos_client::{Error, HistoryError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::Value;
use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

/// Escapes control characters, and characters that change the direction of text, in JSON's `\uXXXX`
/// notation.
pub(crate) fn escape_for_terminal(text: &str) -> Cow<'_, str> {
    let needs_escape = |char: char| {
        char.is_control()
            || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(needs_escape) {
        return text.into();
    }
    let escape = |char| if needs_escape(char) { format!("\\u{:04x}", u32::from(char)) } else { char.to_string() };
    text.chars().map(escape).collect::<String>().into()
}

fn write_stdout(bytes: &[u8]) -> io::Result<()> {
    let mut output = io::stdout().lock();
    output.write_all(bytes)?;
    output.flush()
}

/// Writes lines to the standard output.
fn write_lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> io::Result<()> {
    let is_terminal = io::stdout().is_terminal();
    let mut text = String::new();
    for line in lines {
        text += &if is_terminal { escape_for_terminal(line) } else { line.into() };
        text.push('\n');
    }
    write_stdout(text.as_bytes())
}

/// Writes a line to the standard output.
pub(crate) fn write_line(text: &str) -> io::Result<()> {
    write_lines([text])
}

/// The exit status and the message of a command that failed.
pub(crate) struct ErrorExit {
    pub(crate) status: u8,
    /// The message for the standard error.
    pub(crate) why: Option<String>,
}

impl ErrorExit {
    pub(crate) fn new(status: u8, why: impl Into<String>) -> ErrorExit {
        ErrorExit { status, why: Some(why.into()) }
    }

    /// Prints why the command failed, and returns its exit status.
    pub(crate) fn report(self) -> ExitCode {
        if let Some(why) = &self.why {
            print_to_stderr(why);
        }
        ExitCode::from(self.status)
    }
}

pub(crate) const NOT_UTF8_MESSAGE: &str = "a key or a value is not UTF-8. `kv list`, `kv get`, `kv watch --prefix` and `kv txn --base64` can show binary data";

impl From<Failure> for ErrorExit {
    /// Maps a failure to its exit status. For a conflict, also prints the key's current entry.
    fn from(failure: Failure) -> ErrorExit {
        match failure {
            Failure::Refused(why) | Failure::Declined(why) => ErrorExit::new(1, why),
            // The node's message suggests `?encoding=base64`, which helps only HTTP clients. Name
            // the commands of `kv` that print binary data instead.
            Failure::Usage(why) if RejectionReason::NotText.matches_error_message(&why) => {
                ErrorExit::new(2, NOT_UTF8_MESSAGE)
            }
            Failure::Usage(why) => ErrorExit::new(2, why),
            Failure::Conflict(entry) => {
                let _ = write_line(&entry.to_string());
                ErrorExit::new(3, "the given version is not greater than the key's current version")
            }
            Failure::Unknown(why) | Failure::SessionLost(why) => ErrorExit::new(4, why),
        }
    }
}

impl From<Error> for ErrorExit {
    fn from(error: Error) -> ErrorExit {
        match error {
            Error::NotDone(why) => ErrorExit::new(1, why),
            Error::Wrong(why) => ErrorExit::new(2, why),
            Error::Conflict(_) => ErrorExit::new(3, error.to_string()),
            Error::Unknown(why) => ErrorExit::new(4, why),
        }
    }
}

impl From<HistoryError> for ErrorExit {
    fn from(error: HistoryError) -> ErrorExit {
        match error {
            HistoryError::Failed(error) => error.into(),
            gone => ErrorExit::new(5, gone.to_string()),
        }
    }
}

/// The outcome of printing a result. `PipeClosed` means that the reader has closed the pipe, as
/// `head` does. The command still succeeds in that case.
pub(crate) enum PrintOutcome {
    Written,
    PipeClosed,
}

/// Returns whether the reader of the standard output has closed the pipe. This works without
/// printing anything.
pub(crate) fn is_stdout_closed() -> bool {
    let output = io::stdout();
    // Ask for the event `OUT` although it is not needed: macOS reports a closed pipe only if some
    // event is requested.
    let mut polled = [PollFd::new(&output, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

fn to_print_outcome(result: io::Result<()>) -> Result<PrintOutcome, Failure> {
    match result {
        Ok(()) => Ok(PrintOutcome::Written),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(PrintOutcome::PipeClosed),
        Err(error) => Err(Failure::Refused(format!("cannot print: {error}"))),
    }
}

/// Prints one line of a result to the standard output. Unlike [`print_write_result`], this returns
/// an error if the line cannot be printed, unless the reader has closed the pipe.
pub(crate) fn print(text: &str) -> Result<PrintOutcome, Failure> {
    to_print_outcome(write_line(text))
}

/// Prints lines to the standard output. A pipe that the reader has closed is not an error.
pub(crate) fn print_lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<(), Failure> {
    to_print_outcome(write_lines(lines)).map(|_| ())
}

/// Writes `bytes` to the standard output, without escaping them or adding a line break.
pub(crate) fn print_raw(bytes: &[u8]) -> Result<PrintOutcome, Failure> {
    to_print_outcome(write_stdout(bytes))
}

/// Prints the result of a write to the store. If printing fails, the store has still carried out
/// the write, so the command succeeds.
pub(crate) fn print_write_result(result: &Value) {
    if let Err(error) = write_line(&result.to_string()) {
        print_to_stderr(&format!("the write was done, but its result cannot be printed: {error}"));
    }
}

/// Prints a message to the standard error.
pub(crate) fn print_to_stderr(text: &str) {
    let _ = io::stderr().write_all(format_stderr_message(text).as_bytes());
}

/// Formats the line that [`print_to_stderr`] prints.
pub(crate) fn format_stderr_message(text: &str) -> String {
    format!("kv: {}\n", escape_for_terminal(&with_installed_binary_names(text)))
}

/// Formats rows as a table with aligned columns. The first row is the header.
pub(crate) fn format_table(rows: &[Vec<String>]) -> Vec<String> {
    let rows: Vec<Vec<Cow<str>>> =
        rows.iter().map(|row| row.iter().map(|cell| escape_for_terminal(cell)).collect()).collect();
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |row: &Vec<Cow<str>>| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}", width = *width)).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_for_terminal("tür 🚪 \"\\"), "tür 🚪 \"\\");
        assert_eq!(
            escape_for_terminal("\u{1b}[2Jx\r\n\u{7f}\u{9b}\u{202e}"),
            "\\u001b[2Jx\\u000d\\u000a\\u007f\\u009b\\u202e"
        );
    }

    #[test]
    fn the_columns_of_a_table_are_aligned() {
        let rows = [["node", "error"], ["0", ""], ["12345", "a\nb"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(format_table(&rows), ["node   error", "0", "12345  a\\u000ab"]);
    }
}
