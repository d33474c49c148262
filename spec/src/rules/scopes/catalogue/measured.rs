//! Variants of other scopes in which the replicas receive [`RuntimeMeasurements`] of their links,
//! disks and memory once the setup script has ended.
//!
//! No safety property may depend on measurements, so some are deliberately wrong: they claim that
//! data is in flight which was never sent. `progress` is checked with a fair flow instead.

use super::{elect, for_leader, options};
use crate::rules::properties::audit::Audit;
use crate::rules::properties::participants::Client;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{put_at, read_at, script, session};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::inputs::{ProposalsToResend, RuntimeMeasurements, SendLimits, Window};
use paxos_consensus::replica::message::{Message, operation_bytes};
use std::time::Duration;

/// A variant of the scope called `original`.
struct ScopeVariant {
    name: &'static str,
    original: &'static str,
    description: &'static str,
    change: fn(&mut Scope),
    /// Returns the measurements of a node. Each step of that node is tried with each of them.
    measured: fn(usize) -> Vec<RuntimeMeasurements>,
}

/// Returns a flow that sends all requests to `route`, and repeats them on each resend tick.
fn via(route: usize) -> SendLimits {
    SendLimits { route: Some(route.into()), requests_below: u64::MAX, ..SendLimits::default() }
}

/// Returns a window of `chunks` chunks, each with one entry or item.
fn chunks(chunks: usize) -> Window {
    Window { chunks, chunk_bytes: 1, ..Window::default() }
}

fn fixed_measurements(flow: SendLimits, window: Window) -> Vec<RuntimeMeasurements> {
    vec![RuntimeMeasurements { flow: Some(flow), window: Some(window), ..RuntimeMeasurements::default() }]
}

fn flows(all: &[SendLimits]) -> Vec<RuntimeMeasurements> {
    all.iter().map(|flow| RuntimeMeasurements { flow: Some(*flow), ..RuntimeMeasurements::default() }).collect()
}

pub(super) fn any_route(node: usize, nodes: usize) -> Vec<RuntimeMeasurements> {
    let routes = Vec::from_iter((0..nodes).filter(|peer| *peer != node).map(via));
    [default_and_variants(&[]), flows(&routes)].concat()
}

fn windows(all: &[Window]) -> Vec<RuntimeMeasurements> {
    all.iter().map(|window| RuntimeMeasurements { window: Some(*window), ..RuntimeMeasurements::default() }).collect()
}

/// Returns the default measurements, which limit nothing, and one copy of them for each of
/// `changes`.
fn default_and_variants(changes: &[fn(&mut RuntimeMeasurements)]) -> Vec<RuntimeMeasurements> {
    let mut all = vec![RuntimeMeasurements::default(); 1 + changes.len()];
    all[1..].iter_mut().zip(changes).for_each(|(measured, change)| change(measured));
    all
}

/// The delays of the next batch or read round: until the previous one is complete, none, or a short
/// one.
const WAITS: [Option<Duration>; 3] = [None, Some(Duration::ZERO), Some(Duration::from_millis(1))];

/// Returns a size in bytes that holds two of the values of [`three_values`], but not three.
fn two_values() -> usize {
    let (_, Message::Forward { operations, .. }) = for_leader(0, &[1]) else {
        unreachable!("`for_leader` returns a `Forward` message")
    };
    operation_bytes::<Audit>(&operations[0]) * 5 / 2
}

/// Changes `scope` so that node 0 leads and has three values to propose. Its follower learns no
/// decision.
fn three_values(scope: &mut Scope) {
    scope.elections = vec![0, 0];
    scope.prefix = vec![elect()];
    scope.progress = Vec::new();
    scope.losses = Losses::Heartbeats;
    scope.overfull = false;
    scope.witnesses = vec![Witness::Chosen];
    scope.options = Options { window: 3, batch_max: 3, ..options() };
    scope.clients = vec![Client::Source(vec![for_leader(0, &[1, 2, 3])])];
}

