//! `kv`: reads and writes keys, and makes and restores backups.
//!
//! Each write is sent in its own session. So `kv` can retry a write at another node, and the write
//! is still applied only once.

mod accept;
mod backup;
mod backup_input;
mod cli;
mod cluster;
mod connection;
mod destination;
mod doctor;
mod etcd;
mod etcd_cursor;
mod guarded_write;
mod guardian;
mod import;
mod import_options;
mod json_lines;
mod keys;
mod lease;
mod load;
mod lock;
mod lock_guard;
mod login;
mod member;
mod output;
mod pages;
mod process;
mod protection;
mod ranges;
mod records;
mod refusals;
mod requirements;
mod restore;
mod restore_order;
mod resume;
mod rotation;
mod save;
mod selection;
mod status;
mod user;
mod value;
mod watch;

use cli::{
    Cli, ConfigSubcommand, Effect, KvSubcommand, LeaderSubcommand, LockArguments, PutOptions, UpgradeSubcommand,
};
use connection::{ConnectionOptions, RequiredAvailability};
use guardian::Guardian;
use lock_guard::LockGuards;
use output::ErrorExit;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::{Client, Request, encode, from_base64, to_base64};
use paxos_client::{Keys, Store};
use selection::SelectedKeys;
use serde_json::{Value, json};
use std::io::{self, IsTerminal};
use std::process::ExitCode;

pub(crate) fn main() -> ExitCode {
    process::exit_on_termination_signals();
    let Cli { connection, no_lock_guard, command } = paxos::arguments::parse();
    let availability = match command {
        KvSubcommand::Backup { data: Some(_), .. } => RequiredAvailability::Nothing,
        KvSubcommand::Backup { local: true, .. } | KvSubcommand::Status { .. } | KvSubcommand::Doctor { .. } => {
            RequiredAvailability::AnyNode
        }
        _ => RequiredAvailability::Quorum,
    };
    let done = match command {
        KvSubcommand::Lock(task) => run_lock(&connection, &task, !no_lock_guard),
        command => match connection.create_client(availability) {
            Ok(client) => run(&client.into(), command, !no_lock_guard),
            Err(failure) => Err(failure.into()),
        },
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(ErrorExit { status, why }) => {
            ErrorExit { status, why: why.map(connection::append_missing_token_hint) }.report()
        }
    }
}

#[allow(unsafe_code, reason = "the guardian is a fork of this process")]
fn run_lock(connection: &ConnectionOptions, task: &LockArguments, guards_writes: bool) -> Result<(), ErrorExit> {
    // `kv lock` reports its failures with its own exit status instead of 1, since the command that
    // it runs may exit with 1, too.
    let failed = |why| ErrorExit::new(lock::EXIT_LOCK_FAILED, why);
    // SAFETY: the first thread is started later, by the client.
    let guardian = unsafe { Guardian::fork(&task.command) };
    let guardian = guardian.map_err(|error| failed(format!("cannot start a process: {error}")))?;
    match connection.create_client(RequiredAvailability::Quorum) {
        Ok(client) => lock::run(&client.into(), task, guardian, guards_writes),
        Err(Failure::Refused(why)) => Err(failed(why)),
        Err(failure) => Err(failure.into()),
    }
}

