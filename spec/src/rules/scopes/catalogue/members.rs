//! Scopes in which the members change while the cluster serves.
//!
//! Each begins at feature level 1, with a client that has a session. This setup uses slots 0 to 2,
//! so the first membership change can be in slot 3. A change takes effect `horizon + 1` slots after
//! the slot that holds it. With a horizon of one slot, that first change takes effect at slot 5.

use super::levels::acts;
use super::{CORE, command, item, options, put};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{Client, Item, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{
    admit_in_vain, elect_without, lose_election, quiet, raise_level, read_at, script, session,
};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;
use std::sync::Arc;

/// The first client of a scope with three nodes.
const CLIENT: usize = 3;
/// The first slot of the settings that the raise of the level installs.
pub(super) const RAISED_SINCE: u64 = 3;

/// Returns options with a horizon of one slot.
pub(super) fn narrow_horizon() -> Options {
    Options { horizon: 1, ..options() }
}

/// Returns the options of [`narrow_horizon`], with pre-votes.
pub(super) fn with_pre_votes() -> Options {
    Options { pre_vote: true, ..narrow_horizon() }
}

/// Returns the script steps that carry out a promotion while the nodes in `cut` are cut off. The
/// leader drops the first attempt, and asks the learners how far they have caught up.
pub(super) fn promotion_steps(client: usize, cut: &[usize]) -> Vec<SetupStep> {
    vec![
        admit_in_vain(client, cut),
        SetupStep::FireWithout(0, Timer::Resend, cut.to_vec()).so_that(Goal::Served(client)),
    ]
}

fn settings(options: &Options, voters: &[usize], learners: &[usize]) -> Arc<Settings> {
    let members = membership(voters, learners).into_iter().collect();
    let configuration = Configuration { members, sessions_max: 4, replies_max: 4, ..Configuration::of_voters(0) };
    Arc::new(Settings { horizon: options.horizon, ..Settings::of_file(&configuration, options) })
}

pub(super) fn membership(voters: &[usize], learners: &[usize]) -> Vec<(Id, Role)> {
    let with_role = |nodes: &[usize], role| nodes.iter().map(move |node| (Id::from(*node), role)).collect::<Vec<_>>();
    [with_role(voters, Role::Voter), with_role(learners, Role::Learner)].concat()
}

/// Returns the operation that changes the membership to `voters` and `learners`. It succeeds only
/// if the settings still date from slot `based_on`.
pub(super) fn change_members(based_on: u64, voters: &[usize], learners: &[usize]) -> Act<Tagged> {
    Act::ChangeMembers { based_on, members: membership(voters, learners) }
}

/// The nodes of a scope, by their initial role.
pub(super) struct Nodes<'a> {
    pub(super) voters: &'a [usize],
    pub(super) learners: &'a [usize],
    /// The nodes that are not members yet.
    pub(super) joining: &'a [usize],
}

/// Builds a scope whose search begins with node 0 leading, at feature level 1, and with a session
/// open for the first client. The caller names it.
pub(super) fn level_1_scope(options: Options, Nodes { voters, learners, joining }: Nodes<'_>) -> Scope {
    let client = voters.len() + learners.len() + joining.len();
    let raise = item(Want::RaiseLevel(settings(&options, voters, learners)), &[0]);
    Scope {
        replicas: client,
        learners: learners.to_vec(),
        joining: joining.to_vec(),
        options,
        elections: vec![0; client],
        slots: 7,
        prefix: raise_level(client, voters.len() + learners.len()),
        clients: vec![script([session(0), raise]), Client::Source(vec![])],
        witnesses: vec![Witness::NamedRule],
        ..quiet("", "")
    }
}

/// Builder methods for a scope that [`level_1_scope`] has created.
pub(super) trait ScopeBuilder {
    /// Makes the first client request `want` during the setup script. `plays` are the steps that
    /// carry out the request.
    fn after_request(self, want: Want, plays: Vec<SetupStep>) -> Scope;
    /// Puts a `Forward` message with these operations in flight when the search begins. See
    /// [`acts`].
    fn with_forward(self, node: usize, first: u64, all: Vec<Act<Tagged>>) -> Scope;
    fn with_client(self, request: Item) -> Scope;
}

impl ScopeBuilder for Scope {
    fn after_request(mut self, want: Want, plays: Vec<SetupStep>) -> Scope {
        let Client::Script(items) = &mut self.clients[0] else { unreachable!("the first client has a script") };
        items.push(item(want, &[0]));
        self.prefix.extend(plays);
        self
    }

    fn with_forward(mut self, node: usize, first: u64, all: Vec<Act<Tagged>>) -> Scope {
        let Client::Source(messages) = &mut self.clients[1] else { unreachable!("the second client is a source") };
        messages.push(acts(node, first, all));
        self
    }

