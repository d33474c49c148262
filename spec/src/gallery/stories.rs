//! The stories: for each its texts and its scope. Its path is a file in `spec/stories/`.
//!
//! The bounds of a scope are wider than its story needs, so that the reader can leave the path.

use crate::catalogues::own::{item, members::ask_for_change, source};
use crate::properties::audit::Tagged;
use crate::properties::participants::{Client, Want};
use crate::scopes::prefix::SetupStep;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope, Timers, catalogue};
use paxos_consensus::kv::{Command, Put, Query};
use paxos_consensus::replica::configuration::Role as MemberRole;
use paxos_consensus::replica::message::{Act, OperationId, SessionId};
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;

/// A path through a model that makes one point.
pub(super) struct Story {
    /// The stories teach plain Paxos first, and the shortcuts later.
    pub(super) is_plain: bool,
    /// Its name in addresses and files.
    pub(super) name: &'static str,
    /// The name by which a path file names its scope.
    pub(super) scope_name: &'static str,
    pub(super) title: &'static str,
    /// Its line in the index.
    pub(super) summary: &'static str,
    /// What to know and what to look for, before the first step.
    pub(super) intro: &'static str,
    /// The point, after the last step.
    pub(super) moral: &'static str,
    pub(super) plot: Plot,
    /// The text of its path file.
    pub(super) path: &'static str,
}

/// The model in which a story plays.
pub(super) enum Plot {
    /// A scope of replicas, made from [`Story::base`].
    Replicas(fn(Scope) -> Scope),
    /// A scope of the Go original.
    Original,
    /// Like `Replicas`, with the bug of `lost_chunk.rs`.
    LostChunk(fn(Scope) -> Scope),
}

