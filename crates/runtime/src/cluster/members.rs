//! The cluster's members and their addresses.
//!
//! At first, membership comes from the configuration file. It comes from the log once the cluster
//! has raised its feature level, the replicated version number that enables newer features.

use crate::machine::RuntimeMachine;
use crate::node::{Common, NodeHandle};
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The addresses of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The address at which other nodes reach this member.
    pub rpc: String,
    /// The address at which clients reach this member.
    pub store: String,
}

/// The members with their addresses, as this node knows them.
#[derive(Clone, Debug)]
pub struct Members {
    /// The members in the configuration file, indexed by their numbers.
    file: Arc<[Member]>,
    common: watch::Receiver<Common>,
}

impl Members {
    /// Creates a member list that stays up to date with the membership in the replicated log of
    /// `node`. `file` lists the members in the node's configuration file.
    pub fn new<M: RuntimeMachine>(file: &[Member], node: &NodeHandle<M>) -> Members {
        Members { file: file.into(), common: node.common() }
    }

    /// Returns the addresses of all members, keyed by node number.
    pub fn all(&self) -> BTreeMap<u64, Member> {
        self.of(self.common.borrow().settings.as_deref())
    }

    /// Returns the members according to `settings`. If `settings` is `None`, as at feature level 0,
    /// returns the members in the configuration file.
    pub fn of(&self, settings: Option<&Settings>) -> BTreeMap<u64, Member> {
        match settings {
            None => (0..).zip(self.file.iter().cloned()).collect(),
            Some(settings) => {
                settings.latest().members.keys().map(|node| self.member_from_settings(settings, *node)).collect()
            }
        }
    }

    /// Returns the members that an incomplete membership change is removing. The remaining members
    /// may still need data from them.
    pub fn leaving(&self, common: &Common) -> BTreeMap<u64, Member> {
        let Some(settings) = common.settings.as_ref().filter(|_| !common.is_complete) else { return BTreeMap::new() };
        let before = settings.configurations.iter().flat_map(|(_, before)| before.members.keys());
        let leave = before.filter(|node| !settings.latest().members.contains_key(*node));
        leave.map(|node| self.member_from_settings(settings, *node)).collect()
    }

    /// Returns the node number and the addresses of `node`, as recorded in the replicated
    /// `settings`. If `settings` has no addresses for it, uses those in the configuration file.
    fn member_from_settings(&self, settings: &Settings, node: Id) -> (u64, Member) {
        let registered = settings
            .registration(node)
            .filter(|registration| !registration.rpc.is_empty())
            .map(|registration| Member { rpc: registration.rpc.to_string(), store: registration.http.to_string() });
        let member = registered.or_else(|| self.file.get(usize::from(node)).cloned()).unwrap_or_default();
        (usize::from(node) as u64, member)
    }
}
