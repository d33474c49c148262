//! Defines the command line of `kv`: its commands and their options.

use super::connection::ConnectionOptions;
use super::import_options::ImportArgs;
use super::load::LoadArgs;
use super::save::SaveArgs;
use super::selection::KeySelectionArgs;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use paxos::typed::{SECONDS, duration, parse_etcdctl_lease_id, parse_lease_id};
use paxos_store::limits::TTL_MAX;
use std::ffi::OsString;
use std::path::PathBuf;

/// Reads and writes keys of a replicated store.
///
/// Exit status: 0 done; 1 refused and certainly not done, or a read got no
/// answer; 2 wrong usage or a malformed request; 3 a version conflict,
/// a failed condition or a lost lock; 4 the outcome is unknown; 5 the revision
/// to read is compacted.
/// `kv lock` exits with the status of the command that it runs.
#[derive(Parser)]
#[command(version = paxos::checked_build::version(), after_help = EXAMPLES, verbatim_doc_comment)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
    /// Writes even if the lock of an enclosing `kv lock` is no longer held
    ///
    /// For `kv lock` itself, this applies to all writes of its command.
    #[arg(long, global = true)]
    pub(crate) no_lock_guard: bool,
    #[command(subcommand)]
    pub(crate) command: KvSubcommand,
}

const EXAMPLES: &str = "\
Examples:
  kv put greeting hello            writes a key
  kv put -- flags -Xmx2g           writes data that begins with a dash
  kv get --raw greeting            prints its value, and nothing else
  kv put page --file index.html    writes what is in a file
  kv keys --prefix user/           lists keys
  kv list --prefix user/           lists keys with their values
  kv delete --prefix user/         deletes these keys
  kv watch --prefix user/          prints every change of these keys
  kv lock backup -- ./backup.sh    runs a command while it holds a lock
  kv status --table                shows all nodes
  kv doctor                        says what is wrong with the cluster
  kv save --prefix user/ u.jsonl   saves keys for `kv load`
  kv backup store.ndjson           saves everything

kv help COMMAND says more about a command.";

