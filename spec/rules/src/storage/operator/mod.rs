//! Checks [`paxos_storage::planner`] against an operator who recovers, forces, swaps and
//! restores. The operator may do so twice, stop halfway, make mistakes, or leave a flag set.
//!
//! The planner is the one that nodes run. The files are abstract: a store is a set of writes. Five
//! scopes visit the same states, and each checks one property. The sixth allows a third operation,
//! and checks all five.

mod actions;
mod host;
mod run;
mod world;

use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, Next, Space, SpaceModel, salted};
use crate::scopes::standalone::{Found, Method, StandaloneScope, scope::property};
use actions::Action;
use world::{WITNESSES, World};

const REFUSAL_CHANGES_NOTHING: &str = "refusal-changes-nothing";
const DATA_SURVIVES: &str = "some-start-serves";
const NO_WRITE_UNDONE: &str = "no-write-undone";
const FLAG_SPLITS_NOTHING: &str = "forgotten-flag-splits-nothing";
const PROCEDURES_SUCCEED: &str = "procedures-succeed";

pub const SCOPES: [StandaloneScope; 6] = [
    scope(
        "storage-operator-refused",
        REFUSAL_CHANGES_NOTHING,
        "A recovery, swap or restore that cannot succeed changes no file.",
    ),
    scope(
        "storage-operator-killed",
        DATA_SURVIVES,
        "After a kill or a full disk at any step, a start serves the data.",
    ),
    scope("storage-operator-gives-up", NO_WRITE_UNDONE, "A store from an abandoned attempt undoes no later write."),
    scope(
        "storage-operator-forgets",
        FLAG_SPLITS_NOTHING,
        "A forgotten `--force-new-cluster` makes no second cluster.",
    ),
    scope("storage-operator-succeeds", PROCEDURES_SUCCEED, "Each documented procedure succeeds, the second time too."),
    StandaloneScope {
        name: "storage-operator-thrice",
        description: "The guarantees for recoveries, swaps and restores also hold for a third operation.",
        bounds: "no replicas; 1 host in 3 conditions, 3 operations, 1 kill or full disk, 2 writes, any ordinary starts and refusals",
        method: Method::SingleSteps,
        default: true,
        property: "storage-as-specified",
        // The first host differs from the second only in having no open votes.
        explore: || explore(Operator { property: None, operations_max: 3 }, &World::all()[1..]),
    },
];

const fn scope(name: &'static str, property: &'static str, description: &'static str) -> StandaloneScope {
    let bounds = "no replicas; 1 host in 4 conditions, 2 operations, 1 kill or full disk, 2 writes, any ordinary starts and refusals";
    StandaloneScope {
        name,
        description,
        bounds,
        method: Method::SingleSteps,
        default: true,
        property,
        explore: explore_two_operations,
    }
}

fn explore_two_operations() -> Found {
    explore(Operator { property: property(), operations_max: 2 }, &World::all())
}

fn explore(operator: Operator, hosts: &[(&str, World)]) -> Found {
    let starts = hosts.iter().map(|&(what, world)| (vec![what.to_owned()], Ok(world)));
    let mut model = SpaceModel::new(operator, PROCEDURES_SUCCEED, starts.collect());
    model.witnesses = WITNESSES.into();
    model.found()
}

/// The search space.
struct Operator {
    /// The property to check, or `None` to check all.
    property: Option<&'static str>,
    operations_max: u8,
}

impl Operator {
    fn select(&self, findings: &mut Findings) {
        findings.violated.retain(|name, _| self.property.is_none_or(|selected| selected == *name));
    }
}

impl Space for Operator {
    type State = World;
    type Action = Action;

    fn actions(&self, world: &World) -> Vec<Action> {
        world.actions(self.operations_max)
    }

    fn take(&self, world: &World, action: &Action, findings: &mut Findings) -> Check<Next<World>> {
        let mut next = *world;
        next.apply(*action, findings);
        self.select(findings);
        Ok(if next == *world && findings.violated.is_empty() { Next::Skipped } else { Next::To(next) })
    }

    fn inspect(&self, _: &World, world: &World, findings: &mut Findings) -> Check {
        world.inspect(findings);
        self.select(findings);
        Ok(())
    }

    fn fingerprint(&self, world: &World, salt: u64) -> u64 {
        salted(salt, world)
    }

    fn describe(&self, action: &Action) -> String {
        action.to_string()
    }

    fn show(&self, world: &World) -> String {
        format!("{world:#?}")
    }
}
