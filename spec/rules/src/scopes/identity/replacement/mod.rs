//! Checks with single messages that the replacement of a store through the log refines the abstract
//! protocol, whose nodes are stores.
//!
//! Each host has one store, so the successor of a lost store has a host of its own. A script of
//! coarse actions leads into a replacement. Then some hosts take single steps in every order, until
//! no new state is left. Every step of a replica is judged, those of the script too.
//!
//! | file | job |
//! |---|---|
//! | `step.rs` | what can happen, in words |
//! | `cluster.rs` | which steps are possible, and what they do |
//! | `network.rs` | the messages in flight, and which of them are lost |
//! | `refinement.rs` | the properties |
//! | `catalogue.rs` | the scopes |

mod catalogue;
mod cluster;
mod network;
mod refinement;
mod step;

pub use catalogue::scopes;
pub use cluster::Cluster;
pub use step::Step;

use super::{Findings, Seat};
use crate::display::listed;
use crate::scopes::coarse::{Coarse, CoarseScope};

/// A scope of replacement.
pub type ReplacementScope = CoarseScope<Cluster>;

impl Coarse for Cluster {
    type Seat = Seat;
    type Action = Step;
    const STEPS: &'static str = "faults and requests";

    fn properties() -> Vec<&'static str> {
        refinement::PROPERTIES.into()
    }

    fn new(seats: &[Seat]) -> Cluster {
        Cluster::new(seats)
    }

    fn apply(&mut self, step: &Step) -> Findings {
        Cluster::apply(self, step)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        Cluster::salted(self, salt)
    }

    fn show(&self) -> String {
        self.world().show()
    }

    fn free_steps(&self) -> Vec<Step> {
        Cluster::free_steps(self)
    }

    fn free_bounds(script: &[Step]) -> Option<String> {
        let Some(Step::Open { hosts, slots }) = script.last() else { return None };
        let hosts = listed(hosts, usize::to_string).replace(", ", "+");
        Some(format!("single steps of hosts {hosts} in {slots} more slots, outdated messages lost"))
    }
}
