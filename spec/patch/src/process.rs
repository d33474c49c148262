//! Runs a child process with a time limit. This is needed for mutants (builds with a deliberate
//! bug), which may loop forever.

use std::{
    io,
    process::{Command, ExitStatus, Stdio},
    sync::mpsc,
    time::Duration,
};

/// The result of a process that has exited.
#[derive(Debug)]
pub struct Ended {
    /// The exit status.
    pub status: ExitStatus,
    stderr: String,
}

impl Ended {
    /// Returns the process's error message as one line: the first line of stderr that contains
    /// `word`, or else the last line.
    pub fn said(&self, word: &str) -> String {
        error_message_from_stderr(&self.stderr, word)
    }
}

/// Returns a command that starts cargo. It is safe to use in a process that `cargo run` or
/// `cargo test` started.
///
/// Those commands set environment variables that describe the running package, and the build script
/// of `ring` watches them. They are removed here, or cargo would recompile `ring` and everything
/// that depends on it.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let describes_package =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR";
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(describes_package)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Runs `command`, and kills it after `limit_seconds`. Error messages refer to it as `name`.
pub fn run(command: &mut Command, name: &str, limit_seconds: u64) -> Result<Ended, String> {
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot run {name}: {error}"))?;
    let (sender, output) = mpsc::channel();
    let stderr = child.stderr.take();
    // Waiting for a child process cannot time out, but waiting on a channel can. So this thread
    // reads the pipe until the program's exit closes it, and then sends the output.
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = stderr {
            let _ = io::Read::read_to_end(&mut pipe, &mut bytes);
        }
        let _ = sender.send(String::from_utf8_lossy(&bytes).into_owned());
    });
    let Ok(stderr) = output.recv_timeout(Duration::from_secs(limit_seconds)) else {
        let _ = child.kill();
        let _ = child.wait();
        return Err(format!("{name} did not end within {limit_seconds} s"));
    };
    let status = child.wait().map_err(|error| format!("cannot wait for {name}: {error}"))?;
    Ok(Ended { status, stderr })
}

/// Extracts an error message from `stderr`. Takes the first line that contains `word`, or else the
/// last line, and appends the causes that cargo lists under `Caused by:`.
fn error_message_from_stderr(stderr: &str, word: &str) -> String {
    let line = stderr.lines().find(|line| line.contains(word)).or_else(|| stderr.lines().last());
    let causes =
        stderr.lines().zip(stderr.lines().skip(1)).filter(|(line, _)| *line == "Caused by:").map(|pair| pair.1);
    let parts = std::iter::once(line.unwrap_or("no error message was printed")).chain(causes);
    parts.map(str::trim).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::error_message_from_stderr;

    #[test]
    fn the_error_line_and_its_causes_are_extracted() {
        assert_eq!(error_message_from_stderr("warning: a\nerror: b\n  c\n", "error"), "error: b");
        assert_eq!(error_message_from_stderr("a\nb\n", "error"), "b");
        assert_eq!(error_message_from_stderr("", "error"), "no error message was printed");
        assert_eq!(
            error_message_from_stderr("error: a\n\nCaused by:\n  b\n\nCaused by:\n  c\n", "error"),
            "error: a: b: c"
        );
    }
}
