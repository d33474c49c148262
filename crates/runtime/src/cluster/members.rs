//! Who the members are, and where they are reached.
//!
//! At first, membership comes from the configuration file. It comes from the log once the cluster
//! has raised its feature level, the replicated version number that enables newer features.

use crate::machine::Hosted;
use crate::node::{Common, NodeHandle};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The addresses of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Where other nodes reach it.
    pub rpc: String,
    /// Where clients reach it.
    pub store: String,
}

/// The members with their addresses, as this node knows them.
#[derive(Clone, Debug)]
pub struct Members {
    /// Those of the configuration file. The index is the member's number.
    file: Arc<[Member]>,
    common: watch::Receiver<Common>,
}

impl Members {
    /// Follows what `node` applies. `file` has the members of its configuration file.
    pub fn new<M: Hosted>(file: &[Member], node: &NodeHandle<M>) -> Members {
        Members { file: file.into(), common: node.common() }
    }

    /// Each member under its number.
    pub fn all(&self) -> BTreeMap<u64, Member> {
        self.of(self.common.borrow().settings.as_deref())
    }

    /// The same for certain settings; `None` stands for feature level 0.
    pub fn of(&self, settings: Option<&Settings>) -> BTreeMap<u64, Member> {
        match settings {
            None => (0..).zip(self.file.iter().cloned()).collect(),
            Some(settings) => settings.latest().members.keys().map(|node| self.in_log(settings, *node)).collect(),
        }
    }

    /// Those that the latest change has removed. Until it is complete, the others may need them.
    pub fn leaving(&self, common: &Common) -> BTreeMap<u64, Member> {
        let Some(settings) = common.settings.as_ref().filter(|_| !common.is_complete) else { return BTreeMap::new() };
        let before = settings.configurations.iter().flat_map(|(_, before)| before.members.keys());
        let leave = before.filter(|node| !settings.latest().members.contains_key(*node));
        leave.map(|node| self.in_log(settings, *node)).collect()
    }

    /// A member that the log names. If it has not registered, it has the addresses of the file.
    fn in_log(&self, settings: &Settings, node: Id) -> (u64, Member) {
        let registered = settings
            .registration(node)
            .filter(|registration| !registration.rpc.is_empty())
            .map(|registration| Member { rpc: registration.rpc.to_string(), store: registration.http.to_string() });
        let member = registered.or_else(|| self.file.get(usize::from(node)).cloned()).unwrap_or_default();
        (usize::from(node) as u64, member)
    }
}
