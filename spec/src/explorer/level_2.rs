//! Shows the scopes of the key-value store at feature level 2 (revisions, leases and watches) in
//! the Explorer.

use super::coarse::{DescribeWorld, TakenStep};
use super::nodes::{arrows, card, fields};
use crate::rules::scopes::level_2::{Action, HostConfig, Level2Scope, World};
use serde_json::Value;

impl DescribeWorld for World {
    fn headline(action: &Action) -> (usize, String) {
        (action.host(), action.to_string())
    }

    fn step(&self, scope: &Level2Scope, taken: &TakenStep<World>) -> Value {
        let changes = taken.changes(self, scope.host_configs.len(), |world, host| fields(world.node(host)));
        let changes = [changes, taken.findings.answers.clone()].concat();
        taken.to_step_json(changes, arrows(&taken.findings.events), &taken.action.to_string())
    }

    fn card(&self, host: usize, _: &HostConfig) -> Value {
        card(self.node(host), host)
    }
}
