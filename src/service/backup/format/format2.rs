//! Format 2 of a backup: the whole state of a cluster at feature level 2.
//!
//! The first and the last line are the same as in format 1, so that a binary that knows only format
//! 1 can name the unsupported format in its error. The second line is the [`State`]. The users, the
//! leases and the keys follow.
//!
//! ```text
//! {"format":2,"cluster":"paxos","slot":17,"floor":0}
//! {"revision":2,"settings":{"history_mib":64},"users":"enforced"}
//! {"user":"admin","rights":["admin"],"token_hashes":["9f86d0…"]}
//! {"lease":7,"ttl":60}
//! {"key":"a","val":"1","ver":1,"create_revision":2,"mod_revision":2,"version":1,"lease":7}
//! {"key_base64":"/w==","val":"","ver":4}
//! {"entries":2,"checksum":"…"}
//! ```
//!
//! A key's line omits numbers that are 0, so a deleted key has no `version`.
//!
//! A backup with etcd-style roles or passwords has the format number 3, and one more line after the
//! users:
//!
//! ```text
//! {"roles":[{"name":"r","grants":[{"keys":{"key":"a","end":"b"},"access":"Read"}]}],"holders":[…]}
//! ```

use super::{BackupLineReader, BackupTrailer, Head, Parts, format_checksum, push_line};
use crate::service::request::tokens::random_hex;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc32fast::Hasher;
use paxos_consensus::kv::Entry;
use paxos_consensus::replica::ballot::Slot;
use paxos_store::{Account, Bytes, Caller, LeaseId, Mvcc, Permission, Record, RequestLimits};
use paxos_store::{Grant, KeyAccessKind, KeyRange, PasswordHash, Role, Roles, UserRolesAndPassword};
use paxos_store::{Request, Required, Restore, Revision};
use serde::{Deserialize, Serialize};
use serde_json::from_slice;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};
use std::sync::Arc;

/// The format number in the first line of a backup without roles or passwords.
pub const FORMAT: u64 = 2;
/// The format number of a backup that also has a [`RolesLine`].
const FORMAT_WITH_ROLES: u64 = 3;

/// The second line of a backup, with the cluster's revision, its settings, and whether users are
/// included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct State {
    /// The revision of the store.
    pub revision: Revision,
    /// The cluster's settings, under the names that the HTTP endpoint `/config` uses.
    pub settings: BTreeMap<String, u64>,
    /// Whether the backup contains the users, and whether their permissions were enforced.
    pub users: Users,
}

/// Whether a backup contains the users, and whether their permissions were enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Users {
    /// The cluster had no users.
    None,
    /// The cluster had users, but they are omitted, because the backup was not taken by an
    /// administrator.
    LeftOut,
    /// The backup contains the users. Their permissions were not enforced.
    Prepared,
    /// The backup contains the users, and their permissions were enforced.
    Enforced,
}

/// The line that describes one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    user: Arc<str>,
    rights: Vec<Permission>,
    token_hashes: Vec<Arc<str>>,
}

impl From<User> for Account {
    fn from(User { user, rights, token_hashes }: User) -> Account {
        Account { name: user, permissions: rights, tokens: token_hashes }
    }
}

impl From<Account> for User {
    fn from(Account { name, permissions, tokens }: Account) -> User {
        User { user: name, rights: permissions, token_hashes: tokens }
    }
}

/// The line that describes all roles, and each user's roles and password hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RolesLine {
    roles: Vec<Role>,
    holders: Vec<RoleHolderFields>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleHolderFields {
    user: Arc<str>,
    roles: Vec<Arc<str>>,
    no_password: bool,
    password_hash: Option<Bytes>,
}

impl From<&Roles> for RolesLine {
    fn from(Roles { roles, holders }: &Roles) -> RolesLine {
        let fields = |it: &UserRolesAndPassword| RoleHolderFields {
            user: it.name.clone(),
            roles: it.roles.clone(),
            no_password: it.has_no_password,
            password_hash: it.password.as_ref().map(|hash| hash.expose_secret().clone()),
        };
        RolesLine { roles: roles.clone(), holders: holders.iter().map(fields).collect() }
    }
}

impl TryFrom<RolesLine> for Roles {
    type Error = String;

