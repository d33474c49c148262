//! Scopes in which the members change while the cluster serves.
//!
//! Each begins at feature level 1, with a client that has a session. This setup uses slots 0 to 2,
//! so the first membership change can be in slot 3. A change takes effect `horizon + 1` slots after
//! the slot that holds it. With a horizon of one slot, that first change takes effect at slot 5.

use super::levels::acts;
use super::{CORE, base, command, elect, item, options, put, read};
use crate::properties::participants::{Client, Msg, Want};
use crate::properties::progress::Links;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope, Timers};
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::Settings;
use paxos_model::replica::{Options, Timer};
use stateright::actor::Id;
use std::sync::Arc;

/// The first client of a scope with three nodes.
const CLIENT: usize = 3;
/// The settings since this slot are those with which the level is raised.
pub(super) const RAISED: u64 = 3;

pub(super) fn narrow() -> Options {
    Options { horizon: 1, ..options() }
}

fn settings(options: &Options, voters: &[usize], learners: &[usize]) -> Arc<Settings> {
    let members = named(voters, learners).into_iter().collect();
    let configuration = Configuration { members, sessions_max: 4, replies_max: 4 };
    Arc::new(Settings { horizon: options.horizon, ..Settings::of_file(&configuration, options) })
}

pub(super) fn named(voters: &[usize], learners: &[usize]) -> Vec<(Id, Role)> {
    let of = |nodes: &[usize], role| nodes.iter().map(move |node| (Id::from(*node), role)).collect::<Vec<_>>();
    [of(voters, Role::Voter), of(learners, Role::Learner)].concat()
}

/// Lets these nodes rule, if the settings are still those since slot `based_on`.
pub(super) fn name(based_on: u64, voters: &[usize], learners: &[usize]) -> Act<crate::properties::audit::Tagged> {
    Act::ChangeMembers { based_on, members: named(voters, learners) }
}

/// The nodes of a scope: voters, learners, and nodes that are no members yet.
pub(super) type Nodes<'a> = (&'a [usize], &'a [usize], &'a [usize]);

