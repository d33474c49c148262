//! Scopes about leadership: which node leads and for how long, and how a replica that is behind
//! catches up.

use super::{CORE, base, command, elect, for_leader, majorities, one_operation_each, options};
use crate::rules::properties::participants::Client;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{elect_without, quiet, read_at, script, session};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    // Two nodes compete, and each majority must make progress from every state.
    let rivals = |name, description| Scope {
        elections: vec![1, 1, 0],
        losses: Losses::Heartbeats,
        progress: majorities(),
        ..quiet(name, description)
    };
    let behind = |name, description| Scope {
        elections: vec![0, 0, 1],
        slots: 5,
        timers: Timers { resend: true, ..CORE },
        options: Options { window: 2, ..options() },
        prefix: vec![elect_without(0, &[2]), SetupStep::AdmitWithout(3, vec![2]), SetupStep::AdmitWithout(3, vec![2])],
        clients: vec![script([session(0), command(1, "a", &[0])])],
        witnesses: vec![Witness::AllApplied],
        progress: majorities(),
        ..base(name, description).with_restart(&[2])
    };
    vec![
        Scope {
            options: Options { pre_vote: true, ..options() },
            restarting: vec![0, 1],
            losses: Losses::Third,
            restarts: None,
            ..rivals("pre-vote", "Either of two nodes asks for pre-votes before it begins a ballot.")
        },
        Scope {
            options: Options { pre_vote: true, ..options() },
            elections: vec![0, 1, 1],
            prefix: vec![elect()],
            ..rivals(
                "pre-vote-three-ballots",
                "Two nodes want to take over from a leader, and each asks for pre-votes first.",
            )
        },
        Scope {
            timers: Timers { step_down: true, ..CORE },
            elections: vec![1, 1, 0],
            // A leader that restarts comes back as a follower, which `Witness::SteppedDown` would
            // mistake for stepping down. So only node 2, which never leads, may restart.
            restarting: vec![2],
            witnesses: vec![Witness::SteppedDown],
            progress: majorities(),
            ..base("step-down", "A leader that hears no quorum steps down.")
        },
        Scope {
            clients: vec![one_operation_each(&[0, 1])],
            timers: Timers { step_down: true, ..CORE },
            witnesses: vec![Witness::SteppedDown],
            ..rivals("step-down-voted", "A leader that hears no quorum steps down, after votes were cast.")
        },
        Scope {
            options: Options { pre_vote: true, ..options() },
            elections: vec![1, 0, 0],
            progress: majorities(),
            losses: Losses::Heartbeats,
            ..base("pre-vote-of-three", "One of three nodes asks for pre-votes before it begins a ballot.")
        },
        Scope {
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(1, &[2])])],
            ..rivals("half-promised", "Two nodes compete for one slot, and faults may end after any promise or vote.")
        },
        Scope {
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(0, &[2])])],
            elections: vec![1, 0, 0],
            restarts: Some(1),
            slots: 2,
            options: Options { window: 2, ..options() },
            progress: majorities(),
            losses: Losses::Heartbeats,
            ..base("half-voted", "A leader proposes in two slots, and faults may end after any vote or restart.")
        },
        Scope {
            elections: vec![0, 0, 0],
            restarting: vec![0, 1],
            rounds: 1,
            slots: 9,
            prefix: vec![elect(), SetupStep::Admit(3)],
            clients: vec![script([session(0), command(1, "a", &[0])]), script([read_at(1)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            losses: Losses::Third,
            progress: majorities(),
            ..base(
                "waiting-read",
                "A read waits for a slot that the leader has proposed in, and faults may end at any point.",
            )
        },
        Scope {
            options: Options { window: 2, fetch_max: 2, ..options() },
            elections: vec![0, 0, 0],
            ..behind("catch-up", "A replica that was cut off catches up, two decisions at a time.")
        },
        Scope {
            // Two entries do not fit into one message.
            options: Options { window: 2, fetch_max: 2, bytes_max: 100, ..options() },
            ..behind("candidate-behind", "A replica that was cut off wants to lead before it has caught up.")
        },
        Scope {
            // The others vote in slots that are beyond the horizon of node 2.
            options: Options { horizon: 1, ..options() },
            slots: 3,
            restarts: Some(0),
            restarting: vec![],
            timers: CORE,
            prefix: vec![elect_without(0, &[2]), SetupStep::AdmitWithout(3, vec![2])],
            ..behind("beyond-horizon", "A replica is too far behind to vote, or to count a promise.")
        },
        Scope {
            learners: vec![2],
            elections: vec![0, 0, 1],
            restarts: Some(1),
            slots: 3,
            rounds: 1,
            prefix: vec![elect()],
            clients: vec![script([command(1, "a", &[2]), read_at(2)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            progress: vec![Links::among(&[0, 1]), Links::among(&[0, 1, 2])],
            ..base("learner", "A learner forwards requests and answers clients, but counts in no quorum.")
        },
    ]
}
