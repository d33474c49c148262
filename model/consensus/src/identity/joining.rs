//! Tells a new node its number, if it knows only its own address and those of some members.
//!
//! The answer gives no right: the node then starts as one that was told its number by the
//! operator, and never bootstraps. So a member that lags can only cause a refusal later.
//!
//! A founder that comes late is different, since it is a voter already. It may also be one that
//! has lost its disk, and a single member may know that. So it needs the word of all others.

use super::{Identity, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;

/// What a member knows of the node at an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinAnswer {
    /// Nothing. It may lack the entry that added the node.
    Unknown,
    /// This number has had a disk, which the node that asks has lost.
    Taken(Id),
    /// This number has no disk yet, in the cluster with this ID.
    Open(Id, u64),
    /// The same for a voter, as far as this member knows.
    Unmet {
        /// The voter's number, and the ID of the cluster.
        place: (Id, u64),
        /// The member that says so.
        witness: Id,
        /// The members that must say so.
        others: BTreeSet<Id>,
    },
}

impl Identity {
    /// The answer to an empty disk that asks for the member with the peer address `address`.
    /// `founder` is its number among the founders, if it has the same list of them as this node.
    pub fn vacancy(&self, address: &str, founder: Option<Id>, view: &View) -> JoinAnswer {
        let Some(settings) = view.settings.as_ref().filter(|_| !self.is_excluded()) else { return JoinAnswer::Unknown };
        let members = &settings.latest().members;
        let registered = settings.registered.iter().filter(|(node, _)| members.contains_key(node));
        let at_address = registered.filter(|(_, registration)| *registration.rpc == *address);
        // A replacement may have the address of the member that it replaces. Its number is higher.
        let at_address = at_address.map(|(node, _)| *node).max();
        let is_unregistered = |node: &Id| members.contains_key(node) && settings.registration(*node).is_none();
        let Some(node) = at_address.or(founder.filter(is_unregistered)) else { return JoinAnswer::Unknown };
        let has_store = settings.registration(node).is_some_and(|registration| !registration.store.is_empty());
        if has_store || node == self.node || self.record.pins.contains_key(&node) {
            JoinAnswer::Taken(node)
        } else if settings.latest().is_voter(node) {
            let others = members.keys().copied().filter(|other| *other != node).collect();
            JoinAnswer::Unmet { place: (node, settings.cluster_id), witness: self.node, others }
        } else {
            JoinAnswer::Open(node, settings.cluster_id)
        }
    }
}

impl JoinAnswer {
    /// What follows from the `answers` of several members. It is never [`JoinAnswer::Unmet`].
    pub fn combine(answers: &[JoinAnswer]) -> JoinAnswer {
        let has_said = |member: &Id, same: &(Id, u64)| {
            answers
                .iter()
                .any(|it| matches!(it, JoinAnswer::Unmet { place, witness, .. } if (witness, place) == (member, same)))
        };
        let is_unanimous = |place: &(Id, u64)| {
            answers.iter().all(|answer| match answer {
                JoinAnswer::Unmet { others, .. } => others.iter().all(|member| has_said(member, place)),
                _ => true,
            })
        };
        // Numbers only rise, so a member that names a lower one lags.
        let known = answers.iter().filter_map(|answer| match answer {
            JoinAnswer::Taken(node) => Some((*node, true, 0)),
            JoinAnswer::Open(node, cluster) => Some((*node, false, *cluster)),
            JoinAnswer::Unmet { place, .. } if is_unanimous(place) => Some((place.0, false, place.1)),
            JoinAnswer::Unmet { .. } | JoinAnswer::Unknown => None,
        });
        match known.max() {
            Some((node, true, _)) => JoinAnswer::Taken(node),
            Some((node, false, cluster)) => JoinAnswer::Open(node, cluster),
            None => JoinAnswer::Unknown,
        }
    }
}
