//! Small scopes for cases that the others leave out: a single node with pre-votes, operations that
//! exceed the size limit of a message, sessions that end while a request waits, and five nodes.

use super::{CORE, command, elect, for_leader, item, options, put};
use crate::rules::properties::participants::{Client, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{
    admit_in_vain, elect_without, pair, quiet, read_at, script, session, solo, stranger, trio, writer,
};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let alone = |name, description| Scope { progress: vec![Links::among(&[0])], ..solo(name, description) };
    let two_operations = |name, description| Scope {
        replicas: 2,
        elections: vec![1, 0],
        slots: 3,
        overfull: false,
        clients: vec![Client::Source(vec![for_leader(0, &[1, 2])])],
        witnesses: vec![Witness::Chosen],
        progress: vec![Links::among(&[0, 1])],
        small: true,
        ..quiet(name, description)
    };
    let long = "v".repeat(200);
    vec![
        Scope {
            elections: vec![2],
            prefix: vec![],
            options: Options { pre_vote: true, ..options() },
            clients: vec![script([command(1, "a", &[0]), read_at(0)])],
            small: true,
            ..alone(
                "alone-with-pre-vote",
                "A single node begins a ballot, though no other node can grant it a pre-vote.",
            )
            .with_restart(&[0])
        },
        // An operation takes 90 bytes.
        Scope {
            options: Options {
                window: 4,
                batch_max: 3,
                bytes_max: 80,
                window_bytes_max: 80,
                requests_max: 5,
                ..options()
            },
            ..two_operations(
                "larger-than-allowed",
                "Each operation is larger than an entry should be, and is proposed alone.",
            )
        },
        Scope {
            options: Options { window: 2, pipeline: 2, bytes_max: 100, ..options() },
            timers: Timers { resend: true, ..CORE },
            ..two_operations("sent-again", "Two entries are undecided, and only one of them is sent again at a time.")
        },
        Scope {
            options: Options { batch_max: 3, bytes_max: 320, requests_max: 4, ..options() },
            clients: (1..=3).map(|tag| script([command(tag, &long, &[0])])).collect(),
            ..alone("long-values", "Two of three long values are more than one entry holds.")
        },
        Scope {
            clients: vec![writer(1, 0), writer(2, 0), script([read_at(0)])],
            ..alone("read-behind-window", "A read arrives while the leader's window is full.")
        },
        Scope {
            sessions: (2, 4),
            clients: vec![script([session(0), command(1, "a", &[0])]), script([session(0)])],
            small: true,
            ..alone("session-lost", "A client's session is evicted while the client uses it.")
        },
        Scope {
            slots: 8,
            sessions: (2, 4),
            clients: vec![writer(1, 0), writer(2, 0), stranger(1, 3, 0), stranger(3, 4, 0)],
            ..alone(
                "strangers-ahead",
                "Clients name a node's own session, with numbers that the node has used or will use.",
            )
        },
        Scope {
            sessions: (1, 2),
            timers: Timers { resend: true, ..CORE },
            prefix: vec![
                elect(),
                SetupStep::Admit(2),
                SetupStep::Admit(4),
                admit_in_vain(3, &[0]),
                SetupStep::Admit(2),
            ],
            clients: vec![
                script([command(1, "x", &[1]), item(Want::Command(put(2, "j", "b", None)), &[1])]),
                script([read_at(1)]),
                script([session(0), command(3, "c", &[0])]),
                script([read_at(1)]),
            ],
            witnesses: vec![Witness::ReadAnswered],
            ..pair("read-over-lost-session", "A read waits while its node's session ends, and another read follows.")
        },
        Scope {
            replicas: 5,
            elections: vec![0, 0, 1, 0, 0],
            slots: 5,
            rounds: 1,
            prefix: vec![elect(), SetupStep::Admit(5)],
            losses: Losses::Sides,
            clients: vec![script([session(0), command(1, "a", &[2])]), script([read_at(0)])],
            witnesses: vec![Witness::CommandDone],
            ..quiet(
                "deposed-read-of-five",
                "Two of five replicas still follow the old leader, and a client reads there.",
            )
        },
        Scope {
            slots: 5,
            prefix: vec![elect(), SetupStep::Admit(2)],
            clients: vec![script([command(1, "a", &[1]), command(4, "d", &[1])]), writer(2, 1), stranger(1, 3, 1)],
            ..pair(
                "overtaken-beside-a-stranger",
                "Two requests of a node are applied in any order, while a client names the node's session.",
            )
        },
        Scope {
            options: Options { horizon: 1, ..options() },
            elections: vec![0, 0, 1],
            slots: 3,
            prefix: vec![elect_without(0, &[2]), SetupStep::AdmitWithout(3, vec![2])],
            clients: vec![script([session(0), command(1, "a", &[0])]), Client::Source(vec![for_leader(2, &[9])])],
            witnesses: vec![Witness::AllApplied],
            ..quiet(
                "new-value-beyond-horizon",
                "A candidate that is too far behind has an operation of its own to propose.",
            )
        },
        Scope {
            slots: 1,
            rounds: 3,
            options: Options { requests_max: 1, ..options() },
            clients: vec![script([read_at(0)]), script([read_at(1)]), script([read_at(2)])],
            witnesses: vec![Witness::ReadAnswered],
            ..trio("reads-full", "More reads wait for a round than the leader accepts.")
        },
    ]
}
