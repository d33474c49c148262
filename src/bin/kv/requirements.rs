//! Checks, before a restore writes anything, that the cluster has the space, feature level and
//! users that the backup needs.

use super::output;
use super::restore::fetch_users;
use super::status::query_every_node;
use paxos::backup::format2::Line;
use paxos::restore_size::{RestoreLimit, RestoreLimits, RestoreNeed, RestoreSize, RestoreSizeCounter};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use paxos_store::{Account, Record, Required, Roles};
use serde::Deserialize;
use serde_json::Value;

/// The upper limit, in bytes, of the safety margin that a node leaves unused on its file system.
/// The margin is a tenth of the free space, or this limit if that is less.
const FREE_SPACE_MARGIN_BYTES_MAX: u64 = 64 << 20;

/// The approximate size of a data directory without keys, in bytes. It consists of the write-ahead
/// journal, and of a file that reserves space for when the disk is full.
const EMPTY_DATA_DIRECTORY_BYTES: u64 = 12 << 20;

/// The requirements that a backup places on a cluster.
#[derive(Default)]
pub(super) struct RestoreRequirements {
    size: RestoreSizeCounter,
    leases: usize,
    accounts: Vec<Account>,
    roles: Roles,
}

impl RestoreRequirements {
    pub(super) fn add_backup_line(&mut self, line: &Line) {
        match line {
            Line::Entry(entry) => self.size.add_record(&Record {
                key: entry.key.clone().into(),
                value: entry.val.clone().into(),
                version: i64::from(!entry.val.is_empty()),
                ver: entry.ver,
                ..Record::default()
            }),
            Line::Key(key) => self.size.add_record(key.record()),
            Line::Lease(_) => self.leases += 1,
            Line::User(user) => self.accounts.push(user.clone().into()),
            Line::Roles(roles) => self.roles = roles.clone().try_into().unwrap_or_default(),
            _ => {}
        }
    }

    /// Fails with a list of all requirements that the cluster does not meet.
    ///
    /// `is_enforced` says whether the backup has authentication enabled. `resumes` says whether
    /// `--resume` was given. A resumed restore goes on with the keys even if the caller may not add
    /// the backup's users.
    pub(super) fn check_against_cluster(
        mut self,
        client: &Client,
        is_enforced: bool,
        resumes: bool,
    ) -> Result<(), Failure> {
        let statuses: Vec<Value> = query_every_node(client).into_iter().filter_map(|node| node.status.ok()).collect();
        self.size.add_leases(self.leases);
        let size = std::mem::take(&mut self.size).finish();
        let mut problems: Vec<String> =
            statuses.iter().filter_map(|status| node_shortage_message(size, status)).collect();
        problems.extend(shared_disk_shortage_message(size.page_bytes, &statuses).filter(|_| problems.is_empty()));
        if !self.accounts.is_empty() {
            let takes_certificates = statuses.iter().any(|status| status["takes_certificates"] == true);
            let needs_tokens = is_enforced && !takes_certificates && !statuses.is_empty();
            problems.extend(self.reason_users_cannot_be_restored(client, needs_tokens, resumes));
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Failure::Refused(format!("nothing was written: {}", problems.join("; "))))
        }
    }

    /// Returns an error message if the caller may not add the backup's users, or if no
    /// administrator could log in afterwards. `needs_tokens` says that no node accepts client
    /// certificates, so that a user without a token or a password will be locked out.
    fn reason_users_cannot_be_restored(&self, client: &Client, needs_tokens: bool, resumes: bool) -> Option<String> {
        let has_users = match fetch_users(client) {
            Ok(users) => users["users"].as_array().is_some_and(|users| !users.is_empty()),
            Err(Failure::Usage(_)) if !resumes => {
                let why = "the backup has users, and only an administrator of this cluster may add them";
                return Some(format!("{why}. Use an administrator's token, which `node token` makes"));
            }
            Err(_) => return None,
        };
        let has_password = |it: &Account| self.roles.holder(&it.name).is_some_and(|it| it.password.is_some());
        let is_admin = |it: &&Account| {
            Required::Admin.is_granted_by(&it.permissions) || self.roles.allow(&it.name, &Required::Admin)
        };
        let (with_tokens, certificate_only): (Vec<&Account>, Vec<&Account>) =
            self.accounts.iter().partition(|it| !it.tokens.is_empty() || has_password(it));
        if !needs_tokens || certificate_only.is_empty() {
            return None;
        }
        let names: Vec<&str> = certificate_only.iter().map(|account| &*account.name).collect();
        let why = format!(
            "these users can log in only with a client certificate, but no node sets `tls.client_ca`: {}",
            names.join(", ")
        );
        if has_users || with_tokens.iter().any(is_admin) {
            output::print_to_stderr(&format!("warning: {why}"));
            return None;
        }
        Some(format!(
            "nobody could administer the cluster, since {why}. Set `tls.client_ca`, or run `node token` first"
        ))
    }
}

/// Returns an error message if a backup of this `size` exceeds a limit of the node that reported
/// `status`. Prints a warning if it nearly fills one.
fn node_shortage_message(size: RestoreSize, status: &Value) -> Option<String> {
    let node = &status["node"];
    let limits = RestoreLimits::deserialize(&status["restore_limits"]).ok()?;
    let page_bytes = status["sizes"]["store_limit_bytes"].as_u64()? / 10 * 9;
    let describe = |it: &RestoreNeed| {
        let (what, available_bytes, remedy) = match it.limit {
            RestoreLimit::Pages => ("", page_bytes, "its `store_max_mib`, or free space on its file system"),
            RestoreLimit::EtcdQuota => ("", it.available_bytes, "its --quota-backend-bytes"),
            RestoreLimit::Memory => (" of memory", it.available_bytes, "the memory of the nodes, or --memory-max-mib"),
        };
        let text = format!(
            "the backup's keys take at least {} MiB{what}, and node {node} has space for {} MiB. Raise {remedy}",
            it.needed_bytes.div_ceil(1 << 20),
            available_bytes >> 20
        );
        (it.needed_bytes >= available_bytes / 10 * 9).then_some(text)
    };
    if let Some(exceeded) = size.compare_with(limits).find(|it| !it.fits) {
        return describe(&exceeded);
    }
    for why in size.compare_with(limits).filter_map(|it| describe(&it)) {
        output::print_to_stderr(&format!("warning: the cluster may become full: {why}"));
    }
    None
}

/// Returns an error message if several nodes share a file system that cannot hold a copy of the
/// keys for each of them. The check of a single node misses this, since each node counts all
/// the free space as its own.
fn shared_disk_shortage_message(bytes: u64, statuses: &[Value]) -> Option<String> {
    statuses.iter().map(|status| &status["file_system"]).find_map(|disk| {
        let sharing = statuses.iter().filter(|other| other["file_system"]["id"] == disk["id"]);
        // Count the space that an interrupted restore has already used as available.
        let written = sharing
            .clone()
            .filter_map(|it| it["sizes"]["store_bytes"].as_u64()?.checked_sub(EMPTY_DATA_DIRECTORY_BYTES));
        let nodes = sharing.count() as u64;
        let free = disk["free_bytes"].as_u64()?.saturating_add(written.sum());
        let usable = free - (free / 10).min(FREE_SPACE_MARGIN_BYTES_MAX);
        (nodes > 1 && nodes * bytes >= usable).then(|| {
            format!(
                "the backup's keys take at least {} MiB at each of {nodes} nodes on one file system, which has \
                 space for {} MiB. Free some space on that file system",
                bytes.div_ceil(1 << 20),
                usable >> 20
            )
        })
    })
}
