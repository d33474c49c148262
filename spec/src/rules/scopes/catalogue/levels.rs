//! Scopes that check how a cluster enables new features (raises its *feature level*), changes its
//! replicated settings, and transfers leadership.
//!
//! Clients of these scopes send their operations as `Forward` messages in a session that is already
//! open. The network may deliver these messages any number of times, so the scopes cover retries
//! without needing a client timer.

use super::snapshots::snapshot_every_slot;
use super::{CORE, elect, item, put};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{Client, Msg, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{raise_level, script, session, trio, writer};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;
use std::sync::Arc;

/// The ID of the first client. Its session is opened in slot 1, after the session of the node that
/// it contacts.
const CLIENT: usize = 3;
const SESSION: SessionId = SessionId { slot: 1, position: 0 };

/// Returns the settings that the raise of the level installs: the options, plus the scope's session
/// limits.
fn settings() -> Arc<Settings> {
    let configuration = Configuration { sessions_max: 4, replies_max: 7, ..Configuration::of_voters(3) };
    Arc::new(Settings::of_file(&configuration, &snapshot_every_slot()))
}

/// A `Forward` message that gives `node` the operations `acts` to propose, if it leads. They belong
/// to the first client's session, with sequence numbers from `first` on.
pub(super) fn acts(node: usize, first: u64, acts: Vec<Act<Tagged>>) -> (Id, Msg) {
    let operation = |(sequence, act)| {
        let id = OperationId { session: SESSION, sequence };
        Operation::InSession { id, by_node: false, acknowledged_below: 1, act }
    };
    (Id::from(node), Message::Forward { operations: (first..).zip(acts).map(operation).collect(), relayed: true })
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    // Node 0 leads, and a client has a session.
    let begun = || Scope {
        slots: 4,
        options: snapshot_every_slot(),
        prefix: vec![elect(), SetupStep::Admit(CLIENT)],
        witnesses: vec![Witness::AllApplied],
        ..trio("", "")
    };
    let raise = || Act::RaiseLevel(settings());
    // The settings date from slot 3 until a node registers.
    let register = || {
        let registration = Registration { rpc: "a:1".into(), ..Registration::default() };
        Act::Register { based_on: 3, node: 1.into(), registration: registration.into() }
    };
    // `raised` is a client with two requests: open a session, then raise the feature level to 1.
    // `raising` is the script that carries them out. The leader drops the first attempt to raise
    // the level, and asks the members which level they support. So the script fires the resend
    // timer, which submits the operation to the leader again.
    let raised = || script([session(0), item(Want::RaiseLevel(settings()), &[0])]);
    let raising = || raise_level(CLIENT, 3);
    let changes = vec![
        register(),
        register(),
        Act::ChangeSettings(vec![Change::SnapshotEvery(2), Change::SessionsMax(1)]),
        Act::ChangeSettings(vec![Change::Window(0)]),
        Act::ChangeSettings(vec![Change::RepliesMax(1)]),
        raise(),
    ];
    let raise_to_level_2 = Act::RaiseLevel(Settings { level: 2, ..Settings::clone(&settings()) }.into());
    let hand_over = || Client::Source(vec![(0.into(), Message::HandOver { to: None })]);
    vec![
        Scope {
            name: "level-raised",
            description: "The feature level is raised over a change of the leader and a restart, with a snapshot after each slot.",
            elections: vec![0, 1, 0],
            overfull: false,
            slots: 3,
            clients: vec![
                script([session(0)]),
                Client::Source(vec![acts(0, 1, vec![raise()]), acts(1, 1, vec![raise()])]),
            ],
            ..begun().with_restart(&[0, 2])
        },
        Scope {
            name: "level-not-supported",
            description: "A member runs the previous release, and the feature level is not raised.",
            old: vec![2],
            clients: vec![
                script([session(0)]),
                Client::Source(vec![acts(0, 1, vec![raise(), Act::Apply(put(1, "k", "a", None))])]),
                hand_over(),
            ],
            ..begun()
        },
        // Each node has other limits in its file. From level 1 on that makes no difference.
        Scope {
            name: "settings-changed",
            description: "A member registers, settings are changed in the log, wrong changes are refused, and the level is raised a second time.",
            slots: 9,
            losses: Losses::Third,
            options: Options { window: 2, ..snapshot_every_slot() },
            differing: vec![
                (1, Options { snapshot_every: 4, window: 3, ..snapshot_every_slot() }),
                (2, Options { snapshot_every: 2, ..snapshot_every_slot() }),
            ],
            prefix: raising(),
            clients: vec![raised(), Client::Source(vec![acts(0, 2, changes)])],
            ..begun().with_restart(&[1])
        },
        // Node 2 has reported that it supports the level, and was then restarted with the previous
        // release.
        Scope {
            name: "level-unknown",
            description: "A member goes back to the previous release while the feature level is raised, and applies nothing of it.",
            downgraded: vec![2],
            prefix: vec![
                elect(),
                SetupStep::Admit(CLIENT),
                SetupStep::Admit(CLIENT).so_that(Goal::Unanswered(CLIENT)),
                SetupStep::Restart(2),
            ],
            witnesses: vec![Witness::Truncated],
            clients: vec![raised(), Client::Source(vec![acts(0, 2, vec![raise()])])],
            ..begun()
        },
        // Node 2 never confirms, so the client's script ends only if the raise does not wait for
        // it. Losing its messages covers a member that is down, or that the handshake refuses.
        Scope {
            name: "level-raised-by-a-quorum",
            description: "A quorum raises the feature level to the lowest that serves, and no further, while a member is down or runs an old release.",
            level: 2,
            lowest_level: 1,
            old: vec![2],
            elections: vec![0, 1, 0],
            overfull: false,
            clients: vec![raised(), Client::Source(vec![acts(0, 2, vec![raise_to_level_2])])],
            witnesses: vec![Witness::ScriptDone],
            progress: vec![Links::among(&[0, 1])],
            ..begun()
        },
        Scope {
            name: "level-in-a-snapshot",
            description: "A node that was cut off while the feature level was raised learns of it from a snapshot, item by item.",
            slots: 5,
            elections: vec![0, 1, 0],
            options: Options { bytes_max: 1, ..snapshot_every_slot() },
            // Node 2 has supported the level, and was then cut off.
            prefix: vec![
                elect(),
                SetupStep::Admit(CLIENT),
                SetupStep::Admit(CLIENT).so_that(Goal::Unanswered(CLIENT)),
                SetupStep::FireWithout(0, Timer::Resend, vec![2]).so_that(Goal::Served(CLIENT)),
                SetupStep::AdmitUnheard(CLIENT + 1, vec![2]),
            ],
            clients: vec![raised(), writer(1, 0)],
            witnesses: vec![Witness::AllApplied, Witness::Installed],
            ..begun().with_restart(&[2])
        },
        Scope {
            name: "states-compared",
            description: "The leader compares the states of all nodes while a client writes.",
            timers: Timers { resend: true, ..CORE },
            prefix: raising(),
            clients: vec![raised(), writer(1, 0)],
            ..begun()
        },
        Scope {
            name: "handed-over",
            description: "A leader hands over to another node while a client writes.",
            slots: 5,
            elections: vec![0, 1, 0],
            prefix: raising(),
            clients: vec![raised(), hand_over(), writer(1, 0)],
            witnesses: vec![Witness::CommandDone],
            progress: vec![Links::among(&[0, 1])],
            losses: Losses::Third,
            ..begun()
        },
    ]
}
