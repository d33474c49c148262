//! Starts a node from etcd's flags, for the `paxos-etcd` binary.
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

use crate::checked_build;
use crate::daemon::serve::{self, DataDirectoryStartPolicy, SafetyOverrides, TraceFlags};
use crate::daemon::signals::SignalHandler;
use crate::daemon::{log, output};
use flags::{Flags, ParsedArguments};
use paxos_runtime::memory::Gauge;
use paxos_runtime::options::Options;
use paxos_runtime::storage::process_limits;
use std::fs::File;
use std::io::{self, Write};
use std::process::ExitCode;

/// Runs `paxos-etcd` with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    let print = |text: String| {
        let _ = io::stdout().write_all(text.as_bytes());
        ExitCode::SUCCESS
    };
    if let Some(directory) = std::env::var_os(bootstrap_marker::SHARE_DIRECTORY_ENV_VAR)
        && let Err(why) = bootstrap_marker::share_directory(directory.as_ref())
    {
        let _ = writeln!(io::stderr(), "paxos-etcd: {why}");
        return ExitCode::FAILURE;
    }
    let mut flags = match flags::parse(std::env::args_os().skip(1), std::env::vars_os()) {
        Ok(ParsedArguments::Flags(flags)) => flags,
        Ok(ParsedArguments::Help) => return print(table::help_text()),
        Ok(ParsedArguments::Version) => {
            let api = crate::ETCD_VERSION;
            let own = checked_build::version();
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
        checked_build::require(checked_build::is_checked())?;
    }
    tracing::info!("{}", checked_build::summary());
    flags.warnings.iter().for_each(|note| tracing::warn!("{note}"));
    let memory = validate_flags_and_read_memory_quota(flags)?;
    serve::block_on_with_memory_monitor(memory, async {
        run_member(flags, memory, SignalHandler::listen()?, |_| {}).await
    })
}

/// Runs a member on a simulated host, until `signals` stops it. `adjust` may change the options
/// that result from `arguments`.
pub async fn run_simulated(
    arguments: Vec<String>,
    signals: SignalHandler,
    adjust: impl FnOnce(&mut Options),
) -> Result<(), String> {
    let ParsedArguments::Flags(flags) = flags::parse(arguments.into_iter().map(Into::into), std::iter::empty())? else {
        return Err("the arguments do not start a member".into());
    };
    run_member(&flags, validate_flags_and_read_memory_quota(&flags)?, signals, adjust).await
}

fn validate_flags_and_read_memory_quota(flags: &Flags) -> Result<Gauge, String> {
    flags.refuse_unsupported()?;
    discovery::check_flags(flags)?;
    match flags.parse_u64("memory-max-mib")? {
        0 => Ok(Gauge::new(None)),
        mib @ 64..=0x4000_0000 => Ok(Gauge::new(Some(mib << 20))),
        _ => Err("--memory-max-mib must be at least 64, and at most 1073741824".into()),
    }
}

async fn run_member(
    flags: &Flags,
    memory: Gauge,
    signals: SignalHandler,
    adjust: impl FnOnce(&mut Options),
) -> Result<(), String> {
    let overrides = SafetyOverrides { insecure: true, allow_network_disk: flags.is_true("allow-network-disk") };
    let (mut config, local_node) = start::prepare_data_directory(flags, memory, overrides).await?;
    adjust(&mut config.node);
    let policy = DataDirectoryStartPolicy { requires_init: false, may_repair: true };
    serve::run_node_with_signals(signals, config, None, local_node, policy, &TraceFlags::default(), overrides).await
}
