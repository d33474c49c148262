//! Checks bootstrap, admission of peers and fencing, by running [`paxos_consensus::identity`] in
//! front of the replica.
//!
//! A [`World`] is a few hosts. Each has a disk, and a process with the real replica and the real
//! identity code. A search over single messages could not get through several lost or copied disks,
//! so an [`Action`] is coarse: some hosts perform handshakes, and exchange messages in order until
//! nothing is left to do. Their connections close when the action ends.
//!
//! A *store* here is the contents of a data directory, identified by its disk ID. A *successor* is
//! a new store under the node number of a lost one. A *run* is one incarnation of a node.
//!
//! | file | job |
//! |---|---|
//! | `action.rs` | the actions, and their descriptions |
//! | `world.rs` | hosts and disks, and what the operator and the hardware do to them |
//! | `transport.rs` | handshakes and messages, in place of the runtime's transport |
//! | `background_tasks.rs` | a node's background tasks, in place of the runtime's |
//! | `migration.rs` | the first two releases, as far as they shape a data directory |
//! | `ghost.rs` | the checker's own history of each disk and cluster |
//! | `safety.rs` | the safety properties, with their assumptions |
//! | `bootstrap.rs` | the property that empty disks form no second cluster, and its scopes |
//! | `reverting.rs` | disks that go back, what peers must detect of that, and its scopes |
//! | `serving.rs` | the property that no foreign node stops a quorum |
//! | `recovery.rs` | the property that every member eventually votes |
//! | `repair.rs` | damaged disks, and the property that says when peers may repair one |
//! | `restart.rs` | the property that a restart keeps what a node has saved |
//! | `observation.rs` | what the Explorer shows of a host and of an action |
//! | `catalogue.rs`, `*_scopes.rs` | the scopes |
//! | `replacement/` | scopes in which the same hosts exchange single messages |

mod action;
mod background_tasks;
mod bootstrap;
mod catalogue;
mod foreign_node_scopes;
mod ghost;
mod migration;
mod observation;
mod recovery;
mod repair;
mod repair_scopes;
mod replace_scopes;
pub mod replacement;
pub mod restart;
mod reverting;
mod safety;
mod serving;
mod transport;
mod world;

pub use action::{Action, Bootstrap};
pub use catalogue::{find, scopes};
pub use observation::{Event, Seen};
pub use safety::Findings;
pub(super) use safety::{NEW_STORE_VOTES, SAFETY};
pub use world::{HostConfig, World};

pub(super) use super::coarse::story;
use super::coarse::{Coarse, CoarseScope};
use crate::scopes::space::SpaceModel;

/// A scope that checks bootstrap, admission of peers and fencing.
pub type IdentityScope = CoarseScope<World>;

impl Coarse for World {
    type HostConfig = HostConfig;
    type Action = Action;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        SAFETY
            .into_iter()
            .chain([bootstrap::NO_SECOND_BOOTSTRAP, reverting::REVERTED_DISK_REFUSED])
            .chain([recovery::EVERY_MEMBER_VOTES, repair::REPAIR_IS_ALLOWED, restart::RESTART_KEEPS])
            .collect()
    }

    fn new(host_configs: &[HostConfig]) -> World {
        World::new(host_configs)
    }

    fn apply(&mut self, action: &Action) -> Findings {
        World::apply(self, action)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model()
    }

    fn salted(&self, salt: u64) -> u64 {
        World::salted(self, salt)
    }

    fn show(&self) -> String {
        format!("{:#?}", self.hosts)
    }

    fn check_recovery(&self, hosts: &[usize]) -> Findings {
        World::check_recovery(self, hosts)
    }
}
