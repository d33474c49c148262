//! The directories and streams that a command of `check` uses: the workspace, the working
//! directory, and the two output streams.

use std::io::Write;
use std::path::Path;

/// The directories and streams of one run of `check`. Tests supply their own.
pub(crate) struct Console<'a> {
    /// The root of the workspace from which `check` was built. Its sources are compared with the
    /// record of the last successful check, and mutants are built from copies of them.
    pub(crate) root: &'a Path,
    /// The working directory. Counterexamples are written to `target/check/` below it.
    pub(crate) directory: &'a Path,
    /// Standard output, for the results.
    pub(crate) out: &'a mut dyn Write,
    /// Standard error, for progress and errors.
    pub(crate) err: &'a mut dyn Write,
    /// Whether `out` is a terminal.
    pub(crate) out_is_terminal: bool,
    /// Whether `err` is a terminal.
    pub(crate) err_is_terminal: bool,
}

impl Console<'_> {
    /// Prints a line to `out`. Write errors are ignored: if the reader closes the pipe, as `head`
    /// does, the check still runs to its end, since the exit status is a result too.
    pub(crate) fn say(&mut self, text: &str) {
        let _ = writeln!(self.out, "{text}");
        let _ = self.out.flush();
    }
}
