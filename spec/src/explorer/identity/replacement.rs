//! Shows the scopes that check the replacement of a node's disk in the Explorer.

use super::{card, step};
use crate::display;
use crate::explorer::coarse::{DescribeWorld, TakenStep};
use crate::properties::audit::Audit;
use crate::rules::scopes::identity::HostConfig;
use crate::rules::scopes::identity::replacement::{Cluster, ReplacementScope, Step};
use serde_json::{Value, json};

impl DescribeWorld for Cluster {
    fn headline(step: &Step) -> (usize, String) {
        match step {
            Step::Coarse(action) => step::headline(action),
            Step::Deliver(from, to, kind) => (*to, format!("{kind} of host {from}")),
            _ => (step.host(), step.to_string()),
        }
    }

    fn step(&self, scope: &ReplacementScope, taken: &TakenStep<Cluster>) -> Value {
        let message = taken.before.message(&taken.action).map(display::message::<Audit>);
        let changes = taken
            .changes(self, scope.host_configs.len(), |it, at| card::fields(it.world(), at, &scope.host_configs[at]));
        let meets = match taken.action {
            Step::Deliver(src, dst, _) if src != dst => json!([{"src": src, "dst": dst, "label": message}]),
            Step::Call(src, dst) => json!([{"src": src, "dst": dst, "label": "handshake"}]),
            _ => json!([]),
        };
        taken.to_step_json(message.into_iter().chain(changes).collect(), meets, &taken.action.to_string())
    }

    fn card(&self, host: usize, host_config: &HostConfig) -> Value {
        card::describe(self.world(), host, host_config)
    }
}
