//! Scopes about requests that come too late, too early, or where there is no room for them.

use super::{base, command, elect, item, options, put, read};
use crate::properties::audit::Tagged;
use crate::properties::participants::{Client, Want};
use crate::properties::progress::Links;
use crate::scopes::Scope;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use paxos_model::replica::Options;
use paxos_model::replica::message::{OperationId, SessionId};

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let alone = |name, description| Scope {
        replicas: 1,
        elections: vec![0],
        restarts: Some(0),
        restarting: vec![],
        prefix: vec![elect(), Play::Admit(1)],
        witnesses: vec![Witness::CommandDone, Witness::ScriptDone],
        ..base(name, description)
    };
    let other: Tagged = put(3, "k", "c", None);
    let ahead = OperationId { session: SessionId { slot: 1, position: 0 }, sequence: 3 };
    let wants = |want| Client::Script(vec![item(want, &[0])]);
    vec![
        Scope {
            slots: 6,
            sessions: (3, 2),
            clients: vec![
                Client::Script(vec![item(Want::Session, &[0]), command(1, "a", &[0, 0]), command(2, "b", &[0])]),
                Client::Script(vec![item(Want::Named(ahead, other), &[0])]),
            ],
            progress: vec![Links::among(&[0])],
            ..alone(
                "late-and-early",
                "One attempt arrives after its operation was acknowledged, and another operation is too far ahead in its session.",
            )
        },
        Scope {
            slots: 6,
            sessions: (1, 1),
            prefix: vec![elect()],
            clients: vec![
                wants(Want::Session),
                Client::Script(vec![command(1, "a", &[0])]),
                Client::Script(vec![command(2, "b", &[0])]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            progress: vec![Links::among(&[0])],
            ..alone("waiting-for-a-number", "A node's own session ends while a request waits for a number in it.")
        },
        Scope {
            slots: 2,
            elections: vec![1],
            prefix: vec![],
            options: Options { requests_max: 1, ..options() },
            clients: vec![wants(read("k")), wants(read("k")), wants(Want::Command(put(1, "k", "a", None)))],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Refused],
            progress: vec![Links::among(&[0])],
            ..alone("busy", "A node has capacity for one request, and refuses the others.")
        },
        Scope {
            slots: 6,
            options: Options { requests_max: 1, ..options() },
            clients: vec![
                Client::Script(vec![item(Want::Session, &[0]), command(1, "a", &[0, 0])]),
                Client::Script(vec![command(2, "b", &[0])]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered, Witness::Refused],
            small: true,
            ..alone(
                "retry-at-a-full-node",
                "A client tries again at a node that has no capacity for a further request.",
            )
        },
    ]
}
