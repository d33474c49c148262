//! Scopes about applying the log: sessions, the sequence numbers of their operations, and every
//! kind of command.

use super::{CORE, base, command, elect, item, options, put, read};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{Client, Msg, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{
    admit_in_vain, elect_without, lose_election, pair, quiet, read_at, script, session, solo, stranger, trio, writer,
};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::kv::{Command, Put, Query, VERSION_MAX};
use paxos_consensus::replica::message::{Act, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;

/// A client that sends every kind of command once, and receives every kind of answer. Its script
/// covers version conflicts, a delete, garbage collection of tombstones, the highest version
/// number, and listing keys.
fn every_command_client() -> Client {
    let put_ver = |tag, key: &str, val: &str, ver| Want::Command(put(tag, key, val, ver));
    let collect = |tag, keep| Want::Command(Tagged { tag, command: Command::Collect { keep } });
    let keys = |start: &str, limit| Want::Read(Query::Keys { prefix: "".into(), start: start.into(), limit });
    let all_or_nothing = |tag, puts: &[(&str, &str, Option<u64>)]| {
        let puts =
            puts.iter().map(|(key, val, ver)| Put { key: (*key).into(), val: (*val).into(), ver: *ver }).collect();
        Want::Command(Tagged { tag, command: Command::Write { puts, atomic: true } })
    };
    let wants = [
        put_ver(1, "a", "x", None),
        put_ver(2, "b", "y", Some(5)),
        put_ver(3, "a", "", None),
        put_ver(4, "c", "z", Some(1)),
        put_ver(5, "b", "", Some(6)),
        all_or_nothing(6, &[("c", "w", None), ("a", "u", Some(2))]),
        read("c"),
        keys("", 9),
        collect(7, 1),
        read("a"),
        put_ver(8, "d", "q", Some(2)),
        put_ver(9, "d", "q", None),
        put_ver(10, "b", "n", None),
        put_ver(11, "m", "", Some(VERSION_MAX)),
        put_ver(12, "m", "l", None),
        put_ver(15, "n", "v", Some(VERSION_MAX)),
        put_ver(16, "n", "", None),
        collect(13, 0),
        read("b"),
        read("e"),
        keys("c", 1),
        put_ver(14, "e", "h", Some(VERSION_MAX + 1)),
    ];
    Client::Script(wants.into_iter().map(|want| item(want, &[0])).collect())
}

/// A `Forward` message that brings a client's put to node 0, as if another node had relayed it.
///
/// `slot` identifies the client's session: it is the slot in which the session was opened.
/// `sequence` numbers the put within that session. The client has received the answers for all
/// sequence numbers below `acknowledged_below`.
fn relayed_put(slot: u64, sequence: u64, acknowledged_below: u64, tag: u8) -> (Id, Msg) {
    let id = OperationId { session: SessionId { slot, position: 0 }, sequence };
    let act = Act::Apply(put(tag, &format!("k{tag}"), "v", None));
    let operation = Operation::InSession { id, by_node: false, acknowledged_below, act };
    (Id::from(0), Message::Forward { operations: [operation].into(), relayed: true })
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let numbered = [(1, 1), (2, 1), (3, 2), (5, 3)].map(|(tag, below): (u8, _)| relayed_put(1, tag.into(), below, tag));
    // The opening of another session. If only one session may be open, it evicts that of node 1.
    let other = Operation::Open { node: Id::from(0), incarnation: 1 };
    vec![
        Scope {
            slots: 20,
            rounds: 9,
            clients: vec![every_command_client()],
            witnesses: vec![Witness::CommandDone, Witness::Conflict, Witness::ReadAnswered],
            small: true,
            ..solo("commands", "One replica carries out every kind of command and query.")
        },
        Scope {
            sessions: (3, 2),
            prefix: vec![elect(), SetupStep::Admit(1)],
            clients: vec![script([session(0)]), Client::Source(numbered.into())],
            witnesses: vec![],
            ..solo(
                "numbers",
                "Operations of a session arrive out of order, twice, after they were acknowledged, and too far ahead.",
            )
        },
        Scope {
            slots: 5,
            clients: vec![writer(1, 0), stranger(1, 2, 0), Client::Source(vec![relayed_put(0, 1, 1, 3)])],
            ..solo("strangers", "Clients name a node's own session in their operations.")
        },
        Scope {
            sessions: (2, 4),
            options: Options { batch_max: 2, ..options() },
            clients: vec![script([session(0), command(1, "a", &[0])]), script([session(0), command(2, "b", &[0])])],
            ..solo(
                "sessions-in-a-batch",
                "One entry opens two sessions, and the node's own session is evicted for them.",
            )
        },
        Scope {
            slots: 4,
            // Two operations do not fit into one message.
            options: Options { bytes_max: 100, ..options() },
            clients: vec![writer(1, 1), writer(2, 1)],
            progress: vec![Links::among(&[0, 1])],
            ..pair("overtaken", "A node forwards two requests one after the other, and they are applied in any order.")
        },
        Scope {
            slots: 4,
            // Two operations do not fit into one message.
            options: Options { bytes_max: 100, ..options() },
            timers: Timers { resend: true, deadline: true, ..CORE },
            prefix: vec![elect(), SetupStep::Admit(2), lose_election(1, &[0])],
            clients: vec![script([command(1, "a", &[1]), command(2, "b", &[1])]), writer(3, 1)],
            progress: vec![Links::among(&[0, 1])],
            ..pair(
                "handed-on-in-part",
                "Two requests wait at a node that knows no leader, and one of them is forwarded at a time.",
            )
        },
        Scope {
            slots: 5,
            sessions: (1, 2),
            clients: vec![
                Client::Source(vec![(Id::from(0), Message::Forward { operations: [other].into(), relayed: true })]),
                script([command(1, "a", &[1]), command(2, "b", &[1])]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            progress: vec![Links::among(&[0, 1])],
            ..pair(
                "follower-session-lost",
                "A follower's own session is evicted, and the follower may open it twice without a restart.",
            )
        },
        Scope {
            slots: 2,
            rounds: 1,
            clients: vec![writer(1, 1), writer(2, 1), script([read_at(0)])],
            witnesses: vec![Witness::ReadAnswered],
            ..pair(
                "two-lives",
                "A node opens a session before and after a restart, and either opening may be applied first.",
            )
            .with_restart(&[1])
        },
        Scope {
            elections: vec![0, 0, 1],
            slots: 6,
            options: Options { window: 2, ..options() },
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::Admit(4),
                admit_in_vain(3, &[1, 2]),
                admit_in_vain(4, &[1, 2]),
                SetupStep::Fire(4, Timer::Resend),
                elect_without(1, &[0]),
                SetupStep::AdmitWithout(4, vec![0]),
            ],
            clients: vec![script([session(0), command(1, "a", &[0])]), script([session(0), command(2, "b", &[0, 1])])],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered],
            restarts: Some(1),
            ..base("twice-in-the-log", "Two leaders propose the same operation in different slots.")
        },
        Scope {
            elections: vec![1, 1, 0],
            slots: 4,
            options: Options { window: 2, ..options() },
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                admit_in_vain(3, &[1, 2]),
                SetupStep::Fire(0, Timer::Deadline(1)),
                admit_in_vain(4, &[1, 2]),
            ],
            clients: vec![script([session(1), command(1, "a", &[0])]), writer(2, 0)],
            losses: Losses::Chain,
            ..quiet("opened-twice", "Two leaders propose the same opening of a node's session in different slots.")
        },
        Scope {
            slots: 12,
            options: Options { requests_max: 2, ..options() },
            sessions: (2, 1),
            clients: vec![
                script([session(0), command(1, "a", &[0, 0]), item(Want::Expire(None), &[0])]),
                script([command(2, "b", &[0]), session(0)]),
                writer(3, 0),
            ],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            ..solo("limits", "One replica reaches its limits of requests, sessions and replies.")
        },
        Scope {
            slots: 12,
            prefix: vec![elect(), SetupStep::Admit(1)],
            clients: vec![
                script([session(0), command(1, "a", &[0, 0])]),
                script([session(0), command(2, "b", &[0]), item(Want::ExpireUnused(3), &[0])]),
            ],
            small: true,
            ..solo("unused-sessions", "Sessions that were not used for long are ended, and those in use stay open.")
                .with_restart(&[0])
        },
        Scope {
            sessions: (5, 4),
            prefix: vec![elect(), SetupStep::Admit(1), SetupStep::Admit(2)],
            clients: vec![
                script([session(0)]),
                script([session(0)]),
                script([session(0), item(Want::ExpireUnused(3), &[0])]),
            ],
            witnesses: vec![Witness::ScriptDone],
            small: true,
            ..solo("two-unused-sessions", "Two sessions that were not used for long are ended by one operation.")
        },
        Scope {
            elections: vec![1],
            slots: 7,
            sessions: (2, 4),
            prefix: vec![elect(), SetupStep::Admit(1), SetupStep::Admit(2)],
            clients: vec![script([session(0), command(1, "a", &[0])]), writer(2, 0), writer(3, 0)],
            small: true,
            ..solo(
                "full-second-life",
                "A node opens its session again after a restart, while the maximum number of sessions is open.",
            )
            .with_restart(&[0])
        },
        Scope {
            slots: 12,
            clients: vec![
                script([
                    session(0),
                    item(Want::Expire(Some(SessionId { slot: 0, position: 0 })), &[0]),
                    command(1, "a", &[0]),
                ]),
                writer(2, 0),
            ],
            small: true,
            ..solo("session-of-a-node", "A client tries to end the session of a node.").with_restart(&[0])
        },
        Scope {
            slots: 12,
            sessions: (1, 2),
            clients: vec![
                script([session(0)]),
                script([command(1, "a", &[0]), command(2, "b", &[0])]),
                script([read_at(0)]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            progress: vec![Links::among(&[0])],
            small: true,
            ..solo(
                "node-session-lost",
                "A node's own session is evicted for a client's, while a write and a read are under way.",
            )
        },
        Scope {
            slots: 9,
            sessions: (2, 1),
            prefix: vec![elect(), SetupStep::Admit(3)],
            clients: vec![script([session(0), command(1, "a", &[0, 1])]), script([session(0)])],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered],
            losses: Losses::Third,
            ..trio("sessions", "Sessions are opened, used by retries, and evicted.").with_restart(&[0])
        },
    ]
}
