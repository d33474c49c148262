//! The bounded configurations (*scopes*) that the checker searches, such as three replicas with one
//! slot and two ballots.

use crate::actor_model::Bounds;
use crate::linearizable;

/// A named configuration for the model checker, with limits such as the number of slots and
/// ballots.
#[derive(Clone, Copy, Debug)]
pub struct Scope<B = Bounds> {
    pub name: &'static str,
    /// A description of the bounds, for reports.
    pub summary: &'static str,
    /// Whether the binaries `agreement` and `check` search this scope by default. Other scopes need
    /// `check --full`.
    pub default: bool,
    pub bounds: B,
}

const CONNECTED: [&[usize]; 2] = [&[], &[]];

/// The scopes of the agreement model. In a summary, "2+1+0 ballots" means that node 0 may begin two
/// ballots, node 1 one, and node 2 none.
pub const SCOPES: [Scope; 6] = [
    Scope {
        name: "actor-model",
        summary: "3 replicas, 1 slot, 1+1+0 ballots, no restarts, no duplicates, \
                  heartbeats to nodes 0 and 1 are never delivered",
        default: true,
        bounds: Bounds {
            elections: &[1, 1, 0],
            slots: 1,
            crashes: 0,
            delivers_votes: true,
            followers: &[2],
            apart: CONNECTED,
        },
    },
    Scope {
        name: "actor-model-restarts",
        summary: "3 replicas, 1 slot, 1+1+0 ballots, any restarts, no duplicates, \
                  heartbeats and `Accepted` are never delivered",
        default: true,
        bounds: Bounds {
            elections: &[1, 1, 0],
            slots: 1,
            crashes: 1,
            delivers_votes: false,
            followers: &[],
            apart: CONNECTED,
        },
    },
    Scope {
        name: "actor-model-three-ballots",
        summary: "3 replicas, 1 slot, 2+1+0 ballots, no restarts, no duplicates, \
                  heartbeats and `Accepted` are never delivered",
        default: true,
        bounds: Bounds {
            elections: &[2, 1, 0],
            slots: 1,
            crashes: 0,
            delivers_votes: false,
            followers: &[],
            apart: CONNECTED,
        },
    },
    Scope {
        name: "actor-model-three-owners",
        summary: "3 replicas, 1 slot, 1+1+1 ballots, no restarts, no duplicates, \
                  heartbeats and `Accepted` are never delivered",
        default: false,
        bounds: Bounds {
            elections: &[1, 1, 1],
            slots: 1,
            crashes: 0,
            delivers_votes: false,
            followers: &[],
            apart: CONNECTED,
        },
    },
    Scope {
        name: "actor-model-two-slots",
        summary: "3 replicas, 2 slots, 1+1+0 ballots, no restarts, no duplicates, \
                  heartbeats and `Accepted` are never delivered",
        default: false,
        bounds: Bounds {
            elections: &[1, 1, 0],
            slots: 2,
            crashes: 0,
            delivers_votes: false,
            followers: &[],
            apart: CONNECTED,
        },
    },
    Scope {
        name: "actor-model-five",
        summary: "5 replicas, 1 slot, 1+0+0+0+1 ballots, no restarts, no duplicates, \
                  heartbeats and messages between nodes 0 or 1 and nodes 3 or 4 are never delivered",
        default: true,
        bounds: Bounds {
            elections: &[1, 0, 0, 0, 1],
            slots: 1,
            crashes: 0,
            delivers_votes: true,
            followers: &[],
            apart: [&[0, 1], &[3, 4]],
        },
    },
];

/// The bounded configurations (scopes) of the model that includes clients. Only the `check` binary
/// searches them.
pub const SCOPES_WITH_CLIENTS: [Scope<linearizable::Bounds>; 3] = [
    Scope {
        name: "actor-model-client",
        summary: "3 replicas, 0+1+1 ballots, no restarts, 1 client, no duplicates, \
                  messages between nodes 1 and 2 are never delivered",
        default: true,
        bounds: linearizable::Bounds { rivals: &[false, true, true], clients: 1, partition: Some([1, 2]) },
    },
    Scope {
        name: "actor-model-two-clients",
        summary: "3 replicas, 0+1+1 ballots, no restarts, 2 clients, no duplicates, \
                  messages between nodes 1 and 2 are never delivered",
        default: false,
        bounds: linearizable::Bounds { rivals: &[false, true, true], clients: 2, partition: Some([1, 2]) },
    },
    Scope {
        name: "actor-model-three-rivals",
        summary: "3 replicas, 1+1+1 ballots, no restarts, 1 client, no duplicates, \
                  messages between nodes 1 and 2 are never delivered",
        default: false,
        bounds: linearizable::Bounds { rivals: &[true, true, true], clients: 1, partition: Some([1, 2]) },
    },
];
