//! The command line of `check`: arguments, commands and exit status.
//!
//! The exit status is one of these:
//!
//! - 0: every state of each requested scope (a bounded system to check) was visited, and every
//!   property holds.
//! - 1: the check failed, for one of these reasons:
//!   - A property is violated.
//!   - An expected event was never seen, or a coverage point in the replica was not reached.
//!   - The saved record of the last successful check does not match.
//!   - A mutant, which is a deliberately inserted bug, was not detected.
//! - 2: the arguments are wrong, or the search of a scope ended before it had visited every state.
//!
//! Mistakes in the arguments are reported in one line, before any long work begins.

mod arguments;
pub(crate) mod bounds;
pub(crate) mod catalogue;
pub(crate) mod check;
mod combinations;
pub(crate) mod console;
mod events;
mod explore;
mod harm;
pub(crate) mod nearest;
mod original;
mod own;
mod paths;
mod relevance;
mod replay;
pub(crate) mod runs;
pub(crate) mod subject;

pub use crate::rules::bounds::{Ballots, Bounds, Crashes, TimerNames};
pub use arguments::SUBCOMMANDS;
pub use catalogue::{Catalogue, Exhibit, RunOptions, ScopeInfo, ScopeRun, SimulateOptions, Site, Step};
pub use events::{Events, Rejoin};

use crate::report::method::describe_default_run;
use arguments::{Arguments, Command};
use clap::{CommandFactory, FromArgMatches, error::ErrorKind};
use console::Console;
use std::{ffi::OsString, io::IsTerminal, path::Path, process::ExitCode};

/// The scopes of `check`.
pub static SCOPES: &(dyn Catalogue + Sync) = &crate::scopes::run::Scopes;

/// Runs `check` with the arguments, the streams and the working directory of this process.
///
/// With `CHECK_RECORD=verify` in the environment, a run without arguments behaves like `--verify`.
/// CI can then test the README's command and verify the record in a single search.
/// `CHECK_RECORD=renew` does the same, but writes the record if the sources have changed.
pub fn main(catalogue: &dyn Catalogue) -> ExitCode {
    command_manual::write_if_asked::<Arguments>();
    let mut out = std::io::stdout();
    let mut err = std::io::stderr();
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut console = Console {
        root: manifest.parent().unwrap_or(manifest),
        // A relative path, so that printed file names can be pasted into a command.
        directory: Path::new(""),
        out_is_terminal: out.is_terminal(),
        err_is_terminal: err.is_terminal(),
        out: &mut out,
        err: &mut err,
    };
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.len() == 1 && catalogue.is_recorded() {
        match std::env::var("CHECK_RECORD").as_deref() {
            Ok("verify") => arguments.push("--verify".into()),
            Ok("renew") => arguments.push(check::record_renewal_option(console.root).into()),
            _ => (),
        }
    }
    ExitCode::from(run(catalogue, &arguments, &mut console))
}

/// Runs `check` with `arguments`, of which the first is the program's name. Returns the exit
/// status.
fn run(catalogue: &dyn Catalogue, arguments: &[OsString], console: &mut Console<'_>) -> u8 {
    dispatch(catalogue, arguments, console).unwrap_or_else(|error| {
        let _ = writeln!(console.err, "check: {error}");
        2
    })
}

fn dispatch(catalogue: &dyn Catalogue, arguments: &[OsString], console: &mut Console<'_>) -> Result<u8, String> {
    let usage_error = |error: clap::Error| format!("{}; `check --help` shows the usage", one_line(&error.to_string()));
    let matches = match Arguments::command().try_get_matches_from(arguments) {
        Ok(matches) => matches,
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            console.say(error.to_string().trim_end());
            if error.kind() == ErrorKind::DisplayVersion {
                console.say(&describe_default_run(catalogue));
            }
            return Ok(0);
        }
        Err(error) => return Err(usage_error(error)),
    };
    let parsed = Arguments::from_arg_matches(&matches).map_err(usage_error)?;
    let needs_store_sources = matches!(
        parsed.command,
        Some(Command::Original | Command::Mutants { .. } | Command::Simulate { scope: None, .. })
    ) || parsed.check.record
        || parsed.check.verify;
    if needs_store_sources && !catalogue.is_recorded() {
        return Err("this command applies only to the key-value store, not to this state machine".into());
    }
    match parsed.command {
        None if parsed.check.digest_of_rules => {
            console.say(&crate::record::proved::digest_of_rules()?);
            Ok(0)
        }
        None if let Some(file) = parsed.check.scopes.iter().find(|name| paths::is_file(name)) => {
            (arguments.len() == 2)
                .ok_or_else(|| format!("{file} is taken for a file with a path: give nothing else with it"))?;
            paths::run(catalogue, Path::new(file), console)
        }
        None => check::run(catalogue, &parsed.check, console),
        Some(Command::Explore { write: Some(directory), .. }) => explore::write_gallery(catalogue, &directory, console),
        Some(Command::Explore { scope, address, .. }) => {
            let address =
                address.unwrap_or_else(|| explore::default_or_free_address(crate::explorer::ADDRESS, console));
            match scope {
                Some(scope) => explore::explore_named(catalogue, &scope, &address, console),
                None => explore::gallery(catalogue, &address, console),
            }
        }
        Some(Command::Simulate { scope, seconds, seed, run, threads }) => {
            let threads = threads.unwrap_or_else(|| RunOptions::default().threads);
            let options = SimulateOptions { seconds, seed, threads };
            match scope {
                Some(scope) => explore::simulate(catalogue, &scope, &options, console),
                None => combinations::run(&options, run, console),
            }
        }
        Some(Command::Replay { files, explore, address }) => {
            replay::run(&files, explore.then_some(address.as_str()), console)
        }
        Some(Command::Run(arguments)) => {
            let settings = matches.subcommand().map(|(_, matches)| subject::given(matches)).unwrap_or_default();
            own::run(catalogue, *arguments, settings, console)
        }
        Some(Command::Original) => original::run(catalogue, console),
        Some(Command::Mutants { names, simulate: true, .. }) => {
            crate::mutants::simulated::run(catalogue, &names, console)
        }
        Some(Command::Mutants { names, by, seconds, write, agreement_in, .. }) => {
            crate::mutants::run(catalogue, &names, &by, seconds, write, agreement_in, console)
        }
    }
}

/// Returns clap's error message on one line, without the usage text that follows it.
fn one_line(message: &str) -> String {
    let message = message.strip_prefix("error: ").unwrap_or(message);
    let lines =
        message.lines().take_while(|line| !line.starts_with("Usage:")).map(str::trim).filter(|line| !line.is_empty());
    let joined = lines.filter(|line| !line.starts_with("For more information")).collect::<Vec<_>>().join(" ");
    joined.replace(" tip: ", "; ")
}

#[cfg(test)]
pub(crate) mod tests;