/// Builds a scope whose search begins with node 0 leading, at feature level 1, and with a session
/// open for the first client. `earlier` lists further requests that this client has made before the
/// search, each with the script lines that carry it out.
pub(super) fn begun(
    name: &'static str,
    description: &'static str,
    options: Options,
    (voters, learners, joining): Nodes<'_>,
    earlier: Vec<(Want, Vec<Play>)>,
    sources: Vec<(Id, Msg)>,
) -> Scope {
    let client = voters.len() + learners.len() + joining.len();
    let mut script =
        vec![item(Want::Session, &[0]), item(Want::RaiseLevel(settings(&options, voters, learners)), &[0])];
    let mut prefix = vec![elect(), Play::Admit(client), Play::Admit(client), Play::Fire(0, Timer::Resend)];
    for (want, plays) in earlier {
        script.push(item(want, &[0]));
        prefix.extend(plays);
    }
    Scope {
        replicas: client,
        learners: learners.to_vec(),
        joining: joining.to_vec(),
        options,
        elections: vec![0; client],
        restarts: Some(0),
        restarting: vec![],
        slots: 7,
        prefix,
        clients: vec![Client::Script(script), Client::Source(sources)],
        witnesses: vec![Witness::NamedRule],
        ..base(name, description)
    }
}

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let write = |tag: u8, val: &str| Act::Apply(put(tag, "k", val, None));
    let earlier = |voters: &[usize], learners: &[usize]| Want::Members(RAISED, named(voters, learners));
    vec![
        Scope {
            elections: vec![1, 1, 0],
            ..begun(
                "members-replaced",
                "Two members are replaced by a third one, while another node comes to lead.",
                narrow(),
                (&[0, 1], &[2], &[]),
                vec![],
                vec![acts(0, 2, vec![name(RAISED, &[2], &[])])],
            )
        },
        // With a window of two slots, slots 5 and 6 are open at once, with different memberships.
        Scope {
            elections: vec![1, 1],
            slots: 8,
            ..begun(
                "members-side-by-side",
                "A slot of the old members and one of the new ones are undecided together, while another node comes to lead.",
                Options { window: 2, pipeline: 2, horizon: 2, ..options() },
                (&[0], &[1], &[]),
                vec![],
                vec![acts(0, 2, vec![name(RAISED, &[1], &[])]), acts(0, 3, vec![write(1, "a")])],
            )
        },
        // Node 0 is cut off from nodes 1 and 2, which elect node 1. Node 0 still acts as leader,
        // and node 3 still follows it.
        Scope {
            default: false,
            elections: vec![0, 2, 0, 0],
            losses: Losses::FirstApart,
            slots: 6,
            ..begun(
                "members-of-two-leaders",
                "Two leaders name the same member, and both propose to it.",
                narrow(),
                (&[0, 1, 2], &[3], &[]),
                vec![],
                vec![
                    acts(0, 2, vec![name(RAISED, &[3], &[])]),
                    acts(0, 3, vec![write(1, "a")]),
                    acts(1, 2, vec![name(RAISED, &[3], &[])]),
                    acts(1, 4, vec![write(2, "b")]),
                ],
            )
        },
        // Node 0 hears no vote for its change, and node 1 takes that over. Node 0 still acts as
        // leader, and learns from node 3 that its proposal was decided.
        Scope {
            default: false,
            timers: Timers { resend: true, ..CORE },
            losses: Losses::FirstApart,
            slots: 6,
            ..begun(
                "members-of-a-deposed-leader",
                "A deposed leader learns from the new member that its change was decided, and both leaders propose.",
                narrow(),
                (&[0, 1, 2], &[3], &[]),
                vec![(
                    earlier(&[3], &[]),
                    vec![Play::AdmitUnheard(CLIENT + 1, vec![0]), Play::FireWithout(1, Timer::Election, vec![0, 3])],
                )],
                vec![acts(0, 3, vec![write(1, "a")])],
            )
        },
        Scope {
            elections: vec![0, 1, 0],
            slots: 8,
            ..begun(
                "member-unaware",
                "A node that has not heard of the new members comes to lead, while the old leader goes on with them.",
                narrow(),
                (&[0, 1, 2], &[], &[]),
                vec![(earlier(&[2], &[]), vec![Play::AdmitWithout(CLIENT, vec![1])])],
                vec![acts(0, 3, vec![write(1, "a")]), acts(1, 4, vec![write(2, "b")])],
            )
        },
        // Node 1 knows neither that node 3 was added, nor that it votes. Only these two are left.
        Scope {
            slots: 13,
            progress: vec![Links::among(&[1, 3])],
            ..begun(
                "members-unknown-to-each-other",
                "A node that was cut off and a member that it never heard of elect a leader.",
                narrow(),
                (&[0, 1, 2], &[], &[3]),
                vec![
                    (earlier(&[0, 1, 2], &[3]), vec![Play::AdmitWithout(CLIENT + 1, vec![1])]),
                    (
                        Want::Members(RAISED + 1, named(&[0, 1, 3], &[])),
                        vec![Play::AdmitWithout(CLIENT + 1, vec![1]), Play::FireWithout(0, Timer::Resend, vec![1])],
                    ),
                ],
                vec![acts(0, 4, vec![write(1, "a")])],
            )
        },
        // A leader must emerge when only nodes 1 and 3 can reach each other, despite two obstacles.
        // Node 1 missed the change that made node 3 a voter, and so never contacts node 3. And node
        // 1 alone has promised two ballots to node 2, which outbid the ballot of node 3.
        Scope {
            slots: 13,
            elections: vec![0, 0, 0, 1],
            differing: vec![(2, Options { pre_vote: false, ..narrow() })],
            progress: vec![Links::among(&[1, 3])],
            ..begun(
                "member-unknown-and-outbid",
                "A node that was cut off has promised a higher ballot than a member that it never heard of.",
                Options { pre_vote: true, ..narrow() },
                (&[0, 1, 2], &[], &[3]),
                vec![
                    (earlier(&[0, 1, 2], &[3]), vec![Play::AdmitWithout(CLIENT + 1, vec![1])]),
                    (
                        Want::Members(RAISED + 1, named(&[0, 1, 3], &[])),
                        vec![
                            Play::AdmitWithout(CLIENT + 1, vec![1]),
                            Play::FireWithout(0, Timer::Resend, vec![1]),
                            Play::FireWithout(2, Timer::Election, vec![0, 3]),
                            Play::FireWithout(2, Timer::Election, vec![0, 3]),
                        ],
                    ),
                ],
                vec![],
            )
        },
        Scope {
            elections: vec![1, 1, 0],
            slots: 8,
            ..begun(
                "members-added",
                "One member has become two, and now becomes three, while another node comes to lead.",
                narrow(),
                (&[0], &[1, 2], &[]),
                vec![(earlier(&[0, 1], &[2]), vec![Play::AdmitWithout(CLIENT, vec![])])],
                vec![acts(0, 3, vec![name(RAISED + 1, &[0, 1, 2], &[])])],
            )
        },
        // Node 0 has proposed a membership change in slot 3. Node 1 has since been elected without
        // node 0 hearing of it, and has decided that slot and the next ones. Node 3 answers a
        // heartbeat of node 0 with the decisions for slots 3 and 4. In a single step, node 0 learns
        // slot 3, promises a new ballot, and learns slot 4.
        Scope {
            elections: vec![1, 0, 0, 0],
            timers: Timers { resend: true, ..CORE },
            losses: Losses::FirstApart,
            ..begun(
                "members-amid-decisions",
                "A leader learns from one message that the members change, and what is decided after that.",
                Options { fetch_max: 2, ..narrow() },
                (&[0, 1, 2], &[3], &[]),
                vec![(
                    earlier(&[1, 2], &[0, 3]),
                    vec![Play::AdmitUnheard(CLIENT + 1, vec![0]), Play::FireWithout(1, Timer::Election, vec![0])],
                )],
                vec![],
            )
        },
        {
            let mut scope = begun(
                "removed-node-reads",
                "A node that was removed asks the leader that it knows for a read, and that one follows another.",
                narrow(),
                (&[0, 1, 2], &[], &[]),
                // The first of these is forgotten with the second.
                vec![
                    (earlier(&[0, 1], &[]), vec![Play::AdmitWithout(CLIENT, vec![])]),
                    (Want::Members(RAISED + 1, named(&[0, 1], &[])), vec![Play::AdmitWithout(CLIENT, vec![])]),
                ],
                vec![],
            );
            scope.clients.push(Client::Script(vec![item(read("k"), &[2])]));
            Scope { elections: vec![0, 1, 0], slots: 12, rounds: 1, ..scope }
        },
        Scope {
            elections: vec![1, 1, 0],
            slots: 10,
            ..begun(
                "members-removed",
                "Three members have become two, and now become one, while another node comes to lead.",
                narrow(),
                (&[0, 1, 2], &[], &[]),
                vec![(earlier(&[0, 1], &[]), vec![Play::AdmitWithout(CLIENT, vec![])])],
                vec![
                    acts(0, 3, vec![name(RAISED + 1, &[1], &[])]),
                    acts(0, 4, vec![name(RAISED + 1, &[1], &[])]),
                    acts(0, 5, vec![name(RAISED + 1, &[0, 1], &[2])]),
                ],
            )
        },
        Scope {
            elections: vec![1, 0, 0, 0],
            losses: Losses::Third,
            slots: 6,
            ..begun(
                "member-exchanged",
                "One of three members is down, and is replaced by a fourth one.",
                narrow(),
                (&[0, 1, 2], &[3], &[]),
                vec![],
                vec![acts(0, 2, vec![name(RAISED, &[0, 1, 3], &[])])],
            )
        },
        Scope {
            elections: vec![1, 1],
            slots: 6,
            clients: vec![
                Client::Script(vec![
                    item(Want::Session, &[0]),
                    item(Want::RaiseLevel(settings(&narrow(), &[0], &[1])), &[0]),
                ]),
                Client::Source(vec![acts(0, 2, vec![name(RAISED, &[1], &[])])]),
                Client::Script(vec![command(1, "a", &[1])]),
                Client::Script(vec![item(read("k"), &[0])]),
            ],
            ..begun(
                "read-at-a-removed-leader",
                "A client reads at a leader that was removed, while another one writes at its successor.",
                narrow(),
                (&[0], &[1], &[]),
                vec![],
                vec![],
            )
        },
        // Node 2 lacks slot 3, which the others have truncated.
        Scope {
            elections: vec![1, 0, 0],
            slots: 6,
            restarts: Some(1),
            restarting: vec![2],
            witnesses: vec![Witness::NamedRule, Witness::Installed],
            ..begun(
                "members-in-a-snapshot",
                "A node learns from a snapshot of members that are not in effect yet, and nodes restart.",
                Options { snapshot_every: 1, ..narrow() },
                (&[0, 1], &[2], &[]),
                vec![(Want::Command(put(1, "k", "a", None)), vec![Play::AdmitWithout(CLIENT, vec![2])])],
                vec![acts(0, 3, vec![name(RAISED, &[0], &[1, 2])])],
            )
        },
        Scope {
            elections: vec![1, 1],
            timers: Timers { resend: true, ..CORE },
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::Left],
            slots: 8,
            ..begun(
                "leader-removed",
                "A leader is replaced by another node, hands over to it, and learns that it may be switched off.",
                Options { pre_vote: true, ..narrow() },
                (&[0], &[1], &[]),
                vec![],
                vec![acts(0, 2, vec![name(RAISED, &[1], &[])])],
            )
        },
        Scope {
            elections: vec![2, 0],
            progress: vec![Links::among(&[0, 1])],
            ..begun(
                "node-joins",
                "A node that knows nobody is added as a learner, catches up, and is promoted.",
                narrow(),
                (&[0], &[], &[1]),
                vec![],
                vec![
                    acts(0, 2, vec![name(RAISED, &[0], &[1])]),
                    acts(0, 3, vec![name(RAISED + 1, &[0, 1], &[])]),
                    acts(0, 4, vec![name(RAISED, &[0, 1], &[])]),
                ],
            )
        },
    ]
}
