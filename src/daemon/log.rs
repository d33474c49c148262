//! Sets up logging: the level filter and the output format.

use super::output;
use std::fmt::Display;
use std::io::{self, IsTerminal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Maps module paths of earlier releases (below `paxos::`) to the current paths, so that existing
/// log filters keep working. The first matching entry applies.
const RENAMED_MODULES: &[(&str, &[&str])] = &[
    ("addresses", &["paxos_runtime::addresses"]),
    ("cluster_settings", &["paxos_runtime::node::health::cluster_settings"]),
    ("config", &["paxos_runtime::options"]),
    ("differing_state", &["paxos_runtime::node::health::differing_state"]),
    ("first_token", &["paxos::service::admin::first_token"]),
    ("http::connections", &["paxos::api::http::connection"]),
    ("http::access", &["paxos::service::admin::users"]),
    ("http", &["paxos::api", "paxos::service::admin::users"]),
    ("line_queue", &["paxos_runtime::telemetry::line_queue"]),
    ("log_throttle", &["paxos_runtime::telemetry::log_throttle"]),
    ("maintenance", &["paxos_runtime::cluster::maintenance"]),
    ("members", &["paxos_runtime::cluster"]),
    ("metrics", &["paxos_runtime::telemetry::metrics"]),
    ("node::core", &["paxos_runtime::node::driver"]),
    ("node::room", &["paxos_runtime::node::driver::disk_space"]),
    ("node", &["paxos_runtime::node"]),
    ("notices", &["paxos_runtime::telemetry::log_throttle"]),
    ("private_files", &["paxos_runtime::util::private_files"]),
    ("replacement", &["paxos_runtime::cluster::replacement"]),
    ("running", &["paxos_runtime::running"]),
    ("service::first_token", &["paxos::service::admin::first_token"]),
    ("service::users", &["paxos::service::admin::users"]),
    ("storage::found", &["paxos_runtime::storage::lmdb::open_check"]),
    ("storage", &["paxos_runtime::storage"]),
    ("tls", &["paxos_runtime::tls"]),
    ("trace", &["paxos_runtime::telemetry::trace"]),
    ("transport", &["paxos_runtime::transport"]),
    ("upkeep", &["paxos_runtime::cluster::maintenance"]),
];

/// The modules of `paxos_runtime` that write log lines and have moved since an earlier release.
/// Each pair holds the old path and the current path, so that existing log filters keep working.
const MOVED_RUNTIME_MODULES: &[(&str, &str)] = &[
    ("identity::introduction", "identity::verification"),
    ("identity::pin_files", "identity::identity_files"),
    ("identity::probe", "transport::probe"),
    ("node::run", "node::event_loop"),
    ("transport::wire", "wire"),
    ("node::cluster_settings", "node::health::cluster_settings"),
    ("node::differing_state", "node::health::differing_state"),
    ("node::leadership", "node::health::leadership"),
    ("node::peer_contact", "node::health::peer_contact"),
    ("storage::files", "storage::journal::files"),
    ("storage::open_check", "storage::lmdb::open_check"),
    ("storage::space_budget", "storage::space::budget"),
    ("transport::follow", "transport::peers::follow"),
    ("transport::peers::reach", "transport::peers::dial"),
    ("transport::pin_files", "identity::identity_files"),
    ("transport::pins", "identity::pins"),
    ("transport::predecessors", "identity::predecessors"),
    ("transport::reach", "transport::peers::dial"),
];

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
    let filter = EnvFilter::try_new(add_directives_for_moved_modules(&with_current_module_names(&directives)))
        .map_err(|error| failed(&error))?;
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

/// Translates the module paths of earlier releases in the filter `directives` to the current paths.
fn with_current_module_names(directives: &str) -> String {
    let translate = |directive: &str| {
        // The module paths under which earlier releases logged what is now in `paxos::daemon`.
        let binaries = ["paxos_node::node", "paxos_node", "paxos_etcd", "node"];
        if let Some(rest) = binaries.iter().find_map(|binary| directive.trim_start().strip_prefix(binary)) {
            let in_daemon = rest.replace("::token", "::commands::token");
            let in_etcd =
                directive.trim_start().strip_prefix("paxos_etcd::").map(|it| format!(",paxos::daemon::etcd::{it}"));
            return Some(format!("{directive},paxos::daemon{in_daemon}{}", in_etcd.unwrap_or_default()));
        }
        let module = directive.trim_start().strip_prefix("paxos::")?;
        let (rest, names) = RENAMED_MODULES.iter().find_map(|(old, names)| Some((module.strip_prefix(old)?, names)))?;
        Some(names.iter().map(|name| format!("{name}{rest}")).collect::<Vec<_>>().join(","))
    };
    let directives = directives.split(',').map(|directive| translate(directive).unwrap_or_else(|| directive.into()));
    directives.collect::<Vec<_>>().join(",")
}

/// Extends the log filter `directives` so that a directive for a module's old path also applies to
/// its current path in [`MOVED_RUNTIME_MODULES`]. If several directives match a module, the most
/// specific one sets its level.
fn add_directives_for_moved_modules(directives: &str) -> String {
    let levels = directives.split(',').filter_map(|directive| {
        let directive = directive.trim().strip_prefix("paxos_runtime::")?;
        Some(directive.split_once('=').unwrap_or((directive, "trace")))
    });
    MOVED_RUNTIME_MODULES.iter().fold(directives.into(), |all, (old, new)| {
        let matching = levels.clone().filter(|(target, _)| old.starts_with(target) || new.starts_with(target));
        match matching.max_by_key(|(target, _)| target.len()) {
            Some((target, level)) if !new.starts_with(target) => format!("{all},paxos_runtime::{new}={level}"),
            _ => all,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_may_use_the_module_names_of_earlier_releases() {
        assert_eq!(
            with_current_module_names("info,paxos::upkeep=debug,paxos::transport::tcp=off,paxos=warn"),
            "info,paxos_runtime::cluster::maintenance=debug,paxos_runtime::transport::tcp=off,paxos=warn"
        );
        assert_eq!(
            with_current_module_names("paxos_node::serve=off"),
            "paxos_node::serve=off,paxos::daemon::serve=off"
        );
        let filter =
            add_directives_for_moved_modules("paxos_runtime::transport::pins=debug,paxos_runtime::transport=off");
        assert!(filter.contains("identity::pins=debug") && filter.contains("identity::identity_files=off"), "{filter}");
        let moved = MOVED_RUNTIME_MODULES.iter().map(|(_, new)| format!("paxos_runtime::{new}"));
        for name in RENAMED_MODULES.iter().flat_map(|(_, names)| *names).map(ToString::to_string).chain(moved) {
            let path = name.replace("paxos_runtime::", "crates/runtime/src/").replace("paxos::", "src/");
            let path = paxos_harness::programs::workspace().join(path.replace("::", "/"));
            assert!(path.exists() || path.with_extension("rs").exists(), "there is no {name}");
        }
    }
}
