//! Scopes that work for any state machine. They use the sample commands and queries that the
//! machine provides.

use super::{base, item, options};
use crate::rules::bounds::{Ballots, Bounds, Crashes};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{ClientOf, WantOf};
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::ScopeOf;
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use paxos_consensus::replica::{Options, Timer};

/// The number of commands that the receiver of a snapshot has missed.
const MISSED: u8 = 3;

/// The standard scopes of the machine `M`.
pub fn scopes<M: Specified>() -> Vec<ScopeOf<M>> {
    let own = |name, description, witnesses, bounds| {
        let scope = ScopeOf::own(&bounds).expect("these bounds fit together");
        ScopeOf { name, description, witnesses, ..scope }
    };
    let command = |number| item(WantOf::Command(Tagged { tag: number + 1, command: M::sample(number) }), &[0]);
    let commands = (0..MISSED).map(command);
    // Node 2 was cut off while the others carried out the commands and truncated their slots.
    let lagging = |name, description| ScopeOf {
        slots: u64::from(MISSED) + 1,
        restarts: Some(1),
        options: Options { snapshot_every: 1, bytes_max: 1, ..options() },
        prefix: [SetupStep::FireWithout(0, Timer::Election, vec![2])]
            .into_iter()
            .chain((0..MISSED).map(|_| SetupStep::AdmitWithout(3, vec![2])))
            .chain([SetupStep::AdmitUnheard(3, vec![2])])
            .collect(),
        clients: vec![ClientOf::Script([item(WantOf::Session, &[0])].into_iter().chain(commands.clone()).collect())],
        witnesses: vec![Witness::AllApplied, Witness::Installed],
        ..base(name, description)
    };
    vec![
        own(
            "requests",
            "A client writes and reads, while messages are late, lost and repeated.",
            vec![Witness::CommandDone, Witness::ReadAnswered],
            Bounds { slots: Some(3), ballots: Some(Ballots(vec![1])), ..Bounds::default() },
        ),
        own(
            "crashes",
            "Two replicas may lead, and one may crash and start again.",
            vec![Witness::Chosen],
            Bounds { crashes: Some(Crashes(Some(1))), lose: Some("heartbeats".into()), ..Bounds::default() },
        ),
        // With both a new leader and a restart of any node, the search takes many minutes.
        ScopeOf {
            elections: vec![0, 1, 0],
            restarting: vec![2],
            ..lagging(
                "snapshots",
                "A replica that missed some commands gets a snapshot item by item, amid its restart and an election.",
            )
        },
        ScopeOf {
            elections: vec![0, 0, 0],
            ..lagging("snapshots-any-restart", "As snapshots, where any replica may restart, and none is elected.")
        },
    ]
}
