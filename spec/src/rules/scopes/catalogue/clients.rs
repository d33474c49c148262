//! Scopes about clients, and what becomes of their requests over restarts, retries and changes of
//! leader.

use super::{CORE, base, command, elect, item, majorities, options, put, read};
use crate::rules::properties::participants::{Item, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{
    elect_without, pair, put_at, read_at, script, session, solo, takeover, trio, writer,
};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let quick = Timers { deadline: true, ..CORE };
    let delete = |nodes: &[usize]| item(Want::Command(put(3, "k", "", Some(2))), nodes);
    let conflict = || item(Want::Command(put(2, "k", "b", Some(1))), &[1]);
    let two_clients = |one: Item, other: Vec<Item>| Scope {
        prefix: vec![elect(), SetupStep::Admit(3), SetupStep::Admit(4), SetupStep::Admit(3)],
        clients: vec![script([session(0), put_at(0), one]), script([vec![session(1)], other].concat())],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Conflict, Witness::RetryAnswered],
        ..takeover("", "").with_restart(&[0, 1])
    };
    vec![
        Scope {
            elections: vec![2],
            timers: quick,
            clients: vec![script([put_at(0), command(2, "", &[0]), read_at(0)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Refused],
            progress: vec![Links::among(&[0])],
            small: true,
            prefix: vec![],
            ..solo("one-replica", "One replica serves a put, a delete and a read, and may restart.").with_restart(&[0])
        },
        Scope {
            elections: vec![0, 1],
            clients: vec![script([put_at(1), read_at(0)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            progress: vec![Links::among(&[0, 1])],
            ..pair("two-replicas", "A client writes through the follower of two replicas, and reads at the leader.")
                .with_restart(&[0, 1])
        },
        // In the `two-clients` scopes, clients send operations through nodes 0 and 1. A first put
        // is carried out before the search begins. The search explores a delete, a conflicting put
        // and a read. The first scope adds a restart, and the second a retry and a change of
        // leader. The third has the restart, the retry and the change of leader, but omits the
        // conflicting put.
        Scope {
            name: "two-clients",
            description: "Two clients issue a conflicting put, a delete and a read, and a node restarts.",
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Conflict],
            elections: vec![0, 0, 0],
            ..two_clients(delete(&[0]), vec![conflict(), read_at(1)])
        },
        Scope {
            name: "two-clients-new-leader",
            description: "Two clients issue a conflicting put, a delete and a read, over a retry and a change of leader.",
            restarts: Some(0),
            ..two_clients(delete(&[0, 1]), vec![conflict(), read_at(1)])
        },
        Scope {
            name: "two-clients-all-at-once",
            description: "Two clients delete and read, over a retry, a change of leader and a restart.",
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::RetryAnswered],
            ..two_clients(delete(&[0, 1]), vec![read_at(1)])
        },
        Scope {
            clients: vec![
                script([session(0), command(1, "a", &[0, 1])]),
                script([item(Want::Command(put(2, "k", "b", Some(1))), &[1])]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered],
            ..takeover(
                "retry",
                "A client tries again at another node, while the leader changes and another client writes.",
            )
        },
        // Both operations of each client may be carried out at any point.
        Scope {
            name: "two-clients-restart",
            description: "Two clients issue a conflicting put, a delete and a read, in any order, and a node restarts.",
            prefix: vec![elect(), SetupStep::Admit(3), SetupStep::Admit(4)],
            default: false,
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Conflict],
            elections: vec![0, 0, 0],
            ..two_clients(read_at(1), vec![conflict(), delete(&[0])])
        },
        Scope {
            name: "two-clients-conflict",
            description: "Two clients issue a conflicting put, a delete and a read, over a retry, a change of leader and a restart.",
            default: false,
            ..two_clients(delete(&[0, 1]), vec![conflict(), read_at(1)])
        },
        Scope {
            name: "two-clients-two-retries",
            description: "Two clients delete and read, each with a retry, over a change of leader and a restart.",
            default: false,
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::RetryAnswered],
            ..two_clients(delete(&[0, 1]), vec![item(read("k"), &[1, 0])])
        },
        Scope {
            name: "two-clients-everything",
            description: "Two clients issue a conflicting put, a delete and a read, each with a retry, over a change of leader and a restart.",
            default: false,
            ..two_clients(delete(&[0, 1]), vec![conflict(), item(read("k"), &[1, 0])])
        },
        Scope {
            elections: vec![1, 0, 0],
            restarting: vec![0, 1],
            slots: 5,
            timers: quick,
            clients: vec![writer(1, 1)],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            losses: Losses::Third,
            progress: majorities(),
            small: true,
            ..base("refusals", "The deadline of a request passes before or after the node forwards the request.")
        },
        Scope {
            slots: 5,
            timers: quick,
            prefix: vec![elect(), SetupStep::Admit(3)],
            clients: vec![script([session(0), command(1, "a", &[1, 1])])],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered],
            losses: Losses::Third,
            small: true,
            elections: vec![0, 0, 0],
            restarting: vec![0, 1],
            ..base("superseded", "A client tries again at the same node, and deadlines may pass.")
        },
        Scope {
            slots: 5,
            options: Options { pre_vote: true, ..options() },
            timers: Timers { resend: true, ..CORE },
            prefix: vec![elect_without(0, &[2])],
            clients: vec![script([command(1, "a", &[2]), read_at(2)])],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            losses: Losses::Chain,
            progress: vec![Links::chain(&[0, 1, 2]), Links::chain(&[0, 2, 1]), Links::among(&[1, 2])],
            small: true,
            ..trio("forwarding", "A node that does not hear the leader forwards its requests through another node.")
                .with_restart(&[0, 1, 2])
        },
    ]
}
