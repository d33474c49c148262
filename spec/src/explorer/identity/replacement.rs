//! The scopes of replacement in the Explorer.

use super::{card, step};
use crate::display;
use crate::explorer::coarse::{Described, Taken, who};
use crate::explorer::stepwise;
use crate::properties::audit::Audit;
use crate::report::{StepKind, StoryStep};
use paxos_rules::scopes::identity::Seat;
use paxos_rules::scopes::identity::replacement::{Cluster, ReplacementScope, Step};
use serde_json::{Value, json};

impl Described for Cluster {
    fn headline(step: &Step) -> (usize, String) {
        match step {
            Step::Coarse(action) => step::headline(action),
            Step::Deliver(from, to, kind) => (*to, format!("{kind} of host {from}")),
            _ => (step.host(), step.to_string()),
        }
    }

    fn step(&self, scope: &ReplacementScope, taken: &Taken<Cluster>) -> Value {
        let (host, label) = Cluster::headline(&taken.action);
        let message = taken.before.message(&taken.action).map(display::message::<Audit>);
        let changes = scope.seats.iter().enumerate().flat_map(|(host, seat)| {
            let [before, after] = [&*taken.before, self].map(|cluster| card::fields(cluster.world(), host, seat));
            stepwise::changes(&before, &after).into_iter().map(move |change| format!("host {host}, {change}"))
        });
        let step = StoryStep {
            number: taken.number,
            actor: who(host),
            what: taken.action.to_string(),
            kind: StepKind::Timeout { node: who(host), label },
            changes: message.iter().cloned().chain(changes).collect(),
            sends: Vec::new(),
            broke: taken.findings.violated.iter().map(|(property, why)| format!("{property}: {why}")).collect(),
        };
        let meets = match taken.action {
            Step::Deliver(src, dst, _) if src != dst => json!([{"src": src, "dst": dst, "label": message}]),
            Step::Call(src, dst) => json!([{"src": src, "dst": dst, "label": "handshake"}]),
            _ => json!([]),
        };
        let mut say = format!("{}.", taken.action);
        say[..1].make_ascii_uppercase();
        json!({"step": step, "meets": meets, "say": say})
    }

    fn card(&self, host: usize, seat: &Seat) -> Value {
        card::of(self.world(), host, seat)
    }
}