    fn try_from(RolesLine { roles, holders }: RolesLine) -> Result<Roles, String> {
        let holder = |RoleHolderFields { user, roles, no_password, password_hash }| {
            let password =
                password_hash.map(|hash| PasswordHash::new(&hash).ok_or("has a password hash that is too long"));
            Ok(UserRolesAndPassword {
                name: user,
                roles,
                has_no_password: no_password,
                password: password.transpose()?,
                serial: 0,
            })
        };
        Ok(Roles { roles, holders: holders.into_iter().map(holder).collect::<Result<_, String>>()? })
    }
}

/// A permission of an etcd role.
pub struct EtcdPermission {
    /// The keys to which this applies.
    pub keys: KeyRange,
    /// etcd's number for the kind of access.
    pub kind: i32,
}

/// Builds the role `name` from the permissions of an etcd role.
///
/// etcd allows several permissions for the same range; these are merged. Old versions of etcd also
/// allowed permissions that cover no key; these are dropped.
pub fn role_from_etcd(name: &str, permissions: impl Iterator<Item = EtcdPermission>) -> Role {
    let mut all = BTreeMap::new();
    for EtcdPermission { keys: KeyRange { key, end }, kind } in permissions {
        let keys = KeyRange { key: if key.is_empty() && !end.is_empty() { "\0".into() } else { key }, end };
        if let Some(access) =
            KeyAccessKind::ALL.get(kind as usize).filter(|_| !keys.key.is_empty() && keys.contains(&keys.key))
        {
            all.entry(keys)
                .and_modify(|existing| {
                    *existing = if existing == access { *existing } else { KeyAccessKind::ReadWrite }
                })
                .or_insert(*access);
        }
    }
    Role { name: name.into(), grants: all.into_iter().map(|(keys, access)| Grant { keys, access }).collect() }
}

/// The contents of a backup that precede its leases and keys.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the fields match the documented lines of a backup")]
pub struct BackupPreamble {
    pub revision: Revision,
    pub floor: u64,
    pub settings: BTreeMap<String, u64>,
    pub accounts: Vec<Account>,
    pub roles: Roles,
    pub enforced: bool,
    pub protected: bool,
}

impl BackupPreamble {
    /// Returns the last request of a restore, which restores the users and roles.
    pub(crate) fn final_restore_request(accounts: Vec<Account>, roles: Roles, enforced: bool) -> Restore {
        let secret = random_hex().into();
        if roles == Roles::default() {
            return Restore::Users { accounts, enforced, secret };
        }
        Restore::Roles { accounts, enforced, secret, roles: roles.into() }
    }
}

/// The line that describes one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lease {
    lease: LeaseId,
    ttl: i64,
}

impl From<Lease> for (LeaseId, i64) {
    fn from(Lease { lease, ttl }: Lease) -> (LeaseId, i64) {
        (lease, ttl)
    }
}

/// The line that describes one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "KeyFields", try_from = "KeyFields")]
pub struct Key(pub(crate) Record);

impl Key {
    /// Returns the key with its value and its revisions.
    pub fn record(&self) -> &Record {
        &self.0
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    val: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    val_base64: Option<String>,
    ver: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    create_revision: Revision,
    #[serde(default, skip_serializing_if = "is_zero")]
    mod_revision: Revision,
    #[serde(default, skip_serializing_if = "is_zero")]
    version: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    lease: LeaseId,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// A key or a value as a backup stores it: either as text or as base64.
struct TextOrBase64 {
    text: Option<String>,
    base64: Option<String>,
}

/// Encodes `bytes` as text if possible, and otherwise as base64. Exactly one field of the result is
/// set.
///
/// Text with control characters is also encoded as base64, because JSON escapes most of them with
/// six bytes each. With such escapes, the longest value would exceed the size limits of a backup
/// line and of a request body.
fn encode_text_or_base64(bytes: &Bytes) -> TextOrBase64 {
    let is_plain = bytes.iter().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..));
    match bytes.as_text().filter(|_| is_plain) {
        Some(text) => TextOrBase64 { text: Some(text.into()), base64: None },
        None => TextOrBase64 { text: None, base64: Some(STANDARD.encode(&**bytes)) },
    }
}

