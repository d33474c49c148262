//! Checks founding, admission and fencing: the rules of [`paxos_model::identity`] in front of the
//! replica.
//!
//! A [`World`] is a few hosts. Each has a disk, and a process with the real replica and the real
//! identity. A search over single messages would not get through several losses and copies, so an
//! [`Action`] is coarse: some hosts shake hands, and exchange messages in order until nothing is
//! left to do. Their connections end with the action.
//!
//! | file | job |
//! |---|---|
//! | `action.rs` | what can happen, in words |
//! | `world.rs` | hosts and disks; what the operator and the hardware do to them |
//! | `meeting.rs` | handshakes and messages: the part of the runtime's transport |
//! | `chores.rs` | what a node does by itself: the part of the runtime's tasks |
//! | `past.rs` | the judge's own account of each disk and cluster |
//! | `judge.rs` | the safety properties, with their assumptions |
//! | `serving.rs` | the property that no stranger stops a quorum |
//! | `recovery.rs` | the property that every member comes to vote |
//! | `repair.rs` | damaged disks, and the property that says when peers may repair one |
//! | `restart.rs` | the property that a restart keeps what a node has saved |
//! | `seen.rs` | what the Explorer shows of a host and of an action |
//! | `catalogue.rs`, `*_scopes.rs` | the scopes |
//! | `replacement/` | scopes in which the same hosts exchange single messages |

mod action;
mod catalogue;
mod chores;
mod judge;
mod meeting;
mod past;
mod recovery;
mod repair;
mod repair_scopes;
mod replace_scopes;
#[doc(hidden)]
pub mod replacement;
#[doc(hidden)]
pub mod restart;
mod seen;
mod serving;
mod stranger_scopes;
mod world;

pub use action::{Action, Founding};
pub use catalogue::{find, scopes};
pub use judge::Findings;
pub(super) use judge::{NEW_STORE_VOTES, SAFETY};
pub use seen::{Event, Seen};
pub use world::{Seat, World};

pub(super) use super::coarse::story;
use super::coarse::{Coarse, CoarseScope};
use crate::scopes::space::SpaceModel;

/// A scope of identity.
pub type IdentityScope = CoarseScope<World>;

impl Coarse for World {
    type Seat = Seat;
    type Action = Action;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        SAFETY
            .into_iter()
            .chain([recovery::EVERY_MEMBER_VOTES, repair::REPAIR_IS_ALLOWED, restart::RESTART_KEEPS])
            .collect()
    }

    fn new(seats: &[Seat]) -> World {
        World::new(seats)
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

    fn judge_recovery(&self, hosts: &[usize]) -> Findings {
        World::judge_recovery(self, hosts)
    }
}