const VARIANTS: &[ScopeVariant] = &[
    ScopeVariant {
        name: "flow-relayed",
        original: "forwarding",
        description: "A node forwards and repeats its requests through the one peer that its flow names.",
        change: |scope| scope.restarts = Some(0),
        measured: |node| fixed_measurements(via(node / 2), chunks(1)),
    },
    ScopeVariant {
        name: "flow-direct",
        original: "two-replicas",
        description: "Requests go straight to the leader, and no tick finds them due again.",
        change: |scope| (scope.restarts, scope.elections, scope.timers.resend) = (Some(0), vec![0, 0], true),
        measured: |node| fixed_measurements(SendLimits { requests_below: 0, ..via(1 - node) }, chunks(1)),
    },
    ScopeVariant {
        name: "flow-without-route",
        original: "refusals",
        description: "Requests at a follower have no route, and wait until their deadlines pass.",
        change: |scope| (scope.timers.resend, scope.witnesses) = (true, vec![Witness::Refused]),
        measured: |_| fixed_measurements(SendLimits::default(), chunks(0)),
    },
    ScopeVariant {
        name: "flow-of-proposals",
        original: "sent-again",
        description: "Large batches do not wait for the pipeline, and a tick repeats all proposals that its flow names.",
        change: |scope| (scope.options.pipeline, scope.options.batch_max) = (1, 2),
        measured: |_| {
            let proposals = Some(ProposalsToResend { voter: 1.into(), from: 0, below: 2 });
            fixed_measurements(SendLimits { proposals, batch_bytes: Some(1), ..SendLimits::default() }, chunks(1))
        },
    },
    ScopeVariant {
        name: "shortcuts-overlap",
        original: "shortcuts-read",
        description: "Two rounds of reads overlap at a leader whose follower takes over and answers a write.",
        change: |scope| {
            scope.rounds = 2;
            scope.options.window = 2;
            scope.restarts = Some(0);
            scope.clients = vec![script([session(0), put_at(1), read_at(0)]), script([read_at(0)])];
        },
        measured: |node| {
            fixed_measurements(
                SendLimits { next_round: Some(Duration::ZERO), ..via(usize::from(node == 0)) },
                chunks(1),
            )
        },
    },
    ScopeVariant {
        name: "window-of-entries",
        original: "candidate-behind",
        description: "A candidate catches up from two nodes, two chunks at a time; one of them skips an entry as under way.",
        change: |scope| (scope.restarts, scope.progress) = (Some(0), vec![Links::among(&[0, 2])]),
        measured: |node| fixed_measurements(via(0), Window { next: node as u64 % 2, ..chunks(2) }),
    },
    ScopeVariant {
        name: "window-of-items",
        original: "snapshot-other-sender",
        description: "Two leaders send a snapshot, two chunks at a time; one of them skips an item as under way.",
        change: |scope| {
            // After its restart, node 2 may ask the other sender.
            scope.restarts = Some(1);
            scope.restarting = vec![2];
            scope.progress = vec![Links::among(&[1, 2])];
        },
        measured: |node| fixed_measurements(via(0), Window { snapshot: 3, items: node % 2, ..chunks(2) }),
    },
    ScopeVariant {
        name: "window-awaited",
        original: "snapshot-resent",
        description: "A snapshot is sent in larger chunks, and its sender's ticks do not count towards its timeout.",
        change: |_| {},
        measured: |node| {
            fixed_measurements(
                SendLimits { awaits_chunk: node == 0, ..via(0) },
                Window { chunk_bytes: 150, ..chunks(2) },
            )
        },
    },
    ScopeVariant {
        name: "flow-in-partitions",
        original: "partitions-of-three",
        description: "Requests take one route at a time, and must be answered over every set of links.",
        change: |scope| scope.elections = vec![0; 3],
        measured: |_| fixed_measurements(SendLimits::default(), chunks(1)),
    },
    ScopeVariant {
        name: "slow-links",
        original: "partitions-of-three",
        description: "A leader must emerge and stay although a round trip takes longer than the first election timeout.",
        change: |scope| {
            let links = [Links::among(&[1, 2]), Links::among(&[0, 1, 2]), Links::chain(&[0, 2, 1])];
            scope.progress = links.map(Links::slow).to_vec();
        },
        measured: |_| fixed_measurements(SendLimits::default(), chunks(1)),
    },
    ScopeVariant {
        name: "varied-routes",
        original: "forwarding",
        description: "In each step, requests take any route or none, and are due again or not.",
        change: |scope| (scope.restarts, scope.progress) = (Some(0), Vec::new()),
        measured: |node| {
            let [next, last] = [1, 2].map(|hop| via((node + hop) % 3));
            flows(&[next, last, SendLimits { requests_below: 0, ..last }, SendLimits::default()])
        },
    },
    ScopeVariant {
        name: "varied-entry-windows",
        original: "candidate-behind",
        description: "Each fetch of a candidate is answered with up to three chunks, from any entry on.",
        change: |scope| (scope.restarts, scope.progress) = (Some(0), Vec::new()),
        measured: |_| windows(&[chunks(1), chunks(0), chunks(3), Window { next: 1, chunk_bytes: 1000, ..chunks(2) }]),
    },
    ScopeVariant {
        name: "varied-item-windows",
        original: "snapshot-resent",
        description: "Each fetch of a snapshot is answered with up to three chunks, after any that are under way.",
        change: |scope| scope.progress = Vec::new(),
        measured: |_| {
            let under_way = |snapshot| Window { snapshot, items: 2, ..chunks(1) };
            windows(&[chunks(1), chunks(0), chunks(3), under_way(3), under_way(2), under_way(4)])
        },
    },
    ScopeVariant {
        name: "varied-batches",
        original: "sent-again",
        description: "Up to three batches of any size overlap or wait, and each tick repeats any of them.",
        change: |scope| {
            three_values(scope);
            scope.options.bytes_max = two_values();
        },
        measured: |_| {
            let due = |from, below| Some(ProposalsToResend { voter: 1.into(), from, below });
            let small = SendLimits { batch_bytes: Some(1), proposals: due(0, 3), ..SendLimits::default() };
            let sized =
                |next_batch| SendLimits { next_batch, batch_bytes: Some(two_values()), proposals: due(1, 2), ..small };
            flows(
                &[
                    &[SendLimits::default(), small, SendLimits { batch_bytes: Some(usize::MAX), ..small }][..],
                    &WAITS.map(sized),
                ]
                .concat(),
            )
        },
    },
    ScopeVariant {
        name: "varied-rounds",
        original: "shortcuts-read",
        description: "Up to three rounds of reads overlap or wait, at a leader that may be deposed without knowing it.",
        change: |scope| {
            scope.rounds = 3;
            scope.options.window = 3;
            scope.restarts = Some(0);
            scope.elections = vec![0, 0, 1];
            scope.losses = Losses::Chain;
            scope.clients =
                vec![script([session(0), put_at(2), read_at(0)]), script([read_at(0)]), script([read_at(0)])];
        },
        measured: |_| flows(&WAITS.map(|next_round| SendLimits { next_round, ..SendLimits::default() })),
    },
    ScopeVariant {
        name: "varied-credit",
        original: "sent-again",
        description: "In each step, a leader has credit for all, some or none of three values, or lacks memory.",
        change: |scope| {
            three_values(scope);
            scope.options.batch_max = 1;
        },
        measured: |_| {
            default_and_variants(&[
                |it| it.credit = Some(0),
                |it| it.credit = Some(two_values() as u64),
                |it| it.lacks_memory = true,
            ])
        },
    },
    ScopeVariant {
        name: "varied-disks",
        original: "snapshot-resent",
        description: "In each step, a disk may be full or nearly so, while a node receives a snapshot and restarts.",
        change: |scope| {
            scope.restarts = Some(1);
            scope.restarting = vec![2];
            scope.progress = Vec::new();
            scope.options.bytes_max = 150;
        },
        measured: |_| default_and_variants(&[|it| it.is_full = true, |it| it.saves_decisions = true]),
    },
    ScopeVariant {
        name: "varied-memory",
        original: "snapshot-resent",
        description: "In each step, a node may free its log by a snapshot, or give up early on a member that is behind.",
        change: |scope| {
            scope.options = Options { snapshot_every: 2, patience: 2, bytes_max: 150, ..options() };
            scope.progress = Vec::new();
        },
        measured: |node| match node {
            0 => default_and_variants(&[
                |it| it.lacks_memory = true,
                |it| it.takes_snapshot = true,
                |it| (it.takes_snapshot, it.tail) = (true, Some(1)),
            ]),
            _ => default_and_variants(&[]),
        },
    },
];

/// Returns the variants of the scopes in `originals`.
pub(super) fn scopes(originals: &[Scope]) -> Vec<Scope> {
    let scope = |&ScopeVariant { name, original, description, change, measured }: &ScopeVariant| {
        let original = originals.iter().find(|scope| scope.name == original).expect("the original exists");
        let mut scope = Scope { name, description, small: false, ..original.clone() };
        change(&mut scope);
        Scope { measured: (0..scope.replicas).map(measured).collect(), ..scope }
    };
    VARIANTS.iter().map(scope).collect()
}
