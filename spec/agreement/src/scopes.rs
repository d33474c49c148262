//! The bounds within which the model is searched.

use crate::actor_model::Bounds;

/// The model with one choice of bounds.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    pub name: &'static str,
    /// The bounds in words.
    pub summary: &'static str,
    /// Whether `agreement` and `check` search it. The others need `check --full`.
    pub default: bool,
    pub bounds: Bounds,
}

pub const SCOPES: [Scope; 5] = [
    Scope {
        name: "actor-model",
        summary: "3 replicas, 1 slot, 1+1+0 ballots, no restarts, no duplicates, heartbeats lost",
        default: true,
        bounds: Bounds { elections: &[1, 1, 0], slots: 1, crashes: 0, decides: true },
    },
    Scope {
        name: "actor-model-restarts",
        summary: "3 replicas, 1 slot, 1+1+0 ballots, any restarts, no duplicates, heartbeats and `Accepted` lost",
        default: true,
        bounds: Bounds { elections: &[1, 1, 0], slots: 1, crashes: 1, decides: false },
    },
    Scope {
        name: "actor-model-three-ballots",
        summary: "3 replicas, 1 slot, 2+1+0 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        default: true,
        bounds: Bounds { elections: &[2, 1, 0], slots: 1, crashes: 0, decides: false },
    },
    Scope {
        name: "actor-model-three-owners",
        summary: "3 replicas, 1 slot, 1+1+1 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        default: false,
        bounds: Bounds { elections: &[1, 1, 1], slots: 1, crashes: 0, decides: false },
    },
    Scope {
        name: "actor-model-two-slots",
        summary: "3 replicas, 2 slots, 1+1+0 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        default: false,
        bounds: Bounds { elections: &[1, 1, 0], slots: 2, crashes: 0, decides: false },
    },
];