/// Every story, in the order of reading.
pub(super) const STORIES: &[Story] = &[
    Story {
        name: "chosen",
        scope_name: "story-chosen",
        is_plain: true,
        title: "A value is chosen",
        summary: "One leader, no faults: the two phases of Paxos, from the first promise to the decision.",
        intro: "Three nodes must agree on the value of each slot of a log, and any two of them are a majority. A \
                ballot is written round.node, so 1.0 is round 1 of node 0. Watch for the moment when A is chosen: \
                it comes before any node knows it.",
        moral: "A value is chosen once a majority has voted for it in one ballot; all that follows only spreads \
                the news. Node 2 took no part, and might as well have been down. The promises cover all later slots \
                too, so the next value needs only phase 2: that is Multi-Paxos.",
        plot: Plot::Replicas(chosen),
        path: include_str!("../../stories/chosen.path"),
    },
    Story {
        name: "duel",
        scope_name: "story-duel",
        is_plain: true,
        title: "Two leaders duel",
        summary: "Why the second leader must propose the first one's value, although it has one of its own.",
        intro: "One client asks node 0 to write A, and another asks node 2 to write B. Both nodes will lead, they \
                will never hear each other, and both want slot 0. Watch node 1, which is in both majorities.",
        moral: "Node 2 saw just one vote for A, and could not see whether node 0 had voted too. It had: B in slot 0 \
                would have been a second chosen value. Any two majorities share a node, so a chosen value always \
                shows in the promises; and since a leader cannot tell a chosen value from one that merely has a vote, \
                it adopts the vote with the highest ballot. That is rule P2c of Paxos Made Simple.",
        plot: Plot::Replicas(rivals),
        path: include_str!("../../stories/duel.path"),
    },
    Story {
        name: "too-late",
        scope_name: "story-too-late",
        is_plain: true,
        title: "The first leader is too late",
        summary: "The same duel the other way round: why a leader that hears of no vote is free to choose.",
        intro: "Again node 0 wants A and node 2 wants B, and again A gets a vote. But this time node 2 reaches \
                node 1 before the proposal of A does. Is it safe for node 2 to ignore a vote that it never hears of?",
        moral: "A promise says two things: how I have voted so far, and that I will never again vote in a lower \
                ballot. The first half showed node 2 that A was not chosen, and the second made sure that it never \
                would be. So a vote is not a decision: node 0's vote for A was simply replaced.",
        plot: Plot::Replicas(rivals),
        path: include_str!("../../stories/too-late.path"),
    },
    Story {
        name: "crash",
        scope_name: "story-crash",
        is_plain: true,
        title: "The leader crashes",
        summary: "The only node that knows of a decision forgets it, and the value survives all the same.",
        intro: "Node 0 leads. It will decide A and crash before anybody hears of that. A crash wipes out a node's \
                memory, and leaves only what the node has saved on its disk.",
        moral: "A node saves each promise and each vote before it reports it to anybody, and that is enough. Who led \
                and what was decided may be forgotten, because the next leader finds a chosen value among the votes \
                of any majority.",
        plot: Plot::Replicas(crash),
        path: include_str!("../../stories/crash.path"),
    },
    Story {
        name: "read",
        scope_name: "story-read",
        is_plain: true,
        title: "A read must wait",
        summary: "A client writes at one node and reads at another, which has not heard of the write.",
        intro: "Node 0 leads, and slots 0 and 1 have opened the client's session. The client will write A and then \
                read at node 2. Once a write is answered, every later read must see it, at whichever node: that is \
                linearizability.",
        moral: "Had node 2 answered at once, the client would have missed its own write. A read waits for two \
                things: a majority confirms that the leader still leads, and the node catches up with that leader's \
                log. It needs no slot of its own, and no clock.",
        plot: Plot::Replicas(read),
        path: include_str!("../../stories/read.path"),
    },
    Story {
        name: "shortcuts",
        scope_name: "story-shortcuts",
        is_plain: false,
        title: "One round trip",
        summary: "A follower answers a write and a read before its leader knows that the write is chosen.",
        intro: "Node 0 leads, and the client writes and reads at node 1. The usual way takes two round trips between \
                them: one for the request and its answer, and one in which the leader asks a majority. But these two \
                nodes are a majority themselves.",
        moral: "Whoever knows the votes of a majority may decide, leader or not. Node 0 has still not decided A, \
                and the client has already read it. That is why a read waits for all that the leader has proposed. \
                Two of five voters are no majority, so there a follower takes the usual way.",
        plot: Plot::Replicas(shortcuts),
        path: include_str!("../../stories/shortcuts.path"),
    },
    Story {
        name: "snapshot",
        scope_name: "story-snapshot",
        is_plain: true,
        title: "A snapshot replaces the log",
        summary: "A node returns and asks for slots that the leader has already thrown away.",
        intro: "A log cannot grow for ever, so here a node replaces it by a snapshot of its state after three slots. \
                Node 2 was cut off while slots 0 and 1 opened the client's session, and it is about to miss slot 2 \
                as well.",
        moral: "Only decided slots go into a snapshot, so every node's snapshot of the same slots is the same, and \
                can stand for them. Votes in undecided slots are never dropped, because a later leader may need \
                them.",
        plot: Plot::Replicas(snapshot),
        path: include_str!("../../stories/snapshot.path"),
    },
    Story {
        name: "members",
        scope_name: "story-members",
        is_plain: true,
        title: "The members change",
        summary: "Node 3 takes the place of node 2 while the cluster runs, and no two majorities miss each other.",
        intro: "Nodes 0, 1 and 2 vote, and node 3 is a learner, which only copies the log. An operator wants node 3 \
                to vote in place of node 2. The danger: nodes 1 and 2 are a majority of the old voters, nodes 0 and \
                3 of the new ones, and they share no node.",
        moral: "The change is itself a value in the log, and takes effect a fixed number of slots later. So every \
                slot has exactly one set of voters, on which all nodes agree, and within a slot any two majorities \
                still share a node.",
        plot: Plot::Replicas(members),
        path: include_str!("../../stories/members.path"),
    },
    Story {
        name: "original",
        scope_name: "original-tie",
        is_plain: true,
        title: "The Go original chooses two values",
        summary: "The program that this store replaces bends one rule of Paxos, and the checker breaks it.",
        intro: "This is a model of the Go program that this project began as. Its acceptors keep one ballot number \
                where Paxos needs two: the ballot that they promised, and the one in which they voted. As in the \
                duel, watch what the second proposer makes of the promises.",
        moral: "The second proposer learned of the chosen value and proposed its own all the same, because a mere \
                promise looked as recent as a vote. This is the disaster that the rule of the duel prevents. Only a \
                few orders of messages lead there, which is why the checker tries them all.",
        plot: Plot::Original,
        path: include_str!("../../stories/original.path"),
    },
    Story {
        name: "bug",
        scope_name: "story-bug",
        is_plain: true,
        title: "A real bug that the check found",
        summary: "In release 0.2.0, one lost message could stop a healthy majority for good.",
        intro: "Random runs of the checker found this bug in release 0.2.0 of this store. It is put back here from \
                outside, by a filter that keeps repeated snapshot chunks from a leader, as 0.2.0 ignored them. The \
                property at stake is progress: from every state, a connected majority must get going again. Node 0 \
                leads, and each node replaces its log by a snapshot after every slot.",
        moral: "One message was lost, and two healthy nodes are stuck for good. Node 1 waits for the second chunk, \
                and node 0 keeps sending the first. No election comes, because the two still hear each other. The fix \
                is small: a leader that gets a chunk again asks again for the next one.",
        plot: Plot::LostChunk(lost_chunk),
        path: include_str!("../../stories/bug.path"),
    },
];

/// The scope of each story with replicas.
pub(crate) fn story_scopes() -> impl Iterator<Item = Scope> {
    STORIES.iter().filter_map(Story::scope)
}

