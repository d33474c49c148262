//! Lets a lagging member renew leases through its leader.
//!
//! A member answers a write only after applying it, and so only after its whole backlog. A lease
//! holder would time out long before that. The member may therefore also *delegate* a renewal: the
//! leader proposes it as its own request, applies it, and returns the outcome with the member's
//! [`Ticket`]. Every outcome comes from the log, so a deposed leader cannot renew a lease.
//!
//! # Invariants
//!
//! - An outcome answers only the renewal that was delegated with its ticket. An older outcome
//!   would promise the holder time that the lease does not have.
//! - Only renewals are delegated, because the member's own attempt may be applied, too.

use super::Command;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Whether a lagging member may also ask its leader to propose `command`. Both proposals may then
/// be applied, so only lease renewals qualify: renewing twice changes no key and shortens no lease.
pub fn is_safe_to_submit_twice(command: &Command) -> bool {
    matches!(command, Command::Call(call) if call.request.is_renewal())
}

/// Identifies a lease renewal that a member has asked its leader to propose. The leader returns the
/// ticket with the outcome. Its fields are part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    run: u64,
    number: u64,
}

/// The lease renewals that a member has passed to its leader, and whose outcome has not arrived
/// yet. `W` is the type by which the waiting client is answered.
#[derive(Clone, Debug, Hash)]
pub struct ForwardedLeaseRenewals<W> {
    last: Ticket,
    waiting: BTreeMap<Ticket, W>,
}

impl<W> ForwardedLeaseRenewals<W> {
    /// Creates an empty set of pending renewals. `run` becomes part of each ticket. Pass a new
    /// number after each restart of the member, so that a late outcome from before the restart
    /// matches no new ticket.
    pub fn new(run: u64) -> Self {
        ForwardedLeaseRenewals { last: Ticket { run, ..Ticket::default() }, waiting: BTreeMap::new() }
    }

    /// Records that the client behind `waiter` awaits a lease renewal that is passed to the leader.
    /// Returns the ticket to send with the renewal, which the leader returns with the outcome.
    pub fn begin(&mut self, waiter: W) -> Ticket {
        self.last.number += 1;
        self.waiting.insert(self.last, waiter);
        self.last
    }

    /// Returns the waiter of the pending request with this `ticket`, which stays pending.
    pub fn waiter(&self, ticket: Ticket) -> Option<&W> {
        self.waiting.get(&ticket)
    }

    /// Stops waiting for the leader's answer to the lease renewal with this `ticket`. Returns the
    /// renewal's waiter, or `None` if the renewal was no longer pending.
    pub fn end(&mut self, ticket: Ticket) -> Option<W> {
        self.waiting.remove(&ticket)
    }
}
