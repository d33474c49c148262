//! A read-only view of a [`World`], for the Explorer. No property reads it.

use super::world::World;
use crate::properties::audit::Audit;
use paxos_consensus::identity::{Participation, Record, Refusal};
use paxos_consensus::replica::State;
use paxos_consensus::replica::durable::Durable;

/// Something that happens within an action. The numbers of type `usize` are those of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The first host dials the second. The verdicts are the caller's and the callee's, in that
    /// order.
    Handshake([usize; 2], [Result<(), Refusal>; 2]),
    /// A message of the replica passes from the first host to the second.
    Message([usize; 2]),
    /// The write with this tag is answered.
    Written(u8),
    /// A read is answered.
    Read,
}

/// What the Explorer shows of a host that has a disk.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Seen<'a> {
    /// The host's identity record: what it knows about its own store and its peers' stores.
    pub record: &'a Record,
    /// The replica's saved state.
    pub durable: &'a Durable<Audit>,
    /// The replica's state, and how far it may take part in consensus. `None` if the host is down.
    pub running: Option<(&'a State<Audit>, Participation)>,
    /// The number of the host's store. Stores are numbered in the order of their creation.
    pub store: u64,
    /// Whether an earlier store had the same node number.
    pub is_successor: bool,
    /// Whether the store was copied while its node ran, or has started elsewhere since.
    pub is_old_copy: bool,
    /// Whether the host runs a legacy release.
    pub is_release: bool,
}

impl World {
    /// A view of `host`, or `None` if it has no disk yet.
    pub fn seen(&self, host: usize) -> Option<Seen<'_>> {
        let at = &self.hosts[host];
        let disk = self.hosts[host].disk.as_ref()?;
        Some(Seen {
            record: at.process.as_ref().map_or(&disk.record, |process| process.identity.record()),
            durable: &disk.durable,
            running: self.is_up(host).then(|| (at.state(), self.participation(host))),
            store: disk.history.store,
            is_successor: disk.history.is_successor,
            is_old_copy: disk.history.is_old_copy,
            is_release: at.is_release,
        })
    }
}
