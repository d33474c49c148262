//! A leader that loses its vote hands over at once.
//!
//! The replica does so on each resend tick. But with fast disks a removal is complete before the
//! next one. Then the peers refuse the old leader, and wait for an election timeout.

use crate::machine::Hosted;
use crate::node::NodeHandle;
use stateright::actor::Id;

/// Runs until the node `own` stops.
pub(crate) async fn run<M: Hosted>(node: NodeHandle<M>, own: Id) {
    let mut common = node.common();
    while common.changed().await.is_ok() {
        let leaves = common.borrow_and_update().settings.as_ref().is_some_and(|it| !it.latest().is_voter(own));
        if leaves && node.status().borrow().role == "leader" {
            node.hand_over(None);
        }
    }
}