#[derive(Subcommand)]
pub(crate) enum KvSubcommand {
    /// Prints the value and version of a key, or of all keys with a prefix.
    Get {
        #[command(flatten)]
        keys: KeySelectionArgs,
        /// Reads the keys as they were at this revision.
        #[arg(long, alias = "rev", value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
        /// Reads the node's local state, which may be stale.
        #[arg(long)]
        local: bool,
        /// Prints the bytes of the value and nothing else, not even a line break. Prints nothing
        /// for an absent key.
        #[arg(long, conflicts_with_all = ["prefix", "all"])]
        raw: bool,
    },
    /// Sets a key.
    Put {
        /// The key.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
        /// The value. An empty value deletes the key.
        #[arg(required_unless_present = "file", conflicts_with = "file", allow_negative_numbers = true)]
        val: Option<String>,
        /// Takes the value from this file, byte for byte. `-` is the standard input.
        #[arg(long)]
        file: Option<PathBuf>,
        /// Writes only if this version is greater than the key's current version. By default, the
        /// write is unconditional.
        #[arg(long)]
        ver: Option<u64>,
        #[command(flatten)]
        options: PutOptions,
    },
    /// Deletes a key, or all keys with a prefix.
    Delete {
        #[command(flatten)]
        keys: KeySelectionArgs,
        /// Deletes only if this version is greater than the key's current version.
        #[arg(long, conflicts_with_all = ["prefix", "all"])]
        ver: Option<u64>,
    },
    /// Lists keys in order, one per line.
    Keys {
        /// Prints only keys that begin with this prefix.
        #[arg(long, default_value = "")]
        prefix: String,
        /// Prints only this key and those after it.
        #[arg(long, default_value = "")]
        start: String,
        /// Prints only the keys after this key. To list page by page, use --limit, and pass the
        /// last key of each page here to get the next page.
        #[arg(long, value_name = "KEY", conflicts_with = "start")]
        after: Option<String>,
        /// Prints at most this many keys.
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Prints keys with their values and revisions, one per line, all read at the same revision.
    List {
        /// Prints only keys that begin with this prefix.
        #[arg(long, default_value = "")]
        prefix: String,
        /// Prints the keys as they were at this revision.
        #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
        /// Prints the revision first. A watch that starts at the next revision misses no change.
        #[arg(long)]
        print_revision: bool,
    },
    /// Saves keys and values as JSON lines, all read at the same revision.
    ///
    /// Unlike a backup, the file has no revisions, users or settings, and `kv load` can write it
    /// into a cluster that is in use.
    Save(SaveArgs),
    /// Loads keys and values from JSON lines into a cluster that may be in use.
    ///
    /// The whole file is checked first, and then written in several transactions. If the load is
    /// interrupted, the keys that it has written remain, and it is safe to run it again.
    Load(LoadArgs),
    /// Runs a transaction: conditions, and operations for success and for failure.
    ///
    /// The transaction is JSON, as POST /txn takes it:
    ///
    ///   {"compare": [{"key": "a", "op": "=", "version": 0}],
    ///    "success": [{"put": {"key": "a", "val": "1"}}],
    ///    "failure": [{"get": {"key": "a"}}]}
    ///
    /// The exit status is 3 if a condition did not hold, so that the
    /// operations of "failure" were done.
    #[command(verbatim_doc_comment)]
    Txn {
        /// The file with the transaction. `-` is the standard input.
        #[arg(default_value = "-")]
        file: PathBuf,
        /// All keys and values are base64, in the transaction and in its result.
        #[arg(long)]
        base64: bool,
    },
    /// Grants, renews, revokes and shows leases. The keys of a lease are deleted when it ends.
    Lease {
        #[command(subcommand)]
        task: LeaseSubcommand,
    },
    /// Waits for a lock, and runs a command while it holds the lock.
    ///
    /// The command gets the fencing token in PAXOS_LOCK_TOKEN, the lock's key
    /// in PAXOS_LOCK_KEY, and its lease in PAXOS_LOCK_LEASE. If the lock may be
    /// lost, the command gets SIGTERM, and SIGKILL a fifth of the TTL later.
    /// From then on, `kv` refuses its writes to this cluster. If `kv lock` is
    /// killed, so are the command and all processes that it has started.
    ///
    /// Exit status: that of the command, or 128 + N after signal N;
    /// 123 the lock was not free within --wait; 124 the lock may have been lost;
    /// 125 the lock could not be requested; 126 the command cannot be run;
    /// 127 there is no such command.
    #[command(verbatim_doc_comment)]
    Lock(LockArguments),
    /// Compacts the history before a revision. The store also compacts automatically.
    Compact {
        /// The oldest revision to keep.
        #[arg(value_parser = clap::value_parser!(i64).range(1..))]
        revision: i64,
    },
    /// Prints the status of each endpoint as JSON, or of all nodes as a table.
    Status {
        /// Prints a table of all nodes in the cluster, including those not given as endpoints.
        #[arg(long)]
        table: bool,
        /// Prints the table of --table, and adds each node's feature level, revision and oldest
        /// revision.
        #[arg(long)]
        wide: bool,
    },
    /// Checks all nodes, and prints problems and their remedies, most severe first.
    ///
    /// The exit status is 1 if there is a critical finding or a warning that is not accepted.
    Doctor {
        /// Prints the whole diagnosis as one line of JSON.
        #[arg(long)]
        json: bool,
        /// Shows the findings with this name, but does not count them against the cluster's health.
        ///
        /// A finding's name, such as no_tls, is printed at the end of its remedy. Give several
        /// names with commas between them, or by repeating this option. The names in the variable
        /// PAXOS_ACCEPT are accepted, too.
        #[arg(long, value_name = "NAME")]
        accept: Vec<String>,
    },
    /// Prints the entry of a key now, and again whenever it changes.
    ///
    /// If a node stops, the command continues at another endpoint. If no node answers, it waits.
    /// If the cluster was restored or rebuilt, it says so and prints the present entry.
    ///
    /// With --prefix, --revision or --previous it prints events instead: every change, in order and
    /// exactly once. It exits with status 5 if the next change has been compacted.
    Watch {
        /// The key.
        #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "prefix")]
        key: Option<String>,
        /// Watches all keys that begin with this prefix.
        #[arg(long, conflicts_with = "key")]
        prefix: Option<String>,
        /// Begins with the changes of this revision. Without it, begins with the next change.
        #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
        /// Includes the key's previous record in each event.
        #[arg(long)]
        previous: bool,
    },
    /// Shows or changes cluster-wide settings.
    Config {
        #[command(subcommand)]
        task: ConfigSubcommand,
    },
    /// Shows the version of each node, or finishes an upgrade.
    Upgrade {
        #[command(subcommand)]
        task: UpgradeSubcommand,
    },
    /// Shows or changes the members of the cluster.
    Member {
        #[command(subcommand)]
        task: MemberSubcommand,
    },
    /// Shows or changes users and their permissions.
    User {
        #[command(subcommand)]
        task: UserSubcommand,
    },
    /// Transfers leadership to another node.
    Leader {
        #[command(subcommand)]
        task: LeaderSubcommand,
    },
    /// Saves a point-in-time backup of the whole store to a file.
    ///
    /// The backup includes deleted keys, and the version of each key. It also includes revisions,
    /// leases and settings, and the users if an administrator takes it.
    Backup {
        /// The file. It appears only when the backup is complete, and only its owner may read it.
        /// `-` is the standard output. If the file is a pipe, the backup is streamed into it.
        #[arg(required_unless_present = "into")]
        file: Option<PathBuf>,
        /// Writes a new file into this directory, named after the time in UTC and the cluster's ID.
        #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "force"])]
        into: Option<PathBuf>,
        /// After the backup, deletes this cluster's oldest backups in the directory of --into, so
        /// that N remain. Only files that --into has written with this cluster's ID are deleted,
        /// and never the last one with keys.
        #[arg(
            long,
            value_name = "N",
            requires = "into",
            conflicts_with = "file",
            value_parser = clap::value_parser!(u64).range(1..)
        )]
        keep: Option<u64>,
        /// Overwrites the file if it exists.
        #[arg(long)]
        force: bool,
        /// Backs up the local state of the first node that responds, without a quorum. Acknowledged
        /// writes may be missing.
        #[arg(long)]
        local: bool,
        /// Reads a node's data directory directly; the node may be stopped. Acknowledged writes may
        /// be missing.
        #[arg(long, value_name = "DIR", conflicts_with = "local")]
        data: Option<PathBuf>,
    },
    /// Restores a backup into an empty cluster.
    Restore {
        /// The file, from `kv backup` or from `etcdctl snapshot save` at a node. If it is truncated
        /// or altered, nothing is written. `-` is the standard input. A directory stands for the
        /// newest file of `kv backup --into`.
        file: PathBuf,
        /// Continues an interrupted restore of the same file. The cluster must have no other keys.
        #[arg(long)]
        resume: bool,
        /// Restores protected data even into a cluster that serves clients without credentials.
        #[arg(long)]
        open: bool,
    },
    /// Copies a running etcd into an empty cluster.
    ///
    /// The keys are copied as they are at one revision, with their revisions and leases. Old
    /// revisions are not copied. Users and roles are copied without their passwords. If a client
    /// changes etcd meanwhile, the import stays unfinished, and the exit status is 3.
    ///
    /// All data is read into a temporary file in TMPDIR before anything is written.
    Import(ImportArgs),
}

