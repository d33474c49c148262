//! A node that starts puts its name and its URLs into the log, and those of the other founders.

use super::maintenance::submit;
use crate::node::NodeHandle;
use paxos_model::mvcc::{Label, LabelKind, Maintenance, Mvcc};
use paxos_model::replica::message::Act;
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::sleep;

/// The time between two looks at a log that has all labels. It may drop old ones.
const PAUSE: Duration = Duration::from_secs(10);
/// The same while some are missing.
const SHORT_PAUSE: Duration = Duration::from_millis(20);

/// Runs for the node with this `number` until the task is aborted.
pub async fn run(node: NodeHandle<Mvcc>, number: u64, labels: Vec<Label>) {
    while !labels.is_empty() {
        let Ok(state) = node.applied_states().next().await else { return };
        let is_missing = |label: &&Label| {
            let is_member = state
                .settings
                .as_ref()
                .is_some_and(|settings| settings.latest().members.contains_key(&Id::from(label.node as usize)));
            // Only the operator changes where peers reach a member.
            let is_own = label.node == number && label.kind != LabelKind::PeerUrls;
            is_member && state.machine.label(label.node, label.kind).is_none_or(|text| is_own && *text != label.text)
        };
        let missing = Vec::from_iter(labels.iter().filter(is_missing).cloned());
        let takes_labels = state.machine.ceiling().is_some();
        let is_labelled = state.machine.label(number, LabelKind::Name).is_some();
        drop(state);
        let is_done = is_labelled && missing.is_empty();
        if takes_labels && !missing.is_empty() {
            submit(&node, Act::Apply(Maintenance::Label(missing).into())).await;
        }
        sleep(if is_done { PAUSE } else { SHORT_PAUSE }).await;
    }
}
