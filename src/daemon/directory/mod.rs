//! Executes the operations that replace a store, such as a recovery or the takeover of etcd's
//! files. Both `node` and `paxos-etcd` use it.
//!
//! `inspect` reads the facts, [`paxos_model::storage::planner`] decides, and `apply` changes
//! the files. Nothing here decides what is done, or in which order.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

mod apply;
mod etcd_files;
mod inspect;
pub(crate) mod origin;
mod refusals;
mod survivor;

pub use apply::{PlanInputs, StartCheck, apply};
pub use etcd_files::{EtcdData, EtcdDirectory};
pub use inspect::{Inspection, StorePaths, has_store, inspect};
pub use survivor::{NewCluster, OldStore, Settings};

use origin::Origin;
use paxos_model::identity::succession::retires_survivor;
use paxos_model::storage::planner::{Refusal, Request, plan};
use paxos_runtime::options::Options;
use paxos_runtime::transport::pins::has_run_in;

/// Returns whether the store in `data` was created by a recovery, and has not yet retired the
/// survivor's old directory.
pub fn may_retire_survivor(data: &std::path::Path) -> bool {
    data.join(origin::ORIGIN_FILE).exists()
}

/// Retires the old directory from which node `number` was recovered, if the node starts at the
/// survivor's address. `index` is the node's position in `config`. A recovery drill at another
/// address retires nothing.
pub async fn retire_survivor(config: &Options, index: usize, number: u64, start: StartCheck<'_>) -> Result<(), String> {
    let node = &config.nodes[index];
    let Some(origin) = Origin::read(&node.data) else { return Ok(()) };
    let takes_address = retires_survivor(&node.rpc, &origin.addresses);
    if !takes_address && (origin.addresses.is_empty() || has_run_in(&node.data) != Ok(false)) {
        return Ok(());
    }
    let paths = StorePaths { store: origin.data, new: node.data.clone(), etcd: None };
    let found = inspect(Request::StartRecovered, paths, &Settings::default())?;
    // Only warn: a recovery at a new address looks the same as a drill, and during a drill the real
    // cluster keeps serving.
    if !takes_address && plan(Request::StartRecovered, &found.facts) == Err(Refusal::NewIsOutdated) {
        tracing::warn!(
            "{} has been in use since this store was recovered from it. Unless this is a drill, stop this node, and run \
             `node recover` again, into another directory",
            found.paths.store.display()
        );
        return Ok(());
    }
    let plan = found.plan()?;
    if !takes_address {
        return Ok(());
    }
    // The command line names another cluster or node than the store. Opening the store will report
    // that error.
    if found.built.as_ref().is_some_and(|it| (&it.identity.cluster, it.identity.node) != (&config.cluster, number)) {
        return Ok(());
    }
    apply(&plan, found, PlanInputs { start: Some(start), ..PlanInputs::default() }).await
}