fn decode_text_or_base64(name: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into_bytes().into()),
        (None, Some(text)) => {
            STANDARD.decode(text).map(Bytes::from).map_err(|_| format!("{name}_base64 is not base64"))
        }
        (None, None) | (Some(_), Some(_)) => Err(format!("a key must have exactly one of {name} and {name}_base64")),
    }
}

impl From<Key> for KeyFields {
    fn from(Key(Record { key, value, create_revision, mod_revision, version, lease, ver }): Key) -> KeyFields {
        let TextOrBase64 { text: key, base64: key_base64 } = encode_text_or_base64(&key);
        let TextOrBase64 { text: val, base64: val_base64 } = encode_text_or_base64(&value);
        KeyFields { key, key_base64, val, val_base64, ver, create_revision, mod_revision, version, lease }
    }
}

impl TryFrom<KeyFields> for Key {
    type Error = String;

    fn try_from(fields: KeyFields) -> Result<Key, String> {
        let KeyFields { key, key_base64, val, val_base64, ver, create_revision, mod_revision, version, lease } = fields;
        let key = decode_text_or_base64("key", key, key_base64)?;
        let value = decode_text_or_base64("val", val, val_base64)?;
        Ok(Key(Record { key, value, create_revision, mod_revision, version, lease, ver }))
    }
}

/// A line in the body of a backup, after the [`State`] and before the last line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "the line is not a key, a lease or a user")]
#[non_exhaustive]
pub enum Line {
    /// A line with one key, its value and its revisions.
    Key(Key),
    /// A line with one lease's ID and TTL.
    Lease(Lease),
    /// A line with one user's name, rights and token hashes.
    User(User),
    /// A key in a backup of format 1, which has no revisions.
    #[serde(skip_deserializing)]
    Entry(Entry),
    /// All roles and passwords.
    Roles(RolesLine),
}

impl Parts {
    /// Starts a backup in format 2 for `caller`, who must be allowed to read all keys. It contains
    /// the users only if the caller is an administrator, even while permissions are not enforced.
    pub(crate) fn start_format_2(
        cluster: &str,
        slot: Slot,
        store: Mvcc,
        settings: BTreeMap<String, u64>,
        caller: Option<&Caller>,
        protected: bool,
    ) -> Parts {
        let table = store.users().clone();
        let is_admin = |caller| table.require_permission(caller, &Required::Admin).is_ok();
        let includes_users = caller.map_or(!table.all().is_empty(), is_admin);
        let users = match (includes_users, table.are_enforced()) {
            (false, _) if table.all().is_empty() => Users::None,
            (false, _) => Users::LeftOut,
            (true, false) => Users::Prepared,
            (true, true) => Users::Enforced,
        };
        let roles = (includes_users && **table.roles() != Roles::default()).then(|| RolesLine::from(&**table.roles()));
        let format = if roles.is_some() { FORMAT_WITH_ROLES } else { FORMAT };
        let mut parts = Parts::start_with_format(format, cluster, slot, store, protected);
        push_line(&mut parts.preamble, &State { revision: parts.store.revision(), settings, users });
        for user in table.all().iter().filter(|_| includes_users) {
            push_line(&mut parts.preamble, &User::from(user.account.clone()));
        }
        roles.iter().for_each(|roles| push_line(&mut parts.preamble, roles));
        for (id, lease) in parts.store.leases() {
            push_line(&mut parts.preamble, &Lease { lease: id, ttl: lease.ttl });
        }
        parts
    }
}

/// Writes a backup in format 2 from data that comes from another store, such as etcd.
pub struct Writer<W> {
    output: W,
    entries: u64,
    hasher: Hasher,
}

impl<W: Write> Writer<W> {
    /// Writes the first lines of a backup of `cluster` at `revision`, without users or settings.
    pub fn new(output: W, cluster: &str, revision: Revision) -> io::Result<Self> {
        Writer::with_preamble(output, cluster, &BackupPreamble { revision, ..BackupPreamble::default() })
    }

