//! Versions of other scopes whose replicas have a [`Flow`] and a [`Window`], as deployed ones do.
//!
//! Each replica keeps one allowance for the whole search, after the scripted beginning. No safety
//! property may depend on it, so some are wrong on purpose: they take for sent what never was.
//! `progress` uses a fair flow instead.

use crate::properties::progress::Links;
use crate::scopes::Scope;
use crate::scopes::blocks::{put_at, read_at, script, session};
use crate::scopes::witness::Witness;
use paxos_model::replica::flow::{Flow, Proposals, Window};
use paxos_model::replica::room::Allowance;
use std::time::Duration;

struct Version {
    name: &'static str,
    original: &'static str,
    description: &'static str,
    change: fn(&mut Scope),
    /// The flow and the window of each node.
    allow: fn(usize) -> (Flow, Window),
}

/// All requests go to `route`, and each tick repeats them.
fn via(route: usize) -> Flow {
    Flow { route: Some(route.into()), requests_below: u64::MAX, ..Flow::default() }
}

/// Each chunk has one entry or item.
fn chunks(chunks: usize) -> Window {
    Window { chunks, chunk_bytes: 1, ..Window::default() }
}

const VERSIONS: &[Version] = &[
    Version {
        name: "flow-relayed",
        original: "forwarding",
        description: "A node forwards and repeats its requests through the one peer that its flow names.",
        change: |scope| scope.restarts = Some(0),
        allow: |node| (via(node / 2), chunks(1)),
    },
    Version {
        name: "flow-direct",
        original: "two-replicas",
        description: "Requests go straight to the leader, and no tick finds them due again.",
        change: |scope| (scope.restarts, scope.elections, scope.timers.resend) = (Some(0), vec![0, 0], true),
        allow: |node| (Flow { requests_below: 0, ..via(1 - node) }, chunks(1)),
    },
    Version {
        name: "flow-without-route",
        original: "refusals",
        description: "Requests at a follower have no route, and wait until their deadlines pass.",
        change: |scope| (scope.timers.resend, scope.witnesses) = (true, vec![Witness::Refused]),
        allow: |_| (Flow::default(), chunks(0)),
    },
    Version {
        name: "flow-of-proposals",
        original: "sent-again",
        description: "Large batches do not wait for the pipeline, and a tick repeats all proposals that its flow names.",
        change: |scope| (scope.options.pipeline, scope.options.batch_max) = (1, 2),
        allow: |_| {
            let proposals = Some(Proposals { voter: 1.into(), from: 0, below: 2 });
            (Flow { proposals, batch_bytes: Some(1), ..Flow::default() }, chunks(1))
        },
    },
    Version {
        name: "shortcuts-overlap",
        original: "shortcuts-read",
        description: "Two rounds of reads overlap at a leader whose follower takes over and answers a write.",
        change: |scope| {
            (scope.rounds, scope.options.window, scope.restarts) = (2, 2, Some(0));
            scope.clients = vec![script([session(0), put_at(1), read_at(0)]), script([read_at(0)])];
        },
        allow: |node| (Flow { next_round: Some(Duration::ZERO), ..via(usize::from(node == 0)) }, chunks(1)),
    },
    Version {
        name: "window-of-entries",
        original: "candidate-behind",
        description: "A candidate catches up from two nodes, two chunks at a time; one of them skips an entry as under way.",
        change: |scope| (scope.restarts, scope.progress) = (Some(0), vec![Links::among(&[0, 2])]),
        allow: |node| (via(0), Window { next: node as u64 % 2, ..chunks(2) }),
    },
    Version {
        name: "window-of-items",
        original: "snapshot-other-sender",
        description: "Two leaders send a snapshot, two chunks at a time; one of them skips an item as under way.",
        change: |scope| {
            // After its restart, node 2 may ask the other sender.
            (scope.restarts, scope.restarting) = (Some(1), vec![2]);
            scope.progress = vec![Links::among(&[1, 2])];
        },
        allow: |node| (via(0), Window { snapshot: 3, items: node % 2, ..chunks(2) }),
    },
    Version {
        name: "window-awaited",
        original: "snapshot-resent",
        description: "A snapshot is sent in larger chunks, and its sender's ticks do not count against its patience.",
        change: |_| {},
        allow: |node| (Flow { awaits_chunk: node == 0, ..via(0) }, Window { chunk_bytes: 150, ..chunks(2) }),
    },
    Version {
        name: "flow-in-partitions",
        original: "partitions-of-three",
        description: "Requests take one route at a time, and must be answered over every set of links.",
        change: |scope| scope.elections = vec![0; 3],
        allow: |_| (Flow::default(), chunks(1)),
    },
    Version {
        name: "slow-links",
        original: "partitions-of-three",
        description: "A leader must emerge and stay although a round trip takes longer than the first election timeout.",
        change: |scope| {
            let links = [Links::among(&[1, 2]), Links::among(&[0, 1, 2]), Links::chain(&[0, 2, 1])];
            scope.progress = links.map(Links::slow).to_vec();
        },
        allow: |_| (Flow::default(), chunks(1)),
    },
];

/// The versions of these `originals`.
pub fn scopes(originals: &[Scope]) -> Vec<Scope> {
    let scope = |&Version { name, original, description, change, .. }: &Version| {
        let original = originals.iter().find(|scope| scope.name == original).expect("the original exists");
        let mut scope = Scope { name, description, small: false, ..original.clone() };
        change(&mut scope);
        scope.progress = scope.progress.into_iter().map(Links::with_flow).collect();
        scope
    };
    VERSIONS.iter().map(scope).collect()
}

/// The allowance of `node` in the scope `name`. The released type [`Scope`] can gain no field.
pub(super) fn allowance(name: &str, node: usize) -> Option<Allowance> {
    let (flow, window) = (VERSIONS.iter().find(|version| version.name == name)?.allow)(node);
    Some(Allowance { flow: Some(flow), window: Some(window), ..Allowance::default() })
}
