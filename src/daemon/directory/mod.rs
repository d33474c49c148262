//! Carries out the operations that replace a store, for both binaries.
//!
//! [`inspect`] reads the facts, [`paxos_model::storage::planner`] decides, and [`apply`] changes the
//! files. Nothing here decides what is done, or in which order.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

mod apply;
mod etcd_files;
mod inspect;
pub(crate) mod origin;
mod refusals;
mod survivor;

pub use apply::{Inputs, StartCheck, apply};
pub use etcd_files::{EtcdData, EtcdDirectory};
pub use inspect::{Found, Paths, has_store, inspect};
pub use survivor::{NewCluster, OldStore, Settings};

use crate::config::Config;
use origin::Origin;
use paxos_model::identity::succession::retires_survivor;
use paxos_model::storage::planner::Request;

/// Retires the directory from which node `number` was recovered, if that node, which has `index` in
/// `config`, starts at the survivor's address. A drill at another address retires nothing.
pub async fn succeed(config: &Config, (index, number): (usize, u64), start: StartCheck<'_>) -> Result<(), String> {
    let node = &config.nodes[index];
    let Some(origin) = Origin::read(&node.data).filter(|it| retires_survivor(&node.rpc, &it.addresses)) else {
        return Ok(());
    };
    let paths = Paths { store: origin.data, new: node.data.clone(), etcd: None };
    let found = inspect(Request::Succeed, paths, &Settings::default())?;
    let plan = found.plan()?;
    // The store refuses such a command line, and says why.
    if found.built.as_ref().is_some_and(|it| (&it.identity.cluster, it.identity.node) != (&config.cluster, number)) {
        return Ok(());
    }
    apply(&plan, found, Inputs { start: Some(start), ..Inputs::default() }).await
}
