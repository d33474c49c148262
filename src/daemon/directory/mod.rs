//! Executes the operations that replace a node's store, such as a disaster recovery or the
//! conversion of an etcd data directory. Both `node` and `paxos-etcd` use this module.
//!
//! `inspect` examines the directories, [`paxos_storage::planner`] chooses the steps, and
//! `apply` changes the files. Only the planner decides what is done, and in which order.
//! `permissions` and `space` carry out its checks. If a step still fails before the operation is
//! committed, `rollback` undoes the earlier ones.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

mod apply;
mod etcd_files;
mod inspect;
pub(crate) mod origin;
mod permissions;
mod refusals;
mod rollback;
mod space;
mod survivor;

pub use apply::{DirectoryPlanInputs, SingleMemberRestore, StartPreflightFuture, Takeover, apply};
pub use etcd_files::{EtcdData, EtcdDirectory};
pub use inspect::{DataDirectoryInspection, StorePaths, has_store, inspect_data_directory};
pub(crate) use permissions::nothing_changed;
pub(crate) use space::check_space_for_first_start;
pub use survivor::{OldStore, RecoveredClusterState, Settings};

use origin::RecoveryOrigin;
use paxos_consensus::identity::succession::must_retire_survivor_directory;
use paxos_runtime::options::Options;
use paxos_runtime::transport::peer_disk_ids::was_ever_started;
use paxos_storage::planner::{Refusal, Request, plan};

/// Returns whether `node recover` created the store in `data`, and the old data directory has not
/// yet been marked as retired (see [`retire_old_data_directory`]).
pub fn may_retire_old_data_directory(data: &std::path::Path) -> bool {
    data.join(origin::ORIGIN_FILE).exists()
}

/// Marks the old data directory from which node `number` was recovered as retired, so that no node
/// starts on it again. This happens only if the node starts at the old node's address, so a
/// recovery drill at another address has no effect on the real cluster. `index` is the node's
/// position in `config`.
pub async fn retire_old_data_directory(
    config: &Options,
    index: usize,
    number: u64,
    start: StartPreflightFuture<'_>,
) -> Result<(), String> {
    let node = &config.nodes[index];
    let Some(origin) = RecoveryOrigin::read(&node.data) else { return Ok(()) };
    let takes_address = must_retire_survivor_directory(&node.rpc, &origin.addresses);
    if !takes_address && (origin.addresses.is_empty() || was_ever_started(&node.data) != Ok(false)) {
        return Ok(());
    }
    let paths = StorePaths { store: origin.data, new: node.data.clone(), etcd: None };
    let found = inspect_data_directory(Request::StartRecovered, paths, &Settings::default())?;
    // Check whether the old data directory has been used since the recovery. If this node starts at
    // a different address than the old node, only warn: this may be a recovery drill, during which
    // the real cluster keeps serving.
    if !takes_address && plan(Request::StartRecovered, &found.facts) == Err(Refusal::NewStoreIsOutdated) {
        tracing::warn!(
            "the old data directory {} has been in use since this node's data was recovered from it. Unless this is \
             a recovery drill, stop this node, and run `node recover` again, into another directory",
            found.paths.store.display()
        );
        return Ok(());
    }
    let plan = found.plan()?;
    if !takes_address {
        return Ok(());
    }
    // Retire nothing if the store belongs to a different cluster or node than the command line
    // says. Opening the store will report that mismatch.
    if found.built.as_ref().is_some_and(|it| (&it.identity.cluster, it.identity.node) != (&config.cluster, number)) {
        return Ok(());
    }
    let takeover = Some(Takeover::by_node(config, index));
    apply(&plan, found, DirectoryPlanInputs { start: Some(start), takeover, ..DirectoryPlanInputs::default() }).await
}
