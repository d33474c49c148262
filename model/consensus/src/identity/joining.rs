//! Tells a new node its number, if it knows only its own address and those of some members.
//!
//! The answer gives no right: the node then starts as one that was told its number by the
//! operator, and never bootstraps. So a member that lags can only cause a refusal later.

use super::{Identity, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// What a member knows of the node at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vacancy {
    /// Nothing. It may lack the entry that added the node.
    Unknown,
    /// This number has had a disk, which the node that asks has lost.
    Taken(Id),
    /// This number has no disk yet, in the cluster with this ID.
    Open(Id, u64),
}

impl Identity {
    /// The answer to an empty disk that asks for the member with the peer address `address`.
    pub fn vacancy(&self, address: &str, view: &View) -> Vacancy {
        let Some(settings) = view.settings.as_ref().filter(|_| !self.is_excluded()) else { return Vacancy::Unknown };
        let members = settings.registered.iter().filter(|(node, _)| settings.latest().members.contains_key(node));
        match members.into_iter().find(|(_, registration)| *registration.rpc == *address) {
            None => Vacancy::Unknown,
            Some((node, registration)) if !registration.store.is_empty() => Vacancy::Taken(*node),
            Some((node, _)) if self.record.pins.contains_key(node) => Vacancy::Taken(*node),
            Some((node, _)) => Vacancy::Open(*node, settings.cluster_id),
        }
    }
}
