//! Creates a cluster's first admin token, or replaces a lost one.
//!
//! This requires write access to a node's data directory, where `node token` leaves the token's
//! hash in a file. The node commits the hash to the log and deletes the file. The user for whom the
//! token was made becomes an administrator, and that user's previous token is revoked.
//!
//! Access control is enforced from then on. A node that starts with such a file serves no stranger
//! before that either. Nodes of the first release would not enforce it, so they must be kept out of
//! the cluster. The node therefore first raises the cluster's feature level, the protocol version
//! that all members must support. A token that is created with [`prepare`] does not turn access
//! control on, and needs feature level 2.

use super::users::UserAdmin;
use crate::service::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use crate::service::request::Error;
use crate::service::request::tokens::{check_user_name, hash, new_token, random_hex};
use crate::service::store::fail_if_reply_is_error;
use paxos_consensus::replica::message::{Act, Done};
use paxos_runtime::host;
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::transport::peer_disk_ids::fence_in;
use paxos_runtime::util::private_files::NewFile;
use paxos_runtime::util::strict_json::Object;
use paxos_runtime::util::text_file;
use paxos_store::{FirstToken, Maintenance, Reply};
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The name of the file, in a node's data directory, that holds the hash of a new token.
pub const FILE: &str = paxos_runtime::storage::NEW_TOKEN_HASH_FILE;
/// How often the node looks for the token file, and retries a failed commit.
const TOKEN_FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of the token file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenFileContents {
    user: String,
    hash: String,
    /// A random ID that distinguishes this token from earlier ones, so that each token is committed
    /// only once.
    number: String,
    /// If true, the token does not turn access control on. Older releases reject this field, so it
    /// is omitted when false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    prepare: bool,
}

/// Creates and returns a token for `user`. It becomes valid once the node with this data directory
/// has committed it to the log.
pub fn make(data: &Path, user: &str) -> Result<String, String> {
    write_token_file(data, user, false)
}

/// Like [`make`], but does not turn access control on. The administrator can then create the other
/// users and distribute their tokens before permissions are enforced.
pub fn prepare(data: &Path, user: &str) -> Result<String, String> {
    write_token_file(data, user, true)
}

/// Generates a token for `user`, writes its hash to the token file in `data`, and returns the
/// token.
fn write_token_file(data: &Path, user: &str, prepare: bool) -> Result<String, String> {
    check_user_name(user)?;
    if let Some(why) = fence_in(data)? {
        return Err(format!(
            "{}: cannot create a token at this node, because it is fenced (barred from voting and serving): {why}",
            data.display()
        ));
    }
    let token = new_token();
    let number = format!("{:032x}", rand::random::<u128>());
    let content = TokenFileContents { user: user.to_owned(), hash: hash(&token), number, prepare };
    let write = || -> io::Result<()> {
        let mut file = NewFile::in_data_directory(&data.join(FILE))?;
        file.write_all(&serde_json::to_vec(&content)?)?;
        file.finish(true)
    };
    write().map_err(|error| format!("{}: {error}", data.join(FILE).display()))?;
    Ok(token)
}

fn read_token_file(file: &Path) -> io::Result<TokenFileContents> {
    let Object(content) = serde_json::from_slice(&text_file::read_bytes(file)?)?;
    Ok(content)
}

/// Whether `data` has a token that will turn access control on. A file that cannot be read may be
/// such a token.
pub fn is_enforcement_pending(data: &Path) -> bool {
    read_token_file(&data.join(FILE)).map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |new| !new.prepare)
}

/// Watches the data directory for a token hash that `node token` has left, and commits it to the
/// log. Runs until the task is aborted.
pub(crate) async fn watch_token_file(users: Arc<UserAdmin>) {
    let file = users.node.about.data.join(FILE);
    loop {
        // Read on a blocking thread, because the disk may hang.
        let path = file.clone();
        if let Some(new) = host::spawn_blocking(move || read_token_file_if_present(&path)).await.unwrap_or_default() {
            match commit_token(&users, &new).await {
                Ok(()) => {
                    users.auth.set_has_pending_token(false);
                    delete_token_file(file.clone(), new).await;
                }
                Err(why) => log_throttle::warn(
                    "the token made by `node token` is not valid yet, because it has not been committed to the log",
                    "new token",
                    why,
                ),
            }
        }
        sleep(TOKEN_FILE_POLL_INTERVAL).await;
    }
}

/// Adds the user of `token` as an administrator, unless the cluster has applied this token before.
pub(in crate::service) async fn add_first_token(node: &Arc<Node>, token: FirstToken) -> Result<(), Error> {
    let deadline = node.deadline_after(INTERNAL_OPERATION_TIMEOUT);
    node.wait_at_gate(deadline).await?;
    match node.submit_action(deadline, None, Act::Apply(Maintenance::FirstToken(token).into())).await? {
        Done::Applied(Reply::Returned(returned)) => fail_if_reply_is_error(returned).map(drop),
        other => Err(Error::unexpected_reply(&other)),
    }
}

/// Tries to commit the `new` token to the log.
async fn commit_token(users: &UserAdmin, new: &TokenFileContents) -> Result<(), String> {
    let added = add_first_token(&users.node, new.to_first_token(users.node.about.node)).await;
    added.map_err(|error| format!("the token could not be committed to the log, and the node will retry: {error}"))?;
    users
        .audit
        .begin_record(None, "change users", format!("make {} an administrator by `node token`", new.user))
        .log_as_done();
    Ok(())
}

/// Deletes the token `file` after the `new` token was committed.
async fn delete_token_file(file: PathBuf, new: TokenFileContents) {
    // Keep the file if `node token` has overwritten it with another token meanwhile.
    let remove = move || if read_token_file(&file)?.number == new.number { fs::remove_file(file) } else { Ok(()) };
    match host::spawn_blocking(remove).await {
        Ok(Ok(())) if new.prepare => tracing::info!(user = new.user, "the new token is in effect"),
        Ok(Ok(())) => tracing::info!(user = new.user, "the new token is in effect; clients must authenticate"),
        Ok(Err(error)) => log_throttle::warn(
            "cannot delete the file in which `node token` left the new token's hash",
            "new token",
            error,
        ),
        Err(_) => {}
    }
}

impl TokenFileContents {
    fn to_first_token(&self, node: u64) -> FirstToken {
        let [number, name, hash] = [&self.number, &self.user, &self.hash].map(|text| text.as_str().into());
        FirstToken { node, number, name, hash, secret: random_hex().into(), enforce: !self.prepare }
    }
}

/// Reads the token file. Returns `None` if it is missing or unreadable, and logs the latter case.
fn read_token_file_if_present(file: &Path) -> Option<TokenFileContents> {
    match read_token_file(file) {
        Ok(new) => Some(new),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            log_throttle::warn(
                "cannot read the file in which `node token` left the new token's hash",
                "new token",
                error,
            );
            None
        }
    }
}
