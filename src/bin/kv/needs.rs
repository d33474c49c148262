//! Finds out, before a restore writes anything, whether the cluster could serve the backup.

use super::output;
use super::restore::{is_below_level, users_of};
use super::status::every_node;
use paxos::backup::format2::Line;
use paxos::model::mvcc::{Account, LEVEL_3, Required, Roles};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::Value;

/// A node leaves a tenth of its file system free, and at most so many bytes.
const MARGIN_MAX: u64 = 64 << 20;

/// About what the data directory of an empty store takes: its journal and its reserve.
const EMPTY_BYTES: u64 = 12 << 20;

/// What a backup needs of a cluster.
#[derive(Default)]
pub(super) struct Needs {
    /// The least space that its keys take in a store.
    bytes: u64,
    accounts: Vec<Account>,
    roles: Roles,
}

impl Needs {
    pub(super) fn add(&mut self, line: &Line) {
        let bytes = match line {
            Line::Entry(entry) => entry.key.len() + entry.val.len(),
            Line::Key(key) => key.record().key.len() + key.record().value.len(),
            Line::User(user) => return self.accounts.push(user.clone().into()),
            Line::Roles(roles) => return self.roles = roles.clone().try_into().unwrap_or_default(),
            _ => return,
        };
        self.bytes += paxos_runtime::storage::bytes_on_disk(bytes).start();
    }

    /// Fails with all that the cluster lacks. `is_enforced` says whether the backup's users are.
    /// A run that `resumes` restores the keys even if it may not add the users.
    pub(super) fn check(&self, client: &Client, is_enforced: bool, resumes: bool) -> Result<(), Failure> {
        let statuses: Vec<Value> = every_node(client).into_iter().filter_map(|node| node.status.ok()).collect();
        let mut lacking: Vec<String> = statuses.iter().filter_map(|status| self.lacking_space(status)).collect();
        lacking.extend(self.lacking_together(&statuses).filter(|_| lacking.is_empty()));
        if self.roles != Roles::default() && is_below_level(client, LEVEL_3) {
            lacking.push(format!("roles and passwords need feature level {LEVEL_3}: run `kv upgrade finish`"));
        }
        if !self.accounts.is_empty() {
            // The releases don't tell.
            let takes_certificates = statuses.iter().any(|status| status["takes_certificates"] != false);
            let needs_tokens = is_enforced && !takes_certificates && !statuses.is_empty();
            lacking.extend(self.lacking_for_users(client, needs_tokens, resumes));
        }
        if lacking.is_empty() {
            Ok(())
        } else {
            Err(Failure::Refused(format!("nothing was written: {}", lacking.join("; "))))
        }
    }

    fn lacking_space(&self, status: &Value) -> Option<String> {
        let node = &status["node"];
        let limit = status["sizes"]["store_limit_bytes"].as_u64()? / 10 * 9;
        let why = format!(
            "the keys take at least {} MiB, and node {node} has space for {} MiB. Raise its `store_max_mib`, or free space on \
             its file system",
            self.bytes.div_ceil(1 << 20),
            limit >> 20
        );
        if (limit / 3 * 2..limit).contains(&self.bytes) {
            output::note(&format!("warning: the cluster may become full: {why}"));
        }
        (self.bytes >= limit).then_some(why)
    }

    /// Nodes that share a file system each count all its space as their own.
    fn lacking_together(&self, statuses: &[Value]) -> Option<String> {
        statuses.iter().map(|status| &status["file_system"]).find_map(|disk| {
            let sharing = statuses.iter().filter(|other| other["file_system"]["id"] == disk["id"]);
            // An interrupted restore has written a part already.
            let written = sharing.clone().filter_map(|it| it["sizes"]["store_bytes"].as_u64()?.checked_sub(EMPTY_BYTES));
            let nodes = sharing.count() as u64;
            let free = disk["free_bytes"].as_u64()?.saturating_add(written.sum());
            let usable = free - (free / 10).min(MARGIN_MAX);
            (nodes > 1 && nodes * self.bytes >= usable).then(|| {
                format!(
                    "the keys take at least {} MiB at each of {nodes} nodes on one file system, which has space for {} MiB. \
                     Free some",
                    self.bytes.div_ceil(1 << 20),
                    usable >> 20
                )
            })
        })
    }

    /// `needs_tokens` says whether a user without a token will be locked out.
    fn lacking_for_users(&self, client: &Client, needs_tokens: bool, resumes: bool) -> Option<String> {
        let has_users = match users_of(client) {
            Ok(users) => users["users"].as_array().is_some_and(|users| !users.is_empty()),
            Err(Failure::Usage(_)) if !resumes => {
                let why = "the backup has users, and only an administrator of this cluster may add them";
                return Some(format!("{why}. Use the token of one, which `node token` makes"));
            }
            Err(_) => return None,
        };
        let has_password = |it: &Account| self.roles.holder(&it.name).is_some_and(|it| it.password.is_some());
        let is_admin = |it: &&Account| {
            Required::Admin.is_granted_by(&it.permissions) || self.roles.allow(&it.name, &Required::Admin)
        };
        let (with_tokens, others): (Vec<&Account>, Vec<&Account>) =
            self.accounts.iter().partition(|it| !it.tokens.is_empty() || has_password(it));
        if !needs_tokens || others.is_empty() {
            return None;
        }
        let names: Vec<&str> = others.iter().map(|account| &*account.name).collect();
        let why = format!("these users have only certificates, and no node has `tls.client_ca`: {}", names.join(", "));
        if has_users || with_tokens.iter().any(is_admin) {
            output::note(&format!("warning: {why}"));
            return None;
        }
        Some(format!("nobody could administer the cluster, since {why}. Set that option, or run `node token` first"))
    }
}
