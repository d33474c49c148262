//! Scopes in which a node restarts with a new, empty disk. The node is a learner, so it loses no
//! votes. But it forgets that it had opened a session and requested reads, and an answer to such a
//! read may still arrive after the restart.

use super::{CORE, command, elect};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{pair, read_at, script, writer};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Scope, Timers};
use paxos_consensus::replica::Timer;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let replaced = |name, description, [first, second]: [u64; 2]| Scope {
        learners: vec![1],
        rounds: 3,
        timers: Timers { resend: true, ..CORE },
        prefix: vec![
            SetupStep::ReplaceDisk(1, first),
            elect(),
            // The leader's answer to this read is still under way when the disk is lost.
            SetupStep::AdmitUnheard(3, vec![1]).so_that(Goal::Unanswered(3)),
            SetupStep::Admit(2),
            SetupStep::ReplaceDisk(1, second),
        ],
        clients: vec![writer(1, 1), script([read_at(1)]), script([command(2, "b", &[1]), read_at(1)])],
        progress: vec![Links::among(&[0, 1])],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
        ..pair(name, description)
    };
    vec![
        replaced("disk-replaced", "A node with a new disk serves clients, as it did with the old one.", [0, 1 << 4]),
        replaced(
            "disk-replaced-by-a-lower-number",
            "A node has a new disk, and the old one had counted more incarnations.",
            [1 << 4, 0],
        ),
        replaced_twice(),
    ]
}

/// The second disk has skipped the incarnations of the first. The third catches up one entry at a
/// time, so it may skip those of the first, too, before it has heard of the second.
fn replaced_twice() -> Scope {
    let mut prefix = vec![SetupStep::ReplaceDisk(1, 1 << 12), elect(), SetupStep::Admit(2)];
    prefix.extend([SetupStep::ReplaceDisk(1, 0), SetupStep::Admit(3).so_that(Goal::Unanswered(3))]);
    // The second disk catches up, opens its session, and writes.
    prefix.extend([0, 1, 0].map(|node| SetupStep::Fire(node, Timer::Resend)));
    prefix.push(SetupStep::ReplaceDisk(1, 1 << 6));
    Scope {
        learners: vec![1],
        slots: 6,
        rounds: 3,
        timers: Timers { resend: true, ..CORE },
        prefix,
        clients: vec![writer(1, 1), writer(2, 1), writer(3, 1)],
        progress: vec![Links::among(&[0, 1])],
        witnesses: vec![Witness::CommandDone],
        ..pair("disk-replaced-twice", "A node has its third disk, and the first had counted the most incarnations.")
    }
}
