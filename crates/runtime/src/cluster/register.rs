//! Registers the addresses and the disk ID of a starting node in the log, unless the log already
//! has the same values.

use crate::cluster::maintenance::submit_in_own_session;
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::machine::RuntimeMachine;
use crate::node::{Common, NodeHandle};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the node waits for the registration of its addresses to be applied before it submits
/// the registration again.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A registration to submit to the log.
struct RegistrationUpdate {
    /// The slot since which the cluster's current settings apply.
    based_on: u64,
    registration: Registration,
}

/// Compares `own`, the actual addresses and disk ID of node `id`, with its registration in the log.
/// If they differ, returns the registration to submit. Returns `None` if they agree, or if the node
/// is not a member.
fn registration_update_if_outdated(
    settings: Option<&Settings>,
    id: Id,
    own: &Registration,
    keeps_rpc: bool,
) -> Option<RegistrationUpdate> {
    let settings = settings.filter(|settings| settings.latest().members.contains_key(&id))?;
    let present = settings.registration(id).cloned().unwrap_or_default();
    let rpc = if keeps_rpc && !present.rpc.is_empty() { present.rpc.clone() } else { own.rpc.clone() };
    let wanted = Registration { rpc, promotion: present.promotion, ..own.clone() };
    (present != wanted).then_some(RegistrationUpdate { based_on: settings.since, registration: wanted })
}

/// Submits `own`, the addresses and disk ID of node `id`, to the log, and returns once the log has
/// them. If the registration in the log is changed later, this node does not correct it until it
/// restarts.
pub(crate) async fn register_own_node<M: RuntimeMachine>(
    node: NodeHandle<M>,
    id: Id,
    own: Registration,
    peer_disk_ids: Arc<PeerDiskIds>,
) {
    let is_registering = &node.health_samples().is_registering;
    is_registering.send_replace(true);
    let mut common = node.common();
    let keeps_rpc = peer_disk_ids.roster.must_keep_registered_address().await;
    let is_member =
        |common: &Common| common.settings.as_ref().is_some_and(|all| all.latest().members.contains_key(&id));
    while common.wait_for(is_member).await.is_ok() {
        let (needed, may_register) = peer_disk_ids.apply_identity_rule(|identity, view| {
            (
                registration_update_if_outdated(view.settings.as_deref(), id, &own, keeps_rpc),
                identity.may_register(view),
            )
        });
        let Some(RegistrationUpdate { based_on, registration }) = needed else {
            is_registering.send_replace(false);
            return peer_disk_ids.roster.mark_own_address_registered();
        };
        if may_register {
            submit_in_own_session(&node, Act::Register { based_on, node: id, registration: registration.into() }).await;
        }
        // Wait until the settings change, whether by this registration or by another operation.
        let has_changed = |common: &Common| common.settings.as_ref().is_none_or(|settings| settings.since != based_on);
        if timeout(REGISTRATION_TIMEOUT, common.wait_for(has_changed)).await.is_err() {
            is_registering.send_replace(false);
        }
    }
}
