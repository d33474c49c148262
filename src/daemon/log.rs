//! Sets up logging: the level filter and the output format.

use super::output;
use std::fmt::Display;
use std::io::{self, IsTerminal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Starts logging. `RUST_LOG`, if set, overrides `level`.
pub fn start(level: &str, json: bool) -> Result<(), String> {
    let from_environment = std::env::var("RUST_LOG").ok().filter(|directives| !directives.is_empty());
    let directives = from_environment.unwrap_or_else(|| level.to_owned());
    let failed = |error: &dyn Display| format!("invalid log level {directives:?}: {error}");
    // `EnvFilter` treats an unknown word as a module name, so a mistyped level would silence the
    // log. A single word is therefore accepted only if it is a level.
    if directives.chars().all(char::is_alphanumeric) {
        directives
            .parse::<LevelFilter>()
            .map_err(|_| failed(&"the level must be off, error, warn, info, debug or trace"))?;
    }
    let filter = EnvFilter::try_new(&directives).map_err(|error| failed(&error))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(output::log)
        // By default, the subscriber reports a failure to write a log line with `eprintln!`. That
        // would block if nobody reads the standard error, so the reports are turned off.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    if json {
        builder.json().init()
    } else {
        builder.init()
    }
    Ok(())
}
