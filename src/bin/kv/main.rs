//! `kv`: reads and writes keys, and makes and restores backups.
//!
//! Each write is sent in a session of its own. So `kv` can send a write again, to another node, and
//! it is still carried out once.

#[path = "../shared/arguments.rs"]
mod arguments;
mod backup;
mod cli;
mod cluster;
mod member;
mod output;
mod restore;
mod saved;
mod status;
mod user;
mod value;
mod watch;

use cli::{Cli, ConfigTask, LeaderTask, Task, UpgradeTask};
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::{Client, encode, with};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

pub(crate) fn main() -> ExitCode {
    let cli: Cli = arguments::parse();
    let done = cli.endpoints().map_err(Failure::Usage).and_then(|endpoints| {
        let credentials = cli.credentials(&endpoints).map_err(Failure::Usage)?;
        let client = Client::new(&endpoints, cli.timeout_ms, credentials);
        run(&client, cli.command)
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => output::report(failure),
    }
}

fn run(client: &Client, command: Task) -> Result<(), Failure> {
    match command {
        Task::Get { key, local, raw } => get(client, &key, local, raw),
        Task::Put { key, val, file, ver } => put(client, &key, val, file.as_deref(), ver),
        Task::Delete { key, ver } => {
            let mut request = client.key_request("DELETE", &key);
            if let Some(ver) = ver {
                request.add_parameter(&format!("ver={ver}"));
            }
            output::print_written(&client.write(request)?);
            Ok(())
        }
        Task::Keys { prefix, start, after, limit } => {
            // The least key above `after`.
            let start = after.map_or(start, |after| format!("{after}\0"));
            list(client, &prefix, &start, limit)
        }
        Task::Status { table } if table || io::stdout().is_terminal() => status::table(client),
        Task::Status { .. } => status::lines(client),
        Task::Backup { file, force } => {
            let summary = backup::backup(client, &file, force)?.to_string();
            if backup::is_standard_output(&file) {
                output::note(&summary);
            } else {
                output::print(&summary)?;
            }
            Ok(())
        }
        Task::Restore { file, resume } => {
            output::print_written(&restore::restore(client, &file, resume)?);
            Ok(())
        }
        Task::Watch { key } => watch::watch(client, &key),
        Task::Config { task: ConfigTask::Get } => cluster::settings(client),
        Task::Config { task: ConfigTask::Set { settings } } => cluster::set(client, settings),
        Task::Upgrade { task: UpgradeTask::Status } => cluster::versions(client),
        Task::Upgrade { task: UpgradeTask::Finish } => cluster::finish_upgrade(client),
        Task::Member { task } => member::run(client, task),
        Task::User { task } => user::run(client, task),
        Task::Leader { task: LeaderTask::Move { node } } => cluster::move_leader(client, node),
    }
}

fn get(client: &Client, key: &str, local: bool, raw: bool) -> Result<(), Failure> {
    let mut request = client.key_request("GET", key);
    if local {
        request.add_parameter("consistency=local");
    }
    let entry = client.read(request)?;
    if raw {
        output::print_raw(entry["val"].as_str().unwrap_or_default())?;
    } else {
        output::print(&entry.to_string())?;
    }
    Ok(())
}

fn put(client: &Client, key: &str, val: Option<String>, file: Option<&Path>, ver: Option<u64>) -> Result<(), Failure> {
    let val = match file {
        Some(file) => value::read(file)?,
        None => val.unwrap_or_default(),
    };
    let mut request = client.key_request("PUT", key);
    let body = match ver {
        Some(ver) => json!({"val": val, "ver": ver}),
        None => json!({"val": val}),
    };
    request.body = body.to_string();
    output::print_written(&client.write(request)?);
    Ok(())
}

fn list(client: &Client, prefix: &str, start: &str, limit: Option<u64>) -> Result<(), Failure> {
    let mut path = format!("/kvstore/?prefix={}&start={}", encode(prefix), encode(start));
    if let Some(limit) = limit {
        path = with(&path, &format!("limit={limit}"));
    }
    let keys = client.read(client.request("GET", &path, answer::is_listing))?;
    output::print_lines(keys.as_array().into_iter().flatten().filter_map(Value::as_str))
}
