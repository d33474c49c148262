//! Shows the identity scopes in the Explorer. These scopes check what happens when disks are lost,
//! copied or replaced.
//!
//! A step is a whole [`Action`], in which several hosts may shake hands and exchange messages.
//! `card.rs` describes a host, and `step.rs` describes an action.

mod card;
mod replacement;
mod step;

use super::coarse::{DescribeWorld, TakenStep};
use crate::rules::scopes::identity::{Action, HostConfig, IdentityScope, World};
use serde_json::Value;

impl DescribeWorld for World {
    fn headline(action: &Action) -> (usize, String) {
        step::headline(action)
    }

    fn step(&self, scope: &IdentityScope, taken: &TakenStep<World>) -> Value {
        step::describe(scope, taken, self)
    }

    fn card(&self, host: usize, host_config: &HostConfig) -> Value {
        card::describe(self, host, host_config)
    }
}
