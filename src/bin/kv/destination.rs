//! The output of `kv backup` and `kv save`: a stream, or a file that appears only once it is
//! complete.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::output;
use paxos_client::answer::Failure;
use serde_json::Value;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::{Builder, NamedTempFile};

/// The file names that stand for the standard output.
const STANDARD_OUTPUT_NAMES: [&str; 4] = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];

pub(crate) enum OutputDestination {
    Stream(Box<dyn Write>),
    File(StagedFile),
}

impl OutputDestination {
    /// Opens `file` for writing. If `force` is true, an existing file may be replaced. `command` is
    /// the name of the subcommand (`backup` or `save`), and becomes part of the temporary file's
    /// name.
    pub(crate) fn open(file: &Path, force: bool, command: &str) -> Result<OutputDestination, Failure> {
        if is_standard_output(file) {
            return Ok(OutputDestination::stream(io::stdout()));
        }
        if is_pipe_or_device(file) {
            // Append, to preserve what another program has written to the same open file.
            let output = File::options().append(true).open(file);
            let output = output.map_err(|error| file_operation_failure("cannot write to", file, &error))?;
            return Ok(OutputDestination::stream(output));
        }
        StagedFile::new(file, force, command).map(OutputDestination::File)
    }

    fn stream(output: impl Write + IsTerminal + 'static) -> OutputDestination {
        if output.is_terminal() {
            OutputDestination::Stream(Box::new(TerminalWriter { output, line: Vec::new() }))
        } else {
            OutputDestination::Stream(Box::new(output))
        }
    }
}

/// Writes whole lines, and escapes in them what would change a terminal's display.
struct TerminalWriter<W> {
    output: W,
    /// The part of a line that has arrived. It may end inside a character.
    line: Vec<u8>,
}

impl<W: Write> Write for TerminalWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if let Some(line) = self.line.strip_suffix(b"\n") {
                writeln!(self.output, "{}", output::escape_for_terminal(&String::from_utf8_lossy(line)))?;
                self.line.clear();
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// An output file that is still being written under a temporary name, readable only by its owner.
/// [`StagedFile::commit`] gives it its final name. Without that call, it is deleted on drop.
pub(crate) struct StagedFile {
    temporary: NamedTempFile,
    /// The final file name as the user typed it, for error messages.
    name: PathBuf,
    /// The final path, with symbolic links resolved.
    target: PathBuf,
    directory: PathBuf,
    /// Whether an existing file at `target` may be replaced.
    force: bool,
}

impl StagedFile {
    fn new(file: &Path, force: bool, command: &str) -> Result<StagedFile, Failure> {
        if !force && file.symlink_metadata().is_ok() {
            return Err(Failure::Refused(format!("{} exists already; --force overwrites it", file.display())));
        }
        // If `file` is a symbolic link, replace its target, not the link.
        let target = file.canonicalize().unwrap_or_else(|_| file.to_owned());
        let directory = match target.parent() {
            Some(parent) if parent != Path::new("") => parent.to_owned(),
            _ => PathBuf::from("."),
        };
        let temporary = Builder::new().prefix(&format!(".{command}-")).suffix(".part").tempfile_in(&directory);
        let temporary = temporary.map_err(|error| {
            file_operation_failure("cannot create a temporary file in the directory of", file, &error)
        })?;
        Ok(StagedFile { temporary, name: file.to_owned(), target, directory, force })
    }

    pub(crate) fn file(&mut self) -> &mut File {
        self.temporary.as_file_mut()
    }

    /// Syncs the temporary file, and renames it to its final name.
    pub(crate) fn commit(self) -> Result<(), Failure> {
        let StagedFile { temporary, name, target, directory, force } = self;
        if let Ok(replaced) = target.metadata() {
            // Try to keep the owner of the replaced file. Only root may do that; otherwise the new
            // file belongs to the current user.
            let _ = fchown(temporary.as_file(), Some(replaced.uid()), Some(replaced.gid()));
        }
        temporary.as_file().sync_all().map_err(|error| file_operation_failure("cannot write", &name, &error))?;
        let renamed = if force { temporary.persist(&target) } else { temporary.persist_noclobber(&target) };
        renamed.map_err(|error| file_operation_failure("cannot rename the temporary file to", &name, &error.error))?;
        // Sync the directory, so that the new name survives a power failure.
        let synced = File::open(&directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| file_operation_failure("cannot sync the directory that contains", &name, &error))
    }
}

/// Prints the `summary` of what `command` has written to `file`. If the data went to the standard
/// output, the summary goes to the standard error.
pub(crate) fn print_summary(file: &Path, command: &str, summary: &Value) -> Result<(), Failure> {
    if file.extension().is_some_and(|it| ["gz", "zst", "xz", "bz2", "zip"].iter().any(|known| it == *known)) {
        output::print_to_stderr(&format!(
            "the {command} is not compressed, despite its name: to compress it, rename the file, and run `gzip` on it"
        ));
    }
    if is_standard_output(file) {
        output::print_to_stderr(&summary.to_string());
    } else {
        output::print(&summary.to_string())?;
    }
    Ok(())
}

pub(crate) fn is_standard_output(file: &Path) -> bool {
    STANDARD_OUTPUT_NAMES.iter().any(|name| file == Path::new(name))
}

/// Whether `file` is a stream rather than a replaceable regular file: a pipe, a device, or a
/// descriptor such as `/dev/fd/63`.
fn is_pipe_or_device(file: &Path) -> bool {
    let is_special = file.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
    is_special || ["/dev/fd", "/proc/self/fd"].iter().any(|directory| file.parent() == Some(Path::new(directory)))
}

pub(crate) fn file_operation_failure(what: &str, file: &Path, error: &io::Error) -> Failure {
    Failure::Refused(format!("{what} {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_escapes_even_for_a_character_that_arrives_in_pieces() {
        let mut writer = TerminalWriter { output: Vec::new(), line: Vec::new() };
        "a\u{202e}ü\n\u{9b}\n".bytes().for_each(|byte| writer.write_all(&[byte]).unwrap());
        assert_eq!(String::from_utf8(writer.output).unwrap(), "a\\u202eü\n\\u009b\n");
    }
}
