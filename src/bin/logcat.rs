//! `logcat`: prints the log of a node from its data directory. A summary of the node's snapshot
//! comes first, then one line for each slot. The node may be running.
//!
//! On a terminal, or with `--words`, operations are printed in plain words. Otherwise they are
//! printed in Rust's `Debug` format, as in the first release, so that scripts keep working.

use clap::Parser;
use paxos_consensus::kv::{Put, StoreKey};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Operation};
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::snapshot_items::{SnapshotKey, SnapshotKeyOf};
use paxos_consensus::replica::{Options, Replica};
use paxos_runtime::memory::run_beside_node;
use paxos_runtime::storage::identity::Identity;
use paxos_runtime::storage::{OpenError, disk};
use paxos_runtime::storage::{STORE_FILE, is_in_use, resolve_data_directory};
use paxos_store::{Bytes, Command, ItemKey, KeyRange, Maintenance, Mvcc, Request};
use std::fmt::Debug;
use std::fs;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

/// The maximum number of characters of a key or a value that `--words` shows.
const SHOWN_CHARS_MAX: usize = 100;

/// The present names of types and variants that were renamed, each with its name in the fixed
/// format.
const FIXED_NAMES: [(&str, &str); 5] = [
    ("DeclaredNodeLimits", "Declaration"),
    ("InitialMember", "Founder"),
    ("LeaseAge", "Age"),
    ("MemberLabel", "Label"),
    ("UserRolesAndPassword", "Holder"),
];

/// Prints the log of nodes, one line per slot.
///
/// Exit status: 0 printed; 1 could not be read; 2 wrong usage.
#[derive(Parser)]
#[command(version = paxos::checked_build::version())]
struct Cli {
    /// The data directories of the nodes.
    #[arg(required = true)]
    directories: Vec<PathBuf>,
    /// Prints operations in words, and shortens long values. This is the default on a terminal; a
    /// file or a pipe gets the fixed format for scripts.
    #[arg(long)]
    words: bool,
}

