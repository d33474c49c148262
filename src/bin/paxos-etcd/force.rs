//! `--force-new-cluster`: `node recover` in place.
//!
//! The new store is built beside the old one, which then moves aside. That rename decides: before
//! it a later start begins again, and after it a later start only renames the new store.

use super::bootstrap::{Bootstrap, own_urls};
use super::directory::Directory;
use super::flags::Flags;
use super::{etcd_data, urls};
use paxos::config::Config;
use paxos::daemon::commands::recover::Survivor;
use paxos::daemon::files;
use paxos::model::identity::succession::forces_new_cluster;
use paxos_runtime::storage::{BOOTSTRAP_FILE, STORE_FILE, is_in_use};

const FLAG: &str = "force-new-cluster";
/// This file in `member` exists if the last start had the flag.
const MARKER: &str = "forced";
const NEW_STORE: &str = "paxos.new";
const ASIDE: &str = "before-recovery";

/// Puts a recovered store in its place, if the old one has left it.
pub(crate) fn finish(directory: &Directory) -> Result<(), String> {
    let (new, store) = (directory.member.join(NEW_STORE), directory.store());
    directory.change(|| if new.exists() && !store.exists() { files::rename(&new, &store) } else { Ok(()) })
}

/// Makes the member the only one of a new cluster, if the flags ask for that. Returns whether its
/// store has moved aside.
pub(crate) fn recover(flags: &Flags, directory: &Directory, config: &Config) -> Result<bool, String> {
    let (store, new) = (directory.store(), directory.member.join(NEW_STORE));
    if !flags.is_set(FLAG) || !store.join(STORE_FILE).exists() {
        return Ok(false);
    }
    let had_flag = directory.member.join(MARKER).exists();
    // The store stays closed then, so that a damaged one still gets its repair.
    if !forces_new_cluster(had_flag, true) {
        tracing::warn!("--{FLAG} is ignored, since the previous start had it, too. It acts after a start without it");
        return Ok(false);
    }
    let old = directory.remembered(flags)?.unwrap_or_default();
    let survivor = Survivor::open(&store, config, old.founders.len())?;
    if !forces_new_cluster(had_flag, survivor.has_peers) {
        tracing::info!("--{FLAG} has no effect, since this is the only member");
        return Ok(false);
    }
    directory.change(|| files::remove(&new))?;
    // An unfinished restore begins again, with this member alone.
    if survivor.is_seeded || !etcd_data::seed(directory).file.exists() {
        let cluster = survivor.recover_into(&new)?;
        let names_urls = flags.given("initial-cluster").or(flags.given("initial-advertise-peer-urls")).is_some();
        let peer_urls = own_urls(flags).ok().filter(|_| names_urls).map_or(old.peer_urls, |own| urls::joined(&own));
        let bootstrap = Bootstrap { cluster, node: old.node, peer_urls, ..Bootstrap::default() };
        directory.change(|| files::write(&new.join(BOOTSTRAP_FILE), &serde_json::to_vec(&bootstrap)?))?;
    }
    let aside = files::unused_name(&directory.member, ASIDE);
    directory.change(|| files::rename(&store, &aside))?;
    tracing::warn!(
        old_files = %aside.display(),
        "--{FLAG} has made a new cluster of this member alone. Writes that only other members had are lost"
    );
    finish(directory).map(|()| true)
}

/// Records whether this start has the flag. Call this after [`recover`], and before the node runs.
pub(crate) fn record(flags: &Flags, directory: &Directory) -> Result<(), String> {
    // This start will fail, and must not speak for the process that runs.
    if is_in_use(&directory.store()) {
        return Ok(());
    }
    let marker = directory.member.join(MARKER);
    directory.change(|| if flags.is_set(FLAG) { files::write(&marker, b"") } else { files::remove(&marker) })
}
