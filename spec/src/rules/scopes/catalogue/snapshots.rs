//! Scopes that check snapshots and log truncation. They cover:
//!
//! - taking a snapshot and truncating the log, as often as after every slot;
//! - sending a snapshot in chunks to a node that is behind, while nodes restart, the leader changes
//!   and writes go on;
//! - answering a client whose operation reaches its node in a snapshot, and not as a log entry.

use super::decisions::successive_leaders;
use super::{CORE, base, command, elect, for_leader, item, majorities, one_operation_each, options, put};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{Client, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{elect_without, pair, quiet, script, session, trio, writer};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::Options;

/// Returns options with which a node takes a snapshot after each slot, and truncates all of the log
/// before it.
pub(super) fn snapshot_every_slot() -> Options {
    Options { snapshot_every: 1, ..options() }
}

/// Returns the options of [`snapshot_every_slot`], with one item in each chunk of a snapshot.
fn one_item_per_chunk() -> Options {
    Options { bytes_max: 1, ..snapshot_every_slot() }
}

/// A command with two puts of long values. In the scope that uses it, both its log entry and its
/// reply exceed the size limit of a message, `bytes_max`.
fn two_long_writes(tag: u8) -> Tagged {
    let put = |letter: &str| Put { key: "k".into(), val: letter.repeat(LONG).as_str().into(), ver: None };
    Tagged { tag, command: Command::Write { puts: vec![put("x"), put("y")], atomic: false } }
}

/// The length of a long value, in bytes.
const LONG: usize = 1000;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let in_session = |node: usize| script([session(node), command(1, "a", &[node])]);
    // Node 2 was cut off while the others opened a session, carried out a command in it, and
    // truncated the two log slots that held these operations. When the exploration begins, their
    // heartbeats reach node 2.
    let lagging = |name, description| Scope {
        slots: 3,
        options: one_item_per_chunk(),
        prefix: vec![elect_without(0, &[2]), SetupStep::AdmitWithout(3, vec![2]), SetupStep::AdmitUnheard(3, vec![2])],
        clients: vec![in_session(0)],
        witnesses: vec![Witness::AllApplied, Witness::Installed],
        ..trio(name, description)
    };
    // Like `lagging`, but node 1 leads when the exploration begins.
    let other_leader = |name, description| {
        let mut scope = lagging(name, description);
        scope.prefix.push(elect_without(1, &[2]));
        scope
    };
    // The operation of a client of node 2 is done, but node 2 has not heard of it.
    let waits = |name, description| Scope {
        elections: vec![0, 0, 0],
        slots: 4,
        options: snapshot_every_slot(),
        witnesses: vec![Witness::Installed],
        ..quiet(name, description)
    };
    let truncating = |name, description| Scope {
        options: snapshot_every_slot(),
        witnesses: vec![Witness::Chosen, Witness::Truncated, Witness::Installed],
        ..successive_leaders(name, description)
    };
    let tail = |name, description| Scope {
        slots: 3,
        losses: Losses::Third,
        witnesses: vec![Witness::Chosen, Witness::Truncated],
        ..successive_leaders(name, description)
    };
    vec![
        truncating(
            "truncated",
            "Two leaders follow each other in one slot, each node truncates it after a snapshot, and a node restarts.",
        )
        .with_restart(&[0, 1, 2]),
        Scope {
            default: false,
            elections: vec![1, 1, 0],
            overfull: false,
            options: snapshot_every_slot(),
            clients: vec![one_operation_each(&[0, 1])],
            witnesses: vec![Witness::Chosen, Witness::Truncated, Witness::Installed],
            ..base(
                "truncated-everywhere",
                "Two nodes compete for one slot, each node truncates it after a snapshot, and nodes restart at any point.",
            )
        },
        Scope {
            default: false,
            slots: 2,
            ..truncating(
                "truncated-twice",
                "Two leaders follow each other over two slots, with a snapshot after each slot.",
            )
        },
        Scope {
            elections: vec![0, 1, 0],
            ..lagging(
                "snapshot-interrupted",
                "A replica that was cut off receives a snapshot item by item, over a change of leader and a restart.",
            )
            .with_restart(&[0, 1, 2])
        },
        Scope {
            progress: vec![Links::among(&[0, 2])],
            timers: Timers { resend: true, ..CORE },
            ..lagging(
                "snapshot-resent",
                "A replica that was cut off receives a snapshot item by item, and its sender may give up for a while.",
            )
        },
        Scope {
            timers: Timers { resend: true, ..CORE },
            slots: 4,
            learners: vec![2],
            options: Options { bytes_max: 150, ..snapshot_every_slot() },
            clients: vec![in_session(0), Client::Source(vec![for_leader(0, &[2])])],
            progress: vec![Links::among(&[0, 1, 2])],
            ..lagging(
                "snapshot-begun-anew",
                "A replica has begun to receive a snapshot that no other node has any longer.",
            )
        },
        Scope {
            elections: vec![0, 1, 0],
            ..lagging("snapshot-other-sender", "The leader changes while a replica receives a snapshot item by item.")
        },
        Scope {
            timers: Timers { resend: true, ..CORE },
            options: Options { patience: 2, source_patience: 3, bytes_max: 150, ..snapshot_every_slot() },
            ..other_leader(
                "snapshot-asked-again",
                "The leader changes, and the receiver of a snapshot asks the old sender for the rest.",
            )
        },
        // Like the previous scope, with one more try before a replica gives up. This triples the
        // number of states.
        Scope {
            timers: Timers { resend: true, ..CORE },
            options: Options { patience: 3, source_patience: 3, bytes_max: 150, ..snapshot_every_slot() },
            default: false,
            ..other_leader(
                "snapshot-asked-longer",
                "The leader changes, and the receiver of a snapshot asks the old sender for the rest once more.",
            )
        },
        Scope {
            slots: 4,
            options: Options { bytes_max: 150, ..snapshot_every_slot() },
            clients: vec![in_session(0), Client::Source(vec![for_leader(1, &[2])])],
            progress: vec![Links::among(&[1, 2])],
            ..other_leader(
                "snapshot-later-elsewhere",
                "The leader changes, and the new one has a later snapshot than the old one is sending.",
            )
            .with_restart(&[2])
        },
        Scope {
            elections: vec![0, 0, 1],
            options: Options { pre_vote: true, ..one_item_per_chunk() },
            progress: majorities(),
            ..lagging(
                "snapshot-for-candidate",
                "A replica wants to lead, but lacks slots that the others have truncated.",
            )
        },
        Scope {
            slots: 4,
            clients: vec![in_session(0), writer(2, 0)],
            ..lagging("snapshot-under-writes", "A snapshot is sent while writes go on and further snapshots are taken.")
        },
        Scope {
            slots: 4,
            options: Options { kept_bytes: 1, ..one_item_per_chunk() },
            clients: vec![in_session(0), writer(2, 0)],
            ..lagging(
                "snapshot-left-behind",
                "A snapshot is sent while clients write more than is kept for its receiver, or less.",
            )
        },
        Scope {
            slots: 4,
            options: Options { snapshot_every: 2, kept_bytes: 1, bytes_max: 150, ..options() },
            clients: vec![in_session(0), Client::Source(vec![for_leader(0, &[2])])],
            ..lagging("snapshot-and-on", "A snapshot is sent, and then the log after it, while writes go on.")
        },
        Scope {
            elections: vec![0, 0, 1],
            clients: vec![script([session(0), command(1, "a", &[0, 2])])],
            options: snapshot_every_slot(),
            prefix: vec![
                elect_without(0, &[2]),
                SetupStep::AdmitWithout(3, vec![2]),
                SetupStep::AdmitUnheard(3, vec![2, 3]),
            ],
            witnesses: vec![Witness::CommandDone, Witness::RetryAnswered, Witness::Installed],
            ..lagging(
                "session-in-snapshot",
                "A client tries again at a node that has received the answer in a snapshot.",
            )
        },
        Scope {
            progress: vec![Links::among(&[0, 1]), Links::among(&[0, 1, 2])],
            witnesses: vec![Witness::Chosen, Witness::Installed],
            ..truncating("leader-behind-truncated", "A leader lacks slots that the others have decided and truncated.")
        },
        Scope {
            slots: 3,
            options: one_item_per_chunk(),
            prefix: vec![elect_without(0, &[2]), SetupStep::Admit(3)],
            clients: vec![script([session(0)]), one_operation_each(&[0])],
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::Chosen, Witness::Installed],
            ..successive_leaders(
                "leader-behind-in-chunks",
                "A leader receives a snapshot item by item, and an item is lost.",
            )
        },
        Scope {
            slots: 2,
            losses: Losses::HeartbeatsToThird,
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(1, &[2, 3])])],
            witnesses: vec![Witness::Chosen, Witness::Installed],
            ..truncating(
                "leader-further-behind",
                "A leader lacks slots, and the others decide and truncate more while it catches up.",
            )
        },
        Scope {
            learners: vec![2],
            prefix: vec![elect(), SetupStep::AdmitUnheard(3, vec![2])],
            clients: vec![in_session(2)],
            ..waits(
                "opening-past-a-snapshot",
                "A node receives a snapshot that covers the slot in which its own session was opened.",
            )
        },
        Scope {
            prefix: vec![elect(), SetupStep::Admit(3), SetupStep::AdmitUnheard(3, vec![2])],
            clients: vec![in_session(2)],
            witnesses: vec![Witness::CommandDone, Witness::Installed],
            ..waits(
                "answer-past-a-snapshot",
                "A node receives a snapshot that covers the slot of an operation for which its client waits.",
            )
        },
        Scope {
            timers: Timers { resend: true, ..CORE },
            learners: vec![2],
            options: Options { snapshot_every: 5, ..options() },
            sessions: (1, 2),
            slots: 6,
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::AdmitUnheard(3, vec![2]),
                SetupStep::AdmitUnheard(4, vec![2]),
            ],
            clients: vec![
                script([command(1, "a", &[2]), item(Want::Command(put(2, "j", "b", None)), &[2])]),
                script([session(0)]),
            ],
            ..waits(
                "session-lost-past-a-snapshot",
                "A node receives a snapshot that covers the slots in which its own session was opened and evicted.",
            )
        },
        Scope {
            options: Options { snapshot_every: 2, tail: 1, window: 2, ..options() },
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2, 3]), for_leader(1, &[4])])],
            ..tail("tail", "A snapshot is taken after every second slot, and one slot of the log before it is kept.")
        },
        // An operation takes 90 bytes.
        Scope {
            options: Options { tail: 9, tail_bytes: 100, ..snapshot_every_slot() },
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2, 3])])],
            ..tail(
                "tail-in-bytes",
                "A snapshot is taken after every slot, and the log before it is kept up to a number of bytes.",
            )
        },
        // Node 0 leads alone, and learners receive its snapshots.
        Scope {
            slots: 3,
            learners: vec![1],
            // A reply to two long writes is larger, and all other items together are smaller.
            options: Options { snapshot_every: 3, batch_max: 2, bytes_max: 3 * LONG / 2, ..options() },
            clients: vec![script([item(Want::Command(two_long_writes(1)), &[0])]), writer(2, 0)],
            witnesses: vec![Witness::CommandDone, Witness::Installed],
            ..pair(
                "replies-cut",
                "A snapshot is split into chunks between two replies of one session, and one of them is to two writes.",
            )
        },
        Scope {
            slots: 3,
            learners: vec![1],
            options: Options { tail: 1, ..snapshot_every_slot() },
            differing: vec![(1, Options { snapshot_every: 4, ..snapshot_every_slot() })],
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2, 3])])],
            witnesses: vec![Witness::Chosen, Witness::AllApplied, Witness::Installed],
            ..pair(
                "snapshots-at-other-slots",
                "A node receives snapshots of slots at which it takes none itself, also after it has passed them.",
            )
        },
        // Node 2 waits for two operations that are done, and has not heard of them.
        Scope {
            slots: 5,
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::AdmitUnheard(3, vec![2]),
                SetupStep::AdmitUnheard(4, vec![2]),
            ],
            clients: vec![script([command(1, "a", &[2]), command(2, "b", &[2])]), writer(3, 2)],
            witnesses: vec![Witness::CommandDone, Witness::ScriptDone, Witness::Installed],
            ..waits(
                "two-answers-past-a-snapshot",
                "A node receives a snapshot that covers the slots of two operations for which its clients wait.",
            )
        },
    ]
}
