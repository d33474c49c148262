//! The leader promotes learners to voters once they have caught up, if their registration in the
//! log asks for promotion and they have the memory and the disk space for the data.
//!
//! It first tries to promote all connected learners in one change. If a lagging learner stalls that
//! change, it tries them one at a time.

use crate::cluster::maintenance::submit_in_own_session;
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::machine::RuntimeMachine;
use crate::node::{Common, NodeHandle};
use crate::transport::{AddressBook, has_quorum};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Done};
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two attempts to promote learners.
const PROMOTION_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the learners that await promotion. A learner is listed only after it has registered its
/// disk ID, because its peers must know which disk votes.
fn learners_awaiting_promotion(settings: &Settings) -> Vec<Id> {
    let is_learner = |node: &Id| settings.latest().members.get(node) == Some(&Role::Learner);
    let waits = settings.registered.iter().filter(|(node, registration)| {
        registration.promotion != Promotion::Never && !registration.store.is_empty() && is_learner(node)
    });
    waits.map(|(node, _)| *node).collect()
}

/// Returns the membership after `learners` are promoted and the nodes that they replace are
/// removed.
fn members_after_promotion(settings: &Settings, learners: &[Id]) -> Vec<(Id, Role)> {
    let mut members: BTreeMap<Id, Role> = settings.latest().members.iter().map(|(node, role)| (*node, *role)).collect();
    for learner in learners {
        members.insert(*learner, Role::Voter);
        if let Some(Promotion::Replaces(old)) = settings.registration(*learner).map(|of| of.promotion) {
            members.remove(&old);
        }
    }
    members.into_iter().collect()
}

/// Promotes learners while this node leads. Runs until the task is aborted.
pub(crate) async fn run_learner_promotion<M: RuntimeMachine>(
    node: NodeHandle<M>,
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
) {
    let has_candidates = |common: &Common| {
        common.is_complete
            && common.settings.as_ref().is_some_and(|settings| !learners_awaiting_promotion(settings).is_empty())
    };
    let mut common = node.common();
    let mut failed_attempts = 0;
    while common.wait_for(has_candidates).await.is_ok() {
        let settings = common.borrow().settings.clone();
        let leads = node.status().borrow().role == "leader";
        if let Some(settings) = settings.filter(|_| leads)
            && let Ok(state) = node.applied_states().next().await
        {
            let connected = peer_disk_ids.versions.levels();
            let mut ready = learners_awaiting_promotion(&settings);
            ready.retain(|learner| connected.contains_key(&(usize::from(*learner) as u64)));
            ready.retain(|learner| {
                M::is_fit_to_vote(&state, *learner) && !node.health_samples().is_full_learner(*learner)
            });
            drop(state);
            if failed_attempts > 0 && !ready.is_empty() {
                ready = vec![ready[failed_attempts % ready.len()]];
            }
            let members = members_after_promotion(&settings, &ready);
            if !ready.is_empty() && has_quorum(&members, &book, &peer_disk_ids).await {
                let done = submit_in_own_session(&node, Act::ChangeMembers { based_on: settings.since, members }).await;
                let is_done = matches!(done, Some(Done::Set { allowed: true, .. }));
                failed_attempts = if is_done { 0 } else { failed_attempts + 1 };
                if is_done {
                    let nodes: Vec<usize> = ready.into_iter().map(usize::from).collect();
                    tracing::info!(?nodes, "learners have caught up with the log, and vote from now on");
                }
            }
        }
        sleep(PROMOTION_RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::replica::Options;
    use paxos_consensus::replica::configuration::Configuration;
    use paxos_consensus::replica::registration::Registration;

    #[test]
    fn a_learner_that_replaces_a_member_takes_its_place() {
        let mut configuration = Configuration::of_voters(3);
        configuration.members.extend([3, 4, 5].map(|node| (Id::from(node), Role::Learner)));
        let registered = |node: usize, store: &str, promotion| {
            (Id::from(node), Registration { store: store.into(), promotion, ..Registration::default() })
        };
        let settings = Settings {
            registered: vec![
                registered(0, "1", Promotion::Votes),
                registered(3, "1", Promotion::Replaces(1.into())),
                registered(4, "1", Promotion::Never),
                registered(5, "", Promotion::Votes),
            ],
            ..Settings::of_file(&configuration, &Options::default())
        };
        let ready = learners_awaiting_promotion(&settings);
        assert_eq!(ready, [Id::from(3)]);
        let members = members_after_promotion(&settings, &ready);
        let voters: Vec<usize> =
            members.iter().filter(|(_, role)| *role == Role::Voter).map(|(node, _)| usize::from(*node)).collect();
        assert_eq!((voters, members.len()), (vec![0, 2, 3], 5));
    }
}
