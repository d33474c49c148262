//! Scopes about requests that arrive too late, too early, or at a node that has no capacity for
//! them.

use super::{command, elect, item, options, put};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::Want;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::Scope;
use crate::rules::scopes::blocks::{read_at, script, session, solo, writer};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::message::{OperationId, SessionId};

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let other: Tagged = put(3, "k", "c", None);
    let ahead = OperationId { session: SessionId { slot: 1, position: 0 }, sequence: 3 };
    vec![
        Scope {
            sessions: (3, 2),
            clients: vec![
                script([session(0), command(1, "a", &[0, 0]), command(2, "b", &[0])]),
                script([item(Want::Named(ahead, other), &[0])]),
            ],
            progress: vec![Links::among(&[0])],
            prefix: vec![elect(), SetupStep::Admit(1)],
            witnesses: vec![Witness::CommandDone, Witness::ScriptDone],
            ..solo(
                "late-and-early",
                "One attempt arrives after its operation was acknowledged, and another operation is too far ahead in its session.",
            )
        },
        Scope {
            sessions: (1, 1),
            clients: vec![script([session(0)]), writer(1, 0), writer(2, 0)],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            progress: vec![Links::among(&[0])],
            ..solo("waiting-for-a-number", "A node's own session ends while a request waits for a number in it.")
        },
        Scope {
            slots: 2,
            elections: vec![1],
            prefix: vec![],
            options: Options { requests_max: 1, ..options() },
            clients: vec![script([read_at(0)]), script([read_at(0)]), writer(1, 0)],
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered, Witness::Refused],
            progress: vec![Links::among(&[0])],
            ..solo("busy", "A node has capacity for one request, and refuses the others.")
        },
        Scope {
            options: Options { requests_max: 1, ..options() },
            clients: vec![script([session(0), command(1, "a", &[0, 0])]), writer(2, 0)],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered, Witness::Refused],
            small: true,
            prefix: vec![elect(), SetupStep::Admit(1)],
            ..solo("retry-at-a-full-node", "A client tries again at a node that has no capacity for a further request.")
        },
    ]
}
