//! Creates a cluster's first admin token, or replaces a lost one.
//!
//! This requires write access to a node's data directory, where `node token` leaves the token's
//! hash in a file. The node commits the hash to the log and deletes the file. The user for whom the
//! token was made becomes an administrator, and that user's previous token is revoked.
//!
//! Access control is enforced from then on. Nodes of the first release would not enforce it. To
//! exclude them, the node first raises the cluster's feature level, the protocol version that all
//! members must support.

use super::users::set_first_token;
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::level::{behind, first_settings};
use paxos_runtime::cluster::maintenance::submit_apart;
use paxos_runtime::machine::users::{check_name, hash, new_token};
use paxos_runtime::node::NodeHandle;
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::transport::PeerVersions;
use paxos_runtime::transport::pins::fence_in;
use paxos_runtime::util::private_files::NewFile;
use paxos_runtime::util::strict_json::Object;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The name of the file in a node's data directory.
pub const FILE: &str = paxos_runtime::storage::NEW_TOKEN_FILE;
/// The pause between two looks at the file, and between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// The content of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewToken {
    user: String,
    hash: String,
    /// Tells this token from earlier ones, so that each is brought into the log once.
    number: String,
}

/// Creates and returns a token for `user`. It becomes valid once the node with this data directory
/// has committed it to the log.
pub fn make(data: &Path, user: &str) -> Result<String, String> {
    check_name(user)?;
    if let Some(why) = fence_in(data)? {
        return Err(format!("{}: no token is made at this node, because it is fenced: {why}", data.display()));
    }
    let token = new_token();
    let number = format!("{:032x}", rand::random::<u128>());
    let content = NewToken { user: user.to_owned(), hash: hash(&token), number };
    let write = || -> io::Result<()> {
        let mut file = NewFile::in_data_directory(&data.join(FILE))?;
        file.write_all(&serde_json::to_vec(&content)?)?;
        file.finish(true)
    };
    write().map_err(|error| format!("{}: {error}", data.join(FILE).display()))?;
    Ok(token)
}

fn read(file: &Path) -> io::Result<NewToken> {
    let Object(content) = serde_json::from_slice(&fs::read(file)?)?;
    Ok(content)
}

/// Watches the data directory for a token hash that `node token` has left, and commits it to the
/// log. Runs until the task is aborted. `members` is the number of nodes in the configuration file,
/// or 0 if the node joins a cluster.
pub(crate) async fn run(
    node: NodeHandle,
    versions: Arc<PeerVersions>,
    (members, this_node): (u64, u64),
    settings: Arc<Settings>,
    data: PathBuf,
) {
    let file = data.join(FILE);
    loop {
        // The disk may hang.
        let of_disk = file.clone();
        let found = spawn_blocking(move || found(&of_disk)).await.unwrap_or_default();
        if let Some(new) = found {
            let waits = |why: &dyn Display| log_throttle::warn("the new token does not count yet", "new token", why);
            let level = node.status().borrow().level;
            // A node that joins a cluster learns the level from the others.
            let behind = if level == 0 && members > 0 { behind(&versions, members, this_node) } else { Vec::new() };
            if !behind.is_empty() {
                waits(&format_args!("nodes {behind:?} must run this version first, and be connected"));
            } else if level == 0 && members > 0 {
                submit_apart(&node, Act::RaiseLevel(first_settings(&settings, &versions))).await;
            } else if !set_first_token(&node, &new.number, this_node, &new.user, &new.hash).await {
                waits(&"the log did not take it; the node tries again");
            } else {
                let of_disk = file.clone();
                // `node token` may have left another token meanwhile.
                let remove =
                    move || if read(&of_disk)?.number == new.number { fs::remove_file(of_disk) } else { Ok(()) };
                match spawn_blocking(remove).await {
                    Ok(Ok(())) => {
                        tracing::info!(user = new.user, "the new token is in effect; clients must authenticate")
                    }
                    Ok(Err(error)) => log_throttle::warn("cannot delete the file of a new token", "new token", error),
                    Err(_) => {}
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// What the file has, if there is one.
fn found(file: &Path) -> Option<NewToken> {
    match read(file) {
        Ok(new) => Some(new),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            log_throttle::warn("the file of a new token cannot be read", "new token", error);
            None
        }
    }
}
