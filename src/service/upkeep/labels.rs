//! Writes the labels (name and URLs) of this node and of the other initial members to the log.

use paxos_consensus::replica::message::Act;
use paxos_runtime::cluster::maintenance::submit_in_shared_session;
use paxos_runtime::node::NodeHandle;
use paxos_store::{Maintenance, MemberLabel, MemberLabelKind, Mvcc};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::sleep;

/// How often the node checks that the members' labels (names and URLs) are still stored, once none
/// is missing. The checks continue because the store may drop old labels.
const LABEL_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the node checks and proposes the members' labels (names and URLs) while some are
/// missing from the store.
const MISSING_LABELS_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Repeatedly proposes those `labels` (member names and URLs) that the store lacks. `number` is
/// this node's number. Runs until the task is aborted.
pub(crate) async fn run(node: NodeHandle<Mvcc>, number: u64, labels: Vec<MemberLabel>) {
    while !labels.is_empty() {
        let Ok(state) = node.applied_states().next().await else { return };
        let is_missing = |label: &&MemberLabel| {
            let is_member = state
                .settings
                .as_ref()
                .is_some_and(|settings| settings.latest().members.contains_key(&Id::from(label.node as usize)));
            // A node overwrites only its own labels, and never its peer URLs: the operator changes
            // those.
            let is_own = label.node == number && label.kind != MemberLabelKind::PeerUrls;
            is_member && state.machine.label(label.node, label.kind).is_none_or(|text| is_own && *text != label.text)
        };
        let missing = Vec::from_iter(labels.iter().filter(is_missing).cloned());
        let supports_labels = state.machine.hard_request_limits().is_some();
        let is_labelled = state.machine.label(number, MemberLabelKind::Name).is_some();
        drop(state);
        let is_done = is_labelled && missing.is_empty();
        if supports_labels && !missing.is_empty() {
            submit_in_shared_session(&node, Act::Apply(Maintenance::Label(missing).into())).await;
        }
        sleep(if is_done { LABEL_CHECK_INTERVAL } else { MISSING_LABELS_RETRY_INTERVAL }).await;
    }
}
