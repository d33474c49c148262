//! The settings that bound a search: crashes, step limits, message loss and duplication, and
//! timers.

use stateright::actor::{Actor, Id};

/// The limits on the system that the model checker explores, and whether the search removes
/// messages that can have no more effect.
pub struct Settings<A: Actor> {
    /// A number that is mixed into the hash of every state. Runs with different salts must find the
    /// same number of states, so a difference reveals a hash collision.
    pub salt: u64,
    /// Whether the search removes *dead* messages, which can no longer have any effect. See the
    /// module `reduction`.
    pub reduce: bool,
    /// For each node, whether it may crash and restart, at any time.
    pub restarts: Vec<bool>,
    /// The maximum total number of restarts in a run, or `None` for no limit.
    pub restarts_max: Option<u8>,
    /// Limits on the number of steps along any one path of the search. `caps[i]` limits the steps
    /// whose cost is [`Cost::Counter`](crate::Cost::Counter) with index `i`.
    pub caps: Vec<u8>,
    /// Whether the search may remove this message from the network once its delivery can have no
    /// more effect.
    pub reducible: fn(&A::Msg) -> bool,
    /// Returns true if the message is delivered at most once, and false if the network may
    /// duplicate it. For example, a client's request is delivered at most once, because it arrives
    /// over a connection that does not duplicate data.
    pub once: fn(src: Id, &A::Msg) -> bool,
    /// Whether the network always loses this message.
    pub lost: fn(src: Id, dst: Id, &A::Msg) -> bool,
    /// Whether this timer of a node is enabled. A disabled timer is never set, so it never fires.
    pub timers: fn(node: usize, &A::Timer) -> bool,
}

impl<A: Actor> Settings<A> {
    /// Returns the basic settings: no step limits, no removal of ineffective messages and no
    /// restarts. The network may duplicate every message.
    pub fn plain() -> Self {
        Settings {
            salt: 0,
            reduce: false,
            restarts: Vec::new(),
            restarts_max: None,
            caps: Vec::new(),
            reducible: |_| true,
            once: |_, _| false,
            lost: |_, _, _| false,
            timers: |_, _| true,
        }
    }

    /// Whether this node may crash and restart.
    pub(crate) fn may_restart(&self, node: usize) -> bool {
        self.restarts.get(node).copied().unwrap_or(false) && self.restarts_max != Some(0)
    }
}

impl<A: Actor> Clone for Settings<A> {
    fn clone(&self) -> Self {
        Settings { restarts: self.restarts.clone(), caps: self.caps.clone(), ..*self }
    }
}
