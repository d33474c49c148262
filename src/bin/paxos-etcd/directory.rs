//! etcd's data directory, as this binary uses it. `docs/reference/files.md` lists its files.
//!
//! All state is below `member`, since that is the folder which runbooks move, copy and erase.

use super::bootstrap::{Bootstrap, own_urls};
use super::flags::Flags;
use super::urls;
use paxos::daemon::{files, placeholders};
use paxos::private_files::{create_directory, is_unfinished};
use paxos::storage::identity_in;
use paxos_runtime::image_paths;
use paxos_runtime::storage::{BELOW_ETCD, BOOTSTRAP_FILE as FILE, STORE_FILE};
use paxos_runtime::transport::pins::has_joined_in;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// Its folder `member`.
    pub(crate) member: PathBuf,
    /// The folder of etcd's WAL.
    pub(crate) wal: PathBuf,
}

impl Directory {
    /// Refuses a directory of `node`. Nothing is written.
    pub(crate) fn open(flags: &Flags) -> Result<Directory, String> {
        let given = flags.given("data-dir").map_or(format!("{}.etcd", flags.text("name")), Into::into);
        image_paths::check_data_directory(given.as_ref())?;
        let path = paxos::typed::path(given);
        if path.join(STORE_FILE).exists() {
            return Err(format!("{} holds a store of `node`: start it with that program", path.display()));
        }
        let wal = flags.given("wal-dir").map_or(path.join("member/wal"), paxos::typed::path);
        Ok(Directory { member: path.join("member"), path, wal })
    }

    /// The data directory of the node.
    pub(crate) fn store(&self) -> PathBuf {
        self.path.join(BELOW_ETCD)
    }

    /// Makes a `change`, and names this directory in its error.
    pub(crate) fn change(&self, change: impl FnOnce() -> io::Result<()>) -> Result<(), String> {
        change().map_err(|error| format!("{} cannot be written: {error}", self.member.display()))
    }

    /// A start that has failed before it made a store has decided nothing.
    pub(crate) fn is_undecided(&self) -> bool {
        let precedes_store = |file: fs::DirEntry| file.file_name() == FILE || is_unfinished(&file.file_name());
        match fs::read_dir(self.store()) {
            Ok(mut files) => files.all(|it| it.is_ok_and(precedes_store)),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }

    /// Refuses to start empty on a "backup" that has only the placeholders of etcd's files.
    pub(crate) fn refuse_placeholders_alone(&self) -> Result<(), String> {
        if self.store().exists() || !placeholders::is_placeholder(&self.member.join("snap/db")) {
            return Ok(());
        }
        Err(format!(
            "{} is missing, and member/snap/db is a placeholder without data. Bring that folder back, or restore a \
             snapshot. To start empty, move {} aside",
            self.store().display(),
            self.member.display()
        ))
    }

    /// What an earlier start has decided, if there was one.
    pub(crate) fn remembered(&self, flags: &Flags) -> Result<Option<Bootstrap>, String> {
        let (store, path) = (self.store(), self.store().join(FILE));
        let unusable = |why: String| format!("{}: {why}. Bring it back, or replace this member", path.display());
        if self.is_undecided() {
            return Ok(None);
        }
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| unusable(error.to_string())),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(unusable(error.to_string())),
            Err(_) if !store.join(STORE_FILE).exists() => Ok(None),
            // `node recover` and `node join` make such stores.
            Err(_) if has_joined_in(&store)? => {
                let identity = identity_in(&store).map_err(|error| error.to_string())?;
                let (cluster, node, peer_urls) = (identity.cluster, identity.node, urls::joined(&own_urls(flags)?));
                Ok(Some(Bootstrap { cluster, node, peer_urls, ..Bootstrap::default() }))
            }
            Err(error) => Err(unusable(error.to_string())),
        }
    }

    pub(crate) fn remember(&self, bootstrap: &Bootstrap) -> Result<(), String> {
        self.change(|| {
            create_directory(&self.store())?;
            placeholders::block_etcd(&self.member)?;
            files::write(&self.store().join(FILE), &serde_json::to_vec(bootstrap)?)
        })
    }
}
