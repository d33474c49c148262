//! Lets a member that is behind renew leases through its leader.
//!
//! A member answers a write once it has applied it, and so only after its whole backlog. A lease
//! holder gives up long before. So the member may also *delegate* a renewal: the leader puts it in
//! the log as a request of its own, applies it, and returns the outcome with the member's
//! [`Ticket`]. No outcome comes from a leader's memory, so a deposed leader renews nothing.
//!
//! # Invariants
//!
//! - An outcome answers only the renewal that was delegated with its ticket. An older outcome
//!   would promise the holder time that the lease does not have.
//! - Only renewals are delegated, because the member's own attempt may be applied, too.

use super::{Command, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Whether `command` may be delegated. A second renewal changes no key, and shortens no lease.
pub fn is_delegable(command: &Command) -> bool {
    matches!(command, Command::Call(call) if matches!(call.request, Request::Renew(_)))
}

/// Identifies one delegation. It is a layout of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    run: u64,
    number: u64,
}

/// The delegations of one member that await their outcomes, each with its waiter.
#[derive(Clone, Debug, Hash)]
pub struct Delegations<W> {
    last: Ticket,
    waiting: BTreeMap<Ticket, W>,
}

impl<W> Delegations<W> {
    /// `run` must differ from that of the member's earlier processes, whose outcomes may be late.
    pub fn new(run: u64) -> Self {
        Delegations { last: Ticket { run, ..Ticket::default() }, waiting: BTreeMap::new() }
    }

    /// Returns the ticket to send with the renewal of `waiter`.
    pub fn begin(&mut self, waiter: W) -> Ticket {
        self.last.number += 1;
        self.waiting.insert(self.last, waiter);
        self.last
    }

    /// Ends a delegation. Returns the waiter that gets an outcome with this `ticket`, if any.
    pub fn end(&mut self, ticket: Ticket) -> Option<W> {
        self.waiting.remove(&ticket)
    }
}