/// Runs any command but `kv lock`. If `guards_writes` is true, its writes depend on the locks under
/// which it runs.
fn run(store: &Store, command: KvSubcommand, guards_writes: bool) -> Result<(), ErrorExit> {
    let client = store.client();
    let effect = command.effect();
    let is_guarded = guards_writes && effect != Effect::Reads;
    let guards = &if is_guarded { LockGuards::for_cluster_of(client)? } else { LockGuards::default() };
    if effect == Effect::WritesWithoutCondition {
        guards.check(client)?;
    }
    let done = match command {
        KvSubcommand::Get { keys, revision, local, raw } => match (keys.into_selected_keys()?, revision) {
            (SelectedKeys::Key(key), None) => get(client, &key, local, raw),
            (SelectedKeys::Key(key), Some(revision)) => {
                return ranges::get_at_revision(client, &key, revision, local, raw);
            }
            (SelectedKeys::Prefix(prefix), _) => return ranges::get_prefix(client, &prefix, revision, local),
        },
        KvSubcommand::Put { key, val, file, ver, options } => {
            let val = match file {
                Some(file) if options.binary => value::read_bytes(&file)?,
                Some(file) => value::read_text(&file)?.into_bytes(),
                None => val.unwrap_or_default().into_bytes(),
            };
            let done = if ver.is_none() && !guards.is_empty() {
                guarded_write::write(store, guards, &key, &val, &options)
            } else {
                // The lock is checked only now, because reading the value can take any time.
                guards.check(client)?;
                put(client, &key, &val, ver, &options).map_err(ErrorExit::from)
            };
            return done.map_err(|exit| lease::with_hexadecimal_hint(client, options.lease, exit));
        }
        KvSubcommand::Delete { keys, ver } => match keys.into_selected_keys()? {
            SelectedKeys::Key(key) if ver.is_none() && !guards.is_empty() => {
                return guarded_write::write(store, guards, &key, &[], &PutOptions::default());
            }
            SelectedKeys::Key(key) => {
                guards.check(client)?;
                delete(client, &key, ver)
            }
            SelectedKeys::Prefix(prefix) => return ranges::delete_prefix(client, guards, &prefix),
        },
        KvSubcommand::Keys { prefix, start, after, limit } => {
            // Appending a zero byte gives the smallest key after `after`.
            let start = after.map_or(start, |after| format!("{after}\0"));
            return keys::run(client, &prefix, &start, limit);
        }
        KvSubcommand::List { prefix, revision, print_revision } => {
            return records::print_records_with_prefix(store, &prefix, revision, print_revision);
        }
        KvSubcommand::Save(task) => return save::run(client, &task),
        KvSubcommand::Load(task) => return load::run(client, guards, &task),
        KvSubcommand::Txn { file, base64 } => return records::run_txn(client, guards, &file, base64),
        KvSubcommand::Compact { revision } => return records::compact(store, revision),
        KvSubcommand::Lease { task } => return lease::run(store, task),
        KvSubcommand::Lock(_) => unreachable!("`run_lock` runs this command"),
        KvSubcommand::Status { table, wide } if table || wide || io::stdout().is_terminal() => {
            status::print_table(client, wide)
        }
        KvSubcommand::Status { .. } => status::print_json_lines(client),
        KvSubcommand::Doctor { json, accept } => {
            return doctor::run(client, json, &accept::accepted_finding_codes(&accept)?);
        }
        KvSubcommand::Backup { file, into, keep, force, local, data } => {
            let of_node =
                if local { backup::BackupSource::Node(client) } else { backup::BackupSource::Cluster(client) };
            let source = data.as_deref().map_or(of_node, backup::BackupSource::Directory);
            match into {
                Some(directory) => rotation::back_up_and_rotate(source, &directory, keep),
                None => backup::run(source, &file.unwrap_or_default(), force),
            }
        }
        KvSubcommand::Restore { file, resume, open } => {
            let file = rotation::file_to_restore(&file)?;
            output::print_write_result(&restore::restore(client, &file, resume, open)?);
            Ok(())
        }
        KvSubcommand::Import(task) => return import::run(client, &task),
        KvSubcommand::Watch { key: Some(key), revision: None, previous: false, .. } => watch::watch_entry(client, &key),
        KvSubcommand::Watch { key, prefix, revision, previous } => {
            let keys = key.map_or_else(|| Keys::prefix(prefix.unwrap_or_default()), Keys::from);
            return watch::watch_events(store, &keys, revision.unwrap_or(0), previous);
        }
        KvSubcommand::Config { task: ConfigSubcommand::Get } => cluster::print_settings(client),
        KvSubcommand::Config { task: ConfigSubcommand::Set { settings } } => cluster::change_settings(client, settings),
        KvSubcommand::Upgrade { task: UpgradeSubcommand::Status } => cluster::print_versions(client),
        KvSubcommand::Upgrade { task: UpgradeSubcommand::Finish } => cluster::finish_upgrade(client),
        KvSubcommand::Member { task } => member::run(client, task),
        KvSubcommand::User { task } => user::run(client, task),
        KvSubcommand::Leader { task: LeaderSubcommand::Move { node } } => cluster::move_leader(client, node),
    };
    Ok(done?)
}

/// Builds a request for one key, with the value encoded as base64 in the request and in the answer.
fn base64_key_request(client: &Client, method: &'static str, key: &str) -> Request {
    let path = format!("/kvstore/?key={}&encoding=base64", encode(&to_base64(key.as_bytes())));
    client.request(method, &path, answer::is_entry)
}

/// Converts the answer to a [`base64_key_request`] into the entry that is printed.
fn decode_binary_entry(key: &str, mut entry: Value) -> Value {
    let val = entry.as_object_mut().and_then(|fields| fields.remove("val")).unwrap_or_default();
    entry["key"] = key.into();
    records::set_bytes_field(&mut entry, "val", &from_base64(&val).unwrap_or_default());
    entry
}

fn get(client: &Client, key: &str, local: bool, raw: bool) -> Result<(), Failure> {
    let read = |mut request: Request, codes| {
        if local {
            request.add_parameter("consistency=local");
        }
        client.read_or_error(request, codes)
    };
    // Ask for the value as text first, and as base64 only if it is not UTF-8.
    let read_entry = || match read(client.key_request("GET", key), &["not_text"])? {
        entry if answer::is_entry(&entry) => Ok(entry),
        _ => Ok(decode_binary_entry(key, read(base64_key_request(client, "GET", key), &[])?)),
    };
    if raw {
        let entry = read_entry()?;
        let text = || entry["val"].as_str().unwrap_or_default().into();
        output::print_raw(&from_base64(&entry["val_base64"]).unwrap_or_else(text))?;
    } else {
        output::print(&ranges::add_lease_or_absence(client, key, local, read_entry)?.to_string())?;
    }
    Ok(())
}

fn put(client: &Client, key: &str, val: &[u8], ver: Option<u64>, options: &PutOptions) -> Result<(), Failure> {
    let val = if options.binary { to_base64(val) } else { String::from_utf8_lossy(val).into_owned() };
    let mut request =
        if options.binary { base64_key_request(client, "PUT", key) } else { client.key_request("PUT", key) };
    if let Some(ttl) = options.ttl {
        request.add_parameter(&format!("ttl={ttl}"));
    }
    if let Some(lease) = options.lease {
        request.add_parameter(&format!("lease={lease}"));
    }
    let body = match ver {
        Some(ver) => json!({"val": val, "ver": ver}),
        None => json!({"val": val}),
    };
    request.body = body.to_string();
    let shown = |entry| if options.binary { decode_binary_entry(key, entry) } else { entry };
    match client.write(request) {
        Ok(entry) => output::print_write_result(&shown(entry)),
        Err(Failure::Conflict(entry)) => return Err(Failure::Conflict(shown(entry))),
        Err(failure) => return Err(failure),
    }
    Ok(())
}

fn delete(client: &Client, key: &str, ver: Option<u64>) -> Result<(), Failure> {
    let mut request = client.key_request("DELETE", key);
    if let Some(ver) = ver {
        request.add_parameter(&format!("ver={ver}"));
    }
    output::print_write_result(&client.write(request)?);
    Ok(())
}