pub(crate) fn main() -> ExitCode {
    let cli: Cli = paxos::arguments::parse();
    let in_words = cli.words || io::stdout().is_terminal();
    for directory in &cli.directories {
        let directory = resolve_data_directory(directory);
        let has_running_node = is_in_use(&directory);
        let print = move || print_log(&mut BufWriter::new(io::stdout()), &directory, in_words);
        let out_of_memory = |why| Err(io::Error::other(format!("{why}. Stop the node first")));
        match if has_running_node { run_beside_node(print).unwrap_or_else(out_of_memory) } else { print() } {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("logcat: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

fn print_log(out: &mut impl Write, directory: &Path, in_words: bool) -> io::Result<()> {
    let (identity, stored) =
        disk::peek_of(directory).map_err(|error| io::Error::other(explain_open_error(directory, &error)))?;
    print_stored_state(out, &identity, stored.as_ref(), in_words)?;
    out.flush()
}

/// Explains why the data directory cannot be read. The text of `error` could mislead: it is worded
/// for a node, which creates a missing directory, whereas `logcat` only reads.
fn explain_open_error(directory: &Path, error: &OpenError) -> String {
    let path = directory.display();
    match error {
        OpenError::Directory(_, why) => match fs::metadata(directory.join(STORE_FILE)) {
            Ok(_) => format!("{path} cannot be read: {why}"),
            Err(error) if error.kind() != ErrorKind::NotFound => format!("{path} cannot be read: {error}"),
            Err(_) if !directory.exists() => format!("there is no directory {path}"),
            Err(_) => {
                let mut stores: Vec<String> = fs::read_dir(directory)
                    .into_iter()
                    .flatten()
                    .filter_map(|entry| Some(entry.ok()?.path()).filter(|below| below.join(STORE_FILE).is_file()))
                    .map(|below| below.display().to_string())
                    .collect();
                stores.sort_unstable();
                let suggestion = if stores.is_empty() {
                    "the data directory that is set in the node's configuration".into()
                } else {
                    stores.join(" or ")
                };
                format!("{path} is not the data directory of a node: it has no file {STORE_FILE}. Specify {suggestion}")
            }
        },
        OpenError::InUse(_) => {
            format!("the running node changes {path} faster than logcat can read it: try again, or stop the node")
        }
        other => other.to_string(),
    }
}

fn print_stored_state(
    out: &mut impl Write,
    identity: &Identity,
    stored: Option<&Arc<Durable<Mvcc>>>,
    in_words: bool,
) -> io::Result<()> {
    writeln!(out, "# node {} of cluster {:?}, store {}", identity.node, identity.cluster, identity.store)?;
    let Some(durable) = stored else { return writeln!(out, "# nothing was saved yet") };
    let incarnation = format_incarnation(durable.incarnation, in_words);
    writeln!(out, "# promised {}, decided below {}, {incarnation}", durable.promised, durable.decided)?;
    let snapshot = &durable.snapshot;
    let slot = snapshot.applied;
    let first = durable.first();
    writeln!(out, "# snapshot of slot {slot}: {}; entries from {first} on", summarize_state(snapshot))?;
    if let Some(Arriving { executor, after }) = &durable.arriving {
        let received = match after {
            None => "nothing".into(),
            Some(key) if in_words => format!("everything up to {}", describe_snapshot_key(key)),
            Some(key) => format!("everything up to {key:?}"),
        };
        writeln!(out, "# arriving of slot {}: {}; {received}", executor.applied, summarize_state(executor))?;
    }
    // Until a node takes its first snapshot, all its keys are in the log, and the snapshot looks
    // empty. So also summarize the state that results from applying all log entries.
    let replica = Replica::new(Configuration::of_voters(0), Options::default());
    let state = replica.state_with_votes_applied((identity.node as usize).into(), durable.clone());
    let cluster = state.settings.as_ref().map_or("none".into(), |settings| format!("{:x}", settings.cluster_id));
    writeln!(out, "# with all entries: {}; cluster ID {cluster}", summarize_state(&state))?;
    for (slot, entry) in &durable.log {
        let state = match durable.accepted.get(slot) {
            Some(ballot) if ballot.round == 0 => "marked for a new cluster".to_owned(),
            Some(ballot) => format!("voted in {ballot}"),
            None => "decided".to_owned(),
        };
        match entry.operations() {
            [] => writeln!(out, "{slot}: {state}: no-op")?,
            operations => {
                let operations: Vec<String> =
                    operations.iter().map(|operation| describe_operation(operation, in_words)).collect();
                writeln!(out, "{slot}: {state}: {}", operations.join("; "))?;
            }
        }
    }
    Ok(())
}

/// Formats the number of keys and sessions in an applied state.
fn summarize_state(state: &Executor<Mvcc>) -> String {
    let mut keys = 0;
    let mut deleted = 0;
    let store = &state.machine;
    let sessions = state.sessions.len();
    let Some(legacy_store) = store.unmigrated() else {
        let keys = store.records(&KeyRange::all()).count();
        let deleted = store.tombstones();
        let leases = store.leases().len();
        let revision = store.revision();
        return format!("{keys} keys, {deleted} deleted, {sessions} sessions, {leases} leases, revision {revision}");
    };
    for (key, item) in legacy_store.items(None) {
        match key {
            StoreKey::Key(_) if item.val.is_empty() => deleted += 1,
            StoreKey::Key(_) => keys += 1,
            StoreKey::Floor => {}
        }
    }
    format!("{keys} keys, {deleted} deleted, {sessions} sessions")
}

/// Formats an incarnation number, which counts the starts of a node. Without `in_words`, the label
/// is `life`, because scripts rely on the first release's output.
fn format_incarnation(number: u64, in_words: bool) -> String {
    format!("{} {number}", if in_words { "incarnation" } else { "life" })
}

fn describe_operation(operation: &Operation<Command>, in_words: bool) -> String {
    match operation {
        Operation::Open { node, incarnation: number } => {
            format!("open the session of node {}, {}", usize::from(*node), format_incarnation(*number, in_words))
        }
        Operation::InSession { id, act, .. } if in_words => format!("{} as {id:?}", describe_action(act)),
        Operation::InSession { id, act, .. } => format!("{id:?} {}", fixed_format(act)),
    }
}

/// Returns the `Debug` format of `value` with the [`FIXED_NAMES`]. Quoted text stays as it is.
fn fixed_format(value: &impl Debug) -> String {
    let mut output = String::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for next in format!("{value:?}").chars() {
        if !is_quoted && next.is_ascii_alphanumeric() {
            word.push(next);
            continue;
        }
        output += fixed_name(&word);
        word.clear();
        output.push(next);
        is_quoted ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
    }
    output + fixed_name(&word)
}

fn fixed_name(name: &str) -> &str {
    FIXED_NAMES.iter().find(|(present, _)| *present == name).map_or(name, |(_, fixed)| fixed)
}

/// Describes a session's action in plain words. The wording matches the output of the model
/// checker's `check` command.
fn describe_action(act: &Act<Command>) -> String {
    match act {
        Act::OpenSession => "open a session".into(),
        Act::ExpireSession(session) => format!("end session {session:?}"),
        Act::ExpireUnused(slot) => format!("end the sessions not used since slot {slot}"),
        Act::Apply(Command::Write { puts, atomic }) => {
            let puts: Vec<String> = puts.iter().map(describe_put).collect();
            format!("{}{}", if *atomic { "all of " } else { "" }, puts.join(", "))
        }
        Act::Apply(Command::Collect { keep }) => format!("garbage-collect all but {keep} tombstones"),
        Act::Apply(Command::RaiseFloor { to }) => {
            format!("raise the version floor (the version of absent keys) to {to}")
        }
        Act::Apply(Command::Call(call)) => describe_request(&call.request),
        Act::Apply(Command::Maintain(maintenance)) => describe_maintenance(maintenance),
        Act::Apply(other) => shortened_debug(other),
        Act::RaiseLevel(settings) => format!("raise the feature level to {}", settings.level),
        Act::ChangeSettings(changes) => format!("set {changes:?}"),
        Act::ChangeMembers { members, .. } => format!("change the members to {members:?}"),
        Act::Register { node, registration, .. } => {
            format!("register node {} at {}", usize::from(*node), registration.rpc)
        }
    }
}

fn describe_request(request: &Request) -> String {
    match request {
        Request::Write(write) if write.value.is_empty() => format!("delete {}", format_bytes(&write.key)),
        Request::Write(write) => format!("put {}={}", format_bytes(&write.key), format_bytes(&write.value)),
        Request::Txn(txn) => {
            format!("a transaction of {} compares and {} operations", txn.compares.len(), txn.all_operations().count())
        }
        Request::Compact(revision) => format!("compact to revision {revision}"),
        Request::Grant { id: 0, ttl } => format!("grant a lease for {ttl} s"),
        Request::Grant { id, ttl } => format!("grant lease {id} for {ttl} s"),
        Request::Renew(leases) | Request::RenewAndMark(leases) => {
            format!("renew the leases {}", shortened_debug(leases))
        }
        Request::Revoke(lease) => format!("revoke lease {lease}"),
        Request::Users { .. } => "change the users".into(),
        Request::SetHistory(bytes) => format!("limit the history of old revisions to {bytes} bytes"),
        Request::LimitRequests(limits) => {
            format!("limit requests to {} operations and {} bytes", limits.operations, limits.bytes)
        }
        Request::Restore(_) => "restore a part of a backup".into(),
        other => shortened_debug(other),
    }
}

fn describe_maintenance(maintenance: &Maintenance) -> String {
    match maintenance {
        Maintenance::Expire(expiries) => {
            format!("expire the leases {}", shortened_debug(&expiries.iter().map(|it| it.lease).collect::<Vec<_>>()))
        }
        Maintenance::Ages(_) => "report how long ago the leases were last renewed".into(),
        Maintenance::Declare(node, _) => format!("record the memory quota and request size limit of node {node}"),
        Maintenance::Sweep => "free compacted history".into(),
        Maintenance::Trim(revision) => format!("drop the history up to revision {revision}"),
        Maintenance::Forget(_) => "forget old idempotency keys".into(),
        Maintenance::FirstToken(token) => format!("make {} an administrator", quote_and_shorten(&token.name)),
        other => shortened_debug(other),
    }
}

fn shortened_debug(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    text.char_indices().nth(SHOWN_CHARS_MAX).map_or_else(|| text.clone(), |(end, _)| format!("{}…", &text[..end]))
}

/// Formats a key or a value, which may be binary.
fn format_bytes(bytes: &Bytes) -> String {
    bytes.as_text().map_or_else(|| shortened_debug(bytes), quote_and_shorten)
}

fn describe_put(put: &Put) -> String {
    let ver = put.ver.map(|ver| format!(" v{ver}")).unwrap_or_default();
    let key = quote_and_shorten(&put.key);
    if put.val.is_empty() {
        format!("delete {key}{ver}")
    } else {
        format!("put {key}={}{ver}", quote_and_shorten(&put.val))
    }
}

/// Describes in plain words which part of a snapshot, such as a record or a session, `key`
/// identifies.
fn describe_snapshot_key(key: &SnapshotKeyOf<Mvcc>) -> String {
    match key {
        SnapshotKey::Item(ItemKey::Floor) => "the floor".into(),
        SnapshotKey::Item(ItemKey::Key(key)) => format!("key {}", quote_and_shorten(key)),
        SnapshotKey::Item(ItemKey::Record(position)) => format!("a record of revision {}", { position.revision }),
        SnapshotKey::Item(other) => shortened_debug(other),
        SnapshotKey::Session(id) => format!("session {id:?}"),
        SnapshotKey::Done(id) => format!("the reply to {id:?}"),
        SnapshotKey::Settings => "the settings".into(),
    }
}

/// Quotes and shortens user data, and escapes the characters that a terminal would interpret.
fn quote_and_shorten(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}… ({} bytes)", &text[..end], text.len()),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_store::{Caller, DeclaredNodeLimits, LeaseAge, MemberLabel, MemberLabelKind, UserRolesAndPassword};

    #[test]
    fn the_fixed_format_keeps_the_released_names() {
        assert_eq!(
            fixed_format(&Maintenance::Declare(4, DeclaredNodeLimits::default())),
            "Declare(4, Declaration { memory_bytes: None, request_bytes: None })"
        );
        assert_eq!(
            fixed_format(&Maintenance::Ages(vec![LeaseAge { serial: 1, ms: 2 }])),
            "Ages([Age { serial: 1, ms: 2 }])"
        );
        let label = MemberLabel { node: 1, kind: MemberLabelKind::Name, text: "a".into() };
        assert_eq!(
            fixed_format(&Maintenance::Label(vec![label])),
            r#"Label([Label { node: 1, kind: Name, text: "a" }])"#
        );
        assert_eq!(fixed_format(&Caller::InitialMember), "Founder");
        assert!(fixed_format(&UserRolesAndPassword::default()).starts_with("Holder { name: "));
    }

    #[test]
    fn keys_and_values_that_look_like_names_are_not_changed() {
        for text in ["LeaseAge", r#"a" LeaseAge "b"#, r"LeaseAge\", r#"\"LeaseAge"#] {
            assert_eq!(fixed_format(&(text, Caller::InitialMember)), format!("({text:?}, Founder)"));
        }
    }
}