/// What a command does to the cluster, as far as the locks under which it runs are concerned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    /// The command writes keys, and applies the locks' guards itself.
    WritesKeys,
    /// The command's requests cannot carry a guard, so the locks are checked before it begins.
    WritesWithoutCondition,
}

impl KvSubcommand {
    pub(crate) fn effect(&self) -> Effect {
        match self {
            KvSubcommand::Put { .. } | KvSubcommand::Delete { .. } | KvSubcommand::Txn { .. } => Effect::WritesKeys,
            KvSubcommand::Get { .. }
            | KvSubcommand::Keys { .. }
            | KvSubcommand::List { .. }
            | KvSubcommand::Save(_)
            | KvSubcommand::Status { .. }
            | KvSubcommand::Doctor { .. }
            | KvSubcommand::Watch { .. }
            | KvSubcommand::Backup { .. }
            | KvSubcommand::Lease { task: LeaseSubcommand::Show { .. } | LeaseSubcommand::List }
            | KvSubcommand::Config { task: ConfigSubcommand::Get }
            | KvSubcommand::Upgrade { task: UpgradeSubcommand::Status }
            | KvSubcommand::Member { task: MemberSubcommand::List }
            | KvSubcommand::User { task: UserSubcommand::List } => Effect::Reads,
            _ => Effect::WritesWithoutCondition,
        }
    }
}

/// The options of `kv put` for revisions and leases.
#[derive(Args, Default)]
pub(crate) struct PutOptions {
    /// Allows binary data in the file. By default, it must be UTF-8 text.
    #[arg(long, requires = "file", conflicts_with = "val")]
    pub(crate) binary: bool,
    /// Attaches the key to a new lease with this TTL, in seconds or as in 5m. The key is deleted
    /// unless the lease is renewed.
    #[arg(long, value_name = "SECONDS", value_parser = duration::<u64>(SECONDS, 1..=TTL_MAX as u64))]
    pub(crate) ttl: Option<u64>,
    /// Attaches the key to this lease. The key is deleted when the lease expires or is revoked.
    #[arg(long, value_name = "ID", conflicts_with = "ttl", allow_hyphen_values = true, value_parser = parse_lease_id)]
    pub(crate) lease: Option<i64>,
}

