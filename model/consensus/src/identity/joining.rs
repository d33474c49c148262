//! Lets a new node find out its node number by asking members. The new node needs to know only its
//! own address and the addresses of some members.
//!
//! The answer does not admit the new node. The node starts as if the operator had given it that
//! number, and never bootstraps. So a wrong answer from a lagging member can only cause a refused
//! handshake later.
//!
//! An initial member that starts late is different, because it is already a voter. It may also be a
//! member that has lost its disk, and perhaps only one other member knows that. So all other
//! members must confirm that they have never seen its disk.

use super::{Identity, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;

/// A member's answer to a joining node that asks which node number belongs to its peer address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinAnswer {
    /// The answering member knows no node at the joining node's address. That member may not yet
    /// have applied the log entry that added the node.
    Unknown,
    /// The joining node's address belongs to the member with the given number, which already had a
    /// disk. So the joining node is that member, and has lost its disk.
    Taken(Id),
    /// The joining node's address belongs to a member for which no disk is known yet, so the
    /// joining node may use that member's number. The fields are the node number and the cluster
    /// ID.
    Open(Id, u64),
    /// The address belongs to a voter whose disk the answering member has never seen. The joining
    /// node may use the number only if all other members give the same answer.
    Unmet {
        /// The node number that the joining node would take, and the cluster ID.
        place: (Id, u64),
        /// The member that gives this answer, and so confirms that it has never seen the voter's
        /// disk.
        witness: Id,
        /// All members except the voter itself. Each of them has to give this answer before the
        /// joining node may use the number.
        others: BTreeSet<Id>,
    },
}

impl Identity {
    /// Answers a joining node with an empty disk, which asks which member has the peer address
    /// `address`. `initial_member` is the joining node's number among the initial members, if both
    /// nodes have the same list of initial members.
    pub fn vacancy(&self, address: &str, initial_member: Option<Id>, view: &View) -> JoinAnswer {
        let Some(settings) = view.settings.as_ref().filter(|_| !self.is_excluded()) else { return JoinAnswer::Unknown };
        let members = &settings.latest().members;
        let registered = settings.registered.iter().filter(|(node, _)| members.contains_key(node));
        let at_address = registered.filter(|(_, registration)| *registration.rpc == *address);
        // A new member may have the address of the member that it replaces. The new member has the
        // higher node number, so take the maximum.
        let at_address = at_address.map(|(node, _)| *node).max();
        let is_unregistered = |node: &Id| members.contains_key(node) && settings.registration(*node).is_none();
        let Some(node) = at_address.or(initial_member.filter(is_unregistered)) else { return JoinAnswer::Unknown };
        let has_store = settings.registration(node).is_some_and(|registration| !registration.store.is_empty());
        if has_store || node == self.node || self.record.peer_disk_ids.contains_key(&node) {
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
    /// Combines the members' `answers` to a node that asks under which node number it may join.
    ///
    /// [`JoinAnswer::Unmet`] means "that number is a voter's, but I have never seen its disk". If
    /// all members say so, the result is [`JoinAnswer::Open`]. Otherwise those answers are ignored.
    pub fn combine_member_answers(answers: &[JoinAnswer]) -> JoinAnswer {
        let has_confirmed = |member: &Id, wanted: &(Id, u64)| {
            answers
                .iter()
                .any(|answer| matches!(answer, JoinAnswer::Unmet { place, witness, .. } if (witness, place) == (member, wanted)))
        };
        let is_unanimous = |place: &(Id, u64)| {
            answers.iter().all(|answer| match answer {
                JoinAnswer::Unmet { others, .. } => others.iter().all(|member| has_confirmed(member, place)),
                _ => true,
            })
        };
        // Each new member gets a higher node number, so an answer with a lower number is outdated,
        // and the highest number wins. For equal numbers, `Taken` wins over `Open`.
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
