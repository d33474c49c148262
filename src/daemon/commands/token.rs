//! `node token`: creates a cluster's first administrator token, or replaces a lost token.

use crate::daemon::output::print_line;
use crate::first_token;
use paxos_runtime::storage::{STORE_FILE, identity_in, is_in_use, resolve_data_directory};
use paxos_runtime::util::private_files::create_directory;
use std::path::{Path, PathBuf};

/// Returns the error message for a directory that was given together with a node number.
pub fn unexpected_directory_error(path: &Path) -> String {
    format!("{} is a data directory: omit the node number", path.display())
}

/// Returns the error message for a path that is not a directory, but was given without a node
/// number.
pub fn missing_node_number_error(path: &Path) -> String {
    format!("{} is not a data directory. With a configuration file, also give the node number", path.display())
}

/// Creates and prints an administrator token for `user`, and saves it in a node's data directory
/// for that node to activate. If `index` is given, `from` is a configuration file and `index`
/// selects the node. Otherwise `from` is the node's data directory.
pub fn token(from: &Path, index: Option<usize>, user: &str, prepare: bool) -> Result<(), String> {
    let data: PathBuf = match index {
        Some(_) if from.is_dir() => return Err(unexpected_directory_error(from)),
        Some(index) => {
            let config = crate::daemon::config_file::read(from).map_err(|error| error.to_string())?;
            let data = config.node(index).map_err(|error| error.to_string())?.data.clone();
            create_directory(&data).map_err(|error| format!("{}: {error}", data.display()))?;
            data
        }
        None if from.is_dir() => resolve_data_directory(from),
        None => return Err(missing_node_number_error(from)),
    };
    crate::daemon::directory::origin::refuse_retired_directory(&data)?;
    let token = if prepare { first_token::prepare(&data, user) } else { first_token::make(&data, user) }?;
    // Print only the token to the standard output, so that a script can capture it.
    print_line(format_args!("{token}"));
    let effect = if prepare {
        "Creating this token does not turn on permission checks. To turn them on, run `kv user enforce`"
    } else {
        "Once the token is active, every client needs a token or a certificate"
    };
    tracing::info!(
        "{user:?} may administer the cluster with this token once the node has been running for a few seconds. {effect}"
    );
    if data.join(STORE_FILE).exists() && !is_in_use(&data) {
        tracing::warn!(
            "the node is stopped. The token takes effect at its next start, even if {user:?} has been removed or has got \
             another token by then. To withdraw the token, delete {}",
            data.join(first_token::FILE).display()
        );
    }
    if index.is_none() && identity_in(&data).is_err() {
        let data = data.display();
        tracing::warn!(
            "no node has stored data in {data} yet. Unless a node starts with that data directory, this token has no effect"
        );
    }
    Ok(())
}