#[derive(Args)]
pub(crate) struct LockArguments {
    /// The name of the lock. All keys below NAME/ belong to it.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// How long the lock stays held after its holder dies or is disconnected.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = duration::<u64>(SECONDS, 2..=TTL_MAX as u64))]
    pub(crate) ttl: u64,
    /// Gives up after this many seconds. With 0, takes the lock only if it is free.
    #[arg(long, value_name = "SECONDS", value_parser = duration::<u64>(SECONDS, 0..=u64::MAX))]
    pub(crate) wait: Option<u64>,
    /// The command with its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

#[derive(Subcommand)]
pub(crate) enum LeaseSubcommand {
    /// Grants a lease, and prints its ID.
    Grant {
        /// The lease's time to live in seconds, or with units as in 5m. At least 2 seconds.
        #[arg(value_parser = duration::<u64>(SECONDS, 1..=TTL_MAX as u64))]
        ttl: u64,
        /// The lease's ID. By default, the store chooses an ID.
        #[arg(long, allow_hyphen_values = true, value_parser = parse_lease_id)]
        id: Option<i64>,
    },
    /// Renews a lease, which resets its time to live.
    Renew {
        /// The lease's ID: decimal, hexadecimal after 0x, or as etcdctl prints it.
        #[arg(allow_hyphen_values = true, value_parser = parse_lease_id)]
        id: i64,
        /// Keeps renewing the lease. Exits with status 1 once it has expired or been revoked.
        #[arg(long)]
        keep_alive: bool,
    },
    /// Revokes a lease, and deletes its keys.
    Revoke {
        /// The lease's ID: decimal, hexadecimal after 0x, or as etcdctl prints it.
        #[arg(allow_hyphen_values = true, value_parser = parse_lease_id_argument)]
        id: LeaseIdArgument,
    },
    /// Prints a lease with its remaining seconds and its keys.
    Show {
        /// The lease's ID: decimal, hexadecimal after 0x, or as etcdctl prints it.
        #[arg(allow_hyphen_values = true, value_parser = parse_lease_id)]
        id: i64,
    },
    /// Prints the IDs of all leases, one per line.
    List,
}

#[derive(Subcommand)]
pub(crate) enum ConfigSubcommand {
    /// Prints the settings, and any differences from the queried node's configuration file.
    Get,
    /// Changes settings: window=16 snapshot_every=512
    ///
    /// The new settings take effect on all nodes from the same slot on. You need not edit the
    /// nodes' configuration files.
    Set {
        /// What to change: NAME=VALUE.
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = parse_setting, value_delimiter = ',')]
        settings: Vec<(String, u64)>,
    },
}

#[derive(Subcommand)]
pub(crate) enum UpgradeSubcommand {
    /// Prints the version and the feature level of each node.
    Status,
    /// Raises the feature level, once every node runs the new version.
    ///
    /// Afterwards no node can be downgraded to the previous version.
    Finish,
}

