//! Scopes about reads, over a change of leader and after a restart.

use super::{CORE, elect, item};
use crate::rules::properties::participants::Want;
use crate::rules::scopes::blocks::{pair, put_at, read_at, script, session, takeover, trio};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::kv::Query;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let local_read = || item(Want::LocalRead(Query::Get("k".into())), &[1]);
    let barriers = [Want::LocalBarrier, Want::Barrier, Want::LocalBarrier].map(|want| item(want, &[1]));
    let new_leader = |name, description| Scope { losses: Losses::HeartbeatsToThird, ..takeover(name, description) };
    vec![
        // If the deposed leader could restart too, the scope would be twice as large.
        Scope {
            clients: vec![script([session(0), put_at(1), read_at(0)]), script([read_at(0)])],
            ..new_leader(
                "deposed-read",
                "Clients read at a deposed leader, before and after its successor applies a write.",
            )
            .with_restart(&[1])
        },
        Scope {
            replicas: 4,
            learners: vec![3],
            elections: vec![0, 1, 0, 0],
            prefix: vec![elect(), SetupStep::Admit(4)],
            clients: vec![script([session(0), put_at(1), read_at(0)])],
            ..new_leader("learner-vouches", "A client reads at a deposed leader that a learner still hears.")
        },
        Scope {
            clients: vec![script([session(0), put_at(1)]), script([read_at(1)])],
            ..new_leader("new-leader-read", "A client reads at a new leader.").with_restart(&[0, 1])
        },
        Scope {
            clients: vec![script([session(0), put_at(0)]), script([read_at(1)])],
            ..new_leader(
                "inherited-read",
                "A client reads at a new leader that voted for a write, but has not heard that it is decided.",
            )
            .with_restart(&[1])
        },
        Scope {
            slots: 9,
            clients: vec![script([read_at(1), put_at(0), read_at(1)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            losses: Losses::HeartbeatsToThird,
            ..trio("reads-by-turns", "A client reads at one node, writes at another, and reads at the first again.")
        },
        Scope {
            slots: 3,
            timers: Timers { resend: true, ..CORE },
            prefix: vec![elect(), SetupStep::Admit(3)],
            clients: vec![script([read_at(1), read_at(1)]), script([session(0), put_at(0)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            ..pair(
                "reads-asked-again",
                "Two reads at one node are sent again any number of times, while another client writes elsewhere.",
            )
        },
        Scope {
            clients: vec![script([session(0), put_at(0)]), script([local_read(), local_read()])],
            rounds: 2,
            ..takeover("local-reads", "A client reads locally, before and after a restart and a change of leader.")
                .with_restart(&[1])
        },
        Scope {
            clients: vec![script([session(0), put_at(0)]), script(barriers)],
            rounds: 2,
            witnesses: vec![Witness::ScriptDone],
            ..takeover("barriers", "A client waits at barriers, before and after a restart and a change of leader.")
                .with_restart(&[1])
        },
    ]
}