    fn with_client(mut self, request: Item) -> Scope {
        self.clients.push(script([request]));
        self
    }
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let write = |tag: u8, val: &str| Act::Apply(put(tag, "k", val, None));
    let earlier = |voters: &[usize], learners: &[usize]| Want::Members(RAISED_SINCE, membership(voters, learners));
    let unknown_to_node_1 = |options, then: &[SetupStep]| Scope {
        slots: 13,
        progress: vec![Links::among(&[1, 3])],
        ..level_1_scope(options, Nodes { voters: &[0, 1, 2], learners: &[], joining: &[3] })
            .after_request(earlier(&[0, 1, 2], &[3]), vec![SetupStep::AdmitWithout(CLIENT + 1, vec![1])])
            .after_request(
                Want::Members(RAISED_SINCE + 1, membership(&[0, 1, 3], &[])),
                [&promotion_steps(CLIENT + 1, &[1]), then].concat(),
            )
    };
    vec![
        Scope {
            name: "members-replaced",
            description: "Two members are replaced by a third one, while another node becomes leader.",
            elections: vec![1, 1, 0],
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1], learners: &[2], joining: &[] }).with_forward(
                0,
                2,
                vec![change_members(RAISED_SINCE, &[2], &[])],
            )
        },
        // With a window of two slots, slots 5 and 6 are open at once, with different memberships.
        Scope {
            name: "members-side-by-side",
            description: "A slot of the old members and one of the new ones are undecided together, while another node becomes leader.",
            elections: vec![1, 1],
            slots: 8,
            ..level_1_scope(
                Options { window: 2, pipeline: 2, horizon: 2, ..options() },
                Nodes { voters: &[0], learners: &[1], joining: &[] },
            )
            .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[1], &[])])
            .with_forward(0, 3, vec![write(1, "a")])
        },
        // Node 0 is cut off from nodes 1 and 2, which elect node 1. Node 0 still acts as leader,
        // and node 3 still follows it.
        Scope {
            name: "members-of-two-leaders",
            description: "Two leaders change the membership to the same single node, and both send it proposals.",
            default: false,
            elections: vec![0, 2, 0, 0],
            losses: Losses::FirstApart,
            slots: 6,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] })
                .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[3], &[])])
                .with_forward(0, 3, vec![write(1, "a")])
                .with_forward(1, 2, vec![change_members(RAISED_SINCE, &[3], &[])])
                .with_forward(1, 4, vec![write(2, "b")])
        },
        // Node 0 hears no vote for its change, and node 1 takes that over. Node 0 still acts as
        // leader, and learns from node 3 that its proposal was decided.
        Scope {
            name: "members-of-a-deposed-leader",
            description: "A deposed leader learns from the new member that its change was decided, and both leaders propose.",
            default: false,
            timers: Timers { resend: true, ..CORE },
            losses: Losses::FirstApart,
            slots: 6,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] })
                .after_request(
                    earlier(&[3], &[]),
                    vec![
                        SetupStep::AdmitUnheard(CLIENT + 1, vec![0]).so_that(Goal::Unanswered(CLIENT + 1)),
                        elect_without(1, &[0, 3]).so_that(Goal::Decision),
                    ],
                )
                .with_forward(0, 3, vec![write(1, "a")])
        },
        Scope {
            name: "member-unaware",
            description: "A node that has not heard of the new members becomes leader, while the old leader goes on with them.",
            elections: vec![0, 1, 0],
            slots: 8,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
                .after_request(earlier(&[2], &[]), vec![SetupStep::AdmitWithout(CLIENT, vec![1])])
                .with_forward(0, 3, vec![write(1, "a")])
                .with_forward(1, 4, vec![write(2, "b")])
        },
        // Node 1 knows neither that node 3 was added, nor that it votes. Only these two are left.
        Scope {
            name: "members-unknown-to-each-other",
            description: "A node that was cut off and a member that it never heard of elect a leader.",
            ..unknown_to_node_1(narrow_horizon(), &[]).with_forward(0, 4, vec![write(1, "a")])
        },
        // A leader must emerge when only nodes 1 and 3 can reach each other, despite two obstacles.
        // Node 1 missed the change that made node 3 a voter, and so never contacts node 3. And node
        // 1 alone has promised two ballots to node 2, which outbid the ballot of node 3.
        Scope {
            name: "member-unknown-and-outbid",
            description: "A node that was cut off has promised a higher ballot than a member that it never heard of.",
            elections: vec![0, 0, 0, 1],
            differing: vec![(2, Options { pre_vote: false, ..narrow_horizon() })],
            ..unknown_to_node_1(with_pre_votes(), &[lose_election(2, &[0, 3]), lose_election(2, &[0, 3])])
        },
        Scope {
            name: "members-added",
            description: "One member has become two, and now becomes three, while another node becomes leader.",
            elections: vec![1, 1, 0],
            slots: 8,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0], learners: &[1, 2], joining: &[] })
                .after_request(earlier(&[0, 1], &[2]), vec![SetupStep::AdmitWithout(CLIENT, vec![])])
                .with_forward(0, 3, vec![change_members(RAISED_SINCE + 1, &[0, 1, 2], &[])])
        },
        // Node 0 has proposed a membership change in slot 3. Node 1 has since been elected without
        // node 0 hearing of it, and has decided that slot and the next ones. Node 3 answers a
        // heartbeat of node 0 with the decisions for slots 3 and 4. In a single step, node 0 learns
        // slot 3, promises a new ballot, and learns slot 4.
        Scope {
            name: "members-amid-decisions",
            description: "A leader learns from one message that the members change, and what is decided after that.",
            elections: vec![1, 0, 0, 0],
            timers: Timers { resend: true, ..CORE },
            losses: Losses::FirstApart,
            ..level_1_scope(
                Options { fetch_max: 2, ..narrow_horizon() },
                Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] },
            )
            .after_request(
                earlier(&[1, 2], &[0, 3]),
                vec![
                    SetupStep::AdmitUnheard(CLIENT + 1, vec![0]).so_that(Goal::Unanswered(CLIENT + 1)),
                    elect_without(1, &[0]),
                ],
            )
        },
        // The first of these changes is forgotten with the second.
        Scope {
            name: "removed-node-reads",
            description: "A node that was removed asks the leader that it knows for a read, and that one follows another.",
            elections: vec![0, 1, 0],
            slots: 12,
            rounds: 1,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
                .after_request(earlier(&[0, 1], &[]), vec![SetupStep::AdmitWithout(CLIENT, vec![])])
                .after_request(
                    Want::Members(RAISED_SINCE + 1, membership(&[0, 1], &[])),
                    vec![SetupStep::AdmitWithout(CLIENT, vec![])],
                )
                .with_client(read_at(2))
        },
        Scope {
            name: "members-removed",
            description: "Three members have become two, and now become one, while another node becomes leader.",
            elections: vec![1, 1, 0],
            slots: 10,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
                .after_request(earlier(&[0, 1], &[]), vec![SetupStep::AdmitWithout(CLIENT, vec![])])
                .with_forward(0, 3, vec![change_members(RAISED_SINCE + 1, &[1], &[])])
                .with_forward(0, 4, vec![change_members(RAISED_SINCE + 1, &[1], &[])])
                .with_forward(0, 5, vec![change_members(RAISED_SINCE + 1, &[0, 1], &[2])])
        },
        Scope {
            name: "member-exchanged",
            description: "One of three members is down, and is replaced by a fourth one.",
            elections: vec![1, 0, 0, 0],
            losses: Losses::Third,
            slots: 6,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] }).with_forward(
                0,
                2,
                vec![change_members(RAISED_SINCE, &[0, 1, 3], &[])],
            )
        },
        Scope {
            name: "read-at-a-removed-leader",
            description: "A client reads at a leader that was removed, while another one writes at its successor.",
            elections: vec![1, 1],
            slots: 6,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0], learners: &[1], joining: &[] })
                .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[1], &[])])
                .with_client(command(1, "a", &[1]))
                .with_client(read_at(0))
        },
        // Node 2 lacks slot 3, which the others have truncated.
        Scope {
            name: "members-in-a-snapshot",
            description: "A node learns from a snapshot of members that are not in effect yet, and nodes restart.",
            elections: vec![1, 0, 0],
            slots: 6,
            witnesses: vec![Witness::NamedRule, Witness::Installed],
            ..level_1_scope(
                Options { snapshot_every: 1, ..narrow_horizon() },
                Nodes { voters: &[0, 1], learners: &[2], joining: &[] },
            )
            .after_request(Want::Command(put(1, "k", "a", None)), vec![SetupStep::AdmitWithout(CLIENT, vec![2])])
            .with_forward(0, 3, vec![change_members(RAISED_SINCE, &[0], &[1, 2])])
            .with_restart(&[2])
        },
        Scope {
            name: "leader-removed",
            description: "A leader is replaced by another node, hands over to it, and learns that it may be switched off.",
            elections: vec![1, 1],
            timers: Timers { resend: true, ..CORE },
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::Left],
            slots: 8,
            ..level_1_scope(with_pre_votes(), Nodes { voters: &[0], learners: &[1], joining: &[] }).with_forward(
                0,
                2,
                vec![change_members(RAISED_SINCE, &[1], &[])],
            )
        },
        Scope {
            name: "node-joins",
            description: "A node that knows nobody is added as a learner, catches up, and is promoted.",
            elections: vec![2, 0],
            progress: vec![Links::among(&[0, 1])],
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0], learners: &[], joining: &[1] })
                .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[0], &[1])])
                .with_forward(0, 3, vec![change_members(RAISED_SINCE + 1, &[0, 1], &[])])
                .with_forward(0, 4, vec![change_members(RAISED_SINCE, &[0, 1], &[])])
        },
    ]
}