#[derive(Subcommand)]
pub(crate) enum MemberSubcommand {
    /// Prints each member with its role and addresses, and how many slots it is behind.
    List,
    /// Adds a node, and prints the command that starts it.
    ///
    /// The new node becomes a voter once it has caught up.
    Add {
        /// The address at which other nodes will reach the new node: HOST:PORT
        address: String,
        /// The address at which clients will reach the new node: HOST:PORT
        ///
        /// The default is the host of the peer address, with a port that is as far from the peer
        /// port as on the node that handles this request. For example, if that node has the peer
        /// port 3000 and the client port 4000, the peer port 3005 gives the client port 4005.
        #[arg(long, value_name = "HOST:PORT")]
        http: Option<String>,
        /// Adds the node as a learner (a non-voting member).
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
    /// Adds a node that replaces another one, which may be permanently down.
    ///
    /// The new node inherits the old one's role. A voter is removed when the new node votes, and a
    /// learner at once.
    Replace {
        /// The number of the node to replace.
        #[arg(value_parser = parse_node_number)]
        node: u64,
        /// The address at which other nodes will reach the new node: HOST:PORT
        address: String,
        /// The address at which clients will reach the new node: HOST:PORT
        #[arg(long, value_name = "HOST:PORT")]
        http: Option<String>,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
    /// Promotes a learner to a voter, once it has caught up.
    Promote {
        /// The learner's node number.
        #[arg(value_parser = parse_node_number)]
        node: u64,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
    /// Demotes a voter to a learner.
    Demote {
        /// The node's number.
        #[arg(value_parser = parse_node_number)]
        node: u64,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
    /// Removes a node. It may be switched off once this command has succeeded.
    Remove {
        /// The node's number.
        #[arg(value_parser = parse_node_number)]
        node: u64,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
    /// Changes the address of a node.
    ///
    /// A node that starts with a new address in its own configuration file announces that address
    /// to the cluster without this command.
    SetAddress {
        /// The node's number.
        #[arg(value_parser = parse_node_number)]
        node: u64,
        /// The address at which other nodes reach this node: HOST:PORT
        address: String,
        /// The address at which clients reach this node: HOST:PORT
        #[arg(long, value_name = "HOST:PORT")]
        http: Option<String>,
        #[command(flatten)]
        options: MembershipChangeOptions,
    },
}

#[derive(Subcommand)]
pub(crate) enum UserSubcommand {
    /// Prints each user with its permissions.
    List,
    /// Adds a user, or changes its permissions. The token of a new user is printed, once.
    Set {
        /// The name of the user. For a user with a certificate, this is the certificate's common
        /// name.
        name: String,
        /// What the user may do: admin, health, read:PREFIX or write:PREFIX
        #[arg(required = true, value_name = "PERMISSION")]
        rights: Vec<String>,
        /// The user has a certificate, and needs no token.
        #[arg(long)]
        certificate_only: bool,
    },
    /// Gives a user a new token, and revokes the old one.
    ///
    /// To rotate a token without an outage, run this with --add, give the new token to all
    /// clients, and then run it with --drop-old.
    Token {
        /// The name of the user.
        name: String,
        /// Keeps the old token valid beside the new one.
        #[arg(long)]
        add: bool,
        /// Revokes the older of the user's two tokens, without creating a new one.
        #[arg(long, conflicts_with = "add")]
        drop_old: bool,
    },
    /// Enables authentication, and enforces the permissions of the existing users.
    Enforce {
        /// Disables authentication, but keeps the users. Anyone who can reach a node can then read
        /// and write everything.
        #[arg(long)]
        off: bool,
    },
    /// Removes a user.
    Remove {
        /// The name of the user.
        name: String,
    },
    /// Removes all users. Anyone who can reach a node then has full access.
    RemoveAll,
}

/// The options that all membership changes share.
#[derive(Args)]
pub(crate) struct MembershipChangeOptions {
    /// Changes nothing, but prints how many voters the cluster has and how many failures it
    /// tolerates, before and after the change.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Waits until the change is complete, which requires any new node to be started.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Makes the change even if too few of the nodes that would vote are connected, or an address
    /// seems wrong.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Subcommand)]
pub(crate) enum LeaderSubcommand {
    /// Transfers leadership. Requests pause for a few round trips and syncs.
    Move {
        /// The new leader's node number, counted from 0. The default is the nearest other voter.
        #[arg(value_parser = parse_node_number)]
        node: Option<u64>,
    },
}

/// A lease ID from the command line. The same digits can name two leases, because `kv` reads them
/// as decimal and `etcdctl` as hexadecimal.
#[derive(Clone, Copy)]
pub(crate) struct LeaseIdArgument {
    /// The lease ID as `kv` parses it: decimal, or hexadecimal after 0x.
    pub(crate) id: i64,
    /// The lease ID that the same text means in hexadecimal, as `etcdctl` parses it. `None` unless
    /// the text has the form that `etcdctl` prints.
    pub(crate) etcdctl_id: Option<i64>,
}

fn parse_lease_id_argument(text: &str) -> Result<LeaseIdArgument, String> {
    parse_lease_id(text).map(|id| LeaseIdArgument { id, etcdctl_id: parse_etcdctl_lease_id(text) })
}

/// Parses the number of a node.
fn parse_node_number(text: &str) -> Result<u64, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not the number of a node"))
}

/// Parses `NAME=VALUE`.
fn parse_setting(text: &str) -> Result<(String, u64), String> {
    let (name, value) = text.split_once('=').ok_or("a setting must be NAME=VALUE")?;
    let value = value.trim().parse().map_err(|_| format!("{value:?} is not a whole number"))?;
    Ok((name.trim().replace('-', "_").to_lowercase(), value))
}