    /// Like [`Writer::new`], but takes the revision, the users and the settings from `preamble`.
    pub fn with_preamble(output: W, cluster: &str, preamble: &BackupPreamble) -> io::Result<Self> {
        let BackupPreamble { revision, floor, settings, accounts, roles, enforced, protected } = preamble.clone();
        let roles = (roles != Roles::default()).then(|| RolesLine::from(&roles));
        let users = match enforced {
            true => Users::Enforced,
            false if accounts.is_empty() && roles.is_none() => Users::None,
            false => Users::Prepared,
        };
        let mut writer = Writer { output, entries: 0, hasher: Hasher::new() };
        let format = if roles.is_some() { FORMAT_WITH_ROLES } else { FORMAT };
        writer.write_line(&Head { format, cluster: cluster.into(), slot: 0, floor, protected })?;
        writer.write_line(&State { revision, settings, users })?;
        accounts.into_iter().try_for_each(|account| writer.write_line(&User::from(account)))?;
        roles.iter().try_for_each(|roles| writer.write_line(roles)).map(|()| writer)
    }

    /// Writes a lease. Call this before writing the keys that are attached to the lease.
    pub fn lease(&mut self, lease: LeaseId, ttl: i64) -> io::Result<()> {
        self.write_line(&Lease { lease, ttl })
    }

    /// Writes the backup line for one key, with its value and its revisions.
    pub fn key(&mut self, record: Record) -> io::Result<()> {
        self.entries += 1;
        self.write_line(&Key(record))
    }

    /// Writes the last line, and flushes the output.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_line(&BackupTrailer { entries: self.entries, checksum: format_checksum(self.hasher.clone()) })?;
        self.output.flush()
    }

    fn write_line(&mut self, line: &impl Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        push_line(&mut bytes, line);
        self.hasher.update(&bytes);
        self.output.write_all(&bytes)
    }
}

/// Reads a backup of either format. If the iterator ends without an error, the backup was whole and
/// unaltered.
pub struct Reader<R> {
    /// The first line of the backup.
    pub head: Head,
    /// The second line of the backup. `None` in format 1, which has no such line.
    pub state: Option<State>,
    lines: BackupLineReader<R>,
    leases: BTreeSet<LeaseId>,
}

fn is_valid_restore_request(part: Restore) -> bool {
    Request::Restore(part).validate_with_limits(Some(RequestLimits::HARD_LIMITS)).is_ok()
}

impl<R: BufRead> Reader<R> {
    /// Reads the first line of a backup, and the second one if its format has a [`State`].
    pub fn new(input: R) -> Result<Self, String> {
        let (head, mut lines) = BackupLineReader::new(input, FORMAT_WITH_ROLES)?;
        let state = match head.format {
            FORMAT.. => Some(
                lines
                    .deserialize_next_line()?
                    .ok_or("is damaged: it lacks its second line, which holds the revision and the settings")?,
            ),
            _ => None,
        };
        Ok(Reader { head, state, lines, leases: BTreeSet::new() })
    }

    fn next_line(&mut self) -> Result<Option<Line>, String> {
        let Some(state) = &self.state else { return Ok(self.lines.next_entry()?.map(Line::Entry)) };
        // Try to parse the line as a `Key` first. Most lines are keys, and parsing them through the
        // untagged enum `Line` would copy each field.
        let parse = |bytes: &[u8]| from_slice(bytes).map(Line::Key).or_else(|_| from_slice(bytes));
        let line = self.lines.parse_next_line(parse)?;
        match &line {
            Some(Line::Key(Key(record))) => {
                // Reject a key whose lease is not in the backup: a restore would treat that lease
                // as expired.
                let fits =
                    record.mod_revision <= state.revision && (record.lease == 0 || self.leases.contains(&record.lease));
                self.lines
                    .count_entry_or_reject(fits && is_valid_restore_request(Restore::Records(vec![record.clone()])))?;
            }
            Some(Line::Lease(lease)) if is_valid_restore_request(Restore::Leases(vec![(*lease).into()])) => {
                self.leases.insert(lease.lease);
            }
            Some(Line::Lease(_)) => self.lines.count_entry_or_reject(false)?,
            Some(Line::User(_) | Line::Roles(_) | Line::Entry(_)) | None => {}
        }
        Ok(line)
    }
}

impl<R: BufRead> Iterator for Reader<R> {
    type Item = Result<Line, String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_line().transpose()
    }
}

#[cfg(test)]
mod tests;
