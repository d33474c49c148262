//! `paxos-etcd`: starts the same node as `node` does, from etcd's flags.
//!
//! `table.rs` says what becomes of each flag, and `flags.rs` reads them from the command line, the
//! environment or a YAML file. `urls.rs`, `security.rs` and `options.rs` make a configuration of
//! them. `bootstrap.rs` finds out which node a data directory belongs to, and `restored.rs` does
//! so for one that `etcdutl snapshot restore` has made.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

mod bootstrap;
mod flags;
mod options;
mod restored;
mod security;
mod table;
mod urls;
mod yaml;

use flags::{Flags, Parsed};
use paxos::checked_build;
use paxos::daemon::serve::{self, Allowed, Start, TraceFlags};
use paxos::daemon::signals::Signals;
use paxos::daemon::{log, output, spare_bootstrap};
use paxos::storage::process_limits;
use paxos_runtime::memory;
use std::io::{self, Write};
use std::process::ExitCode;

paxos::use_jemalloc!();

fn main() -> ExitCode {
    let print = |text: String| {
        let _ = io::stdout().write_all(text.as_bytes());
        ExitCode::SUCCESS
    };
    let flags = match flags::parse(std::env::args_os().skip(1), std::env::vars_os()) {
        Ok(Parsed::Flags(flags)) => flags,
        Ok(Parsed::Help) => return print(table::help()),
        Ok(Parsed::Version) => {
            let (api, own) = (paxos::ETCD_VERSION, checked_build::VERSION);
            return print(format!("etcd Version: {api}\nThis is paxos-etcd, which serves that API.\npaxos {own}\n"));
        }
        Err(why) => {
            let _ = writeln!(io::stderr(), "paxos-etcd: {why}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = output::start("paxos-etcd") {
        let _ = writeln!(io::stderr(), "paxos-etcd: cannot start a thread for the log: {error}");
        return ExitCode::FAILURE;
    }
    let ended = run(&flags);
    if let Err(why) = &ended {
        output::say_last(why);
    }
    output::finish();
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(flags: &Flags) -> Result<(), String> {
    process_limits::ignore_size_signal();
    let level = flags.one_of("log-level", &["debug", "info", "warn", "error", "dpanic", "panic", "fatal"])?;
    let level = if level.ends_with("panic") || level == "fatal" { "error" } else { level };
    log::start(level, flags.one_of("log-format", &["json", "console"])? == "json")?;
    tracing::info!("{}", checked_build::TOLD);
    flags.notes.iter().for_each(|note| tracing::warn!("{note}"));
    flags.refuse_unsupported()?;
    match flags.number("memory-max-mib")? {
        0 => {}
        mib @ 64..=0x4000_0000 => memory::set_quota(mib << 20),
        _ => return Err("--memory-max-mib must be at least 64, and at most 1073741824".into()),
    }
    let allowed = Allowed { insecure: true, allow_network_disk: flags.is_set("allow-network-disk") };
    serve::block_on(async {
        let signals = Signals::listen()?;
        spare_bootstrap::restore(&bootstrap::Directory::open(flags)?.store());
        let (config, seat) = options::configure(flags).await?;
        let start = Start { requires_init: false, may_repair: true };
        serve::one_node_until(signals, (config, None), seat, start, &TraceFlags::default(), allowed).await
    })
}
