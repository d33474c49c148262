//! Lists the cluster's members with their roles and addresses.

use super::cluster::ClusterAdmin;
use crate::service::request::{Context, Error};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::cluster::Member;
use paxos_runtime::node::{Common, Consistency};
use paxos_store::{MemberLabelKind, Required};
use stateright::actor::Id;
use std::sync::Arc;
use tokio::time::timeout_at;

/// The list of members, and whether a membership change is in progress.
pub(crate) struct Membership {
    pub(crate) members: Vec<ListedMember>,
    /// Whether the latest membership change is complete.
    pub(crate) is_complete: bool,
    /// Whether the latest change is complete, and no learner is waiting for its promotion.
    pub(crate) is_settled: bool,
}

/// One entry of the member list.
pub(crate) struct ListedMember {
    pub(crate) node: u64,
    pub(crate) member_state: MemberState,
    pub(crate) addresses: Member,
    /// The member's disk ID, once it has registered one.
    pub(crate) store: Option<String>,
    /// The member's name, peer URLs and client URLs, where known. Only
    /// [`ClusterAdmin::members_for_clients`] fills them in.
    pub(crate) labels: MemberLabels,
}

/// The texts that describe a member in etcd's member list. Each is `None` if it is unknown.
#[derive(Default)]
pub(crate) struct MemberLabels {
    pub(crate) name: Option<Arc<str>>,
    pub(crate) peer_urls: Option<Arc<str>>,
    pub(crate) client_urls: Option<Arc<str>>,
}

/// A member's current role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    Voter,
    /// A member that receives the log but does not vote. The field says whether it is promoted to a
    /// voter once it has caught up.
    Learner(Promotion),
    /// A member whose removal has begun but is not complete. The other members may still need it
    /// for a quorum until then.
    Leaving,
}

/// Converts a node number from a request to the protocol's ID type.
pub(super) fn to_node_id(number: u64) -> Id {
    Id::from(usize::try_from(number).unwrap_or(usize::MAX))
}

pub(super) fn member_state(settings: &Settings, node: Id) -> MemberState {
    match settings.latest().members.get(&node) {
        None => MemberState::Leaving,
        Some(Role::Voter) => MemberState::Voter,
        Some(Role::Learner) => MemberState::Learner(
            settings.registration(node).map_or(Promotion::Never, |registration| registration.promotion),
        ),
    }
}

impl ClusterAdmin {
    /// Lists the members. With `until_settled`, first waits until the membership [is
    /// settled](Membership::is_settled) or the deadline passes.
    pub(crate) async fn members(&self, context: &Context<'_>, until_settled: bool) -> Result<Membership, Error> {
        self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        let mut common = Common::from_state(
            &*self.auth.read_state_if_authorized(context, &Required::Health, Consistency::Linearizable).await?,
        );
        if until_settled && !self.is_membership_settled(&common) {
            let mut changes = self.node.cluster_settings().clone();
            let settled = changes.wait_for(|common| self.is_membership_settled(common));
            if timeout_at(context.deadline, settled).await.is_ok_and(|found| found.is_ok()) {
                let state = self.node.applied_state(context.deadline, 0).await?;
                self.auth.authorize_with_permissions(context, &Required::Health, &state.machine.permissions())?;
                common = Common::from_state(&state);
            }
            self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        }
        let members = self.listed_members(&common);
        Ok(Membership { members, is_complete: common.is_complete, is_settled: self.is_membership_settled(&common) })
    }

    /// Lists the members for clients that discover endpoints. Any user may call this.
    pub(crate) async fn members_for_clients(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<Vec<ListedMember>, Error> {
        self.auth.authorize(context, &Required::User, consistency).await?;
        let state = self.auth.read_state_if_authorized(context, &Required::User, consistency).await?;
        let mut members = self.listed_members(&Common::from_state(&state));
        for ListedMember { node, labels, .. } in &mut members {
            // A node writes its name and URLs (its labels) to the log shortly after it starts.
            // While the log has none, use the labels from this node's command-line options.
            let configured =
                |kind| self.node.deployment.store.labels.iter().find(|label| (label.node, label.kind) == (*node, kind));
            let label = |kind| state.machine.label(*node, kind).or_else(|| Some(&configured(kind)?.text)).cloned();
            *labels = MemberLabels {
                name: label(MemberLabelKind::Name),
                peer_urls: label(MemberLabelKind::PeerUrls),
                client_urls: label(MemberLabelKind::ClientUrls),
            };
        }
        Ok(members)
    }

    pub(super) fn listed_members(&self, common: &Common) -> Vec<ListedMember> {
        let settings = self.node.settings_or_initial(common.settings.clone());
        let listed = |(node, addresses)| {
            let store = settings
                .registration(to_node_id(node))
                .map(|registration| registration.store.to_string())
                .filter(|store| !store.is_empty());
            ListedMember {
                node,
                member_state: member_state(&settings, to_node_id(node)),
                addresses,
                store,
                labels: Default::default(),
            }
        };
        self.node.members.of(Some(&settings)).into_iter().chain(self.node.members.leaving(common)).map(listed).collect()
    }

    /// Returns whether no change is in progress, and no learner is waiting for its promotion.
    fn is_membership_settled(&self, common: &Common) -> bool {
        let settings = self.node.settings_or_initial(common.settings.clone());
        let has_final_role = |node: &Id| {
            matches!(member_state(&settings, *node), MemberState::Voter | MemberState::Learner(Promotion::Never))
        };
        common.is_complete && settings.latest().members.keys().all(has_final_role)
    }
}
