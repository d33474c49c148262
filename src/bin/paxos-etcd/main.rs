//! The `paxos-etcd` binary. It runs the same server as the `node` binary, but takes etcd's flags.
//!
//! `table.rs` defines how each flag is handled, and `flags.rs` reads the flags from the command
//! line, the environment or a YAML file. `urls.rs`, `security.rs` and `options.rs` translate them
//! into a node's configuration.
//!
//! `directory.rs` locates the data directory. If the directory is empty, `bootstrap.rs` determines
//! the member's identity, using the member list from `initial_cluster.rs` or `discovery/`. If the
//! directory has etcd's files, `founder.rs` determines the identity from them.
//! `bootstrap_marker.rs` distinguishes a first start from a lost disk. `start.rs` combines these
//! steps.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

mod bootstrap;
mod bootstrap_marker;
mod config_file;
mod directory;
mod discovery;
mod feature_gates;
mod flags;
mod founder;
mod initial_cluster;
mod options;
mod security;
mod start;
mod table;
mod urls;
mod yaml;

use flags::{Flags, ParsedArguments};
use paxos::checked_build;
use paxos::daemon::serve::{self, DataDirectoryStartPolicy, SafetyOverrides, TraceFlags};
use paxos::daemon::signals::SignalHandler;
use paxos::daemon::{log, output};
use paxos::storage::process_limits;
use paxos_runtime::memory;
use std::fs::File;
use std::io::{self, Write};
use std::process::ExitCode;

paxos::use_jemalloc!();

fn main() -> ExitCode {
    let print = |text: String| {
        let _ = io::stdout().write_all(text.as_bytes());
        ExitCode::SUCCESS
    };
    let mut flags = match flags::parse(std::env::args_os().skip(1), std::env::vars_os()) {
        Ok(ParsedArguments::Flags(flags)) => flags,
        Ok(ParsedArguments::Help) => return print(table::help_text()),
        Ok(ParsedArguments::Version) => {
            let api = paxos::ETCD_VERSION;
            let own = checked_build::VERSION;
            return print(format!("etcd Version: {api}\nThis is paxos-etcd, which serves that API.\npaxos {own}\n"));
        }
        Err(why) => {
            let _ = writeln!(io::stderr(), "paxos-etcd: {why}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = start_log_writers(&mut flags) {
        let _ = writeln!(io::stderr(), "paxos-etcd: cannot start a thread for the log: {error}");
        return ExitCode::FAILURE;
    }
    let ended = run(&flags);
    if let Err(why) = &ended {
        output::log_exit_reason(why);
    }
    output::finish();
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Starts the log writers for the targets in `--log-outputs`.
fn start_log_writers(flags: &mut Flags) -> io::Result<()> {
    let mut files = Vec::new();
    let mut has_stdout = false;
    let mut has_stderr = false;
    for target in flags.comma_separated_values("log-outputs") {
        match &*target {
            "stdout" | "/dev/stdout" => has_stdout = true,
            "default" | "stderr" | "/dev/stderr" | "systemd/journal" => has_stderr = true,
            path if flags.is_true("enable-log-rotation") => {
                flags.warnings.push(format!(
                    "the log is not written to {path}, since --enable-log-rotation is not supported and the file \
                     would grow without limit"
                ));
            }
            path => match File::options().create(true).append(true).open(path) {
                Ok(file) => files.push(file),
                Err(error) => flags.warnings.push(format!("the log is not written to {path}: {error}")),
            },
        }
    }
    if has_stdout && !has_stderr {
        output::start_with_log_outputs("paxos-etcd", io::stdout(), files)
    } else {
        output::start_with_log_outputs("paxos-etcd", io::stderr(), files)
    }
}

fn run(flags: &Flags) -> Result<(), String> {
    process_limits::ignore_size_signal();
    let level = flags.parse_choice("log-level", &["debug", "info", "warn", "error", "dpanic", "panic", "fatal"])?;
    let level = if level.ends_with("panic") || level == "fatal" { "error" } else { level };
    log::start(level, flags.parse_choice("log-format", &["json", "console"])? == "json")?;
    if flags.is_true("require-checked") {
        checked_build::require(checked_build::CHECKED)?;
    }
    tracing::info!("{}", checked_build::TOLD);
    flags.warnings.iter().for_each(|note| tracing::warn!("{note}"));
    flags.refuse_unsupported()?;
    discovery::check_flags(flags)?;
    let memory = memory::Gauge::new(match flags.parse_u64("memory-max-mib")? {
        0 => None,
        mib @ 64..=0x4000_0000 => Some(mib << 20),
        _ => return Err("--memory-max-mib must be at least 64, and at most 1073741824".into()),
    });
    let overrides = SafetyOverrides { insecure: true, allow_network_disk: flags.is_true("allow-network-disk") };
    serve::block_on_with_memory_monitor(memory, async {
        let signals = SignalHandler::listen()?;
        let (config, local_node) = start::prepare_data_directory(flags, memory, overrides).await?;
        let policy = DataDirectoryStartPolicy { requires_init: false, may_repair: true };
        serve::run_node_with_signals(signals, config, None, local_node, policy, &TraceFlags::default(), overrides).await
    })
}