impl Story {
    /// The story's scope, unless it is one of the Go original.
    pub(super) fn scope(&self) -> Option<Scope> {
        let (Plot::Replicas(plot) | Plot::LostChunk(plot)) = self.plot else { return None };
        let scope = plot(self.base());
        Some(if self.is_plain { scope.plain() } else { scope })
    }

    /// Three voters, each of which may begin two ballots, with a few slots and two restarts.
    fn base(&self) -> Scope {
        let base = catalogue::find("one-slot-two-ballots").expect("it is in the catalogue");
        Scope {
            name: self.scope_name,
            description: self.summary,
            options: Options { window: 2, pipeline: 2, fetch_max: 4, ..base.options.clone() },
            elections: vec![2; 3],
            restarts: Some(2),
            restarting: vec![0, 1, 2],
            slots: 6,
            rounds: 3,
            losses: Losses::None,
            clients: Vec::new(),
            prefix: Vec::new(),
            progress: Vec::new(),
            witnesses: vec![Witness::Chosen],
            ..base
        }
    }
}

fn chosen(base: Scope) -> Scope {
    Scope { clients: vec![hands_to(0, A)], ..base }
}

/// Nodes 0 and 2 each have a client. A session would fill the first slots, so the clients have
/// none: their values are chosen like any others, but applying them changes nothing.
fn rivals(base: Scope) -> Scope {
    let client = |value, node| Client::Script(vec![item(Want::Named(id(value), put(value)), node)]);
    Scope { clients: vec![client(A, 0), client(B, 2)], witnesses: vec![Witness::Chosen, Witness::Recovered], ..base }
}

fn crash(base: Scope) -> Scope {
    let witnesses = vec![Witness::Chosen, Witness::Recovered];
    Scope { clients: vec![hands_to(0, A)], prefix: vec![SetupStep::Fire(0, Timer::Election)], witnesses, ..base }
}

fn read(base: Scope) -> Scope {
    let script =
        vec![item(Want::Session, 0), item(Want::Command(put(A)), 0), item(Want::Read(Query::Get("k".into())), 2)];
    Scope {
        clients: vec![Client::Script(script)],
        prefix: vec![SetupStep::Fire(0, Timer::Election), SetupStep::Admit(3)],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
        ..base
    }
}

fn shortcuts(base: Scope) -> Scope {
    let script =
        vec![item(Want::Session, 1), item(Want::Command(put(A)), 1), item(Want::Read(Query::Get("k".into())), 1)];
    Scope { clients: vec![Client::Script(script)], ..read(base) }
}

fn snapshot(base: Scope) -> Scope {
    Scope {
        // The snapshot then has two chunks.
        options: Options { snapshot_every: 3, bytes_max: 220, ..base.options.clone() },
        clients: vec![Client::Script(vec![item(Want::Session, 0), item(Want::Command(put(A)), 0)])],
        prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![2]), SetupStep::AdmitWithout(3, vec![2])],
        witnesses: vec![Witness::Truncated, Witness::Installed],
        ..base
    }
}

fn members(base: Scope) -> Scope {
    let mut scope = Scope {
        replicas: 4,
        learners: vec![3],
        options: Options { window: 1, pipeline: 1, ..base.options.clone() },
        elections: vec![2; 4],
        restarting: vec![0, 1, 2, 3],
        slots: 7,
        timers: Timers { resend: false, ..base.timers },
        witnesses: vec![Witness::NamedRule, Witness::Left],
        ..base
    };
    let voters = |nodes: [usize; 3]| nodes.map(|node| (Id::from(node), MemberRole::Voter));
    let before = voters([0, 1, 2]).into_iter().chain([(3.into(), MemberRole::Learner)]).collect();
    ask_for_change(&mut scope, 1, before, voters([0, 1, 3]).into());
    scope
}

fn lost_chunk(base: Scope) -> Scope {
    let scope = catalogue::find(LOST_CHUNK).expect("it is in the catalogue");
    let timers = Timers { resend: true, ..scope.timers };
    Scope { name: base.name, description: base.description, timers, ..scope }
}

/// The scope of the default check that refutes the bug of `lost_chunk.rs`.
pub(super) const LOST_CHUNK: &str = "leader-behind-in-chunks";

/// The tags of the two values.
const A: u8 = 1;
const B: u8 = 2;

fn put(tag: u8) -> Tagged {
    let put = Put { key: "k".into(), val: if tag == A { "A" } else { "B" }.into(), ver: None };
    Tagged { tag, command: Command::Write { puts: vec![put], atomic: false } }
}

/// The id of an operation in a session that was never opened.
fn id(tag: u8) -> OperationId {
    OperationId { session: SessionId { slot: 1000, position: 0 }, sequence: tag.into() }
}

/// Returns a client that offers `node` the value `tag` to propose whenever that node leads.
fn hands_to(node: usize, tag: u8) -> Client {
    source(node, id(tag), Act::Apply(put(tag)))
}
