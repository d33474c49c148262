//! What is logged, and in which form.

use crate::output;
use std::fmt::Display;
use std::io::{self, IsTerminal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Modules that had another name in the first release. A filter may still name them so.
const RENAMED: [(&str, &str); 5] = [
    ("paxos::node::core", "paxos::node::driver"),
    ("paxos::node::room", "paxos::node::disk_space"),
    ("paxos::notices", "paxos::log_throttle"),
    ("paxos::storage::found", "paxos::storage::open_check"),
    ("paxos::upkeep", "paxos::maintenance"),
];

/// Starts the log. `level` counts unless the environment has a `RUST_LOG`.
pub(crate) fn start(level: &str, json: bool) -> Result<(), String> {
    let from_environment = std::env::var("RUST_LOG").ok().filter(|directives| !directives.is_empty());
    let directives = from_environment.unwrap_or_else(|| level.to_owned());
    let failed = |error: &dyn Display| format!("log level {directives:?}: {error}");
    // `EnvFilter` treats an unknown word as a module name, so a mistyped level would silence the
    // log. A single word is therefore accepted only if it is a level.
    if directives.chars().all(char::is_alphanumeric) {
        directives.parse::<LevelFilter>().map_err(|_| failed(&"it must be off, error, warn, info, debug or trace"))?;
    }
    let filter = EnvFilter::try_new(with_present_names(&directives)).map_err(|error| failed(&error))?;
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

fn with_present_names(directives: &str) -> String {
    RENAMED.iter().fold(directives.to_owned(), |text, (before, now)| text.replace(before, now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_filter_may_name_modules_as_in_the_first_release() {
        assert_eq!(with_present_names("info,paxos::upkeep=debug"), "info,paxos::maintenance=debug");
        for (_, now) in RENAMED {
            let file = now.replacen("paxos", "src", 1).replace("::", "/") + ".rs";
            assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join(&file).exists(), "there is no {file}");
        }
    }
}
