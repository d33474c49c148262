//! Checks single steps of the replica whose rules no other scope tells from a mutant, with one case
//! on each side of each condition. `spec/mutation/run` finds such rules.
//!
//! Many of them only save time or messages, so that no guarantee depends on them. The cases say
//! what each rule is meant to do. They do not show that the rule is right.

mod levels;
mod members;
mod stores;

use super::probe::{Broken, Probe, Sends, Tally, applied, configuration, naming, receivers};
use super::standalone::Alone;
use crate::properties::audit::Audit;
use crate::properties::participants::Msg;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::settings::Settings;
use paxos_model::replica::{Options, Replica, Timer};

pub(super) const SCOPE: Alone = Alone {
    name: "replica-cases",
    description: "Rules for members, joining, founding, comparison and recovery act as their cases say.",
    bounds: "1 replica; fixed cases of single steps, on both sides of each condition",
    default: true,
    property: "steps-as-specified",
    explore: || Tally::run(explore),
};

const HORIZON: Slot = 3;
/// The number of decided slots with which a change in slot 1 is complete.
const COMPLETE: Slot = 2 + 2 * HORIZON;

/// The replicas of a cluster whose file has the voters 0 to 2 and the learner 3.
struct Cluster<'a> {
    tally: &'a Tally,
    listed: Replica<Audit>,
    /// A replica without a file.
    joining: Replica<Audit>,
    settings: Settings,
}

impl Cluster<'_> {
    fn start(&self, node: usize, snapshot: Executor<Audit>, situation: &'static str) -> Probe<'_> {
        self.tally.situation();
        Probe::start(self.tally, &self.listed, node, snapshot, situation)
    }

    /// The state after `slots` slots, of which the first raises the level.
    fn raised(&self, slots: Slot) -> Executor<Audit> {
        applied(&self.settings, None, slots)
    }

    /// The same, if slot 1 changes the members.
    fn changed(&self, voters: &[usize], learners: &[usize], slots: Slot) -> Executor<Audit> {
        applied(&self.settings, Some(naming(1, &configuration(voters, learners))), slots)
    }
}

fn elected(mut node: Probe<'_>) -> Probe<'_> {
    node.fire(Timer::Election);
    node.promise(&[1, 2].into());
    node
}

fn ballot(node: usize) -> Ballot {
    Ballot { round: 5, node: node.into() }
}

fn has(sends: &Sends, is_kind: impl Fn(&Msg) -> bool) -> bool {
    !receivers(sends, is_kind).is_empty()
}

fn explore(tally: &Tally) -> Result<(), Broken> {
    let options = Options { pre_vote: false, pipeline: 1, batch_max: 2, snapshot_every: 0, ..Options::default() };
    let file = configuration(&[0, 1, 2], &[3]);
    let settings = Settings { window: 2, horizon: HORIZON, ..Settings::of_file(&file, &options) };
    let joining = Replica::new(Configuration::of_voters(0), options.clone());
    let cluster = Cluster { tally, listed: Replica::new(file, options), joining, settings };
    members::cases(&cluster)?;
    stores::cases(&cluster)?;
    levels::cases(&cluster)
}
